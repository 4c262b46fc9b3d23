"""Backups that must be durable or come from a full disk, and servers that are slow to start."""

import re
import shutil
import subprocess
import sys

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.backup_kit import good
from support.recovery_kit import count, insert
from support.small_disks import fill, mounted


def synced_by(tmp_path, *arguments):
    """Run a tool, and return the paths that it flushed, in order."""
    trace = tmp_path / "trace"
    strace = ["strace", "-f", "-y", "-o", trace, "-e", "trace=fsync,fdatasync"]
    subprocess.run([*strace, sys.executable, "-m", "psdb", *arguments], check=True)
    return [path.removesuffix(".tmp") for path in re.findall(r"sync\(\d+<(.*)>", trace.read_text())]


@pytest.mark.external
@pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")
def test_backups_and_restored_files_are_flushed(tmp_path):
    data, copy, new = (tmp_path / name for name in ("data", "copy", "new"))
    insert(data, range(100))
    with Cluster(data) as cluster:
        synced = synced_by(tmp_path, "backup", copy, "--uri", cluster.uri)
    assert {str(path) for path in (copy, *copy.rglob("*"))} <= set(synced)
    assert synced[-2:] == [str(copy / "backup.json"), str(copy)]
    synced = synced_by(tmp_path, "restore", copy, "--dbpath", new)
    assert {str(path) for path in new.rglob("*") if path.suffix != ".lock"} <= set(synced)


@pytest.fixture
def small_disk(tmp_path):
    with mounted(tmp_path / "disk", 12) as disk:
        yield disk


@pytest.mark.external
def test_data_comes_off_a_full_or_read_only_disk(tmp_path, small_disk):
    data = small_disk / "data"
    cluster = Cluster(tmp_path / "link")  # its output goes beside the path
    data.mkdir()
    (tmp_path / "link").symlink_to(data)
    with cluster, MongoClient(cluster.uri) as client:
        client.shop.o.insert_many({"_id": n, "text": "x" * 2000} for n in range(1000))
        fill(small_disk, 300_000)
        good("backup", str(tmp_path / "online"), "--uri", cluster.uri)
        client.shop.o.insert_one({})
        cluster.process.kill()
    fill(small_disk, 0)
    with cluster, MongoClient(cluster.uri) as client:
        assert client.shop.o.count_documents({}) == 1001
    subprocess.run(["mount", "-o", "remount,ro", small_disk], check=True)
    good("backup", str(tmp_path / "offline"), "--dbpath", str(data))
    for name, expected in (("online", 1000), ("offline", 1001)):
        good("restore", str(tmp_path / name), "--dbpath", str(tmp_path / f"{name}-restored"))
        assert count(tmp_path / f"{name}-restored") == expected


SLOW_SERVERS = """
import time
from psdb.cli import program
from psdb.launch import supervisor
from psdb_store.engine import Engine

supervisor.READY_SECONDS_MAX = supervisor.STOP_SECONDS_MAX = 5.0

def slowed(method):
    async def slow(*arguments, **options):
        end = time.monotonic() + 8
        while time.monotonic() < end:
            pass
        return await method(*arguments, **options)
    return slow

Engine.open, Engine.close = slowed(Engine.open), slowed(Engine.close)
"""


@pytest.mark.long
def test_a_working_server_is_awaited_beyond_the_time_limits(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SLOW_SERVERS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    cluster = Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "1")
    cluster.program = ("-B", *cluster.program)  # a new interpreter, which reads the file
    with cluster:
        assert cluster.ready_seconds > 8
        cluster.client().shop.o.insert_one({})
    log = (tmp_path / "data/rs0-0.log").read_text()
    assert "still starting" in log
    assert "still stopping" in log
    assert "rs0-0 is still starting" in cluster.errors()
    assert list((tmp_path / "data/rs0-0/data/shop").iterdir()), "the final checkpoint was written"
