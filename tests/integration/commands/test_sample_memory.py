"""The memory limit of `$sample`, and of a sort with a limit. The results are MongoDB 8.3's."""

from __future__ import annotations

import pytest

from support.errors import code_of

pytestmark = pytest.mark.long

COMPUTED = [{"$unwind": "$n"}, {"$project": {"n": 1, "a": [{"$concat": ["$text", "."]}]}}]
UNWOUND = [*COMPUTED, {"$unwind": "$a"}]


@pytest.fixture
def megabytes(member_db):
    member_db.c.insert_one({"n": list(range(130)), "text": "x" * 1_000_000})

    def run(*stages, **options):
        total = {"$group": {"_id": 0, "n": {"$sum": {"$bsonSize": "$$ROOT"}}}}
        return next(member_db.c.aggregate([*stages, total], **options))["n"] // 1_000_000

    return run


def test_a_large_sample_spills_or_fails(megabytes):
    stages = [*UNWOUND, {"$sample": {"size": 120}}]
    assert megabytes(*stages) == 120
    assert code_of(megabytes, *stages, allowDiskUse=False) == 292


def test_the_limit_applies_to_documents_that_are_larger_than_the_first(member_db):
    member_db.c.insert_many({"n": [1], "text": "x" * 1_000_000 * (at > 9)} for at in range(130))
    stages = [{"$unwind": "$n"}, {"$sample": {"size": 130}}]
    assert code_of(member_db.c.aggregate, stages, allowDiskUse=False) == 292


@pytest.mark.parametrize(
    "last", [[{"$sample": {"size": 90}}], [{"$sort": {"n": -1}}, {"$limit": 90}]]
)
def test_only_the_selected_documents_count(megabytes, last):
    assert megabytes(*UNWOUND, *last, allowDiskUse=False) == 90


def test_what_a_projection_computes_before_a_sample_does_not_count(megabytes):
    large = {"$set": {"a": {"$concat": ["x" * 1_000_000, {"$toString": "$n"}]}}}
    stages = [{"$project": {"n": 1}}, {"$unwind": "$n"}, large, {"$sample": {"size": 120}}]
    assert megabytes(*stages, allowDiskUse=False) == 120
