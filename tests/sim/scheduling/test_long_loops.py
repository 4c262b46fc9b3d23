"""A long loop of an expression waits in the scheduler's queue, wherever a command evaluates it.

On a thread it would compete with short requests for the interpreter lock, and without a pause it
would end with Interrupted (11601).
"""

from __future__ import annotations

import pytest

from parity.reads import scripts
from parity.simulated import simulated
from psdb_server.dispatch import operations
from psdb_server.execution.scripting import Scripts
from support.thresholds import shrunk

ROW = {"$size": {"$range": [0, {"$multiply": ["$n", 10]}]}}
LOOP = {"$sum": {"$map": {"input": {"$range": [0, "$n"]}, "in": ROW}}}
RESULT = 30 * 300
WHERE, SET = {"$expr": {"$eq": [LOOP, RESULT]}}, [{"$set": {"z": LOOP}}]
STORED = {"find": "c", "filter": {"z": RESULT}}
UPDATE = {"update": "c", "updates": [{"q": {"_id": 1}, "u": SET}]}


def aggregate(*stages):
    return {"aggregate": "c", "pipeline": [*stages], "cursor": {}}


CASES = {
    "filter": [{"find": "c", "filter": WHERE}],
    "projection": [{"find": "c", "filter": {"n": 30}, "projection": {"z": LOOP}}],
    "merged projection": [{"find": "c", "projection": {"z": LOOP}, "sort": {"n": 1}, "skip": 3}],
    "stage": [aggregate(*SET, {"$match": {"z": RESULT}})],
    "group": [aggregate({"$group": {"_id": 1, "z": {"$max": LOOP}}})],
    "update": [UPDATE, STORED],
    "explained update": [{"explain": UPDATE}, {"find": "c", "filter": {"n": 30, "z": None}}],
    "updated matches": [
        {"update": "c", "updates": [{"q": WHERE, "u": {"$set": {"z": RESULT}}, "multi": True}]},
        STORED,
    ],
    "findAndModify": [{"findAndModify": "c", "query": {"n": 30}, "update": SET}, STORED],
    "projection of a removal": [
        {"findAndModify": "c", "query": {"n": 30}, "remove": True, "fields": {"z": LOOP}},
        {"insert": "c", "documents": [{"_id": 1, "z": RESULT}]},
        STORED,
    ],
    "upsert without the shard key": [
        {"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]},
        {
            "update": "c",
            "updates": [{"q": {"n": 30}, "u": [*SET, {"$set": {"_id": 1}}], "upsert": True}],
        },
        STORED,
    ],
    "merge": [aggregate({"$merge": {"into": "c", "whenMatched": SET}}), STORED],
    "variable of a merge": [
        aggregate(
            {"$merge": {"into": "c", "let": {"z": LOOP}, "whenMatched": [{"$set": {"z": "$$z"}}]}}
        ),
        STORED,
    ],
}


@pytest.mark.parametrize("sharded", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", CASES)
def test_a_long_loop_pauses(monkeypatch, name, sharded):
    monkeypatch.delattr(Scripts, "run")
    monkeypatch.setattr(operations, "STEPS_MAX", 5000)
    documents = [{"_id": n, "n": 30 * (n == 1)} for n in range(4)]
    with (
        shrunk({"psdb_base.scheduling.pausing.PAUSE_STEPS": 1000}),
        simulated(sharded=sharded) as (deployment, _),
    ):
        for each in deployment.nodes:  # as on a real server, whose plans depend on an engine
            monkeypatch.setattr(each.node.contexts, "scripts", lambda: Scripts(None))
        send = scripts.sender(deployment)
        if sharded:
            send("admin", {"shardCollection": "d.c", "key": {"_id": "hashed"}})
        steps = [{"insert": "c", "documents": documents}, *CASES[name]]
        *_, (found,) = scripts.run(send, [("d", step) for step in steps])
    assert (found["_id"], found.get("z", RESULT)) == (1, RESULT)
