"""The registry of MongoDB's accumulators, with the module that implements each.

None marks an accumulator that MongoDB added after 8.3. Each module defines `ACCUMULATORS`, a sorted
dict from name to `compile(argument, context) -> Accumulator`.
"""

from typing import Final

from psdb_base.mongodb_versions import Version

ACCUMULATORS: Final[dict[str, str | None]] = {
    "$accumulator": "javascript",
    "$addToSet": "collected",
    "$avg": "sums",
    "$bottom": "top_bottom",
    "$bottomN": "top_bottom",
    "$concatArrays": "collected",
    "$count": "sums",
    "$first": "first_last",
    "$firstN": "first_last",
    "$last": "first_last",
    "$lastN": "first_last",
    "$max": "min_max",
    "$maxN": "min_max",
    "$median": "quantiles",
    "$mergeObjects": "collected",
    "$min": "min_max",
    "$minN": "min_max",
    "$percentile": "quantiles",
    "$push": "collected",
    "$setUnion": "collected",
    "$stdDevPop": "std_dev",
    "$stdDevSamp": "std_dev",
    "$sum": "sums",
    "$top": "top_bottom",
    "$topN": "top_bottom",
}

SINCE: Final = dict.fromkeys(("$concatArrays", "$setUnion"), Version.V8_3)
"""The first supported version of MongoDB with each of those that the oldest lacks."""

UNORDERED: Final = frozenset(
    ("$addToSet", "$avg", "$count", "$max", "$maxN", "$min", "$minN", "$setUnion", "$sum")
)
"""The accumulators whose result does not depend on the order of their input."""

VECTORIZED: Final = frozenset(
    ("$addToSet", "$avg", "$count", "$first", "$last", "$max", "$min", "$push", "$sum")
)
"""The accumulators with a reducer in `psdb_query.columnar.accumulators`.

The others read documents that are assembled from columns.
"""
