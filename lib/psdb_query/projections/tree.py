"""Syntax tree of a projection: nested field names with an action at each leaf."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from msgspec import Struct, field

from psdb_query.context import CompileContext

if TYPE_CHECKING:
    from psdb_query.expressions.core import Expr
    from psdb_query.filters.tree import ElemMatchObject, ElemMatchValue

type Kind = Literal["inclusion", "exclusion", "addition"]
"""Fields that the projection does not name are dropped by an inclusion and kept otherwise."""


class Keep(Struct, frozen=True):
    """Include the field."""


class Drop(Struct, frozen=True):
    """Exclude the field."""


class Compute(Struct, frozen=True):
    """Set the field to the value of an expression, or remove it if the value is missing."""

    expression: Expr


class Slice(Struct, frozen=True):
    """`$slice`: keep the first or last `limit` elements, or `limit` elements starting at `skip`."""

    skip: int | None
    limit: int


class ElemMatch(Struct, frozen=True):
    """`$elemMatch`: keep the first matching element."""

    node: ElemMatchObject | ElemMatchValue
    context: CompileContext


class Positional(Struct, frozen=True):
    """The positional operator `$`: keep the element that matched the filter."""


type Leaf = Compute | Drop | ElemMatch | Keep | Positional | Slice


class Fields(Struct):
    """The fields of one nesting level, in the order of the specification."""

    children: dict[str, Fields | Leaf] = field(default_factory=dict)


class Parsed(Struct, frozen=True):
    """A parsed projection."""

    root: Fields
    kind: Kind
