"""The oplog, replies, `hello` and change events agree on the time of each write."""

import itertools

import pytest
from bson import Timestamp
from pymongo import DeleteOne, UpdateOne

from support.oplog_kit import deployment, newest, oplog

NAMES = (f"times{n}" for n in itertools.count())
LOOKALIKE = [{}, {"op": "i"}]
"""In a log line, this looks like the start of another effect."""


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    yield from deployment(tmp_path_factory.mktemp("times"))


@pytest.fixture
def db(client):
    db = client[next(NAMES)]
    db.c.insert_many({"_id": n} for n in range(21))
    return db


def transaction(collection, session):
    with session.start_transaction():
        collection.insert_many([{}, {}, {}], session=session)


WRITES = {
    "updates": (lambda db, s: db.c.update_many({}, {"$set": {"a": LOOKALIKE}}, session=s), 21),
    "statements": (
        lambda db, s: db.c.bulk_write(
            [UpdateOne({"_id": n}, {"$inc": {"n": 1}}) for n in range(3)], session=s
        ),
        3,
    ),
    "inserts": (lambda db, s: db.c.insert_many(({} for _ in range(501)), session=s), 2),
    "deletes": (lambda db, s: db.c.delete_many({}, session=s), 3),
    "single deletes": (lambda db, s: db.c.bulk_write([DeleteOne({})] * 3, session=s), 3),
    "transaction": (lambda db, s: transaction(db.c, s), 1),
    "creating transaction": (lambda db, s: transaction(db.new, s), 1),
    "dropDatabase": (lambda db, s: db.command("dropDatabase", session=s), 2),
}


def events(client, count, **start):
    with client.watch(show_expanded_events=True, **start) as stream:
        return list(itertools.islice(stream, count))


@pytest.mark.parametrize("name", WRITES)
def test_all_times_of_a_write_agree(client, db, name):
    (write, count), start = WRITES[name], newest(client)
    with client.start_session() as session:
        write(db, session)
        replied = session.operation_time
    query = {"ts": {"$gt": start}, "op": {"$ne": "n"}}
    entries = list(oplog(client).find(query))
    assert (len(entries), entries[-1]["ts"]) == (count, replied)
    assert client.admin.command("hello")["lastWrite"]["opTime"]["ts"] >= replied
    times = [entry["ts"] for entry in entries for _ in entry["o"].get("applyOps", [entry])]
    seen = events(client, len(times), start_at_operation_time=times[0])
    assert [event["clusterTime"] for event in seen] == times
    for entry in entries[-2:]:
        at = times.index(entry["ts"])
        assert events(client, 1, start_at_operation_time=entry["ts"]) == [seen[at]]
        assert oplog(client).find_one({"ts": {"$lte": entry["ts"]}}, sort={"ts": -1}) == entry
    assert events(client, 1, resume_after=seen[-2]["_id"]) == seen[-1:]


def count_at(db, time, query):
    snapshot = {"level": "snapshot", "atClusterTime": time}
    return len(db.command("find", "c", filter=query, readConcern=snapshot)["cursor"]["firstBatch"])


def test_a_snapshot_at_the_time_of_an_entry_includes_it(client, db):
    db.command("find", "c", readConcern={"level": "snapshot"})  # history is kept from now on
    db.c.update_many({}, {"$set": {"a": 1}})
    first = oplog(client).find_one({"ns": db.c.full_name, "op": "u"})
    assert count_at(db, first["ts"], {"a": 1, **first["o2"]}) == 1
    with client.start_session() as session:
        transaction(db.c, session)
        time = session.operation_time
    assert [count_at(db, Timestamp(time.time, time.inc - n), {}) for n in (1, 0)] == [21, 24]


def test_the_shortcuts_change_no_answer(client, db):
    start = newest(client)
    for write, _ in WRITES.values():
        with client.start_session() as session:
            write(db, session)
    window = {"ts": {"$gt": start, "$lte": newest(client)}}
    queries = (
        {},
        {"$or": [{"op": "d"}, {"o.applyOps": {"$exists": True}}, {"o.drop": "c"}]},
        {"o.applyOps.op": "d"},
        {"o.applyOps": {"$size": 3}},
        {"$nor": [{"lsid": None}]},
    )
    projections = ({"wall": 1, "ns": 1, "ts": 1}, {"ts": 0}, {"_id": 0}, {"ts": "$txnNumber"})

    def answers(disabled):
        client.admin.command("setParameter", disabledOptimizations=disabled)
        pairs = itertools.product(queries, projections)
        return [repr(list(oplog(client).find(window | query, shown))) for query, shown in pairs]

    assert answers(["oplogShortcuts"]) == answers([])
