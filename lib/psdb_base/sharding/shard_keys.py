"""Shard key patterns, encoded shard keys and sets of key ranges.

An encoded key sorts as MongoDB sorts shard key values. It is the concatenation of the prefix-free
order keys of the pattern's fields, under the simple collation. The value of a hashed field is its
64-bit hash. Chunk bounds are `{field: value}` documents, whose encoded keys are comparable with
those of documents. Ranges include their minimum and exclude their maximum, except that the last
range also holds the documents whose shard key is MaxKey.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import repeat
from typing import Any, Final

from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents import order, paths
from psdb_base.documents.repeated_names import repeated_name
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_hash import hash64, hashed_key, hashed_keys

HASHED: Final = "hashed"
_PAST_ALL_KEYS: Final = b"\xff"
Range = tuple[bytes, bytes]
"""A half-open range of encoded keys."""


class KeyPattern:
    """A shard key pattern such as `{"a": 1}`, `{"_id": "hashed"}` or `{"a": 1, "b": "hashed"}`.

    Attributes:
        spec: The pattern document.
        names: The field paths, in order.
        hashed: The path of the hashed field, or None.
    """

    __slots__ = ("_fields", "_single", "hashed", "names", "spec")

    def __init__(self, spec: Document) -> None:
        self.spec = spec
        self.names = tuple(spec)
        self._fields = tuple((paths.split(name), spec[name] == HASHED) for name in spec)
        self.hashed = next((name for name in spec if spec[name] == HASHED), None)
        is_single_field = len(self.names) == 1 and "." not in self.names[0]
        self._single = self.names[0] if is_single_field else None

    @property
    def lowest(self) -> Document:
        """The bound below all keys."""
        return {name: MinKey() for name in self.names}

    @property
    def highest(self) -> Document:
        """The bound above all keys."""
        return {name: MaxKey() for name in self.names}

    def values(self, document: Document) -> Document:
        """Return a document's unhashed shard key fields. Missing fields are null.

        Raises:
            MongoError: ShardKeyNotFound (61) if a field's path contains an array.
        """
        found: Document = {}
        for name, (parts, _hashed) in zip(self.names, self._fields, strict=True):
            value = _value(document, parts)
            found[name] = None if value is MISSING else value
        return found

    def document_key(self, document: Document) -> Document:
        """Return the `documentKey`: the shard key fields that are present, then `_id`."""
        single = self._single
        if single is not None and single in document and "_id" in document:
            return {single: document[single], "_id": document["_id"]}
        found: Document = {}
        for name, (parts, _) in zip(self.names, self._fields, strict=True):
            value = paths.get(document, parts)
            if value is not MISSING:
                found[name] = value
        if "_id" in document:
            found.setdefault("_id", document["_id"])
        return found

    def bound(self, document: Document) -> Document:
        """Return a document's shard key in the form of a chunk bound, with hashing applied."""
        found: Document = {}
        for name, (parts, hashed) in zip(self.names, self._fields, strict=True):
            value = _value(document, parts)
            if hashed:
                found[name] = Int64(hash64(value))
            else:
                found[name] = None if value is MISSING else value
        return found

    def key(self, document: Document) -> bytes:
        """Return a document's encoded shard key.

        Raises:
            MongoError: ShardKeyNotFound (61) if a field's path contains an array.
        """
        if self._single is not None:
            value = document.get(self._single, None)
            if type(value) is not list:
                return order.key(value) if self.hashed is None else hashed_key(value)
        pieces: list[bytes] = []
        for parts, hashed in self._fields:
            value = _value(document, parts)
            encode = hashed_key if hashed else order.key
            pieces.append(encode(None if value is MISSING else value))
        return b"".join(pieces)

    def keys(self, documents: list[Document]) -> list[bytes]:
        """Return the `key` of each document, in one pass if the pattern has one field."""
        if (values := self.single_values(documents)) is None:
            return list(map(self.key, documents))
        return order.keys(values) if self.hashed is None else hashed_keys(values)

    def single_values(self, documents: list[Document]) -> list[Any] | None:
        """Return the unhashed values of a key that is one top-level field, if all are valid."""
        if self._single is None:
            return None
        values = list(map(dict.get, documents, repeat(self._single)))
        return None if list in set(map(type, values)) else values

    def bound_key(self, bound: Document) -> bytes:
        """Return the encoded key of a chunk bound, whose hashed field is already a hash.

        Raises:
            MongoError: BadValue (2) if the bound does not have exactly the pattern's fields.
        """
        if tuple(bound) != self.names:
            raise MongoError(
                Code.BAD_VALUE,
                f"the bound's fields ({', '.join(bound)}) are not those of the shard key "
                f"({', '.join(self.names)})",
            )
        key = b"".join([order.key(bound[name]) for name in self.names])
        return key + _PAST_ALL_KEYS if self.is_highest(bound) else key

    def extended(self, bound: Document) -> Document:
        """Extend the bound of a key that this one refines: with MaxKey at the top, else MinKey."""
        is_top = all(type(value) is MaxKey for value in bound.values())
        return {**(self.highest if is_top else self.lowest), **bound}

    def range_of(self, bounds: Document) -> Range:
        """Return the encoded `min` and `max` of a range, which may predate a refinement."""
        low, high = (self.bound_key(self.extended(bounds[side])) for side in ("min", "max"))
        return low, high

    def range_around(self, bounds: Document) -> Range:
        """Return the smallest range that contains one of an earlier or a later refinement."""
        low, high = self.range_of(
            {
                side: {name: bounds[side][name] for name in self.names if name in bounds[side]}
                for side in ("min", "max")
            }
        )
        rest = [value for name, value in bounds["max"].items() if name not in self.names]
        is_exact = all(type(value) is MinKey for value in rest)
        return low, high if is_exact else high + _PAST_ALL_KEYS

    def is_highest(self, bound: Document) -> bool:
        """Return whether a bound is the upper bound of the last chunk, where no split can be."""
        return all(type(bound[name]) is MaxKey for name in self.names)

    def place(self, values: Document) -> Document:
        """Convert a result of `values` to the form of a chunk bound by applying the hash."""
        if self.hashed is None:
            return values
        return {**values, self.hashed: Int64(hash64(values[self.hashed]))}

    def even_split_points(self, sample: list[Document], count: int) -> list[Document]:
        """Return split points that divide a sample of bounds into `count` similar parts.

        There are fewer split points if the sample has too few distinct values.
        """
        keyed = sorted(
            ((self.bound_key(bound), bound) for bound in sample if not self.is_highest(bound)),
            key=lambda pair: pair[0],
        )
        distinct_positions = [
            position
            for position in range(len(keyed))
            if not position or keyed[position][0] != keyed[position - 1][0]
        ]
        split_points: list[Document] = []
        for number, position in enumerate(distinct_positions):
            missing = count - 1 - len(split_points)
            is_due = position * count >= (len(split_points) + 1) * len(keyed)
            if missing and (is_due or len(distinct_positions) - number <= missing):
                split_points.append(keyed[position][1])
        return split_points

    def ranges(self, rows: Iterable[Document]) -> Ranges:
        """Return the union of the ranges from `min` to `max` of each row."""
        return Ranges((self.bound_key(row["min"]), self.bound_key(row["max"])) for row in rows)

    def permits_unique_index(self, pattern: Document, collation: Any) -> bool:
        """Return whether a sharded collection may have a unique index with this key pattern.

        Each shard checks only its own documents, so equal index keys must imply equal shard keys.
        As in MongoDB, an index that starts with `_id` is exempt and is unique only within a shard.
        """
        names = tuple(pattern)
        is_simple = type(collation) is not dict or collation.get("locale", "simple") == "simple"
        return names[:1] == ("_id",) or (is_simple and names[: len(self.names)] == self.names)

    def is_supported_by(self, spec: Document) -> bool:
        """Return whether an index, unless it is multikey, orders all documents by this key."""
        return (
            self.is_prefix_of(spec["key"])
            and not is_implicitly_sparse(spec["key"])
            and spec.get("collation", {}).get("locale", "simple") == "simple"
            and not spec.get("sparse")
            and not spec.get("hidden")
            and "partialFilterExpression" not in spec
        )

    def is_prefix_of(self, pattern: Document) -> bool:
        """Return whether this shard key is a prefix of an index key pattern."""
        if len(pattern) < len(self.names):
            return False
        pairs = zip(self.names, pattern, strict=False)
        return all(
            key_field == other and _same_kind(self.spec[key_field], pattern[other])
            for key_field, other in pairs
        )


