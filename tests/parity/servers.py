"""The two deployments that the tester compares."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure

from psdb.compat.cases import Topology
from psdb.compat.runner import Runner, SetupError
from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.replication_kit import free_ports
from support.sources import ROOT
from support.waiting import wait_until

VERSION = "8.3"
INSTALLED = ROOT / ".cache" / "mongodb"
START_SECONDS_MAX = 120
REPLY_MS_MAX = 60_000


class Crash(Exception):
    """A server ended or stopped answering during a case. It has been started again."""


def find_mongod(*, install=True):
    """Return the path of MongoDB 8.3's `mongod`, installing it if necessary, or None."""
    installed = INSTALLED / "bin" / "mongod"
    for path in (os.environ.get("PSDB_MONGOD"), shutil.which("mongod"), installed):
        if path and Path(path).exists():
            banner = subprocess.run([path, "--version"], capture_output=True, text=True).stdout
            if banner.startswith(f"db version v{VERSION}."):
                return Path(path)
    if not install or shutil.which("micromamba") is None:
        return None
    create = ["micromamba", "create", "--yes", "--quiet", "--prefix", INSTALLED]
    subprocess.run([*create, "--channel", "conda-forge", f"mongodb={VERSION}"])
    return installed if installed.exists() else None


class Server:
    """A deployment that runs cases, and starts afresh after a crash."""

    def __init__(self, topology):
        self.topology = topology
        self._resources = ExitStack()

    def __enter__(self):
        try:
            self._client = self._connect(self._start())
            self._runner = Runner(self._client)
        except BaseException:
            self._resources.close()
            raise
        return self

    def __exit__(self, *_):
        self._resources.close()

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
        return self._guarded(self._runner.run, collections, case)

    def run_reads(self, collections, cases):
        """Return the answers to several cases that only read. Raises Crash and SetupError."""
        return self._guarded(self._runner.run_reads, collections, cases)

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
        self._processes = []
        self._directory = Path(self._resources.enter_context(tempfile.TemporaryDirectory()))
        if self.topology is Topology.STANDALONE:
            return self._launch_mongod()
        if self.topology is Topology.REPLICA_SET:
            return self._initiate("rs", self._launch_mongod("--replSet=rs"))
        roles = {"config_rs": "--configsvr", "shard0": "--shardsvr", "shard1": "--shardsvr"}
        hosts = {name: self._launch_mongod(f"--replSet={name}", roles[name]) for name in roles}
        config, *shards = (f"{name}/{self._initiate(name, host)}" for name, host in hosts.items())
        router = self._launch(self._mongod.with_name("mongos"), f"--configdb={config}")
        with MongoClient(router, serverSelectionTimeoutMS=START_SECONDS_MAX * 1000) as client:
            for shard in shards:
                client.admin.command("addShard", shard)
            client.admin.command("balancerStop")
        return router

    def _launch_mongod(self, *flags):
        dbpath = tempfile.mkdtemp(dir=self._directory)
        return self._launch(
            self._mongod,
            f"--dbpath={dbpath}",
            "--wiredTigerCacheSizeGB=0.5",
            "--setParameter=ttlMonitorEnabled=false",
            *(("--oplogSize=200", *flags) if flags else ()),
        )

    def _launch(self, program, *flags):
        (port,) = free_ports(1)
        common = ("--nounixsocket", "--setParameter=diagnosticDataCollectionEnabled=false")
        process = subprocess.Popen(
            [program, f"--port={port}", "--quiet", *common, *flags],
            stdout=subprocess.DEVNULL,
            cwd=self._directory,
        )
        self._resources.callback(process.wait)
        self._resources.callback(process.kill)
        self._processes.append(process)
        return f"127.0.0.1:{port}"

    def _initiate(self, name, host):
        timeout = START_SECONDS_MAX * 1000
        with MongoClient(host, directConnection=True, serverSelectionTimeoutMS=timeout) as client:
            config = {"_id": name, "members": [{"_id": 0, "host": host}]}
            client.admin.command("replSetInitiate", config)
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        return host

    def _has_exited(self):
        return any(process.poll() is not None for process in self._processes)


class PSDB(Server):
    """PSDB from this checkout, or the deployment at `uri`."""

    def __init__(self, topology, uri=None):
        super().__init__(topology)
        self._uri = uri

    def _start(self):
        if self._uri:
            return self._uri
        if self.topology is Topology.STANDALONE:
            deployment = Standalone(durability="none")
        elif self.topology is Topology.REPLICA_SET:
            deployment = ReplicaSet(1, durability="none")
        else:
            deployment = ShardedCluster(2, durability="none")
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
        # A driver retries this read, which replaces the connections that the restart has closed.
        wait_until(lambda: self._client.psdb_compat.c.find_one() or True)
