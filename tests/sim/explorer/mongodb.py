"""A MongoDB cluster, on which the tests confirm the explorer's tables of exceptions."""

from __future__ import annotations

import asyncio
import os
from contextlib import contextmanager

import pytest
from pymongo import MongoClient

from sim.client import SimClient
from sim.explorer.changes import CHANGES
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import MAIN, SECOND_DB, C, initial_steps
from sim.explorer.driver import Driver
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import DB, Failure, placement
from support.mongodb import Launcher, find_mongod

PARAMETERS = (
    "orphanCleanupDelaySecs=0",
    "reshardingMinimumOperationDurationMillis=0",
    "reshardingDelayBeforeRemainingOperationTimeQueryMillis=0",
    "remainingReshardingOperationTimeThresholdMillis=60000",
    "reshardingCriticalSectionTimeoutMillis=600000",
)


class MongoCluster:
    """Runs the explorer's own steps on a MongoDB cluster, with the explorer's driver."""

    def __init__(self, port, stack):
        self._port, self._launcher = port, stack
        self.client = stack.enter_context(MongoClient("127.0.0.1", port))
        self.db = self.client[DB]
        self.shards = {}
        for row in self.client.config.shards.find():
            hosts = row["host"].partition("/")[2].split(",")
            self.shards[row["_id"]] = stack.enter_context(MongoClient(hosts))

    async def connect(self, host, port, factory):
        return (await asyncio.get_running_loop().create_connection(factory, host, port))[1]

    def failure_of(self, steps, context="plain", seconds=None):
        async def run():
            client = SimClient(self, ("127.0.0.1", self._port), os.urandom(8), timeout_seconds=600)
            driver = Driver(client, CONTEXTS[context])
            try:
                for step in (placement(ping=1), *steps):
                    if isinstance(result := await driver.result_of(step), Failure):
                        return result
                return None
            finally:
                await client.close()

        return asyncio.run(asyncio.wait_for(run(), seconds))

    def load(self, layout):
        for name in (DB, SECOND_DB):
            self.client.drop_database(name)
        assert self.failure_of(initial_steps(layout)) is None

    def change(self, name, target=MAIN):
        return self.failure_of(CHANGES[name].steps(target))

    def request(self, name, context="plain"):
        return self.failure_of(CONTEXTS[context].steps_of(REQUESTS[name]), context)

    def kill_primary(self, name):
        hosts = self.client.admin.command("getShardMap")["map"][name].partition("/")[2]
        with MongoClient(hosts.split(",")) as client:
            self._launcher.kill(int(client.admin.command("hello")["primary"].partition(":")[2]))

    def kill_all(self, name):
        for host in self.client.admin.command("getShardMap")["map"][name].split(","):
            self._launcher.kill(int(host.partition(":")[2]))

    @contextmanager
    def fail_point(self, shard, name, mode="alwaysOn", **data):
        """Enable a fail point, and yield a function that waits until it is reached."""
        command = self.shards[shard].admin.command
        count = command("configureFailPoint", name, mode=mode, data=data)["count"]
        try:
            yield lambda: command(
                "waitForFailPoint", name, timesEntered=count + 1, maxTimeMS=120_000
            )
        finally:
            command("configureFailPoint", name, mode="off")

    def failing(self, shard, command, **data):
        return self.fail_point(
            shard, "failCommand", failCommands=[command], failInternalCommands=True, **data
        )


def mongo_cluster(config_members=1):
    mongod = find_mongod(install=False) or pytest.skip("MongoDB is not installed")
    flags = [f"--setParameter={each}" for each in PARAMETERS]
    with Launcher(mongod, "--setParameter=enableTestCommands=1", mongod_flags=flags) as launcher:
        port = launcher.cluster(config_members=config_members)
        with MongoClient("127.0.0.1", port) as client:
            client.admin.command(
                "addShard", f"{C}/127.0.0.1:{launcher.replica_set(C, 2, '--shardsvr')}"
            )
        yield MongoCluster(port, launcher)
