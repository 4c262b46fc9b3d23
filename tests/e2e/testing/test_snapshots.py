"""`snapshot` and `restore` of test deployments."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.testing import DeploymentError, ReplicaSet, ShardedCluster, Standalone
from psdb.testing.deployments import Deployment
from psdb.testserver import restoring, snapshots
from psdb_base.errors import Code, MongoError

Client = MongoClient[Any]
CASELESS = {"locale": "en", "strength": 2}
DAY = datetime(2100, 1, 1)
VECTOR = {"fields": [{"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}]}


@pytest.fixture(params=["standalone", "replica_set", "cluster"])
def deployment(request: pytest.FixtureRequest) -> Iterator[Deployment]:
    running: Deployment = request.getfixturevalue(request.param)
    yield running
    running.reset()


def seed(client: Client) -> None:
    shop = client.shop
    shop.users.insert_many({"_id": 9 - n, "mail": f"{n}@x", "n": Int64(n)} for n in range(10))
    shop.users.create_index("mail", unique=True)
    shop.users.create_index([("mail", "text")])
    shop.create_collection("prices", validator={"price": {"$exists": True}})
    shop.prices.insert_one({"_id": {"a": 1}, "cost": Decimal128("1.50")}, True)
    shop.create_collection("tags", collation=CASELESS).insert_many([{"_id": "a"}, {"_id": "B"}])
    shop.tags.create_index("name", collation={"locale": "simple"})
    shop.create_collection("log", capped=True, size=4096, max=3).insert_many([{}, {}, {}])
    shop.create_collection("keyed", clusteredIndex={"key": {"_id": 1}, "unique": True})
    shop.create_collection("readings", timeseries={"timeField": "at", "metaField": "m"})
    shop.readings.insert_many({"at": DAY, "m": n} for n in range(3))
    shop.create_collection("mails", viewOn="users", pipeline=[{"$project": {"mail": 1}}])
    shop.vectors.insert_one({"v": [1.0, 0.0]})
    index = {"name": "v", "type": "vectorSearch", "definition": VECTOR}
    shop.command("createSearchIndexes", "vectors", indexes=[index])


def contents(client: Client) -> dict[str, Any]:
    """Return everything that a snapshot preserves, with documents as BSON in natural order."""
    found: dict[str, Any] = {}
    options = client.codec_options.with_options(document_class=RawBSONDocument)
    for name in set(client.list_database_names()) - {"admin", "config", "local"}:
        db = client.get_database(name, options)
        for row in client[name].list_collections(filter={"name": {"$not": {"$regex": "^system"}}}):
            collection = db[row["name"]]
            indexes = {} if row["type"] == "view" else collection.index_information()
            documents = [document.raw for document in collection.find()]
            found[collection.full_name] = row["options"], indexes, documents
    found["databases"] = set(client.list_database_names()) - {"admin", "config", "local"}
    found["search"] = [row["latestDefinition"] for row in client.shop.vectors.list_search_indexes()]
    return found


def exchange_unique_keys(client: Client) -> None:
    for identifier, mail in ((9, "spare"), (8, "0@x"), (9, "1@x")):
        client.shop.users.update_one({"_id": identifier}, {"$set": {"mail": mail}})


CHANGES: dict[str, Callable[[Client], object]] = {
    "nothing": lambda c: None,
    "insert": lambda c: c.shop.users.insert_one({"_id": 100, "mail": "new"}),
    "update": lambda c: c.shop.users.update_many({}, {"$set": {"n": 1}}),
    "delete": lambda c: c.shop.users.delete_one({"_id": 7}),
    "exchange unique keys": exchange_unique_keys,
    "replace an invalid document": lambda c: c.shop.prices.replace_one({}, {"price": 1}),
    "change the case of an _id": lambda c: (
        c.shop.tags.delete_one({"_id": "b"}),
        c.shop.tags.insert_one({"_id": "b"}),
    ),
    "create an index": lambda c: c.shop.users.create_index("other", sparse=True, unique=True),
    "drop indexes": lambda c: (c.shop.users.drop_indexes(), c.shop.tags.drop_indexes()),
    "hide an index": lambda c: c.shop.command(
        "collMod", "users", index={"name": "mail_1", "hidden": True}
    ),
    "drop a search index": lambda c: c.shop.vectors.drop_search_index("v"),
    "change a validator": lambda c: c.shop.command("collMod", "prices", validator={}),
    "change a view": lambda c: c.shop.command("collMod", "mails", viewOn="tags", pipeline=[]),
    "evict": lambda c: c.shop.log.insert_one({}),
    "insert into a clustered collection": lambda c: c.shop.keyed.insert_one({}),
    "add a measurement": lambda c: c.shop.readings.insert_one({"at": DAY, "m": 9}),
    "create a database": lambda c: c.other.items.insert_one({}),
    "rename": lambda c: c.shop.users.rename("prices", dropTarget=True),
    "$out": lambda c: c.shop.tags.aggregate([{"$limit": 1}, {"$out": "keyed2"}]),
    "drop the database": lambda c: c.drop_database("shop"),
}


@pytest.mark.long
def test_every_kind_of_change_is_undone(deployment: Deployment) -> None:
    client = deployment.client()
    seed(client)
    snapshot, seeded = deployment.snapshot(), contents(client)
    for name, change in CHANGES.items():
        change(client)
        deployment.restore(snapshot)
        assert contents(client) == seeded, name


def test_several_changes_are_undone_together(standalone: Standalone) -> None:
    client = standalone.client()
    seed(client)
    snapshot, seeded = standalone.snapshot(), contents(client)
    for name in ("delete", "exchange unique keys", "drop indexes", "evict", "create a database"):
        CHANGES[name](client)
    standalone.restore(snapshot)
    assert contents(client) == seeded
    standalone.reset()


@pytest.mark.long
def test_random_changes_and_alternating_snapshots(standalone: Standalone) -> None:
    client, chance = standalone.client(), random.Random(1)
    seed(client)
    saved = [(standalone.snapshot(), contents(client))]
    for _ in range(15):
        for name in chance.sample(sorted(CHANGES), 3):
            try:
                CHANGES[name](client)
            except OperationFailure:
                continue  # an earlier change has removed its target
        if len(saved) < 3:
            saved.append((standalone.snapshot(), contents(client)))
        snapshot, expected = chance.choice(saved)
        standalone.restore(snapshot)
        assert contents(client) == expected
    standalone.reset()


def test_only_the_changed_documents_are_read_and_written(standalone: Standalone) -> None:
    client = standalone.client()
    items = client.shop.items
    items.insert_many({"_id": number, "n": 0} for number in range(2000))
    snapshot = standalone.snapshot()

    def work() -> dict[str, int]:
        metrics = client.admin.command("serverStatus")["metrics"]
        return {**metrics["document"], "examined": metrics["queryExecutor"]["scannedObjects"]}

    for _ in range(2):
        items.update_many({"_id": {"$lt": 4}}, {"$inc": {"n": 1}})
        items.delete_many({"_id": {"$in": [10, 11, 12]}})
        items.insert_many([{}, {}])
        before = work()
        standalone.restore(snapshot)
        done = {name: count - before[name] for name, count in work().items()}
        assert done.pop("examined") <= 9
        assert done == {"updated": 4, "inserted": 3, "deleted": 2, "returned": 0}
    assert list(items.find(sort=[("_id", 1)])) == [{"_id": n, "n": 0} for n in range(2000)]
    standalone.reset()


@pytest.mark.long
def test_large_documents_and_many_changes(standalone: Standalone) -> None:
    client = standalone.client()
    seed(client)
    large, many = client.shop.large, client.shop.many
    large.insert_many({"_id": n, "text": "x" * (2**24 - 30 if n == 0 else 1)} for n in range(2))
    many.insert_many({"_id": number, "$odd": {"a.b": 0}} for number in range(3000))
    snapshot, seeded = standalone.snapshot(), contents(client)
    large.update_one({"_id": 0}, {"$set": {"text": ""}})
    for number in range(1200):  # more log entries than one page has
        many.update_one({"_id": number}, {"$set": {"n": 1}})
    many.insert_many({} for _ in range(12_000))
    standalone.restore(snapshot)
    assert contents(client) == seeded
    standalone.reset()


class Forgetful(snapshots.Client):
    """A client of a server that no longer has the log entries since the snapshot."""

    def __init__(self, client: Client) -> None:
        self._driver, self.primaries, self._is_sharded = client, {"standalone": ""}, False

    async def run(self, db: str, command: dict[str, Any]) -> dict[str, Any]:
        return self._driver[db].command(command)

    async def changes(self, replica_set: str, **arguments: int) -> dict[str, Any]:
        if arguments:
            raise MongoError(Code.CAPPED_POSITION_LOST, "the log begins later")
        return await self.run("admin", {"_psdbChanges": 1})


@pytest.mark.long
def test_everything_is_restored_if_the_log_is_lost(standalone: Standalone) -> None:
    client = standalone.client(datetime_conversion="DATETIME_MS")
    seed(client)
    snapshot, seeded = asyncio.run(snapshots.take(Forgetful(client), [])), contents(client)
    for name in ("update", "create a database", "$out"):
        CHANGES[name](client)
    asyncio.run(restoring.restore(Forgetful(client), snapshot))
    assert contents(client) == seeded
    standalone.reset()


def test_a_snapshot_of_named_databases_leaves_the_others(standalone: Standalone) -> None:
    client = standalone.client()
    snapshot = standalone.snapshot("mine")
    client.mine.items.insert_one({})
    client.theirs.items.insert_one({})
    standalone.restore(snapshot)
    assert {"mine", "theirs"} & set(client.list_database_names()) == {"theirs"}
    with pytest.raises(DeploymentError, match="cannot include the admin database"):
        standalone.snapshot("admin")
    with pytest.raises(DeploymentError, match="not a snapshot of this"):
        standalone.restore("mine")  # type: ignore[arg-type]
    standalone.reset()


@pytest.mark.long
def test_transactions_failovers_and_reset(replica_set: ReplicaSet) -> None:
    client = replica_set.client()
    seed(client)
    snapshot, seeded, users = replica_set.snapshot(), contents(client), client.shop.users
    with client.start_session() as session:
        session.with_transaction(lambda s: users.delete_one({"_id": 1}, session=s))
        session.start_transaction()
        users.update_one({"_id": 2}, {"$set": {"n": 0}}, session=session)
        replica_set.restore(snapshot)
    assert contents(client) == seeded
    users.delete_one({"_id": 3})
    with replica_set.kill_primary():
        users.delete_one({"_id": 4})
        replica_set.restore(snapshot)
    assert contents(client) == seeded
    replica_set.reset()
    replica_set.restore(snapshot)
    assert contents(client) == seeded
    replica_set.reset()


@pytest.mark.long
def test_sharded_collections(cluster: ShardedCluster) -> None:
    client = cluster.client()
    orders, plain = client.shop.orders, client.shop.plain
    client.admin.command("shardCollection", "shop.orders", key={"k": 1})
    client.admin.command("split", "shop.orders", middle={"k": 10})
    for key, shard in ((0, "shard0"), (10, "shard1")):
        client.admin.command("moveChunk", "shop.orders", find={"k": key}, to=shard)
    orders.insert_many({"_id": number, "k": number} for number in range(20))
    plain.insert_one({"_id": 1})
    client.admin.command("shardCollection", "shop.hashed", key={"k": "hashed"})
    client.shop.hashed.insert_many({"_id": number, "k": number} for number in range(20))

    def state() -> tuple[Any, ...]:
        keys = {
            row["_id"]: row["key"]
            for row in client.config.collections.find({"_id": {"$regex": "^shop"}})
        }
        return list(orders.find(sort=[("_id", 1)])), list(plain.find()), keys

    def placement() -> dict[str, int]:
        shards = client.shop.command("collStats", "orders")["shards"]
        return {name: stats["count"] for name, stats in shards.items()}

    snapshot, seeded = cluster.snapshot(), state()
    orders.update_one({"k": 1}, {"$set": {"k": 15}})
    orders.update_one({"k": 2}, {"$set": {"k": 3}})
    cluster.restore(snapshot)
    assert state() == seeded
    with cluster.move_chunk("shop.orders", {"k": 0}, "shard1"):
        orders.update_many({}, {"$set": {"new": True}})
        client.admin.command("shardCollection", "shop.plain", key={"_id": 1})
        cluster.restore(snapshot)
        assert state() == seeded
    client.drop_database("shop")
    cluster.restore(snapshot)
    assert state() == seeded
    assert client.shop.hashed.count_documents({}) == 20
    assert placement() == {"shard0": 10, "shard1": 10}
    cluster.reset()
