"""What a second shard saves, as counts of decoded shard keys and of bytes sent to the router."""

import random

import pytest
from bson import Int64, MaxKey, MinKey

from parity.reads import scripts
from parity.simulated import simulated
from psdb_base.encoding import bson_codec
from psdb_base.encoding.document_arrays import array_of
from psdb_shardsvr.migration.range_deletion import Readers
from psdb_shardsvr.pipelines.ports import Foreign
from psdb_shardsvr.reads.source import ReadSource
from psdb_shardsvr.sharding.shard_filter import ShardFilter
from psdb_store.columns import cache
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.records.collection import Collection

EVENTS = [{"_id": n, "user": n % 600, "kind": n % 7, "amount": n} for n in range(2400)]
JOIN = [
    {"$lookup": {"from": "users", "localField": "user", "foreignField": "_id", "as": "u"}},
    {"$group": {"_id": {"$first": "$u.country"}, "n": {"$sum": 1}}},
    {"$sort": {"_id": 1}},
]


class Cluster:
    """Two shards, of which the first keeps the other's documents as orphans."""

    def __init__(self, deployment, kind, middle):
        self.deployment, self.send = deployment, scripts.sender(deployment)
        self.admin(balancerStop=1)
        chunks = {"numInitialChunks": 1} if kind == "hashed" else {}
        self.admin(shardCollection="db.c", key={"user": kind}, **chunks)
        self.run(createIndexes="c", indexes=[{"key": {"kind": 1}, "name": "kind"}])
        self.run(insert="c", documents=EVENTS)
        users = [{"_id": n, "country": n % 2, "name": "x" * 400} for n in range(600)]
        self.run(insert="users", documents=users)
        (self.donor,) = [m for m in deployment.primaries if m.storage.engine.collection("db", "c")]
        (other,) = [m.identity.shard_name for m in deployment.primaries if m is not self.donor]
        self.admin(moveRange="db.c", min={"user": middle}, max={"user": MaxKey()}, toShard=other)
        self.other, self.middle = other, middle
        assert self.donor.storage.engine.collection("db", "c").count == len(EVENTS)

    def admin(self, **command):
        list(scripts.run(self.send, [("admin", command)]))

    def run(self, **command):
        return next(scripts.run(self.send, [("db", command)]), None)

    def aggregate(self, *stages, **options):
        return self.run(aggregate="c", pipeline=list(stages), cursor={}, **options)

    def sent(self):
        return sum(member.server.traffic.bytes_out for member in self.deployment.primaries)


@pytest.fixture(params=[(1, 300), pytest.param(("hashed", Int64(0)), marks=pytest.mark.long)])
def cluster(request):
    with simulated(sharded=True, parameters={"orphanCleanupDelaySecs": 3600}) as (deployment, _):
        yield Cluster(deployment, *request.param)


def test_orphans_are_not_decoded(cluster, monkeypatch):
    total = {"$group": {"_id": None, "n": {"$sum": "$amount"}}}
    cluster.aggregate(total)
    decoded, shows = [], ShardFilter._shows
    monkeypatch.setattr(ShardFilter, "_shows", lambda *a: decoded.append(a[1]) or shows(*a))
    for _ in range(4):  # planned, then as lookups, then on the fast path
        assert cluster.aggregate(total) == [{"_id": None, "n": sum(range(2400))}]
        assert cluster.run(count="c", query={"kind": 3}) == [343]
        assert cluster.aggregate({"$match": {"kind": 6}}, {"$count": "n"}) == [{"n": 342}]
        assert cluster.run(find="c", filter={}, sort={"_id": -1}, limit=20) == EVENTS[:-21:-1]
        assert cluster.run(find="c", filter={"_id": 599}) == [EVENTS[599]]
        assert sorted(cluster.run(distinct="c", key="kind")) == list(range(7))
    assert not decoded
    update = {"q": {"kind": 3}, "u": {"$set": {"kind": 9}}, "multi": True}
    assert cluster.send("db", {"update": "c", "updates": [update]})["nModified"] == 343
    assert cluster.run(count="c", query={"kind": 9}) == [343]
    assert cluster.run(count="c", query={"kind": 3}) == [0]


