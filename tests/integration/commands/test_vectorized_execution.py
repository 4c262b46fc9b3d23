"""Vectorized execution on a server: `explain`, errors, limits, transactions and collation."""

from __future__ import annotations

import pytest

from support.errors import code_of
from support.vectorized_kit import row_execution

COUNT = 1100


@pytest.fixture
def numbers(member_db):
    member_db.c.insert_many([{"_id": n, "a": n % 7, "s": f"s{n}"} for n in range(COUNT)])
    return member_db.c


def explain(collection, pipeline, verbosity="executionStats"):
    command = {"aggregate": collection.name, "pipeline": pipeline, "cursor": {}}
    return collection.database.command("explain", command, verbosity=verbosity)


def test_explain_shows_which_implementation_ran(numbers):
    pipeline = [
        {"$match": {"a": {"$lt": 7}}},
        {"$set": {"b": {"$add": ["$a", 1]}}},
        {"$sort": {"b": 1}},
        {"$group": {"_id": "$b"}},
        {"$sort": {"_id": 1}},
    ]
    planned = explain(numbers, pipeline, "queryPlanner")["vectorizedStages"]
    assert planned == [{"stage": name} for name in ("$set", "$sort", "$group", "$sort")]
    report = explain(numbers, pipeline)
    counts = [(one["vectorizedDocs"], one["fallbackDocs"]) for one in report["vectorizedStages"]]
    assert counts == [(COUNT, 0)] * 3 + [(7, 0)]
    statistics = report["stages"][0]["$cursor"]["executionStats"]
    scan = statistics["executionStages"]["inputStage"]
    assert (statistics["nReturned"], scan["vectorizedDocs"]) == (COUNT, COUNT)

    numbers.insert_one({"s": ["an array"]})
    (sort, _) = explain(numbers, [{"$sort": {"s": 1}}, {"$count": "n"}])["vectorizedStages"]
    assert sort == {"stage": "$sort", "vectorizedDocs": 0, "fallbackDocs": COUNT + 1}
    top = numbers.find().sort("a").limit(3).explain()["executionStats"]["executionStages"]
    assert (top["stage"], top["vectorizedDocs"]) == ("SORT", COUNT + 1)
    with row_execution(numbers.database.client):
        assert "vectorized" not in repr(explain(numbers, pipeline))
    numbers.delete_many({"a": {"$gt": 3}})
    assert "vectorized" not in repr(explain(numbers, pipeline))


def test_an_error_beyond_a_limit_is_not_raised(numbers):
    fails_at_900 = {"$set": {"r": {"$divide": [1, {"$subtract": ["$_id", 900]}]}}}
    pipeline = [fails_at_900, {"$match": {"r": {"$lt": 0}}}]
    assert len(list(numbers.aggregate([*pipeline, {"$limit": 900}]))) == 900
    assert code_of(lambda: list(numbers.aggregate([*pipeline, {"$limit": 901}]))) == 2


@pytest.mark.parametrize("count", [2, COUNT])
def test_an_expr_does_not_fail_on_documents_that_a_later_condition_rejects(member_db, count):
    member_db.c.insert_many([{"a": n, "k": n} for n in range(count)])
    spec = {"$expr": {"$divide": [1, "$a"]}, "k": {"$ne": 0}}
    assert len(list(member_db.c.find(spec))) == member_db.c.count_documents(spec) == count - 1


@pytest.mark.parametrize("stage", [{"$sort": {"s": -1}}, {"$group": {"_id": "$s"}}])
def test_the_memory_limit_applies(numbers, stage):
    admin, name = numbers.database.client.admin, "internalQueryMaxBlockingSortMemoryUsageBytes"
    expected = sorted(map(repr, numbers.aggregate([stage])))
    before = admin.command("setParameter", 1, **{name: 20_000})["was"]
    try:
        assert code_of(lambda: list(numbers.aggregate([stage], allowDiskUse=False))) == 292
        assert sorted(map(repr, numbers.aggregate([stage]))) == expected
    finally:
        admin.command("setParameter", 1, **{name: before})


@pytest.mark.parametrize("last", [{"$count": "n"}, {"$group": {"_id": "$a", "n": {"$sum": 1}}}])
def test_many_results_of_an_index_scan(numbers, last):
    numbers.create_index("a")
    pipeline = [{"$match": {"a": {"$gte": 1}}}, last]
    expected = sum(n % 7 >= 1 for n in range(COUNT))
    assert sum(group["n"] for group in numbers.aggregate(pipeline)) == expected
    report = explain(numbers, pipeline)
    plan = report["stages"][0]["$cursor"] if "stages" in report else report
    assert plan["executionStats"]["totalKeysExamined"] >= expected
    assert "$count" in last or report["vectorizedStages"][0]["vectorizedDocs"] == expected


@pytest.mark.long
def test_a_transaction_sees_its_own_writes_and_no_later_ones(db):
    numbers = db.c
    numbers.insert_many([{"_id": n, "a": n % 7} for n in range(COUNT)])
    pipeline = [{"$group": {"_id": None, "total": {"$sum": "$a"}}}]

    def total(session=None):
        return next(numbers.aggregate(pipeline, session=session))["total"]

    before = sum(n % 7 for n in range(COUNT))
    assert total() == before
    assert "vectorizedStages" in repr(explain(numbers, pipeline))
    with numbers.database.client.start_session() as session, session.start_transaction():
        assert total(session) == before
        numbers.update_one({"_id": 0}, {"$inc": {"a": 1000}})
        assert total(session) == before
        numbers.update_one({"_id": 1}, {"$inc": {"a": 10}}, session=session)
        numbers.delete_one({"_id": 2}, session=session)
        assert (total(session), total()) == (before + 8, before + 1000)
    assert total() == before + 1008


def test_a_collation_decides_which_strings_are_equal(numbers):
    numbers.insert_one({"s": "S1"})
    pipeline = [{"$group": {"_id": "$s"}}, {"$count": "n"}]
    any_case = {"locale": "en", "strength": 2}
    assert list(numbers.aggregate(pipeline)) == [{"n": COUNT + 1}]
    assert list(numbers.aggregate(pipeline, collation=any_case)) == [{"n": COUNT}]
    assert numbers.count_documents({"s": "s1"}) == 1
    assert numbers.count_documents({"s": "s1"}, collation=any_case) == 2
