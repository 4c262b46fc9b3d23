"""The review of index advice against the collections: only new, buildable indexes remain."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import ExecutionTimeout, PyMongoError

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.index_advice import Advice, Pattern, keys_of, patterns_of
from psdb_base.documents.values import Document

_SAMPLE_DOCUMENTS: Final = 100
_SEARCH_MS: Final = 250


def review(database: Database[Document], advice: Iterable[Advice]) -> list[Document]:
    """Return the advice that still applies, as rows for the page."""
    rows: dict[tuple[str, str], Document] = {}
    for name, pattern, reason in advice:
        try:
            indexes = list(database[name].list_indexes())
            if not indexes or _exists(pattern, indexes):
                continue
            buildable = _without_parallel_arrays(database, name, pattern)
        except PyMongoError:  # a view, a missing privilege or an unavailable shard
            continue
        if buildable.key and not _exists(buildable, indexes):
            keys = format_value(buildable.key)
            rows.setdefault((name, keys), {"collection": name, "keys": keys, "reason": reason})
    return list(rows.values())


def buildable_keys(database: Database[Document], name: str, query: Document) -> list[str]:
    """Like `suggest_indexes`, but without the fields that the collection's arrays rule out."""
    try:
        return keys_of(_without_parallel_arrays(database, name, one) for one in patterns_of(query))
    except PyMongoError:  # the sample may need a shard or a document that the query does not
        return []


def _exists(pattern: Pattern, indexes: list[Any]) -> bool:
    """Return whether an index serves the pattern, or has the name that a new one would get."""
    default_collation = indexes[0].get("collation")
    return any(
        list(index["key"].items()) == list(pattern.key.items())
        or (
            not any(map(index.get, ("hidden", "sparse", "partialFilterExpression")))
            and index.get("collation") == default_collation
            and (pattern.is_served_by(index["key"]) or _identifies(index, pattern))
        )
        for index in indexes
    )


def _identifies(index: Document, pattern: Pattern) -> bool:
    """Return whether an index already finds at most one document for each compared value."""
    is_unique = bool(index.get("unique")) or index["name"] == "_id_"
    return is_unique and not pattern.sort and set(index["key"]) <= pattern.equal.keys()


def _without_parallel_arrays(database: Database[Document], name: str, pattern: Pattern) -> Pattern:
    """Keep the fields of only one array, because an index cannot hold those of two."""
    if len(pattern.key) == 1 and pattern.allows_arrays:
        return pattern
    projection = {path.partition(".")[0]: 1 for path in pattern.key}
    sample = list(database[name].find({}, projection, limit=_SAMPLE_DOCUMENTS))
    arrays = {path: max((_array_on(d, path) for d in sample), default="") for path in pattern.key}
    first = next(filter(None, arrays.values()), "") if pattern.allows_arrays else ""
    kept: list[str] = []
    for path, array in arrays.items():
        if array in ("", first) and not _is_parallel(database[name], path, kept):
            kept.append(path)
    equal, sort, ranges = (
        {path: part[path] for path in part if path in kept}
        for part in (pattern.equal, pattern.sort, pattern.ranges)
    )
    return Pattern(equal, sort, ranges)


def _is_parallel(collection: Collection[Document], path: str, others: list[str]) -> bool:
    """Search beyond the sample for a document with separate arrays on a path and on another."""
    pairs = [
        {one: {"$type": "array"}, another: {"$type": "array"}}
        for other in others
        for one in sorted(_prefixes(path) - _prefixes(other))
        for another in sorted(_prefixes(other) - _prefixes(path))
    ]
    with suppress(ExecutionTimeout):
        return bool(pairs and collection.find_one({"$or": pairs}, ["_id"], max_time_ms=_SEARCH_MS))
    return False


def _prefixes(path: str) -> set[str]:
    return set(accumulate(path.split("."), "{}.{}".format))


def _array_on(value: Any, path: str) -> str:
    """Return the shortest prefix of a path that holds an array, or "" if there is none."""
    names = path.split(".")
    for length, name in enumerate(names, 1):
        value = value.get(name) if isinstance(value, dict) else None
        if isinstance(value, list):
            return ".".join(names[:length])
    return ""