def is_implicitly_sparse(index_key: Document) -> bool:
    """Return whether an index's type lets it omit documents: geospatial, text and wildcard."""
    return any(
        name.endswith("$**") or (type(kind) is str and kind != HASHED)
        for name, kind in index_key.items()
    )


def _same_kind(key_field: Any, other: Any) -> bool:
    if HASHED in (key_field, other):
        return bool(key_field == other)
    return type(other) is not str and other in (1, -1)


def _value(document: Document, parts: tuple[str, ...]) -> Any:
    value: Any = document
    for part in parts:
        if type(value) is list:
            raise _array_error()
        if type(value) is not dict:
            return MISSING
        value = value.get(part, MISSING)
    if type(value) is list:
        raise _array_error()
    return value


def _array_error() -> MongoError:
    return MongoError(
        Code.SHARD_KEY_NOT_FOUND, "Shard key cannot contain array values or array descendants."
    )


def check_pattern(spec: Any) -> KeyPattern:
    """Validate a `key` option and return its pattern.

    Raises:
        MongoError: BadValue (2) for a pattern that MongoDB rejects.
    """
    if type(spec) is not dict or not spec:
        raise MongoError(Code.BAD_VALUE, "Shard key is empty")
    if (repeated := repeated_name(spec)) is not None:
        raise MongoError(Code.BAD_VALUE, f"Field {repeated} appears twice in the shard key")
    hashed = 0
    for name, value in spec.items():
        if not name or any(not part or part.startswith("$") for part in name.split(".")):
            raise MongoError(Code.BAD_VALUE, f"Field {name} of the shard key is not a valid path")
        if value == HASHED:
            hashed += 1
        elif type(value) is str or type(value) is bool or value != 1:
            raise MongoError(
                Code.BAD_VALUE,
                f"Shard key {{ {name}: {value!r} }} can contain either a single 'hashed' field or "
                "multiple numerical fields set to a value of 1. Failed to parse field "
                f"{name}",
            )
    if hashed > 1:
        raise MongoError(
            Code.BAD_VALUE, "Shard key can contain at most one 'hashed' field, but found multiple."
        )
    return KeyPattern({name: value if value == HASHED else 1 for name, value in spec.items()})


