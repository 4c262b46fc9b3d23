"""Shard targeting: derives from a filter the shard key ranges, and so the shards, it can match.

The bounds come from `psdb_query.bounds.index`, as for a non-multikey index on the shard key. They
are a superset of the matching keys, so no shard is wrongly left out.
"""

from __future__ import annotations

from itertools import starmap
from typing import Any, Final

from bson.regex import Regex

from psdb_base.documents import order, paths
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import MISSING, Document, RawRegex, Symbol
from psdb_base.sharding.shard_hash import hashed_key
from psdb_base.sharding.shard_keys import KeyPattern, Range
from psdb_query.bounds.index import IndexField, Predicates, index_bounds
from psdb_query.bounds.intervals import ALL, MAX_KEY, MIN_KEY, FieldBounds
from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter, tree
from psdb_query.filters.conditions import with_implied_filters
from psdb_query.filters.normalization import fold_constants, is_known_empty
from psdb_query.filters.shapes import parameterize_simple, simple_tree
from psdb_query.updates.upserts import initial_document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_server.query_contexts import QueryContext

_COMBINATIONS_MAX: Final = 4096
_NOT_POINTS: Final = (dict, list, type(None), Regex, RawRegex)
_BY_COLLATION: Final = (str, Symbol, dict, list)
EVERYTHING: Final[list[Range]] = [(b"", b"\xff" * 8)]


