"""The data with which every case starts, and its placement."""

from __future__ import annotations

from sim.explorer.messages import BYSTANDER
from sim.explorer.steps import DB, Step, placement

A, B, C = SHARDS = "shard0", "shard1", "shard2"
"""`A` is the primary shard of `DB`, `B` has the upper half of sharded data, and `C` is empty."""
MAIN, OTHER = "main", "other"
MISSING = "missing"
"""A collection that does not exist at first."""
SECOND_DB = "second"
"""A database on `B` that no change concerns."""

KEYS = range(0, 32, 2)
LOW, HIGH = 12, 20
"""The keys of a document on `A`, in the chunk that migrates, and of one on `B`."""
NEW_LOW, NEW_HIGH = LOW + 1, HIGH + 1
"""The keys that another client's transaction inserts."""
SHARD_KEY_INDEXES = ("_id_", "k_1", "j_1", "k_1_j_1")

LAYOUTS = {"none": (), MAIN: (MAIN,), OTHER: (OTHER,), "both": (MAIN, OTHER)}
"""The collections that are sharded at first."""


def document(key, **fields):
    """Return a document. Its shard key is `k`, and `j` after resharding."""
    return {"_id": key, "k": key, "j": 30 - key, "v": 1, BYSTANDER: 1, **fields}


def insert(name, keys, **fields):
    documents = [document(key, **fields) for key in keys]
    return Step({"insert": name, "documents": documents}, is_atomic=len(documents) == 1)


def index(name, /, *fields, **options):
    spec = {"key": dict.fromkeys(fields, 1), "name": "_".join(f"{each}_1" for each in fields)}
    return Step({"createIndexes": name, "indexes": [spec | options]})


def move(name, key, to, **options):
    return placement(moveChunk=f"{DB}.{name}", find={"k": key, "j": 30 - key}, to=to, **options)


def split(name, key):
    return placement(split=f"{DB}.{name}", middle={"k": key})


def shard(name):
    return placement(shardCollection=f"{DB}.{name}", key={"k": 1})


def join(name):
    return {"$lookup": {"from": name, "localField": "j", "foreignField": "k", "as": "joined"}}


def initial_steps(layout):
    yield placement(enableSharding=DB, primaryShard=A)
    yield placement(enableSharding=SECOND_DB, primaryShard=B)
    yield Step({"insert": "audit", "documents": [{"_id": 0}]}, SECOND_DB)
    for name in (MAIN, OTHER):
        yield index(name, "k")
        yield index(name, "spare")
        if name in LAYOUTS[layout]:
            yield from (shard(name), split(name, 16), move(name, HIGH, B, _waitForDelete=True))
            yield from (split(name, 8), split(name, 24))
        yield insert(name, KEYS)
    yield Step({"create": "view", "viewOn": MAIN, "pipeline": [{"$match": {"k": {"$gt": 2}}}]})
    yield Step({"create": "otherView", "viewOn": OTHER, "pipeline": [{"$unset": "j"}]})
    yield Step({"create": "joinView", "viewOn": MAIN, "pipeline": [join(OTHER)]})
