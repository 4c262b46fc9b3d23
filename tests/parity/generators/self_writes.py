"""Pipelines that write with `$merge` or `$out` into a collection that they also read.

Each returns at most one write batch, up to which MongoDB reads nothing that it has written. That is
100,000 documents, but only 1,000 in the debug builds of 8.x.
"""

from __future__ import annotations

from psdb.compat.cases import Collection, Effect, Leeway, Step

_NEW_IDS = 1_000_000
_PREVIOUS = {"localField": "boss", "foreignField": "n", "as": "j"}
_CHAIN = {"startWith": "$boss", "connectFromField": "boss", "connectToField": "n", "as": "j"}
_DIGEST = {
    "_id": {"$mod": ["$n", 97]},
    "count": {"$sum": 1},
    **{name: {"$sum": f"${name}"} for name in ("n", "pay", "boss")},
    "size": {"$sum": {"$bsonSize": "$$ROOT"}},
}


def _collections(source, sharded, sizes):
    size = source.random.choice(sizes)
    documents = [
        {"_id": n, "n": n, "boss": n - 1, "pay": source.random.randrange(20_000)}
        for n in range(size)
    ]
    keys = ("n", "pay") if source.chance(0.7) else ("n",)
    indexes = [{"key": {key: 1}, "name": key} for key in keys]
    placement = {"shard_key": {"_id": 1}, "split": {"_id": size // 3}} if sharded else {}
    view = {"viewOn": "c", "pipeline": [{"$match": {"pay": {"$gte": 100}}}]}
    return Collection("c", documents, {}, indexes, **placement), Collection("view", options=view)


def collections(source, sharded):
    return _collections(source, sharded, (5, 20, 130, 300, 500))


def large_collections(source, sharded):
    return _collections(source, sharded, (1_500, 12_000, 50_000))


def _again(random, size):
    """Return stages that read the collection a second time, and at most double the documents."""
    name = random.choice(("c", "view"))
    add_found = [{"$set": {"pay": {"$add": ["$pay", {"$sum": "$j.pay"}]}}}, {"$unset": "j"}]
    before = [{"$match": {"$expr": {"$eq": ["$n", "$$boss"]}}}]
    moved = [{"$set": {"_id": {"$add": ["$_id", 2 * _NEW_IDS]}}}]
    chain = {"$graphLookup": {"from": name, **_CHAIN, "maxDepth": random.randrange(3)}}
    joins = [
        [{"$lookup": {"from": name, **_PREVIOUS}}, *add_found],
        [chain, *add_found],
        [{"$unionWith": {"coll": name, "pipeline": moved}}],
    ]
    if size <= 500:  # larger results would exceed a batch's 16 MiB, or take too long
        correlated = {"from": name, "let": {"boss": "$boss"}, "pipeline": before, "as": "j"}
        joins += [[{"$lookup": correlated}, *add_found], [chain]]
    return random.choice([[], [], *joins])


def case(source, shared):
    random, size = source.random, len(shared[0].documents)
    stages = random.choice(([], [{"$match": {"pay": {"$lt": random.randrange(25_000)}}}]))
    if shared[0].shard_key:  # otherwise each shard writes a batch of its own, at its own time
        stages.append({"$sort": {"_id": 1}})
    stages += _again(random, size)
    failing = {"$toLong": {"$divide": [0, {"$subtract": ["$n", random.randrange(size)]}]}}
    stages += random.choice(
        (
            [{"$set": {"pay": {"$add": ["$pay", 5000]}}}],
            [{"$set": {"_id": {"$add": ["$_id", _NEW_IDS]}, "pay": {"$add": ["$pay", 1]}}}],
            [{"$set": {"pay": {"$add": ["$pay", 1, failing]}}}],
            *([] if shared[0].shard_key else [[{"$unset": "_id"}, {"$set": {"boss": -1}}]]),
        )
    )
    added = [{"$set": {"pay": {"$add": ["$pay", "$$new.pay"]}}}]
    matched = random.choice(("replace", "merge", "keepExisting", added))
    replaces = not shared[0].shard_key and random.random() < 0.2
    stages.append({"$out": "c"} if replaces else {"$merge": {"into": "c", "whenMatched": matched}})
    write = {"aggregate": random.choice(("c", "c", "view")), "pipeline": stages, "cursor": {}}
    write["maxTimeMS"] = 120_000  # a server that reads its own inserts would never end
    read = {"aggregate": "c", "pipeline": [{"$group": _DIGEST}], "cursor": {}}
    return [Step(write), Step(read, leeway=(Leeway.ORDER,))], Effect.DOCUMENTS
