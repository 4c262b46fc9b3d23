"""The table of index types, and the construction of an index from its specification."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.order import Collation
from psdb_base.documents.values import Document
from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter
from psdb_query.stored_definitions import upgraded
from psdb_store.indexes.collations import compile_collation
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.indexes.keys import KeyMaker, make_plain, sign_of
from psdb_store.indexes.partial import check_partial
from psdb_store.indexes.specifications import index_kind, is_id_pattern
from psdb_store.indexes.wildcard import make_wildcard
from psdb_store.records.collection import Collection


class Kind(Struct, frozen=True):
    """An index type.

    Attributes:
        make: Creates the key generator from a normalized specification.
        ordered: Whether entries sort by value, so that range bounds and sorts can use the index.
    """

    make: Callable[[Document, Collation | None], KeyMaker]
    ordered: bool


def _plain(spec: Document, collation: Collation | None) -> KeyMaker:
    pattern = {
        name: value if type(value) is str else sign_of(value) for name, value in spec["key"].items()
    }
    return make_plain(pattern, collation, sparse=bool(spec.get("sparse", False)))


def _lazy(module: str, name: str) -> Callable[[Document, Collation | None], KeyMaker]:
    """Return a key generator factory that imports its module on first use."""

    def make(spec: Document, collation: Collation | None) -> KeyMaker:
        maker = getattr(import_module(f"psdb_store.indexes.{module}"), name)
        key_maker: KeyMaker = maker(spec, collation)
        return key_maker

    return make


KINDS: Final[dict[str, Kind]] = {
    "2d": Kind(_lazy("geo", "make_flat"), ordered=False),
    "2dsphere": Kind(_lazy("geo", "make_sphere"), ordered=False),
    "btree": Kind(_plain, ordered=True),
    "hashed": Kind(_plain, ordered=False),
    "text": Kind(_lazy("text", "make_text"), ordered=False),
    "wildcard": Kind(make_wildcard, ordered=True),
}


def make_index(c: Collection, spec: Document, since_ms: int) -> Index:
    """Create an empty index from a normalized specification.

    Raises NotImplemented (238) for an unsupported collation, or CannotCreateIndex (67) for an
    invalid partial filter.
    """
    name = index_kind(spec["key"])
    make = KINDS[name].make
    collation = compile_collation(spec.get("collation"))
    if is_id_pattern(spec["key"]) and (spec["name"] == "_id_" or not c.is_timeseries):
        return IdIndex(spec, make(spec, collation), c.ids, collation=collation, since_ms=since_ms)
    partial = None
    if "partialFilterExpression" in spec:
        partial = compile_partial(upgraded(spec), collation)
    index = Index(
        spec, name, make(spec, collation), partial=partial, collation=collation, since_ms=since_ms
    )
    if c.is_timeseries and name == "btree":
        meta = c.options["timeseries"].get("metaField")
        index.measurements = tuple(path for path in spec["key"] if path.partition(".")[0] != meta)
    return index


def compile_partial(spec: Document, collation: Collation | None = None) -> Any:
    """Compile a partial index's filter. Raises CannotCreateIndex (67) if it is not allowed."""
    expression = spec["partialFilterExpression"]
    compiled = compile_filter(expression, CompileContext(collation=collation))
    check_partial(compiled.tree)
    return compiled
