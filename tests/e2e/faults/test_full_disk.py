"""Disk-full handling on a real file system: a small in-memory one that inserts fill up."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from support.servers import Server
from support.typed_documents import typed_fields
from support.waiting import wait_until

MEGABYTES = 12
BALLAST_BYTES = 7 * 2**20
BATCH = 20


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of a few megabytes; making one needs root."""
    if os.geteuid() != 0:
        pytest.skip("a file system of a bounded size is mounted by root only")
    where = tmp_path / "disk"
    where.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={MEGABYTES}m", "tmpfs", str(where)],
        capture_output=True,
        text=True,
        check=False,
    )
    if mounted.returncode:
        pytest.skip(f"no file system can be mounted here: {mounted.stderr.strip()}")
    yield where
    subprocess.run(["umount", "--lazy", "--no-canonicalize", "--no-mtab", str(where)], check=True)


def refusal(write: Callable[[], Any]) -> tuple[int | None, str]:
    with pytest.raises(OperationFailure) as caught:
        write()
    details: Any = caught.value.details
    assert "no space left on device" in details["errmsg"]
    return caught.value.code, details["codeName"]


@pytest.mark.long
def test_a_full_disk_refuses_writes_and_loses_nothing(small_disk: Path, tmp_path: Path) -> None:
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(BALLAST_BYTES))

    def server(name: str) -> Server:
        described = Server.up(small_disk / "db")
        described.log_path = tmp_path / f"{name}.log"
        return described

    acknowledged: list[int] = []
    with server("fills") as running, MongoClient[dict[str, Any]](running.uri) as client:
        coll = client.shop.c
        coll.create_index("n")

        def fill() -> None:
            while len(acknowledged) < 100_000:
                ids = list(range(len(acknowledged), len(acknowledged) + BATCH))
                coll.insert_many(
                    {"_id": i, "n": i % 7, "filler": "x" * 2000} | typed_fields(i) for i in ids
                )
                acknowledged.extend(ids)

        full = (14031, "OutOfDiskSpace")
        assert refusal(fill) == full
        assert len(acknowledged) > 10 * BATCH
        for command in (
            {"insert": "c", "documents": [{"_id": -1}]},
            {"update": "c", "updates": [{"q": {}, "u": {"$set": {"x": 1}}}]},
            {"delete": "c", "deletes": [{"q": {}, "limit": 1}]},
            {"createIndexes": "c", "indexes": [{"key": {"filler": 1}, "name": "filler_1"}]},
            {"create": "other"},
            {"drop": "c"},
        ):
            assert refusal(partial(client.shop.command, command)) == full
        # Reads still work, by scan and by index, and do not see the insert that failed.
        assert [row["_id"] for row in coll.find({}, {"_id": 1})] == acknowledged
        assert coll.count_documents({"n": 3}) == sum(i % 7 == 3 for i in acknowledged)
        ballast.unlink()
        wait_until(partial(is_inserted, coll, {"_id": -1, "n": 3}), "writes resume")
        client.close()  # the client would wait for its server in order to end its session
        running.kill()
    with server("has_room") as running, MongoClient[dict[str, Any]](running.uri) as client:
        held = [row["_id"] for row in client.shop.c.find({}, {"_id": 1})]
        assert held == [*acknowledged, -1]
        report = client.shop.command("validate", "c", full=True)
        assert (report["valid"], report["errors"]) == (True, [])
        assert report["keysPerIndex"] == {"_id_": len(held), "n_1": len(held)}
        client.close()
        assert running.stop() == 0


def is_inserted(collection: Any, document: Any) -> bool:
    with contextlib.suppress(OperationFailure):
        return bool(collection.insert_one(document))
    return False


@pytest.mark.long
def test_deleting_data_on_a_nearly_full_disk_stops_no_write(
    small_disk: Path, tmp_path: Path
) -> None:
    running = Server.up(small_disk / "db")
    running.log_path = tmp_path / "log"
    with running, MongoClient[dict[str, Any]](running.uri) as client:
        coll = client.shop.c
        coll.insert_many({"_id": i, "filler": "x" * 2000} for i in range(2400))
        client.admin.command("fsync")
        coll.delete_many({"_id": {"$lt": 1300}})
        client.admin.command("fsync")
        assert len(list(small_disk.glob("db/*/data/shop/c/*"))) == 1
        assert "Cannot compact a data file" in running.log_text()
        assert refusal(partial(client.shop.command, "compact", "c")) == (14031, "OutOfDiskSpace")
        coll.delete_many({"_id": {"$lt": 2000}})
        client.admin.command("fsync")
        assert client.shop.command("collStats", "c")["storageSize"] < 10**6


def test_a_failed_checkpoint_at_shutdown_is_reported(small_disk: Path, tmp_path: Path) -> None:
    running = Server.up(small_disk / "db")
    running.log_path = tmp_path / "end.log"
    with running, MongoClient[dict[str, Any]](running.uri) as client:
        client.shop.c.insert_many({"_id": i, "filler": "x" * 2000} for i in range(200))
        free = os.statvfs(small_disk)
        room = free.f_bavail * free.f_frsize
        (small_disk / "ballast").write_bytes(bytes(room - 100_000))
        client.close()
        assert running.stop() == 1
    log = running.log_path.read_text()
    assert "The last checkpoint failed" in log
    assert "Traceback" not in log
    (small_disk / "ballast").unlink()
    with running, MongoClient[dict[str, Any]](running.uri) as client:
        assert client.shop.c.count_documents({}) == 200
        client.close()
        assert running.stop() == 0


@pytest.mark.long
def test_a_replica_set_survives_a_full_disk_on_its_primary(
    small_disk: Path, tmp_path: Path
) -> None:
    """No client sees an error, and the member rejoins when it has free space again."""
    directories = [small_disk / "db", tmp_path / "m1", tmp_path / "m2"]
    members = [
        Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(directory)], directory)
        for directory in directories
    ]
    for number, member in enumerate(members):
        member.log_path = tmp_path / f"m{number}.log"
    (small_disk / "ballast").write_bytes(bytes(BALLAST_BYTES))
    with contextlib.ExitStack() as stack:
        for member in members:
            stack.enter_context(member)
        hosts = [f"127.0.0.1:{member.port}" for member in members]
        with MongoClient[dict[str, Any]](hosts[0], directConnection=True) as first:
            first.admin.command("replSetInitiate", {"_id": "rs0", "members": [
                {"_id": number, "host": host, "priority": 3 - number}
                for number, host in enumerate(hosts)
            ]})  # fmt: skip
        client = stack.enter_context(
            MongoClient[dict[str, Any]](",".join(hosts), replicaSet="rs0", socketTimeoutMS=30_000)
        )
        coll = client.shop.c
        written = 0
        while client.primary in (None, ("127.0.0.1", members[0].port)) or not written % 20:
            coll.insert_one({"_id": written, "filler": "x" * 10_000})
            written += 1
            assert written < 2000, "the disk never filled up"
        assert "no space left on device" in members[0].log_text()
        (small_disk / "ballast").unlink()
        wait_until(lambda: len(client.secondaries) == 2, "the member is back")
        assert [row["_id"] for row in coll.find({}, {"_id": 1}, sort=[("_id", 1)])] == [
            *range(written)
        ]
        client.close()
        for member in members:
            member.kill()
