"""Servers that are started from a directory with `mongod` and `mongos`, and an application."""

from __future__ import annotations

import contextlib
import itertools
import socket
import subprocess
import threading
import time

from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, PyMongoError

from support.replication_kit import free_ports
from support.waiting import wait_until

SECONDS = 90
USER = {"username": "root", "password": "secret"}


def eventually(condition, subject):
    return wait_until(condition, subject, seconds=SECONDS, interval=0.1)


class Process:
    """A server, which keeps its directory and its `flags` across restarts."""

    def __init__(self, fleet, program, *flags):
        self.fleet, self.program, self.flags = fleet, program, list(flags)
        (self.port,) = free_ports(1)
        self.directory = fleet.directory / f"{program}-{len(fleet.processes)}"
        self.directory.mkdir()
        self._running = self._client = None
        fleet.processes.append(self)

    @property
    def host(self):
        return f"localhost:{self.port}"

    @property
    def client(self):
        self._client = self._client or MongoClient(
            self.host, directConnection=True, serverSelectionTimeoutMS=2000, **self.fleet.login
        )
        return self._client

    def admin(self, *arguments, **options):
        return self.client.admin.command(*arguments, **options)

    def launch(self, flags=None):
        """Start without waiting."""
        is_router = self.program == "mongos"
        quiesce = f"{'mongosS' if is_router else 's'}hutdownTimeoutMillisForSignaledShutdown=0"
        command = [self.fleet.binaries / self.program, "--port", str(self.port), "--nounixsocket"]
        command += ["--setParameter", quiesce, *self.fleet.security]
        command += [] if is_router else ["--dbpath", self.directory]
        with self.directory.with_suffix(".log").open("ab") as log:
            command += self.flags if flags is None else flags
            self._running = subprocess.Popen(command, stdout=log, stderr=log)
        return self

    def wait(self):
        """Wait until it listens, which is faster than the driver's own polling."""
        eventually(lambda: socket.create_connection(("localhost", self.port)).close() is None, "up")
        eventually(lambda: self.admin("hello"), f"{self.host} answers")
        return self

    def stop(self):
        self.disconnect()
        self._running.terminate()
        assert self._running.wait(SECONDS) == 0

    def disconnect(self):
        if self._client is not None:
            self._client.close()
        self._client = None

    def kill(self):
        if self._running is not None:
            self._running.kill()
            self._running.wait()

    def start(self):
        """Start, and wait until it serves as a router, or as a member of its set."""
        self.launch().wait()
        eventually(self.is_serving, f"{self.host} serves")

    def is_serving(self):
        hello = self.admin("hello")
        return hello["isWritablePrimary"] or hello.get("secondary")

    @contextlib.contextmanager
    def standalone(self):
        """Run a stopped member without its set and role, on a port that its peers do not know."""
        usual, (self.port,) = self.port, free_ports(1)
        names = "skipShardingConfigurationChecks", "disableLogicalSessionCacheRefresh"
        self.launch([f"--setParameter={name}=true" for name in names]).wait()
        yield self.client
        self.stop()
        self.port = usual


class ReplicaSet:
    def __init__(self, fleet, name, size, *flags):
        self.name, self.flags = name, ["--replSet", name, *flags]
        self.members = [Process(fleet, "mongod", *self.flags) for _ in range(size)]

    @property
    def seeds(self):
        return f"{self.name}/{','.join(member.host for member in self.members)}"

    def initiate(self):
        for member in self.members:
            member.launch()
        for member in self.members:
            member.wait()
        rows = [{"_id": n, "host": member.host} for n, member in enumerate(self.members)]
        settings = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500}
        config = {"_id": self.name, "members": rows, "settings": settings}
        if "--configsvr" in self.flags:
            config["configsvr"] = True
        self.members[0].admin("replSetInitiate", config)
        eventually(lambda: all(one.is_serving() for one in self.members), f"{self.name} serves")
        return self

    def primary(self):
        def find():
            return [one for one in self.members if one.admin("hello")["isWritablePrimary"]]

        return eventually(find, f"{self.name} has a primary")[0]

    def rolling(self):
        """Yield each member while it is a secondary. The primary is last, and steps down."""
        waiting = list(self.members)
        while waiting:
            primary = self.primary()
            member = next((one for one in waiting if one is not primary), primary)
            if member is primary:
                self.step_down(member)
            else:
                waiting.remove(member)
                yield member

    def step_down(self, member):
        def is_done():
            if member.admin("hello")["isWritablePrimary"]:
                member.admin("replSetStepDown", 15)
            return True

        eventually(is_done, f"{member.host} steps down")

    def reconfigure(self, edit):
        def is_done():
            config = (primary := self.primary()).admin("replSetGetConfig")["config"]
            edit(config["members"])
            config.pop("term", None)
            return primary.admin("replSetReconfig", config | {"version": config["version"] + 1})

        eventually(is_done, f"{self.name} accepts a configuration")


class Fleet(contextlib.ExitStack):
    """The servers of one test.

    Attributes:
        security: Flags for every server that starts from now on.
        login: The credentials of new clients.
    """

    def __init__(self, binaries, directory):
        super().__init__()
        self.binaries, self.directory = binaries, directory
        self.processes, self.security, self.login = [], [], {}
        self.callback(lambda: [process.kill() for process in self.processes])
        self.callback(self.disconnect)  # first, because closing a client waits for its server

    def start_cluster(self, config_members=1, shard_members=3, routers=1):
        self.config = ReplicaSet(self, "config", config_members, "--configsvr").initiate()
        self.shard = ReplicaSet(self, "rs0", shard_members, "--shardsvr").initiate()
        flags = "--configdb", self.config.seeds
        self.routers = [Process(self, "mongos", *flags).launch() for _ in range(routers)]
        for router in self.routers:
            router.wait()
        self.routers[0].admin("addShard", self.shard.seeds)
        self.routers[0].admin("shardCollection", "shop.orders", key={"_id": 1})

    def log_in(self):
        self.login = USER
        self.disconnect()

    def disconnect(self):
        for process in self.processes:
            process.disconnect()

    @contextlib.contextmanager
    def writing(self, servers, **options):
        """Run a `Writer`, and then check that the servers have every acknowledged write."""
        hosts = [server.host for server in servers]
        with MongoClient(hosts, w="majority", **self.login, **options) as client:
            writer = Writer(client.shop.orders)
            writer.start()
            try:
                writer.advance()
                yield writer
                writer.advance()
            finally:
                writer.is_stopping = True
                writer.join()
            assert set(writer.acknowledged) <= set(client.shop.orders.distinct("_id"))


class Writer(threading.Thread):
    """Inserts documents, and notes which were acknowledged and which errors the driver raised."""

    _ids = itertools.count()

    def __init__(self, collection):
        super().__init__()
        self.collection, self.acknowledged, self.errors = collection, [], []
        self.is_stopping = False

    def run(self):
        while not self.is_stopping:
            id_ = next(self._ids)
            try:
                self.collection.insert_one({"_id": id_, "v": id_ % 7})
                self.acknowledged.append(id_)
            except PyMongoError as error:
                self.errors.append(error)
            time.sleep(0.02)  # the pace of the application

    def advance(self):
        """Wait for some more writes."""
        count = len(self.acknowledged) + 3
        eventually(lambda: len(self.acknowledged) >= count, "the application writes")
        assert not any(isinstance(error, DuplicateKeyError) for error in self.errors)