@pytest.mark.long
def test_a_planned_count_reads_no_records(cluster, monkeypatch):
    cluster.aggregate({"$group": {"_id": "$amount"}})
    cluster.run(update="c", updates=[{"q": {"user": 7, "_id": 7}, "u": {"$set": {"kind": 6}}}])
    monkeypatch.setattr(ReadSource, "look_up", lambda *_: None)
    read = []
    monkeypatch.setattr(Collection, "warm", lambda _, records: read.extend(records))
    assert cluster.run(count="c", query={"kind": {"$gte": 5}}, skip=6) == [680]
    assert cluster.aggregate({"$match": {"kind": {"$in": [1, 6]}}}, {"$count": "n"}) == [{"n": 686}]
    assert {record.peek()["_id"] for record in read if "kind" in record.peek()} <= {7}


@pytest.mark.long
def test_columns_follow_the_ownership(cluster):
    def total():
        before = cluster.donor.operations.counters.docs
        (row,) = cluster.aggregate({"$group": {"_id": None, "n": {"$sum": "$amount"}}})
        return row["n"] - sum(range(2400)), cluster.donor.operations.counters.docs - before

    assert total() == (0, 2400)
    assert total()[1] < 1400
    cluster.run(update="c", updates=[{"q": {}, "u": {"$inc": {"amount": 1}}, "multi": True}])
    assert total()[0] == 2400
    for shard in (cluster.other, cluster.donor.identity.shard_name):
        cluster.admin(
            moveRange="db.c", min={"user": MinKey()}, max={"user": cluster.middle}, toShard=shard
        )
        assert total()[0] == total()[0] == 2400


@pytest.mark.long
def test_shards_group_and_join(cluster):
    group = {"$group": {"_id": "$user", "n": {"$sum": "$amount"}}}
    before = cluster.sent()
    top = cluster.aggregate(group, {"$sort": {"n": -1}}, {"$limit": 1})
    assert top == [{"_id": 599, "n": 5996}]
    assert cluster.sent() - before < 10_000  # heartbeats, and not 600 partial groups
    assert cluster.aggregate(*JOIN) == [{"_id": 0, "n": 1200}, {"_id": 1, "n": 1200}]
    assert cluster.sent() - before < 30 * len(EVENTS)  # only the values of `user`
    for change in ({"$set": {"user": "$kind"}}, {"$replaceWith": {"user": "$kind"}}):
        assert len(cluster.aggregate(change, group)) == 7
    for join in ([], JOIN[:1]):
        assert (
            len(cluster.aggregate(*join, {"$group": {"_id": "$$q"}}, let={"q": {"$rand": {}}})) == 1
        )
    assert len(cluster.aggregate({"$unset": "user"}, group)) == 1


@pytest.mark.long
def test_groups_of_missing_and_collated_keys(cluster):
    names = [{"user": name} for name in (*"abcdefABCDEF", None)]
    cluster.run(insert="c", documents=[*names, {}])
    stages = {"$match": {"kind": None}}, {"$group": {"_id": "$user", "n": {"$sum": 1}}}
    assert sorted(row["n"] for row in cluster.aggregate(*stages)) == [1] * 12 + [2]
    caseless = cluster.aggregate(*stages, collation={"locale": "en", "strength": 2})
    assert [row["n"] for row in caseless] == [2] * 7


def shard_users(cluster):
    cluster.admin(shardCollection="db.users", key={"_id": 1})
    cluster.admin(
        moveRange="db.users", min={"_id": 200}, max={"_id": MaxKey()}, toShard=cluster.other
    )


