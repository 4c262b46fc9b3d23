"""Starts PSDB and MongoDB in the same topology, and reports their CPU time and memory."""

from __future__ import annotations

import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from pymongo import MongoClient
from sides import cpu_seconds

ROOT = Path(__file__).resolve().parents[1]
MONGODB_SERIES = "7.0"
"""The reference for speed: conda-forge's later versions are debug builds."""
MONGODB_PREFIX = ROOT / ".cache" / f"mongodb-{MONGODB_SERIES}"
TOPOLOGIES = {
    "default": ["--logpath", "psdb.log"],  # a single process would log to its standard output
    "single": ["--replset", "rs0"],
    "replicated": ["--replset", "rs0", "--replicas", "3"],
    "sharded": ["--shards", "2"],
    "sharded-replicated": ["--shards", "2", "--replicas", "3"],
}
"""The flags of `psdb up` for each topology. MongoDB runs `default` as a one-member replica set."""
_USER = "bench"


class Deployment:
    """A running deployment. Without process ids, its CPU time and memory are reported as 0."""

    def __init__(self, uri: str, pids: list[int]) -> None:
        self.uri = uri
        self._pids = [descendant for pid in pids for descendant in _process_tree(pid)]

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Stop the processes for a while, so that their background work takes no core."""
        for pid in self._pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in self._pids:
                os.kill(pid, signal.SIGCONT)

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self._pids))

    def resident_mib(self) -> float:
        files = [Path(f"/proc/{pid}/statm") for pid in self._pids]
        pages = sum(int(file.read_text().split()[1]) for file in files if file.exists())
        return pages and pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def _process_tree(pid: int) -> Iterator[int]:
    yield pid
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in children.read_text().split():
            yield from _process_tree(int(child))


@contextmanager
def psdb(
    topology: str,
    directory: Path,
    checkout: Path | None = None,
    *,
    auth: bool = False,
    flags: tuple[str, ...] = (),
) -> Iterator[Deployment]:
    """Run PSDB from this checkout, or from another one that has its own `.venv`."""
    python = checkout / ".venv/bin/python" if checkout else sys.executable
    command = [python, "-m", "psdb", "up", "--port", "0", *flags]
    directory.mkdir(exist_ok=True)
    if auth:
        command += ["--auth", "--keyFile", _key_file(directory)]
    with subprocess.Popen(
        [*command, *TOPOLOGIES[topology]], cwd=directory, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            ready = re.match(r"PSDB is ready: (\S+)", process.stdout.readline())
            if ready is None:
                raise SystemExit("psdb up did not start")
            yield Deployment(_with_user(ready[1]) if auth else ready[1], [process.pid])
        finally:
            process.terminate()


@contextmanager
def mongodb(
    topology: str, directory: Path, mongod: Path, *, auth: bool = False
) -> Iterator[Deployment]:
    """Run MongoDB with its default cache size, durability and write concern."""
    directory.mkdir()
    with ExitStack() as stack:
        servers = MongoServers(mongod, directory, stack, _key_file(directory) if auth else None)
        members = 3 if topology.endswith("replicated") else 1
        if topology.startswith("sharded"):
            uri = servers.sharded_cluster(members)
        else:
            uri = f"mongodb://{servers.replica_set('rs0', members)}/?replicaSet=rs0"
            uri = _with_user(uri) if auth else uri
        yield Deployment(uri, servers.pids)


def _key_file(directory: Path) -> Path:
    file = directory / "key"
    file.touch(0o600)
    file.write_text(secrets.token_hex(32))
    return file


def _with_user(uri: str) -> str:
    """Create the first user, with the role `root`, and return the URI that logs in."""
    password = secrets.token_hex(8)
    with MongoClient(uri) as client:
        client.admin.command("createUser", _USER, pwd=password, roles=["root"])
    return uri.replace("://", f"://{_USER}:{password}@")


class MongoServers:
    """Starts MongoDB processes, which are killed when `stack` closes."""

    def __init__(self, mongod: Path, directory: Path, stack: ExitStack, key: Path | None) -> None:
        self._auth_flags = [] if key is None else ["--keyFile", key]
        self._mongod = mongod
        self._directory = directory
        self._stack = stack
        self.pids: list[int] = []

    def replica_set(self, name: str, size: int, *flags: str) -> str:
        """Start a replica set, wait for its primary, and return its hosts."""
        hosts = []
        for number in range(size):
            dbpath = self._directory / f"{name}-{number}"
            dbpath.mkdir()
            hosts.append(self.start(self._mongod, "--replSet", name, "--dbpath", dbpath, *flags))
        members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
        with MongoClient(hosts[0], directConnection=True) as client:
            client.admin.command("replSetInitiate", {"_id": name, "members": members})
            if size > 1 and not self._auth_flags:  # the localhost exception does not allow it
                _step_up(client)
        with MongoClient(hosts, replicaSet=name, serverSelectionTimeoutMS=120_000) as client:
            client.admin.command("ping")
        return ",".join(hosts)

    def sharded_cluster(self, members: int) -> str:
        """Start a config server, two shards and a router, and return the URI."""
        config = self.replica_set("config", 1, "--configsvr")
        router = self.start(self._mongod.with_name("mongos"), "--configdb", f"config/{config}")
        uri = _with_user(f"mongodb://{router}/") if self._auth_flags else f"mongodb://{router}/"
        with MongoClient(uri) as client:
            for name in ("shard0", "shard1"):
                hosts = self.replica_set(name, members, "--shardsvr")
                client.admin.command("addShard", f"{name}/{hosts}")
        return uri

    def start(self, *command: str | Path) -> str:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        process = subprocess.Popen(
            [*command, *self._auth_flags, "--port", str(port), "--nounixsocket"],
            stdout=subprocess.DEVNULL,
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self.pids.append(process.pid)
        while process.poll() is None:
            with socket.socket() as connection:
                if connection.connect_ex(("127.0.0.1", port)) == 0:
                    return f"127.0.0.1:{port}"
            time.sleep(0.01)
        raise SystemExit(f"{command[0]} exited with code {process.returncode}")


def _step_up(client: MongoClient) -> None:
    """Hold an election at once, instead of waiting for the ten-second election timeout."""
    for _ in range(50):
        if client.admin.command("replSetStepUp", check=False)["ok"]:
            return
        time.sleep(0.2)


def mongodb_version(mongod: Path) -> str:
    output = subprocess.run([mongod, "--version"], capture_output=True, text=True, check=True)
    return output.stdout.split()[2].removeprefix("v")


def find_mongod() -> Path:
    """Return a `mongod` of the reference series from PATH, or install one and its tools."""
    installed = MONGODB_PREFIX / "bin/mongod"
    for found in filter(None, map(shutil.which, ("mongod", installed))):
        if mongodb_version(Path(found)).startswith(f"{MONGODB_SERIES}."):
            return Path(found)
    if shutil.which("micromamba") is None:
        raise SystemExit(
            f"MongoDB {MONGODB_SERIES} was not found: pass --mongod, or put mongod or micromamba "
            "on PATH"
        )
    create = ["micromamba", "create", "--yes", "--quiet", "--prefix", MONGODB_PREFIX]
    packages = f"mongodb={MONGODB_SERIES}", "mongo-tools"
    subprocess.run([*create, "--channel", "conda-forge", *packages], check=True)
    return installed
