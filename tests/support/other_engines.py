"""Third-party servers for interoperability tests, which are skipped without the program.

A program is found on PATH or through an environment variable such as PSDB_MONGOD.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager

import pytest
from pymongo import MongoClient

from support.replication_kit import free_ports
from support.waiting import wait_until

QUIET = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


def find_program(name):
    path = os.environ.get(f"PSDB_{name.upper()}") or shutil.which(name)
    if path is None:
        pytest.skip(f"{name} is not installed")
    return path


class MongoReplicaSet:
    """A MongoDB replica set. With `auth`, `uri` logs in as the user `root`."""

    def __init__(self, directory, members=1, *, auth=False, name="other", role=None):
        program, self._auth = find_program("mongod"), auth
        self.members = [f"127.0.0.1:{port}" for port in free_ports(members)]
        self.name = name
        self.host = f"{name}/{','.join(self.members)}"
        login = "root:pw@" if auth else ""
        self.uri = f"mongodb://{login}{','.join(self.members)}/?replicaSet={name}"
        flags = [f"--replSet={name}", "--nounixsocket", "--wiredTigerCacheSizeGB=0.25"]
        if role:
            flags.append(f"--{role}")
        if auth:
            (directory / "key").write_text("keyForTests")
            (directory / "key").chmod(0o600)
            flags.append(f"--keyFile={directory}/key")
        self._commands, self._processes = {}, {}
        for member in self.members:
            port = member.partition(":")[2]
            (directory / port).mkdir()
            dbpath = f"--dbpath={directory}/{port}"
            self._commands[member] = [program, *flags, f"--port={port}", dbpath]

    def __enter__(self):
        try:
            for member in self.members:
                self._start(member)
            for member in self.members:
                with MongoClient(member, directConnection=True) as client:
                    wait_until(lambda: client.admin.command("ping"))
            with MongoClient(self.members[0], directConnection=True) as client:
                members = [{"_id": n, "host": host} for n, host in enumerate(self.members)]
                settings = {"electionTimeoutMillis": 3000}
                config = {"_id": self.name, "members": members, "settings": settings}
                client.admin.command("replSetInitiate", config)
            with MongoClient(self.members, replicaSet=self.name) as client:
                wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
                if self._auth:
                    client.admin.command("createUser", "root", pwd="pw", roles=["root"])
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for member in self._processes:
            self._kill(member)

    @contextmanager
    def step_down(self):
        """Hand the primary's role to another member."""
        with MongoClient(self.uri) as client:
            wait_until(lambda: client.admin.command("replSetStepDown", 11))
        yield

    @contextmanager
    def kill_primary(self):
        """Kill the primary, and restart it at the end of the block."""
        with MongoClient(self.uri) as client:
            primary = client.admin.command("hello")["me"]
        self._kill(primary)
        yield
        self._start(primary)

    def _start(self, member):
        self._processes[member] = subprocess.Popen(self._commands[member], **QUIET)

    def _kill(self, member):
        self._processes[member].kill()
        self._processes[member].wait()


@contextmanager
def mongo_cluster(directory, members=1):
    """Run a MongoDB cluster with two shards. Yield its URI and the shard with `members` members."""
    program = find_program("mongos")
    with ExitStack() as stack:
        config, *shards = (
            stack.enter_context(MongoReplicaSet(directory, size, name=name, role=role))
            for name, role, size in (
                ("cfg", "configsvr", 1),
                ("s0", "shardsvr", members),
                ("s1", "shardsvr", 1),
            )
        )
        (port,) = free_ports(1)
        command = [program, f"--configdb={config.host}", f"--port={port}", "--nounixsocket"]
        router = stack.enter_context(subprocess.Popen(command, **QUIET))
        stack.callback(router.kill)
        uri = f"mongodb://127.0.0.1:{port}/"
        with MongoClient(uri) as client:
            for shard in shards:
                client.admin.command("addShard", shard.host)
        yield uri, shards[0]


@contextmanager
def other_engine(name, directory):
    """Run `ferretdb` (1.24, on SQLite) or `mongod` (a one-member set), and yield its `host`."""
    if name == "mongod":
        with MongoReplicaSet(directory) as replica_set:
            yield replica_set.host
        return
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    command = [
        find_program(name),
        "--handler=sqlite",
        f"--sqlite-url=file:{directory}/",
        f"--listen-addr={address}",
        f"--state-dir={directory}",
        "--telemetry=disable",
        "--debug-addr=-",
    ]
    with subprocess.Popen(command, **QUIET) as process:
        try:
            with MongoClient(address, directConnection=True) as client:
                wait_until(lambda: client.admin.command("hello")["isWritablePrimary"], strict=True)
            yield address
        finally:
            process.kill()
