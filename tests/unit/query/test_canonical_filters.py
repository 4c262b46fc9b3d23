"""The filters that `explain` and the profiler report mean the same as their originals."""

from itertools import combinations

from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.filters import compile_filter
from psdb_query.filters.canonical import filter_document

CONDITIONS = [("$gt", 0), ("$ne", 1), ("$nin", [2, 3]), ("$not", {"$gt": 4, "$lt": 6})]


def reported(spec):
    return filter_document(compile_filter(spec, DEFAULT_CONTEXT).tree)


def test_an_element_keeps_all_its_conditions():
    for pairs in combinations(CONDITIONS, 2):
        shown = reported({"a": {"$elemMatch": dict(pairs)}})
        names = ["$gt" if name == "$gt" else "$not" for name, _ in pairs]
        assert sorted(shown["a"]["$elemMatch"]) == names
        assert reported(shown) == shown