def after_prefix(prefix: bytes) -> bytes:
    """Return the smallest byte string above all keys that begin with `prefix`."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else b"\xff" * 8


_SIMPLE: Final = {"locale": "simple"}


def shards_for(query: QueryContext, chunk_map: ChunkMap, spec: Any, body: Document) -> list[str]:
    """Return the shards that may hold documents matching a filter; always at least one."""
    if len(chunk_map.owners) == 1:
        return chunk_map.owners
    if type(spec) is not dict:
        return [chunk_map.any_owner()]  # the shard reports the malformed filter
    collation = body.get("collation") or chunk_map.collation
    key = statement_key(chunk_map.pattern, spec, collation, body)
    if key is not None:
        return [chunk_map.shard_of(key)]
    ranges = prepared_ranges(query, chunk_map, spec, collation)
    return chunk_map.shards_of(ranges) or [chunk_map.any_owner()]


def statement_key(
    pattern: KeyPattern, spec: Document, collation: Any, statement: Document
) -> bytes | None:
    """Return the `exact_key` of a statement's filter, if it alone selects the shard.

    An upsert whose filter can never match takes no fields from it, so it needs `key_ranges`.
    So does one for a hashed key under a collation; see `upsert_key`.
    """
    if collation and pattern.hashed and statement.get("upsert"):
        return None
    if statement.get("upsert") and any(starmap(_may_be_unsatisfiable, spec.items())):
        return None
    return exact_key(pattern, spec, collation)


def _may_be_unsatisfiable(name: str, condition: Any) -> bool:
    if name.startswith("$") or type(name) is RepeatedName:
        return True
    return type(condition) is dict and [] in condition.values()


def exact_key(pattern: KeyPattern, spec: Document, collation: Any) -> bytes | None:
    """Return the shard key that a filter fixes by equality on every field, or None.

    Under a `collation` other than the simple one, equality on a string does not fix the key.
    """
    values: Document = {}
    for name in pattern.names:
        value = spec.get(name, MISSING)
        if type(value) is dict and len(value) == 1 and "$eq" in value:
            value = value["$eq"]
        if value is MISSING or type(value) in _NOT_POINTS:
            return None
        if type(value) in _BY_COLLATION and collation not in (None, _SIMPLE):
            return None
        values[name] = value
    return b"".join(
        [
            hashed_key(value) if name == pattern.hashed else order.key(value)
            for name, value in values.items()
        ]
    )


def upsert_key(pattern: KeyPattern, spec: Document, context: CompileContext) -> bytes | None:
    """Return the shard key that an upsert takes from its filter, or None if it is incomplete.

    As in MongoDB, no filter determines a hashed key under a collation.
    """
    if pattern.hashed and context.collation is not None:
        return None
    document = initial_document(spec, context, id_only=False)
    for name in pattern.names:
        value = paths.get(document, paths.split(name))
        if value is MISSING or (context.collation is not None and type(value) in _BY_COLLATION):
            return None
    return pattern.key(document)


def prepared_ranges(
    query: QueryContext, chunk_map: ChunkMap, spec: Document, collation: Any
) -> list[Range]:
    """Like `key_ranges`, but a filter of simple conditions is validated only once per shape."""
    optimizations, pattern = query.contexts.optimizations, chunk_map.pattern
    found = parameterize_simple(spec) if optimizations.allows("preparedStatements") else None
    if found is None:
        return key_ranges(pattern, spec, query.compiling(collation))
    shape, normal = found
    if not chunk_map.statements.get(("valid", shape)):
        ranges = key_ranges(pattern, spec, query.compiling(collation))
        chunk_map.statements.put(("valid", shape), True, sum([len(path) for path, _ in shape]))
        return ranges
    optimizations.count("preparedStatements")
    if pattern.names[0] not in normal and not (collation or query.let):
        return EVERYTHING  # and no option is left to validate
    return _ranges_of(pattern, simple_tree(normal, shape), query.compiling(collation))


def key_ranges(pattern: KeyPattern, spec: Document, context: CompileContext) -> list[Range]:
    """Return the shard key ranges that can match a filter. Raises the filter's parse errors.

    Only `let` narrows them. A forwarded command takes its system variables from its shard.
    """
    if not spec:
        return EVERYTHING
    node = with_implied_filters(compile_filter(spec, context).tree, dict(context.constants or ()))
    return _ranges_of(pattern, node, context)


def _ranges_of(pattern: KeyPattern, node: tree.Node, context: CompileContext) -> list[Range]:
    folded = fold_constants(node, context.version)
    if folded == tree.Always(value=False):
        return [] if is_known_empty(folded, context.version) else EVERYTHING
    fields = [IndexField(name, points_only=name == pattern.hashed) for name in pattern.names]
    bounds = index_bounds(Predicates(folded, dict(context.constants or ())), fields)
    found = list(bounds.fields)
    if context.collation is not None:
        found = [_without_texts(field) for field in found]
    return _product(pattern, found)


def _without_texts(bounds: FieldBounds) -> FieldBounds:
    """Widen bounds that depend on string order, which a collation changes."""
    for interval in bounds.intervals:
        if type(interval.low_value) in _BY_COLLATION or type(interval.high_value) in _BY_COLLATION:
            return FieldBounds(ALL)
    return bounds


def _product(pattern: KeyPattern, fields: list[FieldBounds]) -> list[Range]:
    """Combine the fields' bounds into closed ranges of whole keys, as mongos does.

    Leading points become prefixes of the next field's intervals, and each later field contributes
    only its lowest and highest value. Tighter ranges would be correct, but whether a write targets
    one shard decides how it is executed, which clients can observe.
    """
    ranges = [(b"", b"")]
    for name, bounds in zip(pattern.names, fields, strict=True):
        ends = _ends(bounds, hashed=name == pattern.hashed)
        if ranges == [(b"", b"")] and ends == [(MIN_KEY, MAX_KEY)]:
            return EVERYTHING
        are_points = all(low == high for low, high in ranges)
        if ends and (not are_points or len(ranges) * len(ends) > _COMBINATIONS_MAX):
            ends = [(ends[0][0], ends[-1][1])]
        ranges = [(low + first, high + last) for low, high in ranges for first, last in ends]
    return [(low, after_prefix(high)) for low, high in ranges]


def _ends(bounds: FieldBounds, *, hashed: bool) -> list[Range]:
    """Return the keys of the first and the last value of each interval, in ascending order."""
    if not hashed:
        return [(each.low[0], each.high[0]) for each in bounds.intervals]
    if not bounds.is_points:
        return [(MIN_KEY, MAX_KEY)]
    keys = sorted(hashed_key(each.low_value) for each in bounds.intervals)
    return list(zip(keys, keys, strict=True))


def key_of_document(pattern: KeyPattern, document: Document) -> Document:
    """Return an equality filter on a document's shard key."""
    found: Document = {}
    for name in pattern.names:
        value = paths.get(document, paths.split(name))
        found[name] = {"$eq": None if value is MISSING else value}
    return found