@pytest.mark.long
def test_orphans_stay_hidden_when_the_mask_does_not_fit(cluster, monkeypatch):
    def check():
        total = {"$group": {"_id": None, "n": {"$sum": "$amount"}}}
        for _ in range(3):
            assert cluster.aggregate(total) == [{"_id": None, "n": sum(range(2400))}]
            assert cluster.aggregate({"$count": "n"}) == [{"n": 2400}]
            assert cluster.run(count="c", query={"kind": 3}) == [343]

    mask = cluster.donor.storage.engine.collection("db", "c").mask
    check()
    assert mask.size_bytes
    with monkeypatch.context() as patch:
        patch.setattr(COLUMN_BUDGET, "admit", lambda *_: False)
        mask.evict(COLUMN_BUDGET.scans + 1)
        check()
        assert not mask.size_bytes
    check()
    assert mask.size_bytes


@pytest.mark.long
def test_each_shard_joins_its_own_keys(cluster):
    expected = cluster.aggregate(*JOIN)
    shard_users(cluster)
    before = cluster.sent()
    assert cluster.aggregate(*JOIN) == expected
    assert cluster.sent() - before < 30 * len(EVENTS)
    on_both_shards = {"$set": {"user": {"$cond": ["$kind", "$user", [1, 599.0]]}}}
    sizes = cluster.aggregate(on_both_shards, JOIN[0], {"$sortByCount": {"$size": "$u"}})
    assert sizes == [{"_id": 1, "count": 2057}, {"_id": 2, "count": 343}]
    pushed = {"$group": {"_id": None, "all": {"$push": {"$first": "$u._id"}}}}
    (row,) = cluster.aggregate({"$sort": {"_id": 1}}, JOIN[0], pushed)
    assert row["all"] == [event["user"] for event in EVENTS]


@pytest.mark.long
def test_shards_join_through_a_hashed_index(cluster):
    cluster.admin(shardCollection="db.people", key={"number": "hashed"})
    people = [{"number": n, "country": n % 2, "name": "x" * 400} for n in range(600)]
    cluster.run(insert="people", documents=people)
    join = {"$lookup": {**JOIN[0]["$lookup"], "from": "people", "foreignField": "number"}}
    before = cluster.sent()
    assert cluster.aggregate(join, *JOIN[1:]) == [{"_id": 0, "n": 1200}, {"_id": 1, "n": 1200}]
    assert cluster.sent() - before < 30 * len(EVENTS)


@pytest.mark.long
def test_a_range_is_deleted_while_a_shard_joins_it(cluster, monkeypatch):
    expected, lookup = cluster.aggregate(*JOIN), Foreign.lookup
    cluster.admin(shardCollection="db.users", key={"_id": 1})
    bounds = {"min": {"_id": 200}, "max": {"_id": MaxKey()}}
    moves = [{"moveRange": "db.users", **bounds, "toShard": cluster.other, "waitForDelete": True}]

    async def after_a_move(*arguments):
        if moves:
            await cluster.deployment.client("mover").reply_to("admin", moves.pop())
        return await lookup(*arguments)

    monkeypatch.setattr(Readers, "has_readers", lambda *_: False)  # as for a read on a secondary
    monkeypatch.setattr(Foreign, "lookup", after_a_move)
    assert cluster.aggregate(*JOIN) == expected
    assert cluster.donor.storage.engine.collection("db", "users").count == 200


@pytest.mark.long
def test_explain_names_the_shards_that_join(cluster):
    def explained():
        command = {
            "aggregate": "c",
            "pipeline": [{"$match": {"_id": {"$lt": 500}}}, *JOIN],
            "cursor": {},
        }
        reply = cluster.send("db", {"explain": command, "verbosity": "executionStats"})
        stages = reply["splitPipeline"]["mergerPart"]
        assert (stages[0]["totalDocsExamined"], stages[0]["indexesUsed"]) == (500, ["_id_"])
        return [(next(iter(s)), len(s.get("runsOn", ())), s["nReturned"]) for s in stages]

    merging = [("$group", 0, 2), ("$sort", 0, 2)]
    assert explained() == [("$lookup", 1, 500), ("$group", 1, 2), *merging]
    shard_users(cluster)
    assert explained() == [("$lookup", 2, 500), ("$group", 2, 4), *merging]


