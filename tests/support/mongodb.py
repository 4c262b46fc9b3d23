"""Finds and starts real MongoDB, which the differential tests use as their reference."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from pymongo import MongoClient

from support.replication_kit import free_ports
from support.sources import ROOT
from support.waiting import wait_until

VERSION = "8.3"
INSTALLED = ROOT / ".cache" / "mongodb"
START_SECONDS_MAX = 120


def find_mongod(version=VERSION, *, install=True):
    """Return the path of a version's `mongod`, installing it if necessary, or None."""
    prefix = INSTALLED if version == VERSION else INSTALLED.with_name(f"mongodb-{version}")
    installed = prefix / "bin" / "mongod"
    for path in (os.environ.get("PSDB_MONGOD"), shutil.which("mongod"), installed):
        if path and Path(path).exists():
            banner = subprocess.run([path, "--version"], capture_output=True, text=True).stdout
            if banner.startswith(f"db version v{version}."):
                return Path(path)
    if not install or shutil.which("micromamba") is None:
        return None
    create = ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix]
    subprocess.run([*create, "--channel", "conda-forge", f"mongodb={version}"])
    return installed if installed.exists() else None


class Launcher(ExitStack):
    """Starts MongoDB processes on loopback, and on exit ends them and removes their files.

    The methods that start a deployment return the port to which clients connect. They take the
    first of consecutive ports, or 0 for any free ones.
    """

    def __init__(self, mongod, *flags, mongod_flags=()):
        super().__init__()
        self._mongod, self._flags, self._mongod_flags = mongod, flags, mongod_flags
        self._directory = self.enter_context(tempfile.TemporaryDirectory())
        self._processes = {}

    def has_exited(self):
        return any(process.poll() is not None for process in self._processes.values())

    def kill(self, port):
        self._processes[port].kill()

    def standalone(self, *flags, port=0):
        dbpath = f"--dbpath={tempfile.mkdtemp(dir=self._directory)}"
        return self._launch(self._mongod, port, dbpath, *self._mongod_flags, *flags)

    def replica_set(self, name, size, *flags, port=0):
        flags = (f"--replSet={name}", "--oplogSize=200", *flags)
        ports = [self.standalone(*flags, port=port and port + n) for n in range(size)]
        members = [{"_id": n, "host": f"127.0.0.1:{each}"} for n, each in enumerate(ports)]
        for each in ports:
            with _connect(each) as client:
                client.admin.command("ping")
        with _connect(ports[0]) as client:
            client.admin.command("replSetInitiate", {"_id": name, "members": members})

            def is_ready():
                rows = client.admin.command("replSetGetStatus")["members"]
                settled = all(row["stateStr"] in ("PRIMARY", "SECONDARY") for row in rows)
                return settled and any(row["stateStr"] == "PRIMARY" for row in rows)

            wait_until(is_ready, f"{name} has a primary", seconds=START_SECONDS_MAX)
            wait_until(lambda: size > 1 or client.admin.command("hello")["isWritablePrimary"])
        return ports[0]

    def router(self, config_name, seed, port=0):
        config = f"--configdb={config_name}/127.0.0.1:{seed}"
        return self._launch(self._mongod.with_name("mongos"), port, config)

    def cluster(self, replicas=1, routers=1, port=0, config_members=1):
        """Start two shards, with the balancer stopped."""
        seed = self.replica_set("config_rs", config_members, "--configsvr")
        ports = [self.router("config_rs", seed, port and port + n) for n in range(routers)]
        with _connect(ports[0]) as client:
            for name in ("shard0", "shard1"):
                seed = self.replica_set(name, replicas, "--shardsvr")
                client.admin.command("addShard", f"{name}/127.0.0.1:{seed}")
            client.admin.command("balancerStop")
        return ports[0]

    def _launch(self, program, port, *flags):
        port = port or free_ports(1)[0]
        common = ("--nounixsocket", "--setParameter=diagnosticDataCollectionEnabled=false")
        process = subprocess.Popen(
            [program, f"--port={port}", "--quiet", *common, *self._flags, *flags],
            stdout=subprocess.DEVNULL,
            cwd=self._directory,
        )
        self.callback(process.wait)
        self.callback(process.kill)
        self._processes[port] = process
        return port


def _connect(port):
    timeout = START_SECONDS_MAX * 1000
    return MongoClient("127.0.0.1", port, directConnection=True, serverSelectionTimeoutMS=timeout)
