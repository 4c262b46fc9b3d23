"""Generates sequences of the requests that the fast path serves."""

from __future__ import annotations

import random
import uuid

import bson
from bson import Binary, Decimal128, Int64, Timestamp

from support.servers import RawClient

IDS = [0, 1, Int64(1), 1.0, True, "a", "longer", None, [1], {"$gt": 0}, {"a": 1}, 2, 3, 4]
VALUES = [1, "x", [1], {"$a": 1}, None, float("inf"), Decimal128("1.0"), Timestamp(1, 0), "$5"]
UPDATES = [
    *({verb: {"v": value}} for verb in ("$set", "$inc", "$max", "$push") for value in VALUES[:5]),
    *[{"$inc": {"n": 1}}] * 9,
    {"$set": {"_id": 9}},
    {"$set": {"v.$": 1}},
    {"$set": {"u": 1}},
    {"$unset": {"u": 1}},
    {"v": 1},
    {},
    [{"$set": {"v": 2}}],
    5,
]


def drawn(rng):
    query, update = {"_id": rng.choice(IDS)}, rng.choice(UPDATES)
    more = rng.choice([{}] * 6 + [{"upsert": True}, {"upsert": 0}, {"unknown": 1}])
    return rng.choice(
        [
            {"find": "c", "filter": query},
            {
                "insert": "c",
                "documents": [{**query, "v": rng.choice(VALUES)}] * rng.choice([1, 1, 2]),
            },
            {
                "insert": "c",
                "documents": [
                    {"v": rng.choice(VALUES), **query},
                    {"v": 1, "_id": rng.randrange(9)},
                ],
            },
            {"update": "c", "updates": [{"q": query, "u": update, **more}]},
            {
                "findAndModify": "c",
                "query": query,
                "new": rng.random() < 0.5,
                **rng.choice([{}, {"writeConcern": {"w": rng.choice([1, "majority", "none"])}}]),
                "update": update,
                **more,
            },
            {"delete": "c", "deletes": [{"q": {"_id": rng.randrange(9)}, "limit": 1}]},
        ]
    )


def history(client, extra, count=900):
    """Return the replies to random commands, their change events, and the final data."""
    client.drop_database("same")
    client.same.create_collection("c")
    raw, rng, number = RawClient(client.address), random.Random(1), 0
    sessions, seen = [{"id": Binary.from_uuid(uuid.uuid4())} for _ in range(2)], []
    with client.same.c.watch() as stream:
        for turn in range(count):
            if turn == count // 3:  # without an index, an insert takes a shorter path
                client.same.c.delete_many({})
                client.same.c.create_index("u", unique=True, sparse=True)
            command = {**drawn(rng), "lsid": rng.choice(sessions)}
            if "find" not in command:
                command["txnNumber"] = Int64(number := number + 1)
            if "$gt" in repr(command) and "upsert" in repr(command):
                continue  # the server would generate a random _id
            for _ in range(rng.choice([1, 1, 2])):
                reply = raw.command({**command, **extra, "$db": "same"})
                seen.append({k: v for k, v in reply.items() if "Time" not in k})
        seen += client.same.c.find()
        client.same.c.drop()
        seen += [{k: v for k, v in one.items() if "Time" not in k and k != "_id"} for one in stream]
    raw.close()
    return [bson.encode(one) for one in seen]


def fast_path_uses(router):
    """Return how many requests the first members of a router's shards served on the fast path."""
    run = router.admin.command
    hosts = [row["host"].partition("/")[2].split(",")[0] for row in run("listShards")["shards"]]
    statuses = [run({"psdbRelay": host, "command": {"serverStatus": 1}}) for host in hosts]
    return sum(status["load"]["optimizations"]["fastPath"] for status in statuses)
