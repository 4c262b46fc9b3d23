"""The 64-bit hash used by hashed indexes, hashed shard keys and `$toHashedIndexKey`.

It matches MongoDB's hash: the first eight bytes, little-endian, of an MD5 digest. The input is a
seed of four zero bytes, the value's canonical type rank (int32), and then the value. A number is
truncated to int64. An object or array contributes (rank, NUL-terminated name, value) for each
element, followed by a zero rank. Any other value contributes its BSON bytes. The hash only spreads
keys evenly; it provides no security.
"""

from __future__ import annotations

import hashlib
import math
import struct
from collections.abc import Sequence
from functools import lru_cache, partial
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import MISSING
from psdb_base.encoding.bson_codec import encode, fields
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX
from psdb_base.scheduling.pausing import pace

try:  # for a short input, OpenSSL takes more than twice as long as CPython's own code
    from _md5 import md5 as _md5  # type: ignore[import-not-found]
except ImportError:
    _md5 = partial(hashlib.md5, usedforsecurity=False)

_RANKS: Final = {
    1: 10, 2: 15, 3: 20, 4: 25, 5: 30, 6: 0, 7: 35, 8: 40, 9: 45, 10: 5, 11: 50, 12: 55,
    13: 60, 14: 15, 15: 65, 16: 10, 17: 47, 18: 10, 19: 10, 127: 127, 255: -1,
}  # fmt: skip
_NESTED: Final = (3, 4)
_INTEGERS: Final = frozenset((int, Int64))
_SMALL_TYPES: Final = _INTEGERS | {ObjectId}
_BINARY: Final = attrgetter("binary")
_DIGEST: Final = type(_md5()).digest
_SHORT_CHARACTERS_MAX: Final = 128
_LONG_MIN: Final = -(1 << 63)
_LONG_MAX: Final = (1 << 63) - 1
_int32: Final = struct.Struct("<i").pack
_seeded_number: Final = struct.Struct("<iiq").pack
_seeded_object_id: Final = struct.Struct("<ii12s").pack
_seeded_string: Final = struct.Struct("<iii").pack
_int64: Final = struct.Struct("<q")
_first_int64: Final = struct.Struct("<q8x")
_double: Final = struct.Struct("<d")


def hash64(value: Any) -> int:
    """Return the signed 64-bit hash of a value. `MISSING` hashes as null.

    Raises BSONObjectTooLarge (10334) if the value does not fit in a document.
    """
    kind = type(value)
    if (kind is int or kind is Int64) and _LONG_MIN <= value <= _LONG_MAX:
        seeded = _seeded_number(0, _RANKS[18], value)
    elif kind is ObjectId:
        seeded = _seeded_object_id(0, _RANKS[7], value.binary)
    elif kind is str and len(value) <= _SHORT_CHARACTERS_MAX:
        seeded = _seeded_text(value)
    else:
        return _hash_encoded(value)
    return _int64.unpack_from(_md5(seeded).digest())[0]  # type: ignore[no-any-return]


def _seeded_text(value: str) -> bytes:
    text = value.encode()
    return b"%b%b\0" % (_seeded_string(0, _RANKS[2], len(text) + 1), text)


def hashed_key(value: Any) -> bytes:
    """Return the sortable key of a value's hash, for a hashed index or shard key."""
    kind = type(value)
    if kind in _SMALL_TYPES or (kind is str and len(value) <= _SHORT_CHARACTERS_MAX):
        return _cached_key(value)
    return order.key(hash64(value))


def hashes(values: Sequence[Any]) -> list[int]:
    """Return the `hash64` of each value. The usual types of keys need no call of it."""
    kinds = set(map(type, values))
    if kinds == {ObjectId}:
        seeds = map(partial(_seeded_object_id, 0, _RANKS[7]), map(_BINARY, values))
    elif values and kinds <= _INTEGERS and min(values) >= _LONG_MIN and max(values) <= _LONG_MAX:
        seeds = map(partial(_seeded_number, 0, _RANKS[18]), values)
    elif kinds == {str} and max(map(len, values)) <= _SHORT_CHARACTERS_MAX:
        seeds = map(_seeded_text, values)
    else:
        return list(map(hash64, values))
    digests = b"".join(map(_DIGEST, map(_md5, seeds)))
    return list(chain.from_iterable(_first_int64.iter_unpack(digests)))


def hashed_keys(values: list[Any]) -> list[bytes]:
    """Return the `hashed_key` of each value."""
    if len(values) > 1 and _SMALL_TYPES.issuperset(map(type, values)):
        return list(_cached_keys(tuple(values)))
    return list(map(order.integer_key, hashes(values)))


@lru_cache(maxsize=1)
def _cached_keys(values: tuple[Any, ...]) -> tuple[bytes, ...]:
    """Cached, because a shard needs each key twice: to check its ownership, and for the index."""
    return tuple(map(order.integer_key, hashes(values)))


@lru_cache(maxsize=1024)
def _cached_key(value: Any) -> bytes:
    return order.integer_key(hash64(value))


def _hash_encoded(value: Any) -> int:
    """Hash any value through its BSON encoding."""
    raw = encode({"": None if value is MISSING else value})
    if len(raw) > DOCUMENT_INTERNAL_BYTES_MAX:
        raise MongoError(
            Code.BSON_OBJECT_TOO_LARGE,
            f"BSONObj size: {len(raw)} is invalid. Size must be between 0 and "
            f"{DOCUMENT_INTERNAL_BYTES_MAX}",
        )
    digest = _md5(_int32(0))
    for _, kind, data in fields(raw):
        _feed(digest, kind, data)
    return int(_int64.unpack(digest.digest()[:8])[0])


def _feed(digest: Any, kind: int, data: bytes) -> None:
    """Hash one element without its name, using an explicit stack for nested values."""
    if kind not in _NESTED:
        digest.update(_int32(_RANKS[kind]) + _leaf(kind, data))
        return
    digest.update(_int32(_RANKS[kind]))
    stack = [fields(data)]
    while stack:
        pace(2)
        element = next(stack[-1], None)
        if element is None:
            digest.update(_int32(0))
            stack.pop()
            continue
        name, kind, data = element
        digest.update(_int32(_RANKS[kind]) + name.encode() + b"\0")
        if kind in _NESTED:
            stack.append(fields(data))
        else:
            digest.update(_leaf(kind, data))


def _leaf(kind: int, data: bytes) -> bytes:
    if kind == 1:
        return _int64.pack(_clamped(_double.unpack(data)[0]))
    if kind == 16:
        return _int64.pack(int.from_bytes(data, "little", signed=True))
    if kind == 19:
        return _int64.pack(_of_decimal(Decimal128.from_bid(data)))
    return data


def _clamped(number: float) -> int:
    if math.isnan(number):
        return 0
    if math.isinf(number):
        return _LONG_MAX if number > 0 else _LONG_MIN
    return max(_LONG_MIN, min(_LONG_MAX, int(number)))


def _of_decimal(number: Decimal128) -> int:
    exact = number.to_decimal()
    if exact.is_nan():
        return 0
    if exact.is_infinite() or exact.adjusted() > 20:
        return _LONG_MIN if exact.is_signed() else _LONG_MAX
    return max(_LONG_MIN, min(_LONG_MAX, int(exact)))
