"""`psdb.open` and `psdb.open_async`: sharing a server, its lifetime, and access to it."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import socket
import subprocess
import sys
import threading
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psutil
import pytest
from pymongo import AsyncMongoClient, MongoClient

import psdb
from psdb.embedded.client import EmbeddedClient
from psdb.embedded.directory import ENDPOINT, HOST, LOG, Endpoint
from support import processes
from support.errors import code_of
from support.slices import size
from support.waiting import wait_until

HOLDER = "import psdb, sys; c = psdb.open(*sys.argv[1:]); print(c.psdb_path, flush=True); input()"


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedClient]:
    with psdb.open(tmp_path_factory.mktemp("embedded") / "new" / "data") as opened:
        yield opened


def endpoint_of(directory: Path) -> Endpoint:
    endpoint = Endpoint.read(directory)
    assert endpoint is not None
    return endpoint


def start_holder(*path: Path) -> tuple[subprocess.Popen[str], Path]:
    """Start a process that keeps a client open until it reads a line."""
    holder = subprocess.Popen(
        [sys.executable, "-c", HOLDER, *path],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert holder.stdout is not None
    return holder, Path(holder.stdout.readline().strip())


@pytest.mark.long
def test_the_client_has_transactions_and_change_streams(client: EmbeddedClient) -> None:
    assert isinstance(client, MongoClient)
    items = client.streams.create_collection("items")
    with items.watch() as stream, client.start_session() as session:
        session.with_transaction(lambda s: items.insert_one({"_id": 1}, session=s))
        assert next(stream)["fullDocument"] == {"_id": 1}


def test_access_needs_the_credential(client: EmbeddedClient) -> None:
    endpoint = endpoint_of(client.psdb_path)
    anonymous: MongoClient[Any]
    with MongoClient(HOST, endpoint.port) as anonymous:
        assert code_of(anonymous.shop.items.find_one) == 13
        create = {"createUser": "first", "pwd": "secret", "roles": ["root"]}
        assert code_of(lambda: anonymous.admin.command(create)) == 13
    with MongoClient(endpoint._replace(password="wrong").uri) as mistaken:
        assert code_of(mistaken.shop.items.find_one) == 18
    with MongoClient(client.psdb_uri) as owner:
        assert owner.shop.items.find_one() is None


def test_the_credential_is_private_and_is_not_a_user(client: EmbeddedClient) -> None:
    directory = client.psdb_path
    assert client.admin.command("usersInfo", {"forAllDBs": True})["users"] == []
    assert (directory / ENDPOINT).stat().st_mode & 0o077 == 0
    password = endpoint_of(directory).password.encode()
    files = [path for path in directory.rglob("*") if path.is_file()]
    assert [path.name for path in files if password in path.read_bytes()] == [ENDPOINT]


def test_stored_users_can_log_in(client: EmbeddedClient) -> None:
    client.app.command("createUser", "reader", pwd="secret", roles=["read"])
    try:
        port = endpoint_of(client.psdb_path).port
        with MongoClient[Any](f"mongodb://reader:secret@{HOST}:{port}/app") as reader:
            assert reader.app.items.find_one() is None
            assert code_of(lambda: reader.app.items.insert_one({})) == 13
    finally:
        client.app.command("dropUser", "reader")


def test_a_lease_needs_the_secret(client: EmbeddedClient) -> None:
    endpoint = endpoint_of(client.psdb_path)
    with socket.create_connection((HOST, endpoint.lease_port)) as connection:
        connection.sendall(b"0" * len(endpoint.lease_request))
        assert connection.recv(100) == b""


def test_clients_share_the_server_and_keep_their_options(client: EmbeddedClient) -> None:
    with psdb.open(str(client.psdb_path), tz_aware=True) as second:
        assert second.psdb_uri == client.psdb_uri
        assert second.codec_options.tz_aware
        second.shared.items.insert_one({"_id": 1})
    second.close()
    assert client.shared.items.find_one() == {"_id": 1}


def test_async_clients(client: EmbeddedClient) -> None:
    async def use() -> Any:
        async with psdb.open_async(client.psdb_path) as first:
            assert isinstance(first, AsyncMongoClient)
            await first.awaited.items.insert_one({"_id": 1})
        second = await asyncio.create_task(psdb.open_async(client.psdb_path))
        async with second, await psdb.open_async(client.psdb_path) as third:
            return await third.awaited.items.find_one()

    assert asyncio.run(use()) == {"_id": 1}


def test_a_path_that_is_not_a_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(psdb.OpenError, match=r"cannot open .*file: File exists"):
        psdb.open(tmp_path / "file")
    with pytest.raises(psdb.OpenError, match="the path is empty"):
        psdb.open("")


@pytest.mark.long
def test_special_names_have_their_usual_meaning_unless_they_exist(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "~/old").mkdir(parents=True)
    for path in ("~/new", "~/old", ":memory:"):
        psdb.open(path).close()
    used = {str(file.parent.relative_to(tmp_path)) for file in tmp_path.glob("*/*/*")}
    assert used == {"home/new", "~/old"}


@pytest.mark.long
def test_the_directory_of_another_kind_of_server_is_refused(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").touch()
    with pytest.raises(psdb.OpenError, match="contains a multi-process cluster"):
        psdb.open(tmp_path)


@pytest.mark.long
def test_psdb_up_opens_the_same_directory(tmp_path: Path) -> None:
    with psdb.open(tmp_path) as first:
        first.shop.items.insert_one({"_id": 1})
    assert not (tmp_path / ENDPOINT).exists()
    command = [sys.executable, "-m", "psdb", "up", "--port", "0", "--dbpath", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout is not None
            ready = next(line for line in server.stdout if line.startswith("PSDB is ready"))
            with MongoClient[Any](ready.split()[-1]) as plain:
                plain.shop.items.insert_one({"_id": 2})
            with pytest.raises(psdb.OpenError, match="Another instance is already running"):
                psdb.open(tmp_path)
        finally:
            server.terminate()
    with psdb.open(tmp_path) as again:
        assert again.shop.items.distinct("_id") == [1, 2]


@pytest.mark.long
def test_the_server_outlives_its_parent_and_stops_with_the_last_client(tmp_path: Path) -> None:
    holder, _ = start_holder(tmp_path)
    pid = endpoint_of(tmp_path).pid
    with psdb.open(tmp_path) as last:
        holder.kill()
        holder.communicate()
        last.shop.items.insert_one({})
        assert endpoint_of(tmp_path).pid == pid
    assert "Shutting down" in (tmp_path / LOG).read_text()
    wait_until(lambda: not processes.runs(pid))


@pytest.mark.long
@pytest.mark.parametrize("killed", [True, False])
def test_a_temporary_database_ends_with_its_process(killed: bool) -> None:
    holder, directory = start_holder()
    pid = endpoint_of(directory).pid
    if killed:
        holder.kill()
    holder.communicate("\n")
    wait_until(lambda: not processes.runs(pid))
    assert not directory.exists()


@pytest.mark.long
def test_acknowledged_writes_survive_a_killed_server(tmp_path: Path) -> None:
    with psdb.open(tmp_path) as first:
        first.shop.items.insert_one({"_id": 1})
        pid = endpoint_of(tmp_path).pid
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not processes.runs(pid))
        with psdb.open(tmp_path) as second:
            assert second.shop.items.find_one() == {"_id": 1}
            assert second.psdb_uri != first.psdb_uri


@pytest.mark.long
def test_concurrent_opens_and_closes_use_one_server_at_a_time(tmp_path: Path) -> None:
    def increment(_: int) -> None:
        with psdb.open(tmp_path) as opened:
            opened.shop.counters.update_one({"_id": 1}, {"$inc": {"n": 1}}, upsert=True)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(12)))
    with psdb.open(tmp_path) as opened:
        assert opened.shop.counters.find_one() == {"_id": 1, "n": 12}


@pytest.mark.long
def test_a_client_that_is_dropped_or_misconfigured_releases_its_lease(tmp_path: Path) -> None:
    dropped = psdb.open(tmp_path)
    pid = endpoint_of(tmp_path).pid
    with pytest.raises(ValueError, match="maxPoolSize"):
        psdb.open(tmp_path, maxPoolSize=-1)
    del dropped
    wait_until(lambda: gc.collect() >= 0 and not processes.runs(pid))


FORKS = """
import os, psdb, sys
with psdb.open(sys.argv[1]) as parent:
    parent.shop.items.insert_one({"_id": "before"})
    if not (child := os.fork()):
        parent.shop.items.insert_one({"_id": "child"})
        sys.exit()  # closes the inherited client
    assert os.waitpid(child, 0)[1] == 0
    print(*parent.shop.items.distinct("_id"))
