"""The objects around the answers. Each test runs on mongomock, which is the judge, and on PSDB."""

from __future__ import annotations

import asyncio
import gc
import inspect
import logging
import threading
import unittest
import uuid
from datetime import UTC, datetime
from importlib import import_module
from types import ModuleType
from unittest import mock

import pymongo
import pytest
from bson.codec_options import CodecOptions
from pymongo import ReadPreference, UpdateOne, WriteConcern

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")
MOTOR = {"mongomock": "mongomock_motor", "psdb.mock": "psdb.mock.motor"}


@pytest.fixture(params=MOTOR)
def mocks(request: pytest.FixtureRequest) -> ModuleType:
    return import_module(request.param)


@pytest.fixture
def motor(mocks: ModuleType) -> ModuleType:
    return import_module(MOTOR[mocks.__name__])


def ids(client) -> list:
    return client.shop.orders.distinct("_id")


# -- identity and patching -------------------------------------------------------------------------

WAYS = [
    "client.shop.orders",
    "client['shop']['orders']",
    "client.get_database('shop').get_collection('orders')",
    "client.get_database().get_collection(name='orders')",
    "client.get_default_database().orders",
    "client.shop.other.database.orders",
    "client.shop.client.shop.orders",
    "client.shop.get_collection('orders', codec_options=client.shop.codec_options)",
]
OTHER_OPTIONS = "client.get_database('shop', read_preference=ReadPreference.NEAREST).orders"


def reach(way: str, client):
    return eval(way, {"client": client, "ReadPreference": ReadPreference})


@pytest.mark.parametrize("way", WAYS)
def test_a_name_has_one_object(mocks, way: str) -> None:
    client = mocks.MongoClient("mongodb://localhost/shop")
    assert reach(way, client) is client.shop.orders
    assert client.shop.orders.database is client.shop
    assert client.shop.orders is not mocks.MongoClient().shop.orders


def test_created_and_dotted_collections_have_one_object(mocks) -> None:
    db = mocks.MongoClient().shop
    assert db.create_collection("orders") is db.orders
    assert db.orders.old is db["orders.old"] is db.orders["old"]
    assert isinstance(db, mocks.Database)
    assert isinstance(db.orders, mocks.Collection)


@pytest.mark.parametrize("way", [*WAYS, OTHER_OPTIONS])
def test_a_patched_method_is_called_until_the_patch_ends(mocks, way: str) -> None:
    client = mocks.MongoClient("mongodb://localhost/shop")
    client.shop.orders.insert_one({"_id": 1})
    with mock.patch.object(client.shop.orders, "delete_many") as delete:
        (reached := reach(way, client)).delete_many({})
    delete.assert_called_once_with({})
    assert ids(client) == [1]
    assert reached.delete_many({}).deleted_count == 1


def test_an_assigned_attribute_lasts_without_a_reference(mocks) -> None:
    client = mocks.MongoClient()
    client.shop.orders.find_one = lambda: "replaced"
    client.shop.command = lambda: "too"
    client.shop.archive = "an attribute"
    gc.collect()
    assert (client.shop.orders.find_one(), client.shop.command()) == ("replaced", "too")
    assert client.shop.archive == "an attribute"
    del client.shop.orders.find_one
    assert client.shop.orders.find_one() is None


def test_a_patch_can_wrap_the_method_or_replace_that_of_the_class(mocks) -> None:
    client = mocks.MongoClient()
    orders = client.shop.orders
    with mock.patch.object(orders, "insert_one", wraps=orders.insert_one) as spy:
        client.shop.orders.insert_one({"_id": 1})
    assert (spy.call_count, ids(client)) == (1, [1])
    with mock.patch.object(mocks.collection.Collection, "find_one", return_value=7):
        assert orders.find_one() == 7
    with mock.patch.object(client.shop, "get_collection", return_value=8):
        assert client.shop.orders == client.shop["orders"] == 8
    with mock.patch.object(client, "get_database", return_value=9):
        assert client.shop == client["shop"] == 9


def test_other_options_leave_the_original_unchanged(mocks) -> None:
    orders = mocks.MongoClient().shop.orders
    other = orders.with_options(read_preference=ReadPreference.NEAREST)
    assert (other.read_preference.mode, orders.read_preference.mode) == (4, 0)
    assert other == orders


def test_a_collection_with_other_options_keeps_them_during_a_patch(mocks) -> None:
    db, now = mocks.MongoClient().shop, datetime(2020, 1, 1, tzinfo=UTC)
    db.orders.insert_one({"at": now})
    with mock.patch.object(db.orders, "find_one", wraps=db.orders.find_one):
        aware = db.get_collection("orders", codec_options=CodecOptions(tz_aware=True))
        assert aware.find_one()["at"] == now


