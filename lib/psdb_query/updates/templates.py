"""Reuse of compiled updates that differ only in their operands."""

from __future__ import annotations

from typing import Any, Final

from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.updates.context import ParseContext
from psdb_query.updates.nodes import Path
from psdb_query.updates.parse import parse_operators
from psdb_query.updates.table import MODIFIERS
from psdb_query.updates.update import OperatorUpdate

_SELF_CONTAINED: Final = frozenset(
    (
        "$addToSet", "$bit", "$inc", "$max", "$min", "$mul", "$pop", "$pullAll", "$push", "$set",
        "$setOnInsert", "$unset",
    )
)  # fmt: skip
"""The operators that have one path, and need neither the clock nor a filter."""
_TEMPLATES_MAX: Final = 32
_CONTEXT: Final = ParseContext(DEFAULT_CONTEXT)


class UpdateTemplates:
    """Compiles simple operator-style updates without a collation, keeping one tree per shape."""

    def __init__(self) -> None:
        self._known: dict[tuple[Any, ...], tuple[OperatorUpdate, list[Path]]] = {}

    def bind(self, spec: Any) -> OperatorUpdate | None:
        """Return the compiled update, which is valid until the next call, or None if not simple.

        It needs no variables and no array position. Raises MongoError if the update is invalid.
        """
        if type(spec) is not dict or not spec or not _SELF_CONTAINED.issuperset(spec):
            return None
        shape: list[Any] = []
        for operator, operands in spec.items():
            if type(operands) is not dict:
                return None
            shape += operator, tuple(operands)
        known = self._known.get(tuple(shape))
        if known is None:
            return self._compile(spec, tuple(shape))
        update, paths = known[0], iter(known[1])
        for operator, operands in spec.items():
            make = MODIFIERS[operator].make
            for field, value in operands.items():
                update.replace_leaf(next(paths), make(field, value, _CONTEXT))
        return update

    def _compile(self, spec: Any, shape: tuple[Any, ...]) -> OperatorUpdate | None:
        fields = [field for operands in spec.values() for field in operands]
        if any("$" in field for field in fields):
            return None
        update = OperatorUpdate(parse_operators(spec, DEFAULT_CONTEXT, None), DEFAULT_CONTEXT)
        if len(self._known) >= _TEMPLATES_MAX:
            self._known.clear()
        self._known[shape] = update, [tuple(field.split(".")) for field in fields]
        return update
