"""Update templates: compiled operator-style updates that take their operands as parameters."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_query.context import CompileContext
from psdb_query.updates.context import ParseContext, is_array_filter
from psdb_query.updates.nodes import ArrayNode, ElementTest, Leaf, Node, ObjectNode, in_order
from psdb_query.updates.parse import parse_array_filters, parse_operators
from psdb_query.updates.table import MODIFIERS
from psdb_query.updates.update import OperatorUpdate

_OPERATORS: Final = frozenset(name for name, row in MODIFIERS.items() if not row.renames)
"""The operators that have one leaf for each field."""
_FIELDS_MAX: Final = 128

type _Layout = int | tuple[bool, tuple[tuple[str, _Layout], ...], _Layout | None]
"""A leaf's number, or a node's kind (whether it is an `ArrayNode`), children and `$` child."""


def shape_of_update(spec: Any) -> tuple[Any, ...] | None:
    """Return an update's operators and paths, or None if it can have no template."""
    if type(spec) is not dict or not spec or not _OPERATORS.issuperset(spec):
        return None
    shape: list[Any] = []
    for operator, operands in spec.items():
        if type(operands) is not dict or len(operands) > _FIELDS_MAX:
            return None
        shape += operator, tuple(operands)
    return tuple(shape)


class UpdateTemplate:
    """The tree of all updates of one shape.

    Raises MongoError if the update from which it is created is invalid.

    Attributes:
        source_bytes: The approximate size of the shape. The template keeps no operands.
    """

    __slots__ = ("_identifiers", "_layout", "_logged", "_update", "source_bytes")

    def __init__(
        self, spec: Document, ctx: CompileContext, array_filters: list[Document] | None = None
    ) -> None:
        root = parse_operators(spec, ctx, array_filters)
        fields = [field for operands in spec.values() for field in operands]
        leaves = [_leaf_at(root, field) for field in fields]
        parts = [part for field in fields for part in field.split(".")]
        self._identifiers = {part[2:-1] for part in parts if is_array_filter(part)} - {""}
        self.source_bytes = sum(map(len, fields))
        self._layout = _layout_of(root, {id(leaf): at for at, leaf in enumerate(leaves)})
        self._logged = [leaf.logged for leaf in leaves]
        self._update = OperatorUpdate(root, ctx).without_operands()

    def bind(
        self, spec: Document, ctx: CompileContext, array_filters: list[Document] | None = None
    ) -> OperatorUpdate:
        """Return the update with the operands of `spec`. Raises MongoError for an invalid one."""
        tests = parse_array_filters(array_filters, ctx) if array_filters else {}
        if (tests or self._identifiers) and tests.keys() != self._identifiers:
            return OperatorUpdate(parse_operators(spec, ctx, array_filters), ctx)  # which raises
        context, leaves, logged = ParseContext(ctx, tests), [], []
        for operator, operands in spec.items():
            make = MODIFIERS[operator].make
            for field, value in operands.items():
                leaves.append(leaf := make(field, value, context))
                logged.append(leaf.logged)
        root: Any = _built(self._layout, leaves, tests)
        return self._update.with_root(root, ctx, logs_alike=not tests and logged == self._logged)


def _leaf_at(root: ObjectNode, field: str) -> Leaf:
    node: Any = root
    for part in field.split("."):
        name = part[2:-1] if is_array_filter(part) else part
        node = node.positional if part == "$" else node.children[name]
    assert isinstance(node, Leaf)
    return node


def _layout_of(node: Node, numbers: dict[int, int]) -> _Layout:
    if isinstance(node, Leaf):
        return numbers[id(node)]
    children = tuple((name, _layout_of(child, numbers)) for name, child in in_order(node.children))
    if isinstance(node, ArrayNode):
        return True, children, None
    positional = None if node.positional is None else _layout_of(node.positional, numbers)
    return False, children, positional


def _built(layout: _Layout, leaves: list[Leaf], tests: dict[str, ElementTest]) -> Node:
    if isinstance(layout, int):
        return leaves[layout]
    is_array, children, positional = layout
    node = ArrayNode(tests) if is_array else ObjectNode()
    for name, child in children:
        node.children[name] = leaves[child] if type(child) is int else _built(child, leaves, tests)
    if isinstance(node, ObjectNode):
        node.positional = None if positional is None else _built(positional, leaves, tests)
        node.keep_order()
    return node
