"""Readers, their first writes, servers, restores and copies take turns on one directory.

The model is the set of documents that the directory must hold. A reader's write may be refused, and
then changes no file.
"""

from __future__ import annotations

import itertools
import json
import random
import shutil
from contextlib import ExitStack

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

import psdb
from psdb.embedded import lease
from psdb.embedded.directory import TOOL
from psdb_world.files.file_lock import lock_file
from support.forking import run_psdb
from support.recovery_kit import insert, snapshot
from support.servers import Server
from support.slices import sample

pytestmark = pytest.mark.long
ROUNDS = 3


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    """Two directories, each with a database `data` and its `backup`, and their documents."""
    found = [(tmp_path_factory.mktemp("source"), ids) for ids in ({-1, -2}, {-3, -4})]
    for root, ids in found:
        insert(root / "data", ids)
        done = run_psdb("backup", "--dbpath", str(root / "data"), str(root / "backup"))
        assert done.returncode == 0, done.stderr
    return found


class Directory:
    def __init__(self, path, sources, rng):
        self.path, self.rng, self.sources = path, rng, itertools.cycle(sources)
        self.ids, self.new_ids = set(), itertools.count()
        self.readers, self.leases, self.is_backup = [], ExitStack(), False

    def open_reader(self):
        held = lease.acquire(self.path, flags=(TOOL,))
        self.leases.callback(held.release)
        client = self.leases.enter_context(MongoClient(held.uri, serverSelectionTimeoutMS=5000))
        assert set(client.shop.o.distinct("_id")) == self.ids
        self.readers.append(client)

    def close_readers(self):
        self.leases.close()
        self.readers = []

    def _insert(self, client):
        self.ids.add(client.shop.o.insert_one({"_id": next(self.new_ids)}).inserted_id)

    def first_write(self):
        """The reader then stays open as the directory's writer."""
        if self.readers:
            before = self._data()
            try:
                self._insert(self.readers.pop(self.rng.randrange(len(self.readers))))
            except OperationFailure:
                assert self._data() == before
            else:
                self.readers = []  # they may share its server

    def _data(self):
        return {path: data for path, data in snapshot(self.path).items() if path.suffix != ".log"}

    def application(self):
        if not self.is_backup:
            with psdb.open(self.path) as client:
                self._insert(client)
            self.readers = []

    def server(self):
        try:
            for path in self.path.glob("*/psdb.lock"):
                lock_file(str(path))()
        except BlockingIOError:
            assert run_psdb("up", "--dbpath", str(self.path), "--port", "0").returncode
            return
        if not self.is_backup:
            with Server.up(self.path) as server, MongoClient(server.uri) as client:
                self._insert(client)

    def empty(self):
        for path in self.path.glob("*"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        self.ids, self.is_backup = set(), False

    def restore(self):
        self.empty()
        root, ids = next(self.sources)
        done = run_psdb("restore", str(root / "backup"), "--dbpath", str(self.path))
        assert done.returncode == 0, done.stderr
        self.ids = set(ids)

    def copy(self):
        self.empty()
        (root, ids), name = next(self.sources), self.rng.choice(["backup", "data"])
        omitted = shutil.ignore_patterns(*self.rng.choice([[], ["*.lock"]]))
        shutil.copytree(root / name, self.path, ignore=omitted, dirs_exist_ok=True)
        self.ids, self.is_backup = set(ids), name == "backup"

    def export(self):
        done = run_psdb("export", "--dbpath", str(self.path), "-d", "shop", "-c", "o")
        exported = {json.loads(line)["_id"] for line in done.stdout.splitlines()}
        assert exported == self.ids, done.stderr


@pytest.mark.parametrize("seed", sample(range(24), 2))
def test_no_write_is_lost_and_no_export_is_stale(tmp_path, sources, seed):
    rng = random.Random(seed)
    directory = Directory(tmp_path / "db", sources, rng)
    steps = rng.choice([[], ["copy"]])
    for _ in range(ROUNDS):
        steps += ["open_reader", rng.choice(["copy", "empty", "restore", "server", "server"])]
        steps += rng.sample(["application", "export", "first_write", "first_write", "server"], 2)
        steps += rng.choice([[], ["close_readers"]])
    with directory.leases:
        for step in (*steps, "close_readers", "export"):
            print(step)
            getattr(directory, step)()
