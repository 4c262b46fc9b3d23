"""The generators and the shrinker of `make parity`, without servers."""

from __future__ import annotations

from dataclasses import replace

import bson
import msgspec
import pytest

from parity.generators import areas
from parity.judge import Judge, Verdict
from parity.reach import KNOWN, Reach
from parity.servers import Crash
from parity.shrinking import shrink
from psdb.compat import recordings
from psdb.compat.cases import Batch, Case, Collection, Step, to_document
from psdb.compat.connection import CODEC


class Fake:
    """A server whose answer to every step is a function of the documents and the command."""

    def __init__(self, answer):
        self._answer = answer

    def run(self, collections, case):
        return [self._answer(collections[0].documents, step.command) for step in case.steps]


def count(documents, _command):
    return {"n": len(documents)}


@pytest.mark.parametrize("name", [name for name in areas.AREAS if name != "large-scans"])
def test_a_seed_determines_a_batch_that_survives_storage(name, monkeypatch):
    monkeypatch.setitem(areas.AREAS, name, replace(areas.AREAS[name], batch_size=8))
    first, again, other = (
        bson.encode(to_document(areas.generate(name, seed, sharded=True))) for seed in (1, 1, 2)
    )
    assert first == again != other
    assert bson.encode(to_document(msgspec.convert(bson.decode(first, CODEC), Batch))) == first


def test_a_difference_shrinks_to_its_cause():
    def miscount(documents, command):
        is_affected = "$size" in repr(command) and any(each.get("a") == 7 for each in documents)
        return {"n": len(documents) + is_affected}

    documents = [{"_id": n, "a": n, "other": "x"} for n in range(12)]
    query = {"$or": [{"b": 1}, {"a": {"$size": 2, "$ne": 3}}], "c": 1}
    case = Case("c", (Step({"ping": 1}), Step({"count": "c", "query": query, "limit": 9})))
    judge = Judge(Fake(count), Fake(miscount))
    small = shrink(judge, judge.judge((Collection("c", documents),), case))
    assert small.collections[0].documents == [{"_id": 7, "a": 7}]
    assert [step.command for step in small.case.steps] == [
        {"count": "c", "query": {"a": {"$size": 2}}}
    ]


def test_an_answer_that_depends_on_the_scan_order_is_not_counted():
    collections, case = (Collection("c", [{"_id": 1}, {"_id": 2}]),), Case("c", (Step({"x": 1}),))
    first, last = (Fake(lambda documents, _, at=at: documents[at]) for at in (0, -1))
    assert Judge(first, last).judge(collections, case).verdict is Verdict.UNSPECIFIED
    assert Judge(first, Fake(count)).judge(collections, case).verdict is Verdict.DIFFERS


def test_only_a_crash_of_psdb_is_a_difference():
    def crash(_documents, _command):
        raise Crash

    collections, case = (Collection("c"),), Case("c", (Step({"x": 1}),))
    assert Judge(Fake(crash), Fake(count)).judge(collections, case).verdict is Verdict.NO_REFERENCE
    assert Judge(Fake(count), Fake(crash)).judge(collections, case).verdict is Verdict.DIFFERS


@pytest.mark.long
def test_the_recordings_reach_every_operator():
    reach = Reach()
    for area in recordings.areas():
        for recording in recordings.read(area):
            for answers in recording.answers.values():
                for case, expected in zip(recording.batch.cases, answers, strict=True):
                    if expected:
                        reach.add(case, expected)
    missing = reach.missing()
    for language in KNOWN.keys() - {"commands", "stages"}:
        # PyMongo decodes the fields of a reference to a DBRef, which hides their names.
        assert set(missing[language]) <= {"$db", "$id", "$ref", "$sampleRate"}, language
