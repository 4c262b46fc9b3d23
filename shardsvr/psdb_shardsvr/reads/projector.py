"""Projection of stored records to BSON."""

from __future__ import annotations

from typing import Final

from psdb_base.encoding import bson_codec
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import Env
from psdb_query.projection import Projection
from psdb_query.projections import tree
from psdb_store.records.record import NOT_PLAIN, Record

_COPIED_FIELDS_MAX: Final = 6
"""For more fields than this, decoding and encoding a small document is faster."""


class Projector:
    """Applies a projection to records. A few top-level fields are copied without decoding."""

    __slots__ = ("_env", "_projection", "_selector")

    def __init__(self, projection: Projection, env: Env) -> None:
        self._projection = projection
        self._env = env
        self._selector = None
        paths, leaves = projection.paths, projection.tree.children.values()
        if paths is not None and len(paths) <= _COPIED_FIELDS_MAX:
            if all(type(leaf) in (tree.Drop, tree.Keep) for leaf in leaves):
                self._selector = FieldSelector(sorted(paths))

    @pausable
    def __call__(self, record: Record) -> bytes:
        if self._selector is not None and record.doc is not NOT_PLAIN:
            return self._selector.select(record.raw)
        return bson_codec.encode(self._projection.apply(record.document(), self._env))
