"""Starts the servers of a suite from any directory that has a `mongod` and a `mongos`.

The ports are fixed, because each run has a network namespace of its own.
"""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import pymongo
from pymongo.errors import PyMongoError

from support.chunk_mover import moving_chunks
from support.mongodb import START_SECONDS_MAX
from support.waiting import wait_until

PORT = 19000
ROUTER_PORTS = (PORT, PORT + 1)
CONFIG_PORT = PORT + 10
_RESET_SECONDS_MAX = 15


@dataclass(frozen=True)
class Topology:
    """A "standalone", a "replica set" or a "cluster", with `members` members in each set."""

    kind: str
    members: int = 1
    shards: int = 2
    balances: bool = False


def kill_group(process: subprocess.Popen) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Deployment(ExitStack):
    """The servers that consecutive tests share. Closing ends them and removes their files."""

    def __init__(self, programs: Path) -> None:
        super().__init__()
        self.programs = programs
        self._topology: Topology | None = None
        self._processes: list[subprocess.Popen] = []

    def provide(self, topology: Topology) -> None:
        """Make an empty deployment available on `PORT`, reusing the running one if possible."""
        if self._processes and topology == self._topology and self._reset():
            return
        self.close()
        self._topology = topology
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="jstests-")))
        self.callback(self._processes.clear)
        if topology.kind == "cluster":
            self._start_cluster()
        elif topology.kind == "replica set":
            self._start_set("rs", PORT)
        else:
            self._start("mongod", PORT)
            _command(PORT, "ping")

    def _reset(self) -> bool:
        """Drop the databases that a test left, and return whether the servers still work."""
        if any(process.poll() is not None for process in self._processes):
            return False
        with suppress(PyMongoError), _connect(PORT) as client, pymongo.timeout(_RESET_SECONDS_MAX):
            names = {*client.list_database_names(), *client.config.databases.distinct("_id")}
            for name in names - {"admin", "config", "local"}:
                client.drop_database(name)
            if self._topology.kind == "cluster":
                _remove_zones(client)
            return True
        return False

    def _start_cluster(self) -> None:
        config = self._start_set("config", CONFIG_PORT, "--configsvr")
        for port in ROUTER_PORTS:
            self._start("mongos", port, f"--configdb={config}")
        for n in range(self._topology.shards):
            shard = self._start_set(f"shard{n}", CONFIG_PORT + 10 * (n + 1), "--shardsvr")
            _command(PORT, "addShard", shard)
        _command(ROUTER_PORTS[-1], "balancerStart" if self._topology.balances else "balancerStop")
        if self._topology.balances:
            self.enter_context(moving_chunks(self.enter_context(_connect(PORT)), 2))

    def _start_set(self, name: str, first_port: int, *flags: str) -> str:
        """Start a replica set whose first member is its primary, and return its seed list."""
        ports = range(first_port, first_port + self._topology.members)
        for port in ports:
            self._start("mongod", port, f"--replSet={name}", *flags)
        for port in ports:
            _command(port, "ping")
        members = [
            {"_id": n, "host": f"localhost:{port}", "priority": int(n == 0)}
            for n, port in enumerate(ports)
        ]
        config = {"_id": name, "members": members, "configsvr": "--configsvr" in flags}
        _command(first_port, "replSetInitiate", config)
        wait_until(lambda: _command(first_port, "hello")["isWritablePrimary"], interval=0.05)
        return f"{name}/localhost:{first_port}"

    def _start(self, program: str, port: int, *flags: str) -> None:
        home = self.directory / str(port)
        command = [self.programs / program, f"--port={port}", f"--logpath={home}.log", *flags]
        command += ["--nounixsocket", "--setParameter=enableTestCommands=1"]
        if program == "mongod":
            home.mkdir()
            command += [f"--dbpath={home}", "--wiredTigerCacheSizeGB=1"]
            command += ["--setParameter=periodicNoopIntervalSecs=1"]
            command += ["--setParameter=orphanCleanupDelaySecs=1"]
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, process_group=0)
        self.callback(kill_group, process)
        self._processes.append(process)


def _remove_zones(client: pymongo.MongoClient) -> None:
    client.config.tags.delete_many({})
    for shard in client.config.shards.find():
        for zone in shard.get("tags", ()):
            client.admin.command("removeShardFromZone", shard["_id"], zone=zone)


def _connect(port: int) -> pymongo.MongoClient:
    return pymongo.MongoClient(
        "localhost", port, directConnection=True, serverSelectionTimeoutMS=START_SECONDS_MAX * 1000
    )


def _command(port: int, name: str, value: object = 1) -> dict:
    with _connect(port) as client:
        return client.admin.command(name, value)
