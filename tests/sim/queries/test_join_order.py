"""A join's full read has the order of the index that its queries used."""

from __future__ import annotations

import pytest
from bson import Binary, DatetimeMS, Int64

from parity.reads import scripts
from parity.reads.queries import CASELESS
from parity.simulated import simulated

USERS, COUNT = 100, 600
EVENTS = [
    {"_id": n, "user": n % USERS, "at": n, "kind": n % 7 > 0, "rank": -n, "name": "aB"[n // 300]}
    for n in range(COUNT)
]
NEWEST = {"key": {"user": 1, "at": -1}, "name": "newest"}
BY_USER = {"localField": "_id", "foreignField": "user"}


@pytest.fixture(params=[False, pytest.param(True, marks=pytest.mark.long)])
def run(request):
    """Return a function that runs commands, and returns the last one's results and cost."""
    with simulated(sharded=request.param) as (deployment, _):
        send = scripts.sender(deployment)

        def commands(*steps):
            script = [("d", each) for each in steps]
            return [*scripts.run_measured(send, script, lambda: scripts.work_and_uses(deployment))]

        if request.param:  # the router then joins
            send("admin", {"shardCollection": "d.users", "key": {"_id": "hashed"}})
        commands({"insert": "users", "documents": [{"_id": n} for n in range(USERS)]})
        yield lambda *steps: commands(*steps)[-1]


def load(*indexes, view, documents=EVENTS):
    return (
        {"insert": "events", "documents": documents},
        {"createIndexes": "events", "indexes": list(indexes)},
        {"create": "v", "viewOn": "events", "pipeline": view},
    )


def join(**fields):
    stages = {"$lookup": {"from": "v", "as": "e", **fields}}, {"$project": {"e": "$e._id"}}
    return {"aggregate": "users", "pipeline": list(stages), "cursor": {}}


def correlated(operator, path):
    return {"let": {"u": "$_id"}, "pipeline": [{"$match": {"$expr": {operator: [path, "$$u"]}}}]}


def ids(found):
    return {each["_id"]: each["e"] for each in found}


NEWEST_FIRST = {user: [*range(user, COUNT, USERS)][::-1] for user in range(USERS)}


@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_index_that_a_join_cannot_use_does_not_change_its_order(run, in_transaction):
    partial = {"key": {"user": 1}, "name": "logins", "partialFilterExpression": {"kind": False}}
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    options = session | {"startTransaction": True} if in_transaction else {}
    found, cost = run(*load(NEWEST, partial, view=[{"$unset": "at"}]), join(**BY_USER) | options)
    assert ids(found) == NEWEST_FIRST
    assert cost["uses", "fullRead"]


def test_a_join_has_the_collation_of_its_index(run):
    index = {"key": {"user": 1, "name": -1}, "name": "i", "collation": CASELESS}
    found, cost = run(*load(index, view=[{"$unset": "at"}]), join(**BY_USER))
    assert ids(found)[99] == [399, 499, 599, 99, 199, 299]
    assert cost["uses", "fullRead"]


def test_a_read_that_follows_another_index_has_the_ties_of_the_queries(run):
    indexes = {"key": {"user": 1}, "name": "u"}, {"key": {"kind": 1, "rank": 1}, "name": "k"}
    same = {"$and": [{"$eq": ["$user", {"$mod": ["$$u", 2]}]}, {"$ne": ["$$u", -1]}]}
    documents = [each | {"user": each["_id"] % 4} for each in EVENTS]
    found, cost = run(
        *load(*indexes, view=[{"$match": {"kind": True}}], documents=documents),
        join(let={"u": "$_id"}, pipeline=[{"$match": {"$expr": same}}]),
    )
    assert ids(found) == {u: [n for n in range(u % 2, COUNT, 4) if n % 7] for u in range(USERS)}
    assert cost["uses", "fullRead"]


def test_a_join_by_a_range_reads_once_beside_a_compound_index(run):
    indexes = {"key": {"at": 1}, "name": "at"}, {"key": {"kind": 1, "rank": 1}, "name": "k"}
    documents = [{"_id": n, "at": -n, "kind": n % 100 == 0, "rank": n % 7} for n in range(3000)]
    view = [{"$match": {"kind": True}}]
    found, cost = run(
        *load(*indexes, view=view, documents=documents), join(**correlated("$lte", "$at"))
    )
    by_rank = sorted(range(0, 3000, 100), key=lambda n: n % 7)
    assert ids(found) == dict.fromkeys(range(USERS), by_rank)
    assert cost["documents"] <= USERS + 4 * len(by_rank)


def test_a_narrow_range_of_another_index_is_read_once(run):
    indexes = {"key": {"user": 1}, "name": "user"}, {"key": {"rank": 1}, "name": "rank"}
    documents = [{"_id": n, "user": n % 200, "rank": -n} for n in range(3000)]
    view = [{"$match": {"rank": {"$gt": -400}}}]
    found, cost = run(*load(*indexes, view=view, documents=documents), join(**BY_USER))
    assert ids(found) == {u: [u, u + 200] for u in range(USERS)}
    assert cost["documents"] < 1000


def test_a_read_by_a_later_field_of_the_queries_index_replaces_many_small_queries(run):
    indexes = {"key": {"user": 1, "group": 1}, "name": "u"}, {"key": {"group": -1}, "name": "g"}
    documents = [
        {"_id": n, "user": n % 200, "group": n // 200 % 3, "rank": n % 7} for n in range(3000)
    ]
    view = [{"$match": {"group": {"$in": [0, 1]}, "rank": 0}}]
    found, cost = run(*load(*indexes, view=view, documents=documents), join(**BY_USER, pipeline=[]))
    kept = sorted((n for n in range(0, 3000, 7) if n // 200 % 3 < 2), key=lambda n: n // 200 % 3)
    assert ids(found) == {u: [n for n in kept if n % 200 == u] for u in range(USERS)}
    assert cost["uses", "fullRead"]


def test_the_sort_of_a_view_does_not_justify_a_wide_read_of_its_index(run):
    documents = [
        {"_id": n, "user": n % 600, "at": n, "kind": n % 97, "rank": -n} for n in range(3000)
    ]
    view = [{"$match": {"kind": 3, "rank": {"$lt": 0}}}, {"$sort": {"rank": 1}}]
    steps = load(NEWEST, {"key": {"rank": 1}, "name": "rank"}, view=view, documents=documents)
    found, cost = run(*steps, join(**BY_USER, pipeline=[]))
    assert ids(found) == {u: [n for n in range(u, 3000, 600) if n % 97 == 3] for u in range(USERS)}
    assert cost["documents"] < 1000


@pytest.mark.parametrize(
    ("condition", "rest"),
    [
        ({"group": {"$in": [1, 2]}}, []),
        ({"$or": [{"group": 1}, {"rank": {"$gt": -100}}]}, [{"$sort": {"at": -1}}]),
    ],
)
def test_a_few_values_of_another_index_are_read_once(run, condition, rest):
    keys = {"user": 1}, {"group": 1, "at": -1}, {"rank": 1}
    indexes = [{"key": key, "name": repr(key)} for key in keys]
    documents = [
        {"_id": n, "user": n % 199, "group": n % 40, "at": n, "rank": -n} for n in range(3000)
    ]
    near = {"$and": [{"$gte": ["$user", "$$u"]}, {"$lte": ["$user", {"$add": ["$$u", 1]}]}]}
    found, cost = run(
        *load(*indexes, view=[{"$match": condition}], documents=documents),
        join(let={"u": "$_id"}, pipeline=[{"$match": {"$expr": near}}, *rest]),
    )
    kept = [n for n in range(3000) if n % 40 == 1 or (n < 100 if rest else n % 40 == 2)]
    by = (lambda n: -n) if rest else (lambda n: n % 199)
    expected = {u: sorted((n for n in kept if 0 <= n % 199 - u <= 1), key=by) for u in range(USERS)}
    assert ids(found) == expected
    assert cost["documents"] < 1000


def test_counting_the_read_of_a_sharded_collection_examines_no_documents():
    documents = [{"_id": n, "user": n % 200, "rank": -n} for n in range(3000)]
    indexes = {"key": {"user": 1}, "name": "user"}, {"key": {"rank": 1}, "name": "rank"}
    steps = (
        {"insert": "users", "documents": [{"_id": n} for n in range(USERS)]},
        *load(*indexes, view=[{"$match": {"rank": {"$gt": -400}}}], documents=documents),
        join(**BY_USER),
    )
    names = "d.users", "d.events"
    script = [("admin", {"shardCollection": name, "key": {"_id": "hashed"}}) for name in names]
    ((found, cost),) = scripts.measure(script + [("d", each) for each in steps], sharded=True)
    assert {u: sorted(e) for u, e in ids(found).items()} == {u: [u, u + 200] for u in range(USERS)}
    assert cost["uses", "fullRead"]
    assert cost["documents"] < USERS + 2 * 400


def test_a_join_of_a_time_series_has_the_order_of_its_index(run):
    measurements = [each | {"t": DatetimeMS(each["at"])} for each in EVENTS]
    partial = {"key": {"user": 1}, "name": "some", "partialFilterExpression": {"user": 5}}
    found, cost = run(
        {"create": "events", "timeseries": {"timeField": "t", "metaField": "user"}},
        {"dropIndexes": "events", "index": "user_1_t_1"},
        *load(
            {"key": {"user": 1, "t": -1}, "name": "newest"},
            partial,
            view=[{"$unset": "t"}],
            documents=measurements,
        ),
        join(**BY_USER),
    )
    assert ids(found) == NEWEST_FIRST
    assert cost["uses", "fullRead"]
