"""The normal form of `$expr`: conjunctions and disjunctions of comparisons and residuals.

Programs spell one condition in many ways: with the field on either side, with `$literal`, a
variable or a computed constant, and within redundant `$and`s. In the normal form, each of these is
one comparison of a path with an operand that reads no document. Anything else is a residual, which
can only be evaluated. Index bounds, shard targeting, the optimizer and joins all read this form.

A comparison keeps the semantics of expressions. Unlike a filter, it compares across types and takes
an array as one value. Its users therefore only derive conditions that it implies, and evaluate the
original too unless they can prove the two equal.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, SCALAR_TYPES
from psdb_base.errors import MongoError, is_interruption
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import paced
from psdb_query.context import VOLATILE, Env
from psdb_query.expressions.core import FIELD_PATH, OBJECT_LITERAL, VARIABLE, Expr
from psdb_query.filters import tree

_MIRRORED: Final = {
    "$eq": "$eq", "$gt": "$lt", "$gte": "$lte", "$lt": "$gt", "$lte": "$gte", "$ne": "$ne",
}  # fmt: skip
_TOTAL_OPERATORS: Final = frozenset((*_MIRRORED, "$and", "$not", "$or"))
"""The operators that accept any values."""
_CHOOSING_OPERATORS: Final = _TOTAL_OPERATORS | {
    OBJECT_LITERAL, "$cmp", "$cond", "$ifNull", "$isArray", "$isNumber", "$toBool", "$type",
}  # fmt: skip
"""The same, with the operators that test, choose or nest their operands. An array literal cannot
fail either, but costs several times as much on columns."""


class Condition(Struct, frozen=True):
    """A node of the normal form. The base class is a residual.

    Attributes:
        node: The same condition as a filter.
    """

    node: tree.ExprNode

    @property
    def conjuncts(self) -> tuple[Condition, ...]:
        return (self,)

    @property
    def shape(self) -> str:
        """What distinguishes it for the choice of an index."""
        return ""

    def renamed(self, renames: Mapping[str, str]) -> Any:
        """Return its specification for other paths, or MISSING if that cannot be derived."""
        return self.node.spec if self.node.expression.paths.isdisjoint(renames) else MISSING

    def can_fail(self, _env: Env | None, /) -> bool:
        return not only_compares(self.node.expression)

    def implied_filter(self, _env: Env, /) -> tree.Node:
        """Return a filter of equalities that every match satisfies."""
        return tree.Always(self.node.expression.value is not False)


class Junction(Condition, frozen=True):
    """An `$and` or `$or` of several parts, none of which has the same operator."""

    op: str
    parts: tuple[Condition, ...]

    @property
    def conjuncts(self) -> tuple[Condition, ...]:
        return self.parts if self.op == "$and" else (self,)

    @property
    def shape(self) -> str:
        return f"{self.op}({','.join(dict.fromkeys([part.shape for part in paced(self.parts)]))})"

    def renamed(self, renames: Mapping[str, str]) -> Any:
        parts = [part.renamed(renames) for part in paced(self.parts, 4)]
        return MISSING if MISSING in parts else {self.op: parts}

    def can_fail(self, env: Env | None, /) -> bool:
        return any(part.can_fail(env) for part in paced(self.parts, 4))

    def implied_filter(self, env: Env, /) -> tree.Node:
        children = tuple([part.implied_filter(env) for part in paced(self.parts, 4)])
        return tree.And(children) if self.op == "$and" else tree.Or(children)


class Comparison(Condition, frozen=True):
    """`path op operand`, where the operand has one value for all documents. `op` may be `$in`."""

    path: str
    op: str
    field: Expr
    operand: Expr
    operand_spec: Any

    @property
    def shape(self) -> str:
        return self.path + self.op

    @property
    def is_indexable(self) -> bool:
        """Whether the selected version of MongoDB derives index bounds from it."""
        if self.op == "$in":
            return self.node.expression.version >= Version.V8_3
        return self.op != "$ne"

    def values(self, env: Env) -> list[Any] | None:
        """Return the values that the path is compared with, or None if they are unknown."""
        # A slow operand has a pseudo-variable, which no environment binds.
        if not self.operand.variables <= env.keys():
            return None
        try:
            value = self.operand.evaluate({}, env)
        except MongoError as error:
            if is_interruption(error):
                raise
            return None  # the filter raises it if a document gets that far
        if self.op == "$in":
            return value if type(value) is list else None
        return None if value is MISSING else [value]

    def renamed(self, renames: Mapping[str, str]) -> Any:
        field = f"${renames.get(self.path, self.path)}"
        if "$or" in self.node.spec and type(self.operand.value) is list and self.op == "$in":
            # The compiler has merged these equalities, which every version can index.
            return {"$or": [{"$eq": [field, {"$literal": v}]} for v in paced(self.operand.value)]}
        return {self.op: [field, self.operand_spec]}

    def can_fail(self, env: Env | None, /) -> bool:
        return not only_compares(self.node.expression) and (env is None or self.values(env) is None)

    def implied_filter(self, env: Env, /) -> tree.Node:
        values = self.values(env) if self.op in ("$eq", "$in") else None
        if values is None or not SCALAR_TYPES.issuperset(map(type, values)):
            return tree.Always(value=True)
        return tree.In(self.path, tuple(values))


def normal_form(node: tree.ExprNode) -> Condition:
    expr = node.expression
    name, operands = expr.operator, expr.operands
    if name in ("$and", "$or") and len(operands) == 1:
        return normal_form(tree.ExprNode({name: expr.argument}, operands[0]))
    if name in ("$and", "$or") and operands:
        parts: list[Condition] = []
        for spec, operand in zip(expr.argument, paced(operands, 4), strict=True):
            part = normal_form(tree.ExprNode(spec, operand))
            parts += part.parts if isinstance(part, Junction) and part.op == name else (part,)
        return Junction(node, name, tuple(parts))
    if name in _MIRRORED or name == "$in":
        at = int(name == "$in" or bool(operands[0].path))
        field, operand = operands[1 - at], operands[at]
        if field.path and not operand.paths and VOLATILE not in operand.variables:
            op = name if at else _MIRRORED[name]
            return Comparison(node, field.path, op, field, operand, expr.argument[at])
    return Condition(node)


def required_conditions(node: tree.Node) -> Iterator[Condition]:
    """Yield the conjuncts of the expressions that every match of a filter satisfies."""
    if isinstance(node, tree.ExprNode):
        yield from paced(normal_form(node).conjuncts)
    elif isinstance(node, tree.And):
        for child in paced(node.children):
            yield from required_conditions(child)


def with_implied_filters(node: tree.Node, env: Env) -> tree.Node:
    """Return an equivalent filter in which each `$expr` is accompanied by its `implied_filter`."""
    if isinstance(node, (tree.And, tree.Or)):
        return type(node)(tuple([with_implied_filters(each, env) for each in paced(node.children)]))
    if isinstance(node, tree.ExprNode):
        return tree.And((node, normal_form(node).implied_filter(env)))
    return node


def can_fail(node: tree.Node, env: Env | None = None) -> bool:
    """Return whether a filter may raise an error for some document, given any known variables."""
    if isinstance(node, tree.ExprNode):
        return normal_form(node).can_fail(env)
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        return any(can_fail(child, env) for child in paced(node.children))
    return can_fail(node.child, env) if isinstance(node, tree.Not) else isinstance(node, tree.Where)


def only_compares(expr: Expr) -> bool:
    """Return whether an expression only compares existing values, and so cannot fail."""
    if expr.operator in _TOTAL_OPERATORS or (
        expr.operator == "$in" and type(expr.operands[1].value) is list
    ):
        return all(map(only_compares, paced(expr.operands)))
    return expr.is_constant or expr.path is not None or expr.operator == VARIABLE


def only_chooses(expr: Expr) -> bool:
    """Like `only_compares`, but the expression may also choose among values, or nest them."""
    has_default = expr.operator == "$switch" and len(expr.operands) % 2 == 1
    if expr.operator in _CHOOSING_OPERATORS or has_default:
        return all(map(only_chooses, paced(expr.operands)))
    return expr.operator == FIELD_PATH or only_compares(expr)


def may_select_index(node: tree.Node | Condition) -> bool:
    """Return whether a filter could bound a path, once its variables have values."""
    if isinstance(node, tree.ExprNode):
        return may_select_index(normal_form(node))
    if isinstance(node, Junction):
        return (any if node.op == "$and" else all)(map(may_select_index, paced(node.parts, 4)))
    if isinstance(node, tree.And | tree.Or):
        return (any if type(node) is tree.And else all)(map(may_select_index, paced(node.children)))
    return isinstance(node, Comparison) if isinstance(node, Condition) else not can_fail(node)
