"""`psdb.mock`: mongomock's rules, with real clients."""

from __future__ import annotations

import asyncio
import gc
import inspect
import logging
import os
import socket
import threading
import unittest
import warnings
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from importlib import import_module
from pathlib import Path
from unittest import mock

import gridfs
import pymongo
import pytest
from pymongo import MongoClient as ImportedEarlier
from pymongo.errors import ConnectionFailure, OperationFailure, ServerSelectionTimeoutError

import psdb
from psdb import mock as mongomock
from psdb.mock import host, recent
from psdb.testing import Standalone
from psdb.testserver.mock_host import Ticket
from psdb_world import collector
from support.waiting import wait_until


def ids(client) -> list:
    return client.shop.orders.distinct("_id")


def is_patched() -> bool:
    is_replaced = pymongo.MongoClient is not ImportedEarlier
    assert is_replaced != ImportedEarlier.__init__.__module__.startswith("pymongo.")
    return is_replaced


@pytest.fixture
def only_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail a lookup of any name, before it leaves the machine."""
    real = socket.getaddrinfo

    def resolve(host, *arguments, **options):
        assert host == "127.0.0.1"
        return real(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr("dns.resolver.resolve", lambda name, *_, **__: pytest.fail(name))


# -- clients ---------------------------------------------------------------------------------------


def test_clients_share_nothing() -> None:
    first, second = mongomock.MongoClient(), mongomock.MongoClient()
    first.shop.orders.insert_one({"_id": 1})
    assert (ids(first), ids(second)) == ([1], [])
    assert isinstance(first, pymongo.MongoClient)
    assert ids(mongomock.MongoClient[dict]()) == []
    assert isinstance(first.shop.orders, mongomock.collection.Collection)


def test_clients_of_one_store_share_it() -> None:
    store = mongomock.store.ServerStore()
    mongomock.MongoClient(_store=store).shop.orders.insert_one({"_id": 1})
    assert ids(mongomock.MongoClient(_store=store)) == [1]


def test_a_client_inherits_no_data_users_or_settings() -> None:
    used = mongomock.MongoClient()
    used.shop.orders.insert_one({"_id": 1})
    used.admin.command("createUser", "ada", pwd="secret", roles=["root"])
    used.admin.command("setParameter", notablescan=True)
    used.admin.command("setDefaultRWConcern", defaultReadConcern={"level": "majority"})
    fail = {"failCommands": ["find"], "errorCode": 2}
    used.admin.command("configureFailPoint", "failCommand", mode="alwaysOn", data=fail)
    with pytest.raises(OperationFailure):
        used.shop.orders.find_one()
    fresh = mongomock.MongoClient()
    fresh.shop.orders.insert_one({"_id": 2, "a": 1})
    assert list(fresh.shop.orders.find({"a": {"$ne": 0}})) == [{"_id": 2, "a": 1}]
    assert fresh.admin.command("usersInfo")["users"] == []
    assert fresh.admin.command("getDefaultRWConcern")["defaultReadConcernSource"] == "implicit"


def test_the_arguments_apply_except_those_about_the_servers(only_loopback: None) -> None:
    uri = "mongodb://ada:secret@db.example.com:1234/shop?tls=true&replicaSet=x&w=majority"
    client = mongomock.MongoClient(uri, tz_aware=True, authSource="admin")
    assert client.address == (client.host, client.port) == ("db.example.com", 1234)
    assert client == mongomock.MongoClient("db.example.com", 1234) != mongomock.MongoClient()
    orders = client.get_default_database().orders
    assert (orders.full_name, orders.write_concern.document) == ("shop.orders", {"w": "majority"})
    orders.insert_one({"at": mongomock.utcnow()})
    assert orders.find_one()["at"].tzinfo is not None
    with pytest.raises(mongomock.ConfigurationError):
        mongomock.MongoClient(no_such_option=1)


@pytest.mark.parametrize("name", ["socket.getaddrinfo", "socket.socket", "socket.socket.connect"])
def test_a_network_guard_stops_only_real_clients(standalone: Standalone, name: str) -> None:
    with asyncio.Runner() as runner, mock.patch(name, side_effect=OSError("guarded")):
        assert runner.run(ids(mongomock.AsyncMongoClient())) == ids(mongomock.MongoClient()) == []
        with (
            pymongo.MongoClient(standalone.uri, loadBalanced=True, directConnection=False) as real,
            pytest.raises(ConnectionFailure, match="guarded"),
        ):
            ids(real)


def test_pymongo_logs_real_clients_and_on_request(standalone: Standalone) -> None:
    def is_logged(client, logger: str | None) -> bool:
        with unittest.TestCase().assertLogs(logger, logging.DEBUG) as log:
            logging.getLogger(logger).debug("counting")
            ids(client)
        return "distinct" in str(log.output)

    assert is_logged(standalone.client(), None)
    loggers = (None, "pymongo", "pymongo.command")
    assert [is_logged(mongomock.MongoClient(), name) for name in loggers] == [False, True, True]


def test_a_client_works_after_close_and_needs_none() -> None:
    with mongomock.MongoClient() as client:
        client.shop.orders.insert_one({"_id": 1})
    assert ids(client) == [1]
    with warnings.catch_warnings(record=True, action="always") as seen:
        del client
        gc.collect()
    assert not [warning for warning in seen if "MongoClient" in str(warning.message)]


def test_transactions_change_streams_and_gridfs_work() -> None:
    client = mongomock.MongoClient()
    orders = client.shop.orders
    with orders.watch() as changes, client.start_session() as session:
        with session.start_transaction():
            orders.insert_one({"_id": 1}, session=session)
            session.abort_transaction()
        session.with_transaction(lambda _: orders.insert_one({"_id": 2}, session=session))
        assert next(changes)["documentKey"] == {"_id": 2}
    mongomock.gridfs.enable_gridfs_integration()
    files = gridfs.GridFS(client.shop)
    assert files.get(files.put(b"x" * 600_000)).read() == b"x" * 600_000


@pytest.mark.filterwarnings("ignore:No uuidRepresentation")
def test_mongoengine_takes_the_class() -> None:
    import mongoengine

    class Order(mongoengine.Document):
        item = mongoengine.StringField()
        meta = {"db_alias": "mock"}  # noqa: RUF012

    mongoengine.connect("shop", alias="mock", mongo_client_class=mongomock.MongoClient)
    try:
        Order(item="lamp").save()
        assert [order.item for order in Order.objects] == ["lamp"]
    finally:
        mongoengine.disconnect("mock")


def test_threads_create_and_share_clients() -> None:
    shared = mongomock.MongoClient()

    def work(number: int) -> list:
        own = mongomock.MongoClient()
        for client in (own, shared):
            client.shop.orders.insert_one({"_id": number})
        return ids(own)

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(work, range(16))) == [[number] for number in range(16)]
    assert ids(shared) == list(range(16))


def test_an_async_client_works_in_successive_loops() -> None:
    client = mongomock.AsyncMongoClient()

    async def insert(number: int) -> list:
        async with client:
            await client.shop.orders.insert_one({"_id": number})
        return await ids(client)

    assert isinstance(client, pymongo.AsyncMongoClient)
    assert [asyncio.run(insert(number)) for number in (1, 2)] == [[1], [1, 2]]


def test_an_async_client_leaves_no_task() -> None:
    async def work() -> None:
        client = mongomock.AsyncMongoClient()
        await client.shop.orders.insert_one({"_id": 1})
        await asyncio.gather(
            *asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True
        )
        assert await ids(client) == [1]

    asyncio.run(work())


@pytest.mark.parametrize("end", ["shutdown", "close", "collection"])
def test_the_connections_of_an_async_client_close(end: str) -> None:
    listener = mock.Mock(spec=pymongo.monitoring.ConnectionPoolListener)
    closed = asyncio.Event()
    listener.connection_closed.side_effect = lambda _: closed.set()
    client = mongomock.AsyncMongoClient(event_listeners=[listener])
    with closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(ids(client))
        if end == "collection":
            del client
            gc.collect()
            loop.run_until_complete(closed.wait())
        loop.run_until_complete(client.close() if end == "close" else loop.shutdown_asyncgens())
    assert listener.connection_closed.call_count == listener.connection_created.call_count == 1


def test_an_async_client_works_in_several_loops_at_once() -> None:
    client, together = mongomock.AsyncMongoClient(), threading.Barrier(4)

    async def work(number: int) -> list:
        for turn in range(5):
            together.wait(timeout=60)
            await client.shop.orders.insert_many({"_id": f"{number}.{turn}.{n}"} for n in range(3))
            await anext(client.shop.orders.find(batch_size=1))  # an abandoned cursor
        together.wait(timeout=60)
        return await client.shop.orders.find(batch_size=7).to_list()

    with ThreadPoolExecutor(4) as threads:
        found = threads.map(lambda number: len(asyncio.run(work(number))), range(4))
        assert list(found) == [60] * 4


def test_an_async_client_has_the_same_collection_each_time() -> None:
    async def work() -> None:
        db = mongomock.AsyncMongoClient().shop
        assert await db.create_collection("orders") is db.orders
        with mock.patch.object(db.orders, "insert_one") as insert:
            await db["orders"].insert_one({})
        insert.assert_awaited_once()

    asyncio.run(work())


def test_only_the_recent_clients_keep_connections_and_abandoned_cursors() -> None:
    listener = mock.Mock(spec=pymongo.monitoring.ConnectionPoolListener)
    store = mongomock.store.ServerStore()
    client = mongomock.MongoClient(event_listeners=[listener], _store=store)
    with mock.patch("time.monotonic", return_value=1e10):
        client.shop.orders.insert_many({"_id": number} for number in range(3))
        reading = client.shop.orders.find(batch_size=2)
        assert next(reading) == next(client.shop.orders.find(batch_size=2)) == {"_id": 0}
    others = [mongomock.MongoClient(_store=store) for _ in range(recent.CLIENTS_MAX)]
    assert [ids(other) for other in others] == [[0, 1, 2]] * len(others)
    assert (listener.connection_created.call_count, listener.connection_closed.call_count) == (2, 1)
    assert others[0].admin.command("serverStatus")["metrics"]["cursor"]["open"]["total"] == 1
    assert list(reading) == [{"_id": 1}, {"_id": 2}]


@pytest.mark.parametrize("cls", [mongomock.MongoClient, mongomock.AsyncMongoClient])
def test_databases_and_patches_do_not_delay_the_removal_of_a_deployment(cls: type) -> None:
    client = cls()
    with mock.patch.object(client.shop.orders, "drop"):
        client.shop.orders.archive.note = "kept"
    if cls is mongomock.MongoClient:
        client.shop.orders.insert_one({"_id": 1})
    store = weakref.ref(client._store)
    with collector.paused():
        del client
        assert store() is None


def answers(ticket: Ticket) -> bool:
    """Return whether the host accepts a connection with this ticket."""
    store = mongomock.store.ServerStore()
    store._address = host.current().address()[0], ticket
    try:
        return bool(mongomock.MongoClient(_store=store).admin.command("ping")["ok"])
    except ConnectionFailure:
        return False


def test_the_host_refuses_a_wrong_secret_and_a_removed_deployment() -> None:
    client = mongomock.MongoClient()
    _, ticket = client._store.address()
    assert ticket.secret not in str(client.admin.command("currentOp"))
    assert answers(ticket)
    assert not answers(ticket._replace(secret="wrong"))
    assert not answers(ticket._replace(name=1))
    del client
    wait_until(lambda: not answers(ticket), "the deployment is removed")


def visible_state(client) -> dict:
    status = client.admin.command("serverStatus")
    return {
        "databases": client.list_database_names(),
        "users": client.admin.command("usersInfo")["users"],
        "parameters": client.admin.command("getParameter", "*")["notablescan"],
        "sessions": len(client.admin.aggregate([{"$listLocalSessions": {}}]).to_list()),
        "oplog": [entry["op"] for entry in client.local.oplog.rs.find()],
        "cursors": status["metrics"]["cursor"],
        "connections": status["connections"],
        **{name: status[name] for name in ("opcounters", "transactions", "asserts")},
    }


def test_a_fresh_client_is_indistinguishable_from_the_first() -> None:
    used = mongomock.MongoClient()
    first = visible_state(used)
    used.admin.command("createUser", "ada", pwd="secret", roles=["root"])
    used.admin.command("setParameter", notablescan=True)
    with used.shop.watch(), used.start_session() as session, session.start_transaction():
        used.shop.orders.insert_one({}, session=session)
        assert visible_state(mongomock.MongoClient()) == first
    assert visible_state(used) != first
    del used, session
    assert visible_state(mongomock.MongoClient()) == first


def test_a_member_can_be_reconfigured_but_reaches_no_other_server(standalone: Standalone) -> None:
    admin = mongomock.MongoClient().admin
    config = admin.command("replSetGetConfig")["config"]
    config["members"][0]["tags"] = {"dc": "ny"}
    admin.command("replSetReconfig", config | {"version": 2})
    assert admin.command("hello")["tags"] == {"dc": "ny"}
    config["members"].append({"_id": 1, "host": standalone.uri.split("/")[2]})
    admin.command("replSetReconfig", config | {"version": 3})
    wait_until(lambda: "refused" in str(admin.command("replSetGetStatus")), "it has tried")


@pytest.mark.long
def test_an_idle_member_is_elected_again_after_it_steps_down() -> None:
    client = mongomock.MongoClient()
    client.shop.orders.insert_one({"_id": 1})
    with client.shop.watch(max_await_time_ms=300) as changes:
        assert changes.try_next() is None  # meanwhile, the member's ticks pause
    client.admin.command("replSetStepDown", 1, force=True)
    wait_until(lambda: client.shop.orders.insert_one({"_id": 2}), "it is the primary again")
    assert ids(client) == [1, 2]


@pytest.mark.long
def test_idle_members_stop_and_keep_their_data_users_and_version() -> None:
    with mock.patch.object(mongomock, "SERVER_VERSION", "7.0"):
        clients = [mongomock.MongoClient() for _ in range(60)]
    clients[1].admin.command("createUser", "ada", pwd="secret", roles=[])
    processes = []
    for number, client in enumerate(clients):
        client.shop.orders.create_index("n", unique=True)
        client.shop.orders.insert_many(
            {"n": n, "client": number, "text": "x" * 9000} for n in range(3)
        )
        processes.append(client.admin.command("hello")["topologyVersion"]["processId"])
        if number == 0:
            reading = client.shop.orders.find(batch_size=1)
            assert next(reading)["n"] == 0

    def has_restarted(number: int) -> bool:
        hello = clients[number].admin.command("hello")
        clients[number]._release_connections()
        return hello["topologyVersion"]["processId"] != processes[number]

    unused = iter(range(2, 28))
    wait_until(lambda: has_restarted(next(unused)), "an idle member has stopped", interval=0.5)
    assert [document["n"] for document in reading] == [1, 2]
    assert len(clients[1].admin.command("usersInfo")["users"]) == 1
    for number, client in enumerate(clients):
        assert client.shop.orders.distinct("client") == [number]
        assert client.server_info()["version"] == "7.0.0"
        with pytest.raises(mongomock.DuplicateKeyError):
            client.shop.orders.insert_one({"n": 0})


# -- versions --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("variable", "value", "version"),
    [
        ("PSDB_MONGODB_VERSION", "8.0", "8.0.0"),
        ("PSDB_MONGODB_VERSION", "6.0", "7.0.0"),
        ("MONGODB", "5.0.5", "7.0.0"),
        ("MONGODB", "mongodb://db.example.com", "8.3.0"),
        ("MONGODB", "10.0.0.1", "8.3.0"),
    ],
)
def test_the_environment_selects_the_version(variable: str, value: str, version: str) -> None:
    with mock.patch.dict(os.environ, {variable: value}):
        assert mongomock.MongoClient().server_info()["version"] == version
        assert version == mongomock.SERVER_VERSION


def test_the_version_belongs_to_each_deployment() -> None:
    with mock.patch.object(mongomock, "SERVER_VERSION", "4.4.1"):
        old = mongomock.MongoClient()
    new, insert = mongomock.MongoClient(), [pymongo.InsertOne({}, namespace="shop.orders")]
    assert new.bulk_write(insert).inserted_count == 1
    with pytest.raises(mongomock.InvalidOperation, match=r"8\.0"):
        old.bulk_write(insert)
    with (
        mock.patch.object(mongomock, "SERVER_VERSION", "99.0"),
        pytest.raises(ValueError, match="must be one of"),
    ):
        mongomock.MongoClient()


# -- Motor -----------------------------------------------------------------------------------------


def test_the_motor_client_has_motor_s_classes_and_features() -> None:
    from motor import motor_asyncio

    from psdb.mock.motor import AsyncMongoMockClient

    client = AsyncMongoMockClient(mock_build_info={"version": "7.0.2"})
    orders, files = client.shop.orders, motor_asyncio.AsyncIOMotorGridFSBucket(client.shop)
    assert type(orders) is motor_asyncio.AsyncIOMotorCollection

    async def work() -> None:
        async with await client.start_session() as session, session.start_transaction():
            await orders.insert_one({"_id": -1}, session=session)
            await session.abort_transaction()
        reading = await files.open_download_stream(await files.upload_from_stream("a", b"x"))
        assert await reading.read() == b"x"

    asyncio.run(work())
    asyncio.run(work())
    asyncio.run(orders.insert_many([{} for _ in range(400)]))
    assert len(asyncio.run(orders.find(batch_size=2).to_list())) == 400
    assert asyncio.run(client.server_info())["version"] == "7.0.0"


# -- patch -----------------------------------------------------------------------------------------


def test_one_address_has_one_deployment(only_loopback: None) -> None:
    with mongomock.patch(servers=(("db.example.com", 27017), "other.example.com:1234")):
        pymongo.MongoClient("db.example.com").shop.orders.insert_one({"_id": 1})
        assert ids(ImportedEarlier("mongodb://DB.example.com:27017/shop")) == [1]
        assert ids(pymongo.MongoClient("other.example.com", 1234)) == []
        assert ids(mongomock.MongoClient("db.example.com")) == []
    with mongomock.patch("db.example.com"):
        assert ids(pymongo.MongoClient("db.example.com")) == []


@pytest.mark.parametrize(
    ("hosts", "options"),
    [
        ("mongodb+srv://ada:secret@db.example.com/shop?retryWrites=true", {}),
        ("mongodb://a.example.com,db.example.com/?replicaSet=x&readPreference=secondary", {}),
        ("mongodb://db.example.com/?tls=true&tlsCAFile=/missing&authMechanism=MONGODB-X509", {}),
        ("db.example.com", {"ssl": True, "username": "ada", "password": "x", "replicaSet": "x"}),
        (["db.example.com:27017"], {"directConnection": True}),
    ],
)
def test_a_patched_client_never_contacts_its_address(only_loopback: None, hosts, options) -> None:
    with mongomock.patch("db.example.com"):
        client = pymongo.MongoClient(hosts, **options)
    client.shop.orders.insert_one({"_id": 1})
    assert ids(client) == [1]


def test_on_new_decides_about_other_servers(standalone: Standalone) -> None:
    with mongomock.patch(), pytest.raises(ValueError, match=r"other:27017 does not exist"):
        pymongo.MongoClient("other")
    with mongomock.patch(on_new="timeout"), pytest.raises(ServerSelectionTimeoutError):
        pymongo.MongoClient("other")
    with mongomock.patch(on_new="create"):
        pymongo.MongoClient("other").shop.orders.insert_one({"_id": 1})
        assert ids(pymongo.MongoClient("other")) == [1]
    with mongomock.patch(on_new="pymongo"), pymongo.MongoClient(standalone.uri) as real:
        assert "setName" not in real.admin.command("hello")
    with pytest.raises(ValueError, match="on_new must be one of"):
        mongomock.patch(on_new="ignore")


@pytest.mark.long
def test_earlier_clients_and_those_of_psdb_are_exempt(standalone: Standalone) -> None:
    with pymongo.MongoClient(standalone.uri) as earlier, mongomock.patch(), psdb.open() as opened:
        assert "setName" not in earlier.admin.command("hello")
        assert "setName" not in standalone.client().admin.command("hello")
        assert ids(opened) == []


def test_a_patch_decorates_functions_and_classes() -> None:
    @mongomock.patch()
    def count() -> int:
        pymongo.MongoClient().shop.orders.insert_one({})
        return len(ids(pymongo.MongoClient()))

    @mongomock.patch()
    class Case(unittest.TestCase):
        def test_it(self) -> list:
            return ids(pymongo.MongoClient())

    assert [count(), count()] == [1, 2]  # as in mongomock, the data belongs to the patch
    assert Case().test_it() == []
    assert not is_patched()


def test_an_outer_patch_gets_what_an_inner_one_lets_through(standalone: Standalone) -> None:
    with mongomock.patch(standalone.uri), mongomock.patch("db.example.com", on_new="pymongo"):
        assert isinstance(pymongo.MongoClient(standalone.uri), mongomock.MongoClient)


def test_patches_end_in_any_order() -> None:
    first, second = mongomock.patch("first.example.com"), mongomock.patch("second.example.com")
    first.start()
    second.start()
    first.stop()
    first.stop()
    assert isinstance(
        pymongo.MongoClient("second.example.com", connect=False), mongomock.MongoClient
    )
    mock.patch.stopall()
    assert not is_patched()


def test_calls_of_a_decorated_function_may_overlap() -> None:
    @mongomock.patch()
    async def work(turns: int) -> bool:
        for _ in range(turns):
            await asyncio.sleep(0)
        return is_patched()

    async def both() -> list[bool]:
        return await asyncio.gather(work(1), work(2))

    assert asyncio.run(both()) == [True, True]
    assert not is_patched()


@mock.patch("os.getlogin", return_value="outer")
@mongomock.patch()
@mock.patch("os.ctermid", return_value="inner", create=True)
def test_a_patch_combines_with_mocks_and_fixtures(inner, outer, tmp_path: Path) -> None:
    assert (inner(), outer(), tmp_path.is_dir(), is_patched()) == ("inner", "outer", True, True)


def test_a_subclass_keeps_its_methods() -> None:
    class Shop(pymongo.MongoClient):
        def __init__(self) -> None:
            super().__init__("db.example.com")
            self.closed = 0

        def close(self) -> None:
            self.closed += 1
            super().close()

    with mongomock.patch("db.example.com"), Shop() as client:
        client.shop.orders.insert_one({"_id": 1})
    assert (isinstance(client, Shop), client.closed, ids(client)) == (True, 1, [1])


def test_a_patch_covers_motor_and_the_async_client(only_loopback: None) -> None:
    from motor.motor_asyncio import AsyncIOMotorClient

    @mongomock.patch("db.example.com")
    async def work() -> list:
        await AsyncIOMotorClient("db.example.com").shop.orders.insert_one({"_id": 1})
        return await ids(pymongo.AsyncMongoClient("db.example.com"))

    assert asyncio.run(work()) == [1]


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("motor.motor_asyncio", "AsyncIOMotorClient"),
        ("pymongo", "AsyncMongoClient"),
        ("pymongo.asynchronous.mongo_client", "AsyncMongoClient"),
        ("pymongo.mongo_client", "MongoClient"),
        ("pymongo.synchronous.mongo_client", "MongoClient"),
    ],
)
def test_each_name_of_a_client_remains_a_mock(only_loopback: None, module: str, name: str) -> None:
    original = getattr(import_module(module), name)
    with mongomock.patch("db.example.com"):
        cls = getattr(import_module(module), name)
        pymongo.MongoClient("db.example.com").shop.orders.insert_one({"_id": 1})

    async def work() -> list:
        client = cls("db.example.com")
        assert isinstance(client, original)
        return await found if inspect.isawaitable(found := ids(client)) else found

    assert asyncio.run(work()) == [1]
    assert getattr(import_module(module), name) is original


def test_a_class_of_an_earlier_patch_reaches_the_one_in_effect(only_loopback: None) -> None:
    with mongomock.patch("db.example.com") as earlier:
        earlier("db.example.com").shop.orders.insert_one({"_id": 1})
    with mongomock.patch("db.example.com"):
        assert ids(earlier("db.example.com")) == []
    with mongomock.patch("other.example.com"):
        assert ids(earlier("db.example.com")) == [1]


def test_the_class_of_a_patch_stands_for_the_original() -> None:
    client = mongomock.MongoClient()
    with mongomock.patch(), mock.patch("pymongo.MongoClient.server_info", return_value=1):
        assert isinstance(client, pymongo.MongoClient[dict].__origin__)
        assert pymongo.MongoClient().server_info() == ImportedEarlier().server_info() == 1


def test_the_deployments_of_a_patch_are_collected_with_it() -> None:
    with mongomock.patch() as cls:
        subclass = type("Shop", (cls,), {})
        store = weakref.ref(subclass()._store)
    del cls, subclass
    gc.collect()
    assert store() is None
