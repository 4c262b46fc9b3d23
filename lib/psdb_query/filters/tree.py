"""The parsed form of a filter: small frozen nodes that planner, router and compiler read.

`$ne`, `$nin` and `$exists: false` are `Not` around their positive forms; `$all` is an `And`.
A `path` is the dotted path as written. Nodes hold BSON values: never compare nodes with `==`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeAlias

from msgspec import Struct, field

if TYPE_CHECKING:
    from psdb_base.values import Document
    from psdb_query.expressions.core import Expr
    from psdb_query.geo.regions import NearPoint, Region
    from psdb_query.jsonschema.rules import Schema

CompareOp: TypeAlias = Literal["$eq", "$gt", "$gte", "$lt", "$lte"]
BitsOp: TypeAlias = Literal["$bitsAllClear", "$bitsAllSet", "$bitsAnyClear", "$bitsAnySet"]


class And(Struct, frozen=True):
    """All children match; no children: everything matches.

    `all_of` holds path and values of the `$all` that it stands for, in a literal tree.
    """

    children: tuple[Node, ...]
    all_of: tuple[str, list[Any]] | None = None


class Or(Struct, frozen=True):
    """At least one child matches."""

    children: tuple[Node, ...]


class Nor(Struct, frozen=True):
    """No child matches."""

    children: tuple[Node, ...]


class Not(Struct, frozen=True):
    """The child does not match; `written` is the operator that says so."""

    child: Node
    written: str = "$not"


class Always(Struct, frozen=True):
    """`$alwaysTrue`, `$alwaysFalse`, and what parsing found to be constant."""

    value: bool


class Compare(Struct, frozen=True):
    """`path op value` within the value's type bracket; `$eq` is implicit equality as well."""

    path: str
    op: CompareOp
    value: Any
    implicit: bool = False
    """Written as `path: value`, without an operator."""


class Regex(Struct, frozen=True):
    """A regular expression over strings; a stored regex that is the same matches as well."""

    path: str
    pattern: str
    options: str
    implicit: bool = False
    """Written as a value, without `$regex`."""


class In(Struct, frozen=True):
    """Equality with one of `values`, or a match of one of `regexes`."""

    path: str
    values: tuple[Any, ...]
    regexes: tuple[Regex, ...] = ()


class Exists(Struct, frozen=True):
    """The field is there, null included."""

    path: str


class Type(Struct, frozen=True):
    """The value has one of the BSON type codes; `number` stands for the four numeric ones."""

    path: str
    codes: tuple[int, ...]
    number: bool = False


class Mod(Struct, frozen=True):
    """Truncated to an integer, the value leaves `remainder` when divided by `divisor`."""

    path: str
    divisor: int
    remainder: int


class Size(Struct, frozen=True):
    """An array of exactly `count` elements."""

    path: str
    count: int


class Bits(Struct, frozen=True):
    """A test of the bits of a number or of binary data; `mask` is never negative.

    Positions behind its first few words stand in `far`, so that a node is as large as what was
    written and not as the highest position.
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
    scope: Document | None = None


class Text(Struct, frozen=True):
    """`$text`: answered by a text index, never by a scan."""

    search: str
    language: str | None = None
    case_sensitive: bool = False
    diacritic_sensitive: bool = False
    test: Callable[[Document], bool] | None = None
    """Tests a document, once an index has been found that tells what its texts are."""


class SampleRate(Struct, frozen=True):
    """`$sampleRate`: true with this probability."""

    rate: float


class GeoWithin(Struct, frozen=True):
    """Some geometry at the path lies wholly within the region."""

    path: str
    region: Region
    spec: Any = field(default=None)


class GeoIntersects(Struct, frozen=True):
    """Some geometry at the path shares a point with the region."""

    path: str
    region: Region
    spec: Any = field(default=None)


class Near(Struct, frozen=True):
    """`$near`, `$nearSphere`: matches what has a distance within the limits; the executor sorts."""

    path: str
    near: NearPoint
    spec: Any = field(default=None)


class GuardRule(Protocol):
    """What a server demands of every document beside the filter."""

    paths: frozenset[str]

    def matches(self, document: Any) -> bool:
        """Tell whether a document may be seen."""
        ...

    def select(self, documents: list[Any]) -> list[Any]:
        """Return those that may be seen, in order."""
        ...

    def verify(self) -> None:
        """Raise when documents that may be seen have been taken away."""
        ...


class Guard(Struct, frozen=True):
    """A server's own condition (a shard shows only what it owns); no filter is written so."""

    rule: GuardRule


Node: TypeAlias = (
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
