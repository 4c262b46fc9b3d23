"""The prefilter of change streams rejects only events that the whole pipeline drops."""

from __future__ import annotations

import random

import pytest

from psdb_base.errors import MongoError
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.event_pipeline import EventPipeline

NAME = {"$concat": ["$ns.db", ".", "$ns.coll"]}
CONDITIONS = [
    {"ns.coll": "a"},
    {"ns": {"$in": [{"db": "d", "coll": "b"}]}},
    {"ns.coll": {"$ne": "a"}},
    {"operationType": {"$in": ["insert", "delete"]}},
    {"name": {"$regex": r"^d\.a$"}},
    {"name": {"$exists": False}},
    {"fullDocument.n": 1},
    {"event.ns.coll": "b"},
    {"$expr": {"$eq": ["$ns.coll", "b"]}},
    {"$expr": {"$divide": [1, "$fullDocument.n"]}},
]
PROJECTIONS = [
    {"$set": {"name": NAME}},
    {"$set": {"ns": "$fullDocument"}},
    {"$set": {"ns.coll": "b"}},
    {"$set": {"ns": "$$REMOVE"}},
    {"$set": {"x": {"$divide": [1, "$fullDocument.n"]}}},
    {"$set": {"name": {"$toInt": "$ns.coll"}}},
    {"$replaceWith": {"name": NAME, "event": "$$ROOT"}},
    {"$unset": "ns"},
]


def _condition(rng, depth=0):
    if depth == 2 or rng.random() < 0.5:
        return rng.choice(CONDITIONS[: 8 if depth else None])
    return {rng.choice(["$and", "$or", "$nor"]): [_condition(rng, depth + 1) for _ in range(2)]}


def _compile(stages):
    return EventPipeline([{"$changeStream": {}}, *stages], DEFAULT_CONTEXT, "d", None)


def _is_dropped(pipeline, event):
    batch = [event]
    try:
        for stage in pipeline._rest.stages:
            batch = stage.transform(batch, {})
    except MongoError:
        return False
    return not batch


@pytest.mark.long
def test_a_rejected_event_is_dropped_without_an_error():
    rng, rejected = random.Random(1), 0
    for _ in range(500):
        stages = [rng.choice(PROJECTIONS) for _ in range(rng.randrange(3))]
        stages.append({"$match": _condition(rng)})
        pipeline = _compile(stages)
        for kind, name, n in [
            (k, c, n) for k in ("insert", "replace") for c in "ab" for n in (0, 1)
        ]:
            event = {"operationType": kind, "ns": {"db": "d", "coll": name}}
            if pipeline.prefilter.rejects(kind, f"d.{name}"):
                rejected += 1
                assert _is_dropped(pipeline, event | {"fullDocument": {"n": n}}), stages
    assert rejected > 300


@pytest.mark.parametrize(
    "stages",
    [
        [{"$match": {"ns": {"$in": [{"db": "d", "coll": "a"}]}, "fullDocument.n": 1}}],
        [{"$match": {"$or": [{"ns.coll": "a"}, {"operationType": "delete"}]}}],
        [PROJECTIONS[6], {"$match": {"name": {"$regex": "^d.a$"}, "event.x": 1}}],
    ],
)
def test_usual_filters_are_decided_by_the_header(stages):
    rejects = _compile(stages).prefilter.rejects
    assert (rejects("insert", "d.a"), rejects("insert", "d.b")) == (False, True)


def test_a_parsed_change_is_rejected_by_its_key():
    wanted = {"documentKey._id": 7, "fullDocumentBeforeChange.n": 1}
    prefilter = _compile([{"$match": wanted}]).prefilter
    assert prefilter.is_useful
    assert not prefilter.rejects("update", "d.a")
    keys = [{"_id": 7}, {"k": 1, "_id": 7.0}, None, {"_id": 8}]
    assert [prefilter.rejects_key("update", "d.a", key) for key in keys] == [0, 0, 0, 1]
    renamed = _compile([{"$set": {"documentKey": "$fullDocument"}}, {"$match": wanted}]).prefilter
    assert not renamed.rejects_key("update", "d.a", {"_id": 8})