@pytest.mark.long
def test_all_shards_get_the_same_random_variable(cluster):
    let = {"q": {"$rand": {}}}
    found = cluster.run(find="c", projection={"q": "$$q"}, let=let)
    assert len({document["q"] for document in found}) == 1
    change = [{"$set": {"q": "$$q"}}]
    cluster.run(update="c", updates=[{"q": {}, "u": change, "multi": True}], let=let)
    (first,) = cluster.run(distinct="c", key="q")
    operation = {"update": 0, "filter": {}, "updateMods": change, "multi": True}
    cluster.admin(bulkWrite=1, ops=[operation], nsInfo=[{"ns": "db.c"}], let=let)
    (second,) = cluster.run(distinct="c", key="q")
    assert first != second


@pytest.mark.long
def test_a_single_owner_rejects_an_array_as_shard_key(cluster):
    cluster.admin(shardCollection="db.one", key={"k": 1})
    documents = [{"k": 1}, {"k": [1]}, {"k": 2}]
    reply = cluster.send("db", {"insert": "one", "documents": documents, "ordered": False})
    assert (reply["n"], [(e["index"], e["code"]) for e in reply["writeErrors"]]) == (2, [(1, 61)])


def test_a_large_delete_leaves_fewer_segments(monkeypatch):
    monkeypatch.setattr(cache, "SEGMENT_RECORDS", 512)
    with simulated(sharded=False) as (deployment, _):
        send = scripts.sender(deployment)
        send("db", {"insert": "c", "documents": [{"_id": n, "a": n % 4} for n in range(4096)]})
        collection = deployment.primaries[0].storage.engine.collection("db", "c")

        def segments():
            send("db", {"aggregate": "c", "pipeline": [{"$sortByCount": "$a"}], "cursor": {}})
            return len(collection.column_cache._segments)

        assert segments() == 8
        send("db", {"delete": "c", "deletes": [{"q": {"a": {"$gt": 0}}, "limit": 0}]})
        assert segments() == 2


@pytest.mark.long
def test_uneven_deletes_leave_no_fragments(monkeypatch):
    monkeypatch.setattr(cache, "SEGMENT_RECORDS", 512)
    rng = random.Random(0)
    with simulated(sharded=False) as (deployment, _):
        send = scripts.sender(deployment)
        send("db", {"insert": "c", "documents": [{"a": rng.random()} for _ in range(10_000)]})
        collection = deployment.primaries[0].storage.engine.collection("db", "c")
        total = {"$group": {"_id": None, "n": {"$sum": "$a"}}}
        for kept in (1, 0.5, 0.33, 0.22, 0.11):
            send("db", {"delete": "c", "deletes": [{"q": {"a": {"$gt": kept}}, "limit": 0}]})
            send("db", {"aggregate": "c", "pipeline": [total], "cursor": {}})
            assert len(collection.column_cache._segments) <= 1.5 * collection.count / 512 + 1


@pytest.mark.long
def test_a_router_passes_a_block_on_without_decoding_it(cluster, monkeypatch):
    expected = [{"_id": 0, "n": 1200}, {"_id": 1, "n": 1200}]
    decoded, decode = [], bson_codec.try_decode_batch
    monkeypatch.setattr(bson_codec, "try_decode_batch", lambda b: decoded.extend(b) or decode(b))
    assert cluster.aggregate(*JOIN) == expected
    assert len(decoded) < 10


@pytest.mark.long
def test_a_client_cannot_give_encoded_documents(cluster):
    inner = [{"$documents": array_of([bson_codec.encode({})])}]
    for name, stages in ((1, inner), ("c", [{"$unionWith": {"pipeline": inner}}, {"$count": "n"}])):
        reply = cluster.send("db", {"aggregate": name, "pipeline": stages, "cursor": {}})
        assert reply["code"] == 5858203