def test_a_subclass_is_a_client(mocks) -> None:
    class Shop(mocks.MongoClient):
        def __init__(self) -> None:
            super().__init__("db.example.com")
            self.asked = []

        def get_database(self, name=None, **options):
            self.asked.append(name)
            return super().get_database(name, **options)

    client = Shop()
    client["shop"].orders.insert_one({"_id": 1})
    assert (client.asked, ids(client)) == (["shop", "shop"], [1])


def test_a_collection_keeps_its_data_alive(mocks) -> None:
    orders = mocks.MongoClient().shop.orders
    orders.insert_one({"_id": 1})
    orders.database.client.close()
    gc.collect()
    assert orders.find_one() == {"_id": 1}


def test_a_name_that_was_a_mock_remains_one(mocks) -> None:
    with mocks.patch("db.example.com") as returned:
        from pymongo import MongoClient

        MongoClient("db.example.com").shop.orders.insert_one({"_id": 1})
    assert pymongo.MongoClient is not MongoClient
    for cls in (MongoClient, returned):
        client = cls("db.example.com", connect=False)
        assert isinstance(client, mocks.MongoClient)
        assert ids(client) == [1]
        with pytest.raises(ValueError, match="does not exist"):
            cls("other.example.com", connect=False)


def test_the_wrappers_of_conftest_files_are_harmless(mocks, monkeypatch) -> None:
    builder = import_module(f"{mocks.__name__}.collection").BulkOperationBuilder
    add_update = builder.add_update
    assert "sort" not in inspect.signature(add_update).parameters

    def without_sort(*arguments, sort=None, **options):
        return add_update(*arguments, **options)

    monkeypatch.setattr(builder, "add_update", without_sort)
    monkeypatch.setattr(f"{mocks.__name__}.codec_options.is_supported", lambda _: None)
    orders = mocks.MongoClient().shop.orders
    orders.bulk_write([UpdateOne({"_id": 1}, {"$set": {"a": 1}}, upsert=True)])
    assert orders.find_one() == {"_id": 1, "a": 1}
    assert not hasattr(pymongo.collection, "BulkOperationBuilder")


# -- what a test has patched -----------------------------------------------------------------------

PATCHED = """
    builtins.open datetime.datetime json.dumps json.loads os.environ os.environ.get os.getenv
    os.getpid os.path.exists os.urandom pathlib.Path.exists random.choice random.randint
    socket.create_connection socket.getaddrinfo socket.socket socket.socket.connect
    socket.socket.sendall subprocess.Popen time.monotonic time.sleep uuid.uuid4
"""


@pytest.mark.parametrize("name", PATCHED.split())
@pytest.mark.parametrize(
    "result", [mock.DEFAULT, "text", uuid.UUID(int=7)], ids=["mock", "text", "uuid"]
)
def test_clients_are_independent_of_what_a_test_has_patched(mocks, name: str, result) -> None:
    at, store = datetime(2020, 1, 1), mocks.store.ServerStore()
    with mock.patch(name, return_value=result):
        for number in (1, 2):
            mocks.MongoClient(_store=store).shop.orders.insert_one({"_id": number, "at": at})
        found = list(mocks.MongoClient(_store=store).shop.orders.find())
    assert found == [{"_id": 1, "at": at}, {"_id": 2, "at": at}]


def test_a_client_adds_nothing_to_the_application_s_log(mocks) -> None:
    with unittest.TestCase().assertLogs(level=logging.DEBUG) as log:
        logging.getLogger("shop").debug("registering")
        mocks.MongoClient().shop.users.insert_one({"password": "secret"})
    # A real client of another test may log meanwhile, in the background.
    own = [record for record in log.records if record.thread == threading.get_ident()]
    assert [record.name for record in own] == ["shop"]


# -- options ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "query",
    [
        "w=2",
        "w=3&wtimeoutMS=1000&journal=true",
        "w=twoDataCenters",
        "w=majority&readConcernLevel=majority&retryWrites=false",
        "readPreference=secondary&readPreferenceTags=dc:ny&maxStalenessSeconds=120",
        "replicaSet=shop&serverSelectionTimeoutMS=1&connectTimeoutMS=1&maxPoolSize=1",
    ],
)
def test_the_options_of_a_real_deployment_are_accepted(mocks, query: str) -> None:
    client = mocks.MongoClient(f"mongodb://a.example.com,b.example.com/?{query}")
    client.shop.orders.create_index("a")
    client.shop.orders.insert_one({"_id": 1})
    assert client.shop.orders.update_one({}, {"$set": {"a": 1}}).modified_count == 1
    assert ids(client) == [1]
    client.drop_database("shop")


@pytest.mark.parametrize("w", [2, "twoDataCenters"])
def test_any_write_concern_is_met(mocks, w) -> None:
    client = mocks.MongoClient(w=w)
    client.shop.orders.insert_one({"_id": 1})
    client.shop.orders.with_options(write_concern=WriteConcern(w=w)).insert_one({"_id": 2})
    assert ids(client) == [1, 2]


