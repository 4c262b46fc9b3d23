"""`psdb.mock`: mongomock's rules, with real clients."""

from __future__ import annotations

import asyncio
import gc
import os
import socket
import subprocess
import sys
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest import mock

import gridfs
import psutil
import pymongo
import pytest
from pymongo import MongoClient as ImportedEarlier
from pymongo.errors import OperationFailure, ServerSelectionTimeoutError

import psdb
from psdb import mock as mongomock
from psdb.testing import Standalone, control
from support.processes import runs
from support.waiting import wait_until

HOST = "psdb.testserver.mock_host"


def ids(client) -> list:
    return client.shop.orders.distinct("_id")


def is_patched() -> bool:
    return not pymongo.MongoClient.__init__.__module__.startswith("pymongo.")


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


def test_a_connection_that_was_used_under_a_frozen_clock_closes() -> None:
    """An idle server drops its connections, and the client's next request would fail."""
    listener = mock.Mock(spec=pymongo.monitoring.ConnectionPoolListener)
    client = mongomock.MongoClient(event_listeners=[listener])
    with mock.patch("time.monotonic", return_value=1e10):
        client.shop.orders.insert_many({"_id": number} for number in range(3))
        reading = client.shop.orders.find(batch_size=2)
        assert next(reading) == {"_id": 0}
        assert ids(client) == [0, 1, 2]
    wait_until(lambda: listener.connection_closed.called, "the idle connection is closed")
    assert list(reading) == [{"_id": 1}, {"_id": 2}]


def test_a_deployment_is_removed_with_its_last_client() -> None:
    client = mongomock.MongoClient()
    client.removed.orders.insert_one({"_id": 1})
    client.admin.command("fsync")
    (data,) = Path(control.path(HOST)).parent.glob("*/**/removed*")
    with mock.patch("socket.socket", side_effect=AssertionError):  # as the next test might
        del client
        gc.collect()
        wait_until(lambda: not data.exists(), "its files are gone")


@pytest.mark.long
def test_idle_clients_keep_their_data_and_hold_no_connection() -> None:
    clients = [mongomock.MongoClient() for _ in range(60)]
    for number, client in enumerate(clients):
        client.shop.orders.insert_many({"_id": n, "client": number} for n in range(3))
    reading = clients[0].shop.orders.find(batch_size=1)
    assert next(reading)["_id"] == 0
    host = psutil.Process(control._servers[HOST]._process.pid)
    root = Path(control.path(HOST)).parent

    def running() -> int:
        paths = (Path(file.path) for file in host.open_files())
        return len({path.relative_to(root).parts[0] for path in paths if root in path.parents})

    assert running() > 0
    wait_until(lambda: running() < 30, "the idle members have stopped")
    assert [document["_id"] for document in reading] == [1, 2]
    for number, client in enumerate(clients):
        assert client.shop.orders.distinct("client") == [number]
        client.shop.orders.insert_one({})


LEAVES = """
import os, sys, warnings
from psdb import mock
from psdb.testing import control
from unittest.mock import patch
with patch("subprocess.Popen"):
    client = mock.MongoClient()
client.shop.orders.insert_one({"_id": 1})
if hasattr(os, "fork"):
    warnings.filterwarnings("ignore", ".*is multi-threaded", module="__main__")  # as any client is
    if not os.fork():
        warnings.simplefilter("ignore")  # about what it has inherited
        assert mock.MongoClient().shop.orders.count_documents({}) == 0
        client.shop.orders.insert_one({"_id": 2})
        sys.exit()
    os.wait()
    assert client.shop.orders.distinct("_id") == [1, 2]
print(*(server._process.pid for server in control._servers.values()), flush=True)
"""


@pytest.mark.long
@pytest.mark.parametrize("end", ["", "os._exit(0)"], ids=["exit", "crash"])
def test_a_program_leaves_nothing_behind(tmp_path: Path, end: str) -> None:
    done = subprocess.run(
        [sys.executable, "-W", "error::ResourceWarning", "-c", LEAVES + end],
        env={**os.environ, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stderr == ""
    wait_until(lambda: not list(tmp_path.iterdir()), "its files are gone")
    wait_until(lambda: not runs(int(done.stdout)), "its process is gone")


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
    ("host", "options"),
    [
        ("mongodb+srv://ada:secret@db.example.com/shop?retryWrites=true", {}),
        ("mongodb://a.example.com,db.example.com/?replicaSet=x&readPreference=secondary", {}),
        ("mongodb://db.example.com/?tls=true&tlsCAFile=/missing&authMechanism=MONGODB-X509", {}),
        ("db.example.com", {"ssl": True, "username": "ada", "password": "x", "replicaSet": "x"}),
        (["db.example.com:27017"], {"directConnection": True}),
    ],
)
def test_a_patched_client_never_contacts_its_address(only_loopback: None, host, options) -> None:
    with mongomock.patch("db.example.com"):
        client = pymongo.MongoClient(host, **options)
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
