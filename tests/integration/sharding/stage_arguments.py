"""An example of every argument of every stage, and the variants with a variable in one place."""

from __future__ import annotations

ORIGIN = {"type": "Point", "coordinates": [0, 0]}
DOCUMENTS = [
    {"_id": n, "g": n % 2, "v": n * n, "tags": [n, 7], "at": [n / 10, 0]} for n in range(6)
]
_RANKED = {"sortBy": {"v": -1}, "output": ["$v", 1]}
_SHARED_ACCUMULATORS = [
    *({name: 2} for name in ("$sum", "$avg", "$min", "$max", "$first", "$last", "$push")),
    *({name: 2} for name in ("$addToSet", "$stdDevPop", "$stdDevSamp")),
    *({name: {"input": 3, "n": 2}} for name in ("$firstN", "$lastN", "$minN", "$maxN")),
    *({name: _RANKED} for name in ("$top", "$bottom")),
    *({name: {**_RANKED, "n": 2}} for name in ("$topN", "$bottomN")),
    *({name: {"$range": [0, 1]}} for name in ("$concatArrays", "$setUnion")),
    {"$mergeObjects": {"a": 1}},
    {"$median": {"input": 3, "method": "approximate"}},
    {"$percentile": {"input": "$v", "p": [0.5, 1], "method": "approximate"}},
]
_SCRIPTED = {
    "init": "function(start) { return start; }",
    "initArgs": [0],
    "accumulate": "function(total, step) { return total + step; }",
    "accumulateArgs": [2],
    "merge": "function(a, b) { return a + b; }",
    "finalize": "function(total) { return -total; }",
    "lang": "js",
}
_WINDOW_FUNCTIONS = [
    *_SHARED_ACCUMULATORS,
    {"$sum": "$v", "window": {"documents": [-1, {"$abs": 1}]}},
    {"$sum": "$v", "window": {"range": [-2, "current"]}},
    {"$shift": {"output": 4, "by": 1, "default": 9}},
    {"$expMovingAvg": {"input": 4, "N": 3}},
    {"$expMovingAvg": {"input": "$v", "alpha": 0.5}},
    {"$derivative": {"input": 4}, "window": {"documents": [-1, 0]}},
    {"$integral": {"input": 4}},
    {"$covariancePop": ["$v", 2]},
    {"$covarianceSamp": ["$v", 2]},
    {"$linearFill": 4},
    {"$locf": 4},
    {"$minMaxScaler": {"input": "$v", "min": 1, "max": 3}},
]
_EXPRESSIONS = [
    {"$add": ["$v", 1]},
    {"$percentile": {"input": "$tags", "p": [0.5], "method": "approximate"}},
    {"$function": {"body": "function(a) { return a; }", "args": ["s"], "lang": "js"}},
    {"$getField": {"field": "v", "input": {"v": 1}}},
    {"$setField": {"field": "v", "input": {}, "value": 1}},
    {"$sortArray": {"input": [2, 1], "sortBy": 1}},
    {"$maxN": {"input": "$tags", "n": 1}},
]
_SELECTING = {"$expr": {"$gt": ["$v", 3]}}
_TWO = {"two": {"$minN": {"input": "$v", "n": 2}}}
_SCORE = {"$score": {"score": {"$add": ["$v", 1]}, "normalization": "none", "weight": 0.5}}
EXAMPLES = [
    *({"$set": {"r": expression}} for expression in _EXPRESSIONS),
    *({"$group": {"_id": "$g", "r": each}} for each in _SHARED_ACCUMULATORS),
    *({"$setWindowFields": {"sortBy": {"v": 1}, "output": {"r": f}}} for f in _WINDOW_FUNCTIONS),
    {"$addFields": {"r": {"s": [1]}}},
    {
        "$bucket": {
            "groupBy": {"$add": ["$v", 1]},
            "boundaries": [0, 9],
            "default": 99,
            "output": _TWO,
        }
    },
    {
        "$bucketAuto": {
            "groupBy": {"$add": ["$v", 1]},
            "buckets": 2,
            "granularity": "R5",
            "output": _TWO,
        }
    },
    {"$count": "n"},
    {
        "$densify": {
            "field": "v",
            "partitionByFields": ["g"],
            "range": {"step": 5, "bounds": [0, 9]},
        }
    },
    {"$facet": {"a": [{"$match": _SELECTING}, {"$group": {"_id": 0, **_TWO}}]}},
    {
        "$fill": {
            "partitionBy": {"$mod": ["$v", 2]},
            "sortBy": {"v": 1},
            "output": {"r": {"value": 1}, "s": {"method": "locf"}},
        }
    },
    {
        "$geoNear": {
            "near": ORIGIN,
            "minDistance": 100,
            "maxDistance": 40_000,
            "query": _SELECTING,
            "key": "at",
            "distanceField": "d",
            "distanceMultiplier": 0,
            "includeLocs": "l",
            "spherical": True,
        }
    },
    {
        "$graphLookup": {
            "from": "c",
            "startWith": 3,
            "connectFromField": "g",
            "connectToField": "_id",
            "as": "j",
            "maxDepth": 1,
            "depthField": "d",
            "restrictSearchWithMatch": _SELECTING,
        }
    },
    {"$group": {"_id": {"a": "s"}, "r": {"$accumulator": _SCRIPTED}}},
    {"$limit": 9},
    {
        "$lookup": {
            "from": "c",
            "localField": "_id",
            "foreignField": "_id",
            "let": {"y": 1},
            "as": "j",
            "pipeline": [{"$match": _SELECTING}, {"$set": {"y": "$$y"}}],
        }
    },
    {"$match": _SELECTING},
    {
        "$merge": {
            "into": "t",
            "on": "_id",
            "let": {"y": 1},
            "whenMatched": [{"$set": {"y": ["$$y", 2]}}],
            "whenNotMatched": "insert",
        }
    },
    {"$out": "t"},
    {"$project": {"r": "s"}},
    {
        "$rankFusion": {
            "input": {"pipelines": {"a": [{"$match": _SELECTING}, {"$sort": {"v": 1}}]}},
            "combination": {"weights": {"a": 2}},
        }
    },
    {"$redact": {"$cond": [{"$gt": ["$v", 3]}, "$$KEEP", "$$PRUNE"]}},
    {"$replaceRoot": {"newRoot": {"a": 1}}},
    {"$replaceWith": {"a": 1}},
    {"$sample": {"size": 9}},
    _SCORE,
    {
        "$scoreFusion": {
            "input": {"pipelines": {"a": [_SCORE]}, "normalization": "none"},
            "combination": {"method": "expression", "expression": {"$add": ["$$a", 1]}},
        }
    },
    {"$setWindowFields": {"partitionBy": 1, "output": {"r": {"$count": {}}}}},
    {"$skip": 9},
    {"$sort": {"v": 1}},
    {"$sortByCount": {"$mod": ["$v", 2]}},
    {"$unionWith": {"coll": "c", "pipeline": [{"$match": _SELECTING}]}},
    {"$unionWith": {"pipeline": [{"$documents": [{"a": 1}]}]}},
    {"$unset": ["v"]},
    {"$unwind": {"path": "$tags", "includeArrayIndex": "i", "preserveNullAndEmptyArrays": True}},
]


def variants(spec, path=""):
    """Yield (path, constant, specification) for each constant that `$$x` can replace."""
    if path and "$" not in repr(spec):
        yield path, spec, "$$x"
    if type(spec) is dict:
        for name, child in spec.items():
            for found, value, new in variants(child, f"{path}.{name}".lstrip(".")):
                yield found, value, {**spec, name: new}
    elif type(spec) is list:
        for at, child in enumerate(spec):
            for found, value, new in variants(child, f"{path}.{at}"):
                yield found, value, [*spec[:at], new, *spec[at + 1 :]]