def test_a_client_keeps_the_version_of_its_creation(mocks) -> None:
    with mock.patch.object(mocks, "SERVER_VERSION", "8.0.0"):
        client = mocks.MongoClient()
    assert client.server_info()["version"] == "8.0.0"
    assert mocks.MongoClient().server_info()["version"] == mocks.SERVER_VERSION != "8.0.0"


# -- Motor -----------------------------------------------------------------------------------------


def test_a_motor_client_works_in_successive_loops(motor) -> None:
    from motor.motor_asyncio import AsyncIOMotorClient, AsyncIOMotorCollection

    client = motor.AsyncMongoMockClient("mongodb://db.example.com/?w=2", tz_aware=True)
    orders = client.shop.orders

    async def insert(number: int) -> list:
        assert client.get_io_loop() is asyncio.get_running_loop()
        await orders.insert_one({"_id": number})
        client.close()
        return [document["_id"] async for document in orders.find().sort("_id")]

    assert [asyncio.run(insert(number)) for number in (1, 2)] == [[1], [1, 2]]
    assert isinstance(client, AsyncIOMotorClient)
    assert isinstance(orders, AsyncIOMotorCollection)
    assert asyncio.run(ids(motor.AsyncMongoMockClient())) == []


def test_a_motor_operation_may_precede_its_loop(mocks, motor) -> None:
    orders = motor.AsyncMongoMockClient().shop.orders
    assert asyncio.run(orders.insert_one({"_id": 1})).inserted_id == 1
    with pytest.raises(mocks.DuplicateKeyError):
        asyncio.run(orders.insert_one({"_id": 1}))
    with asyncio.Runner() as runner:
        for cursor in (orders.find(), orders.aggregate([{"$match": {}}])):
            assert runner.get_loop().run_until_complete(cursor.to_list(None)) == [{"_id": 1}]


def test_a_motor_client_shares_the_data_of_a_given_one(mocks, motor) -> None:
    client = mocks.MongoClient()
    with motor.enabled_gridfs_integration():
        asyncio.run(
            motor.AsyncMongoMockClient(mock_mongo_client=client).shop.orders.insert_one({"_id": 1})
        )
    assert ids(client) == [1]


def test_a_method_of_motor_s_collections_can_be_patched(motor) -> None:
    orders = motor.AsyncMongoMockClient().shop.orders
    with mock.patch.object(motor.AsyncMongoMockCollection, "find_one", mock.AsyncMock()) as find:
        asyncio.run(orders.find_one())
    find.assert_awaited_once()
    client = orders.database.client
    with mock.patch.object(client, "close") as close:
        client.close()
    close.assert_called_once()


# -- intended differences --------------------------------------------------------------------------


def outcome(expression: str, mocks):
    client = mocks.MongoClient()
    names = {"client": client, "db": client.shop, "aware": CodecOptions(tz_aware=True)}
    try:
        return eval(expression, {**globals(), **names, "mocks": mocks})
    except (NotImplementedError, pymongo.errors.PyMongoError) as error:
        return type(error).__name__


def version_after(mocks, version: str) -> str:
    with mock.patch.object(mocks, "SERVER_VERSION", version):
        return mocks.MongoClient().server_info()["version"]


def motor_returns_a_coroutine(mocks) -> bool:
    async def work() -> bool:
        await (result := import_module(MOTOR[mocks.__name__]).AsyncMongoMockClient().a.b.drop())
        return inspect.iscoroutine(result)

    return asyncio.run(work())


def motor_calls_the_patched_sync_class(mocks) -> bool:
    orders = import_module(MOTOR[mocks.__name__]).AsyncMongoMockClient().shop.orders
    with mock.patch.object(mocks.Collection, "drop") as drop:
        asyncio.run(orders.drop())
    return drop.called


@pytest.mark.parametrize(
    ("expression", "on_mongomock", "on_psdb"),
    [
        ("isinstance(client, pymongo.MongoClient)", False, True),
        ("type(db) is mocks.Database", True, False),
        ("bool(db)", True, "NotImplementedError"),
        ("client.list_database_names()", [], ["admin", "config", "local"]),
        ("client.get_database('shop', aware).codec_options.tz_aware", False, True),
        ("client.get_database('shop', aware) is db", True, False),
        ("motor_returns_a_coroutine(mocks)", True, False),
        ("motor_calls_the_patched_sync_class(mocks)", True, False),
        ("mocks.MongoClient(no_such_option=1).port", 27017, "ConfigurationError"),
        ("version_after(mocks, '5.0.5')", "5.0.5", "7.0.0"),
    ],
)
def test_an_intended_difference(mocks, expression: str, on_mongomock, on_psdb) -> None:
    assert outcome(expression, mocks) == (
        on_psdb if mocks.__name__ == "psdb.mock" else on_mongomock
    )