class Ranges:
    """A set of keys, stored as sorted, disjoint ranges with adjacent ranges merged."""

    __slots__ = ("_edges", "_highs", "_lows", "pairs")

    def __init__(self, pairs: Iterable[Range] = ()) -> None:
        joined: list[Range] = []
        for low, high in sorted(pairs):
            if joined and low <= joined[-1][1]:
                if high > joined[-1][1]:
                    joined[-1] = (joined[-1][0], high)
            elif low < high:
                joined.append((low, high))
        self.pairs: Sequence[Range] = joined
        self._lows = [low for low, _ in joined]
        self._highs = [high for _, high in joined]
        self._edges = [edge for pair in joined for edge in pair]

    def __bool__(self) -> bool:
        return bool(self.pairs)

    def contains(self, key: bytes) -> bool:
        """Return whether a key lies in one of the ranges."""
        position = bisect_right(self._lows, key) - 1
        return position >= 0 and key < self._highs[position]

    def contains_all(self, keys: list[bytes]) -> bool:
        """Return whether all of some keys lie in the ranges."""
        # Adjacent ranges are merged, so a key is inside if an odd number of edges precede it.
        return all(at & 1 for at in set(map(bisect_right, repeat(self._edges), keys)))

    def covers(self, low: bytes, high: bytes) -> bool:
        """Return whether the set contains an entire range."""
        position = bisect_right(self._lows, low) - 1
        return position >= 0 and high <= self._highs[position]

    def overlaps(self, low: bytes, high: bytes) -> bool:
        """Return whether the set contains any key of a range."""
        position = bisect_right(self._lows, low) - 1
        if position >= 0 and low < self._highs[position]:
            return True
        return position + 1 < len(self._lows) and self._lows[position + 1] < high

    def minus(self, other: Ranges) -> Ranges:
        """Return the set difference."""
        remaining: list[Range] = []
        for low, high in self.pairs:
            start = low
            position = max(0, bisect_right(other._lows, low) - 1)
            while position < len(other.pairs) and other.pairs[position][0] < high:
                cut_low, cut_high = other.pairs[position]
                if cut_low > start:
                    remaining.append((start, cut_low))
                start = max(start, cut_high)
                position += 1
            if start < high:
                remaining.append((start, high))
        return Ranges(remaining)

    def within(self, other: Ranges) -> Ranges:
        """Return the intersection."""
        return self.minus(self.minus(other))


def cross_shard_upsert_error() -> MongoError:
    """Return the error for an upsert that may not insert its document on another shard."""
    return MongoError(
        Code.ILLEGAL_OPERATION,
        "The upsert document could not be inserted onto the shard targeted by the query, since its "
        "shard key belongs on a different shard. Cross-shard upserts are only allowed when running "
        "in a transaction or with retryWrites: true.",
    )
