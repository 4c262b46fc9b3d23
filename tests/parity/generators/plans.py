"""`explain`: whether a query can use an index. With one index, the planner has no other choice."""

from __future__ import annotations

from parity.generators import datasets
from parity.generators.filters import PARTIAL_FILTERS, comparison
from parity.generators.grammar import Repeat, Weighted
from psdb.compat.cases import Collection, Effect, Step, View


def collections(source, sharded):
    placement = {"shard_key": {"h": "hashed"}} if sharded else {}
    documents = [each | {"h": each["_id"]} for each in datasets.documents(source, 20)]
    indexes = datasets.indexes(source, 1, 1)
    # With an array position in its key, an index changes which documents MongoDB finds for null.
    while any(part.isdigit() for path in indexes[0]["key"] for part in path.split(".")):
        indexes = datasets.indexes(source, 1, 1)
    return (Collection("c", documents, {}, indexes, **placement),)


def explain(source, shared):
    (collection,) = shared
    (index,) = collection.indexes
    paths = tuple(path.replace("$**", "x") for path in index["key"])
    condition = Weighted(
        (4, ("~int", "~scalar")),
        (4, (comparison("~int"), comparison("~scalar"), "~value", comparison("~object"))),
        (3, "~condition"),
        (1, "~textCondition"),
        (1, ({"$elemMatch": comparison("~int")}, {"$all": ["~int"]}, {"$size": 1})),
        (0.3, {"$elemMatch": {"$gte": "~int", "$nin?": [None]}}),
    )
    predicate = {paths: condition}
    query = Weighted(
        (8, {"...": Repeat(predicate, 1, 2)}),
        (2, {"...": predicate, "w": "~condition"}),
        (1, {"$or": [predicate, (predicate, {"w": 1})]}),
        (1, ({"$nor": [predicate]}, {"$expr": {"$eq": [f"${paths[0]}", "~int"]}}, {})),
        (2 * ("partialFilterExpression" in index), {"...": predicate, "$and": [PARTIAL_FILTERS]}),
    )
    find = {"find": "c", "filter": query, "sort?": {"...": Repeat({paths: "~direction"}, 1, 2)}}
    if source.chance(0.5 if "collation" in index else 0.05):
        find["collation"] = index.get("collation", "~collation")
    command = {"explain": source.expand(find), "verbosity": "executionStats"}
    return [Step(command, view=View.PLAN)], Effect.NONE