"""


@pytest.mark.long
def test_a_forked_process_does_not_end_the_lease_of_its_parent(tmp_path: Path) -> None:
    output = subprocess.check_output([sys.executable, "-c", FORKS, tmp_path], text=True)
    assert output == "before child\n"


def resources() -> tuple[int, int]:
    gc.collect()
    return processes.inspect(os.getpid()).num_fds(), threading.active_count()


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_open_and_close_cycles_leak_nothing() -> None:
    def cycle() -> None:
        with psdb.open() as opened:
            opened.shop.items.insert_one({})
            pid = endpoint_of(opened.psdb_path).pid
        assert not psutil.pid_exists(pid)
        assert not opened.psdb_path.exists()

    cycle()
    descriptors, threads = resources()
    tracemalloc.start()
    try:
        for _ in range(size(5, 200)):
            cycle()
        wait_until(lambda: all(map(int.__le__, resources(), (descriptors, threads))))
        assert tracemalloc.get_traced_memory()[0] < 200_000
    finally:
        tracemalloc.stop()


EXIT_HANDLERS = """
import atexit, logging.handlers, sys, psdb

class Store(logging.Handler):
    def emit(self, record):
        client.app.events.insert_one({"_id": record.msg})

atexit.register(lambda: client.app.events.insert_one({"_id": "saved"}))
client = psdb.open(sys.argv[1], serverSelectionTimeoutMS=5000)
logging.root.addHandler(logging.handlers.MemoryHandler(100, target=Store()))
logging.warning("logged")
"""


@pytest.mark.long
def test_the_server_outlives_exit_handlers_but_not_the_process(tmp_path: Path) -> None:
    command = [sys.executable, "-c", EXIT_HANDLERS, tmp_path]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (result.returncode, result.stderr) == (0, "")
    assert Endpoint.read(tmp_path) is None
    with psdb.open(tmp_path) as client:
        assert client.app.events.distinct("_id") == ["logged", "saved"]


def test_a_connection_string_is_not_a_path(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(psdb.OpenError, match="connection string"):
        psdb.open("mongodb://127.0.0.1/shop")
    assert not list(tmp_path.iterdir())
