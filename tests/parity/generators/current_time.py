"""Reads and writes that use `$$NOW`, and whose answers do not depend on the time.

An operation has one time. The difference of two readings is therefore zero, wherever they are
taken: in a variable, in a view, in a sub-pipeline, on another shard, or for a later batch.
"""

from __future__ import annotations

from parity.generators import datasets
from parity.generators.grammar import Repeat
from psdb.compat.cases import Collection, Effect, Leeway, Step

NOW = ("$$NOW", {"$let": {"vars": {"now": "$$NOW"}, "in": "$$now"}})
ZERO = {"$subtract": [NOW, NOW]}
FILTER = {"$expr": ({"$gte": ["$k", ZERO]}, {"$eq": ["$k", {"$add": ["~int", ZERO]}]})}
STAMP = {"$project": {"k": 1, "t": NOW}}
JOINED = (
    {"from": "c", "pipeline": [STAMP]},
    {"from": "stamped"},
    {"from": "c", "let": {"outer": NOW}, "pipeline": [{"$set": {"t": "$$outer"}}]},
)
STAGES = (
    [{"$match": {"$expr": {"$eq": ["$t", NOW]}}}],
    [{"$group": {"_id": "$k", "k": {"$sum": 1}, "t": ({"$min": "$t"}, {"$max": NOW})}}],
    [{"$unionWith": ("stamped", {"coll": "c", "pipeline": [STAMP]})}],
    [
        {"$lookup": {"...": JOINED, "localField": "k", "foreignField": "k", "as": "j"}},
        {"$project": {"k": 1, "t": {"$max": "$j.t"}}},
    ],
    [{"$facet": {"f": [STAMP]}}, {"$unwind": "$f"}, {"$replaceWith": "$f"}],
    [{"$setWindowFields": {"output": {"t": {"$max": NOW}}}}],
)
AGE = {"age": {"$subtract": [NOW, "$t"]}}
UPDATE = [{"$set": {"t": NOW}}, {"$set": AGE}, {"$unset": "t"}]
WRITES = (
    {"update": "c", "updates": [{"q": FILTER, "u": UPDATE, "multi": True}]},
    {"delete": "c", "deletes": [{"q": FILTER, "limit": 0}]},
)


def collections(source, sharded):
    documents = [{"_id": n, "k": n % 5, "i": n % 3} for n in range(12)]
    view = {"viewOn": "c", "pipeline": [{"$project": {"k": 1, "t": "$$NOW"}}]}
    stored = Collection("c", documents, **datasets.sharding(source, sharded))
    return stored, Collection("stamped", options=view)


def _aggregate(source):
    middle = [stage for stages in source.expand([Repeat(STAGES, 1, 3)]) for stage in stages]
    pipeline = [STAMP, *middle, {"$project": AGE}]
    return source.expand({"aggregate": "c", "pipeline": pipeline, "cursor": {"batchSize?": 2}})


def case(source, _collections):
    any_order = (Leeway.ORDER,)
    if source.chance(0.2):
        contents = Step({"find": "c"}, leeway=any_order)
        return [Step(source.expand(WRITES)), contents], Effect.DOCUMENTS
    find = {"find": "stamped", "filter": FILTER, "projection": AGE, "batchSize?": 2}
    command = source.expand((find, _aggregate, _aggregate))
    return [Step(command, leeway=any_order)], Effect.NONE
