"""The review of index advice against the collections: only new, buildable indexes remain."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, pairwise
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import PyMongoError

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.index_advice import Advice, Pattern, keys_of, patterns_of
from psdb_base.documents.values import Document

_SAMPLE_DOCUMENTS: Final = 100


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
    sample = _sample(database[name], pattern.key)
    kept: set[str] = set()
    kept_arrays: set[str] = set()
    for path in pattern.key:
        arrays = kept_arrays.union(_arrays_on(sample, path))
        are_nested = all(inner.startswith(outer) for outer, inner in pairwise(sorted(arrays)))
        if not arrays or (pattern.allows_arrays and are_nested):
            kept, kept_arrays = kept | {path}, arrays
    equal, sort, ranges = (
        {path: part[path] for path in part if path in kept}
        for part in (pattern.equal, pattern.sort, pattern.ranges)
    )
    return Pattern(equal, sort, ranges)


def _sample(collection: Collection[Document], paths: Iterable[str]) -> list[Document]:
    """Return the first and the last documents, since a schema may change over time.

    An open page repeats this every few seconds for each slow query, so it must not scan.
    """
    projection = {path.partition(".")[0]: 1 for path in paths}
    find = partial(collection.find, {}, projection, limit=_SAMPLE_DOCUMENTS)
    sample = list(find())
    if len(sample) == _SAMPLE_DOCUMENTS:
        sample += find(hint=[("$natural", -1)])
    return sample


def _arrays_on(values: list[Any], path: str) -> Iterator[str]:
    """Yield each prefix of a path at which a document has an array, with a final dot."""
    prefix = ""
    for name in path.split("."):
        prefix += f"{name}."
        values = [value.get(name) for value in values if isinstance(value, dict)]
        if arrays := [value for value in values if isinstance(value, list)]:
            yield prefix
            values += chain.from_iterable(arrays)
