"""The parsed form of a projection: a tree of fields with an instruction at each leaf."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, TypeAlias

from msgspec import Struct

if TYPE_CHECKING:
    from psdb_query.expressions.core import Expr
    from psdb_query.filters.tree import ElemMatchObject, ElemMatchValue

Kind: TypeAlias = Literal["inclusion", "exclusion", "addition"]
"""What happens to fields that the projection does not name: dropped, kept, kept."""


class Keep(Struct, frozen=True):
    """Include the field."""


class Drop(Struct, frozen=True):
    """Exclude the field."""


class Compute(Struct, frozen=True):
    """Set the field to an expression's value, or remove it where that is missing."""

    expression: Expr


class Slice(Struct, frozen=True):
    """Keep a part of the array: the first or last `limit`, or `limit` from `skip` on."""

    skip: int | None
    limit: int


class ElemMatch(Struct, frozen=True):
    """Keep the first element that matches."""

    node: ElemMatchObject | ElemMatchValue


class Positional(Struct, frozen=True):
    """Keep the element through which the filter matched."""


Leaf: TypeAlias = Compute | Drop | ElemMatch | Keep | Positional | Slice


@dataclass(slots=True)
class Fields:
    """A document's fields in the order of the specification."""

    children: dict[str, Fields | Leaf] = field(default_factory=dict)


class Parsed(Struct, frozen=True):
    """A parsed projection."""

    root: Fields
    kind: Kind
    meta: frozenset[str]
