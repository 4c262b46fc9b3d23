"""Hash functions: `$hash`, `$hexHash` and `$toHashedIndexKey`."""

from __future__ import annotations

import decimal
import hashlib
from collections.abc import Callable
from typing import Any, Final

import xxhash
from bson.binary import Binary
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents.values import raw_bytes
from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.sharding.shard_hash import hash64
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import NamedOperands, Operator, is_nullish, named, whole_operand
from psdb_query.numeric import INT64_MIN
from psdb_query.sizes import check_expanded


def _xxh64(data: bytes) -> bytes:
    return xxhash.xxh64_digest(data)


_ALGORITHMS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "md5": lambda data: hashlib.md5(data, usedforsecurity=False).digest(),
    "sha256": lambda data: hashlib.sha256(data).digest(),
    "xxh64": _xxh64,
}


def _hash(value: Any, algorithm: Any) -> bytes | None:
    if is_nullish(value):
        return None
    if type(value) not in (Binary, bytes, str):
        raise MongoError(
            10754000,
            "$hash requires that 'input' be a valid UTF-8 string or binData, "
            f"found: {type_name(value)} with value {value_text(value)}",
        )
    if type(algorithm) is not str:
        raise MongoError(
            10754001,
            "$hash requires that 'algorithm' be a string, "
            f"found: {type_name(algorithm)} with value {value_text(algorithm)}",
        )
    if algorithm not in _ALGORITHMS:
        raise MongoError(
            10754002,
            "Currently, the only supported algorithms for $hash are 'md5', 'sha256' and 'xxh64', "
            f"found: {algorithm}",
        )
    data = value.encode("utf-8", "surrogatepass") if type(value) is str else raw_bytes(value)
    return _ALGORITHMS[algorithm](data)


def _hex_hash(value: Any, algorithm: Any) -> str | None:
    digest = _hash(value, algorithm)
    return None if digest is None else digest.hex().upper()


def hashed_index_key(value: Any) -> Int64:
    """Return the key that MongoDB's hashed index holds for a value.

    It differs from PSDB's own index and shard key hash for a few numbers. That hash truncates
    decimals like doubles, so that equal numbers hash alike, and it determines where documents are
    stored, so it cannot change.
    """
    if type(value) in (dict, list):
        check_expanded(value, "$toHashedIndexKey")
    return Int64(hash64(_with_mongodb_integers(value)))


def _with_mongodb_integers(value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        return {name: _with_mongodb_integers(field) for name, field in value.items()}
    if kind is list:
        return [_with_mongodb_integers(element) for element in value]
    if kind is Decimal128 and (exact := value.to_decimal()).is_finite():
        return Decimal128(exact.to_integral_value(decimal.ROUND_HALF_EVEN))
    return Int64(INT64_MIN) if kind is float and value == 2.0**63 else value


OPERATORS: Final[dict[str, Operator]] = {
    "$hash": replace(
        named(NamedOperands.standard("$hash", ("input", "algorithm")), _hash), since=Version.V8_3
    ),
    "$hexHash": replace(
        named(NamedOperands.standard("$hexHash", ("input", "algorithm")), _hex_hash),
        since=Version.V8_3,
    ),
    "$toHashedIndexKey": whole_operand(hashed_index_key),
}
