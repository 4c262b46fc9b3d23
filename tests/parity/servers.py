"""The two deployments that the tester compares."""

from __future__ import annotations

from contextlib import ExitStack, suppress

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure

from parity.raw_connection import RawConnection
from psdb.compat.cases import Topology
from psdb.compat.runner import Runner, SetupError
from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.mongodb import Launcher
from support.waiting import wait_until

REPLY_MS_MAX = 60_000


class Crash(Exception):
    """A server ended or stopped answering during a case. It has been started again."""


class Server:
    """A deployment that runs cases, and starts afresh after a crash."""

    def __init__(self, topology):
        self.topology = topology
        self._resources = ExitStack()

    def __enter__(self):
        try:
            self._client = self._connect(self._start())
            self._connection = RawConnection(self._client)
            self._resources.callback(self._connection.close_sockets)
            self.runner = Runner(self._client, self._connection)
        except BaseException:
            self._resources.close()
            raise
        return self

    def __exit__(self, *_):
        self._resources.close()

    @property
    def client(self):
        return self._client

    def _start(self):
        """Start the servers, register them in `_resources`, and return a connection string."""
        raise NotImplementedError

    def _connect(self, uri, **options):
        client = MongoClient(uri, socketTimeoutMS=REPLY_MS_MAX, **options)
        return self._resources.enter_context(client)

    def _has_exited(self):
        return False

    def run(self, collections, case):
        """Return the answers to a case. Raises Crash and SetupError."""
        return self._guarded(self.runner.run, collections, case)

    def run_reads(self, collections, cases):
        """Return the answers to several cases that only read. Raises Crash and SetupError."""
        return self._guarded(self.runner.run_reads, collections, cases)

    def adopt(self, collection):
        self.runner.adopt(collection)

    def _guarded(self, run, *arguments):
        try:
            answers = run(*arguments)
            if not self._has_exited():
                return answers
        except SetupError:
            if not self._has_exited():
                raise
        except ConnectionFailure:
            pass
        self.__exit__()
        self.__enter__()
        raise Crash


class MongoDB(Server):
    """MongoDB with one member in each replica set, and without its background work."""

    def __init__(self, topology, mongod):
        super().__init__(topology)
        self._mongod = mongod

    @property
    def version(self):
        return self._client.admin.command("buildInfo")["version"]

    def _start(self):
        flags = ("--setParameter=ttlMonitorEnabled=false", "--wiredTigerCacheSizeGB=0.5")
        launcher = Launcher(self._mongod, mongod_flags=flags)
        self._launcher = self._resources.enter_context(launcher)
        if self.topology is Topology.STANDALONE:
            port = launcher.standalone()
        elif self.topology is Topology.REPLICA_SET:
            port = launcher.replica_set("rs", 1)
        else:
            port = launcher.cluster()
        return f"127.0.0.1:{port}"

    def _has_exited(self):
        return self._launcher.has_exited()


class PSDB(Server):
    """PSDB from this checkout, or the deployment at `uri`."""

    def __init__(self, topology, uri=None, version=None):
        super().__init__(topology)
        self._uri = uri
        self._options = {"durability": "none", "mongodb_version": version}

    def _start(self):
        if self._uri:
            return self._uri
        if self.topology is Topology.STANDALONE:
            deployment = Standalone(**self._options)
        elif self.topology is Topology.REPLICA_SET:
            deployment = ReplicaSet(1, **self._options)
        else:
            deployment = ShardedCluster(2, **self._options)
        self._deployment = self._resources.enter_context(deployment)
        if self.topology is Topology.SHARDED:
            deployment.client().admin.command("balancerStop")
        return deployment.uri

    def restart_with(self, collections):
        """Load collections and restart their servers, so that the next cases read the files."""
        if self._uri:
            return
        with suppress(Crash, SetupError):  # the first case reports these
            self.run_reads(collections, ())
        members = self._deployment.members
        if self.topology is Topology.SHARDED:
            members = [member for shard in self._deployment.shards.values() for member in shard]
        for member in members:
            self._deployment.restart(member)
        self._connection.close_sockets()
        # A driver retries this read, which replaces the connections that the restart has closed.
        wait_until(lambda: self._client.psdb_compat.c.find_one() or True)
