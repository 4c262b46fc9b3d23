"""Syntax tree of a filter: immutable nodes that the planner, router and compiler analyze.

`$ne`, `$nin` and `$exists: false` are a `Not` around the positive form, and `$all` is an `And`. A
`path` is the dotted path as written. Never compare nodes with `==`: they contain BSON values, whose
equality differs from Python's.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, Protocol

from msgspec import Struct, field

if TYPE_CHECKING:
    from psdb_base.documents.values import Document
    from psdb_query.expressions.core import Expr
    from psdb_query.geo.regions import NearPoint, Region
    from psdb_query.jsonschema.rules import Schema

type CompareOp = Literal["$eq", "$gt", "$gte", "$lt", "$lte"]
type BitsOp = Literal["$bitsAllClear", "$bitsAllSet", "$bitsAnyClear", "$bitsAnySet"]


class And(Struct, frozen=True):
    """All children match. Without children, every document matches.

    In a tree parsed with `literal=True`, `all_of` holds the path and values of the original `$all`.
    """

    children: tuple[Node, ...]
    all_of: tuple[str, list[Any]] | None = None


class Or(Struct, frozen=True, dict=True):
    """At least one child matches. Its `__dict__` keeps the result of `branches_of`."""

    children: tuple[Node, ...]


class Nor(Struct, frozen=True):
    """No child matches."""

    children: tuple[Node, ...]


class Not(Struct, frozen=True):
    """The child does not match. `written` is the original operator, such as `$ne`."""

    child: Node
    written: str = "$not"


class Always(Struct, frozen=True):
    """`$alwaysTrue`, `$alwaysFalse`, or a condition that the parser folded to a constant."""

    value: bool


class Compare(Struct, frozen=True):
    """`path op value`, restricted to the value's type bracket. Implicit equality is `$eq`."""

    path: str
    op: CompareOp
    value: Any
    implicit: bool = False
    """Whether it was written as `path: value`, without an operator."""


class Regex(Struct, frozen=True):
    """A string matches the regular expression, or a stored regular expression is identical."""

    path: str
    pattern: str
    options: str
    implicit: bool = False
    """Whether it was written as a value, without `$regex`."""


class In(Struct, frozen=True):
    """Equality with one of `values`, or a match of one of `regexes`.

    In a literal parse, `written` holds both in their original order.
    """

    path: str
    values: tuple[Any, ...]
    regexes: tuple[Regex, ...] = ()
    written: tuple[Any, ...] = ()


class Exists(Struct, frozen=True):
    """The field exists, even if it is null. In a literal parse, `written` holds the operand."""

    path: str
    written: Any = True


class Type(Struct, frozen=True):
    """The value has one of the BSON type codes, or any numeric type if `number` is set.

    In a literal parse, `written` holds the original operand.
    """

    path: str
    codes: tuple[int, ...]
    number: bool = False
    written: Any = None


class Mod(Struct, frozen=True):
    """Truncated to an integer, the value leaves `remainder` when divided by `divisor`.

    In a literal parse, `written` holds the original operand.
    """

    path: str
    divisor: int
    remainder: int
    written: Any = None


class Size(Struct, frozen=True):
    """An array of exactly `count` elements."""

    path: str
    count: int


class Bits(Struct, frozen=True):
    """A bitwise test of a number or binary data. `mask` is never negative.

    High bit positions are listed in `far` instead of `mask`, so that the node's size depends on the
    length of the query and not on the highest position.
    """

    path: str
    op: BitsOp
    mask: int
    far: tuple[int, ...] = ()
    spec: Any = field(default=None)


class ElemMatchObject(Struct, frozen=True):
    """Some element of the array is an object (or array) that matches `child`."""

    path: str
    child: Node
    spec: Any = field(default=None)


class ElemMatchValue(Struct, frozen=True):
    """Some element of the array satisfies every child (whose paths are empty)."""

    path: str
    children: tuple[Node, ...]
    spec: Any = field(default=None)


class ExprNode(Struct, frozen=True):
    """`$expr`: the expression's value is true."""

    spec: Any
    expression: Expr


class JsonSchema(Struct, frozen=True):
    """`$jsonSchema` on the whole document."""

    spec: Document
    schema: Schema


class Where(Struct, frozen=True):
    """`$where`: JavaScript over the whole document."""

    code: str


class Text(Struct, frozen=True):
    """`$text`: requires a text index."""

    search: str
    language: str | None = None
    case_sensitive: bool = False
    diacritic_sensitive: bool = False
    test: Callable[[Document], bool] | None = None
    """The predicate for documents, set once a text index has determined the fields to search."""
    reads: frozenset[str] = frozenset(("",))


class SampleRate(Struct, frozen=True):
    """`$sampleRate`: true with this probability."""

    rate: float


class GeoWithin(Struct, frozen=True):
    """Some geometry at the path lies wholly within the region.

    It `is_validated` if it meets only documents whose shapes a 2dsphere index has accepted.
    """

    path: str
    region: Region
    spec: Any = field(default=None)
    is_validated: bool = False


class GeoIntersects(Struct, frozen=True):
    """Some geometry at the path shares a point with the region. See `GeoWithin`."""

    path: str
    region: Region
    spec: Any = field(default=None)
    is_validated: bool = False


class Near(Struct, frozen=True):
    """`$near` or `$nearSphere`: the distance is within the limits. The executor does the sort."""

    path: str
    near: NearPoint
    spec: Any = field(default=None)


class GuardRule(Protocol):
    """A condition that the server imposes on every document, in addition to the filter."""

    paths: frozenset[str]

    def matches(self, document: Any) -> bool:
        """Return whether a document is visible."""
        ...

    def visible(self, state: Any, records: list[Any]) -> list[Any]:
        """Return the visible ones among some stored records of a collection's state, in order."""
        ...

    def flags(self, state: Any) -> bytearray | None:
        """Return what is known about the visibility of each record id, if anything."""
        ...

    def passes_all(self) -> bool:
        """Return whether all documents are currently visible, whatever they are."""
        ...

    def verify(self) -> None:
        """Raise an error if visible documents may have been removed since the read began."""
        ...


class Guard(Struct, frozen=True):
    """A server-imposed condition, such as shard ownership. It has no query syntax."""

    rule: GuardRule


type Node = (
    Always
    | And
    | Bits
    | Compare
    | ElemMatchObject
    | ElemMatchValue
    | Exists
    | ExprNode
    | GeoIntersects
    | GeoWithin
    | Guard
    | In
    | JsonSchema
    | Mod
    | Near
    | Nor
    | Not
    | Or
    | Regex
    | SampleRate
    | Size
    | Text
    | Type
    | Where
)
