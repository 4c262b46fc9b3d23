"""The Python types that represent BSON values.

A decoded document is an insertion-ordered `dict` with these value types:

| BSON | Python |
|---|---|
| double | `float` |
| string | `str` |
| object, array | `dict`, `list` |
| binData | `bytes` (subtype 0) or `bson.Binary` |
| undefined, symbol, dbPointer | `UNDEFINED`, `Symbol`, `DBPointer` of this module |
| objectId, decimal, timestamp | `bson.ObjectId`, `bson.Decimal128`, `bson.Timestamp` |
| bool, null | `bool`, `None` |
| date | always `bson.DatetimeMS`, which covers the whole int64 range |
| regex | `bson.Regex`, or `RawRegex` if the option letters are unknown or unsorted |
| javascript (with scope) | `bson.Code` |
| int, long | `int`, `bson.Int64`; a plain `int` beyond 32 bits is encoded as a long |
| minKey, maxKey | `bson.MinKey()`, `bson.MaxKey()` |

An object can repeat a field name; see `psdb_base.documents.repeated_names`.

`bool` and `Int64` are subclasses of `int`. Code that distinguishes types must use `type(v) is ...`
and must not compare values with Python's `==`, under which `1 == True == 1.0`. See
`psdb_base.documents.order`.
"""

from __future__ import annotations

import enum
from typing import Any, Final

from bson.binary import OLD_BINARY_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec import Struct

type Document = dict[str, Any]
"""A decoded document; values are those of the table above."""

SCALAR_TYPES: Final = frozenset(
    (Binary, bool, bytes, DatetimeMS, Decimal128, float, int, Int64, ObjectId, str)
)
"""The common types for which `{path: value}` is a plain equality, with a single index key."""


class Missing(enum.Enum):
    """The type of `MISSING`, which represents an absent field and is distinct from null."""

    MISSING = "missing"

    def __bool__(self) -> bool:
        return False


MISSING: Final = Missing.MISSING


class Undefined(enum.Enum):
    """The type of `UNDEFINED`, BSON's deprecated type 6."""

    UNDEFINED = ...  # orjson writes a member as its value, so that value must not be JSON


UNDEFINED: Final = Undefined.UNDEFINED


class Symbol(Struct, frozen=True):
    """BSON's deprecated symbol (type 14); it compares as the string `name`."""

    name: str


class DBPointer(Struct, frozen=True):
    """BSON's deprecated dbPointer (type 12)."""

    namespace: str
    id: ObjectId


class RawRegex(Struct, frozen=True):
    """A regular expression whose option letters PyMongo's codec would drop or reorder."""

    pattern: str
    options: str


def raw_bytes(value: bytes) -> bytes:
    """Return binary data as BSON stores it: the old subtype 2 has an extra length prefix."""
    data = bytes(value)
    if getattr(value, "subtype", 0) != OLD_BINARY_SUBTYPE:
        return data
    return len(data).to_bytes(4, "little") + data
