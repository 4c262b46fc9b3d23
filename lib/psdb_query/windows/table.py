"""The registry of MongoDB's window functions, with the module that implements each.

Each module defines `FUNCTIONS`, a sorted dict from name to `compile(argument, WindowContext) ->
WindowFunction`.
"""

from typing import Final

from psdb_base.mongodb_versions import Version

FUNCTIONS: Final[dict[str, str]] = {
    "$addToSet": "aggregates",
    "$avg": "aggregates",
    "$bottom": "aggregates",
    "$bottomN": "aggregates",
    "$concatArrays": "aggregates",
    "$count": "aggregates",
    "$covariancePop": "aggregates",
    "$covarianceSamp": "aggregates",
    "$denseRank": "ranks",
    "$derivative": "time_series",
    "$documentNumber": "ranks",
    "$expMovingAvg": "time_series",
    "$first": "aggregates",
    "$firstN": "aggregates",
    "$integral": "time_series",
    "$last": "aggregates",
    "$lastN": "aggregates",
    "$linearFill": "time_series",
    "$locf": "time_series",
    "$max": "aggregates",
    "$maxN": "aggregates",
    "$median": "aggregates",
    "$mergeObjects": "aggregates",
    "$min": "aggregates",
    "$minMaxScaler": "scaler",
    "$minN": "aggregates",
    "$percentile": "aggregates",
    "$push": "aggregates",
    "$rank": "ranks",
    "$setUnion": "aggregates",
    "$shift": "ranks",
    "$stdDevPop": "aggregates",
    "$stdDevSamp": "aggregates",
    "$sum": "aggregates",
    "$top": "aggregates",
    "$topN": "aggregates",
}

SINCE: Final = dict.fromkeys(
    ("$concatArrays", "$mergeObjects", "$minMaxScaler", "$setUnion"), Version.V8_3
)
"""The first supported version of MongoDB with each of those that the oldest lacks."""

OUTSIDE_API_V1: Final = frozenset({"$minMaxScaler"})

VECTORIZED: Final = frozenset(
    (
        "$avg", "$bottom", "$bottomN", "$count", "$denseRank", "$documentNumber", "$first",
        "$firstN", "$last", "$lastN", "$max", "$maxN", "$min", "$minN", "$push", "$rank", "$shift",
        "$sum", "$top", "$topN",
    )
)  # fmt: skip
"""The functions with a kernel in `psdb_query.columnar.windows`."""
