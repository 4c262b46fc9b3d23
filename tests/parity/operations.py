"""Sends an operator's commands to PSDB and to mongos, and compares the replies and the catalogs.

The commands are those of the simulator's operations scenario, sent one at a time. The balancer
stays stopped, because the order of its moves is unspecified.
"""

from __future__ import annotations

import random
from collections import Counter
from contextlib import ExitStack

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.testing import ShardedCluster
from sim.operations.commands import DB, Generator, document
from support.mongodb import Launcher

SHARDS = ("shard0", "shard1", "shard2")
COLLECTIONS = ("a", "b")
COMMANDS = 40
"""The length of a sequence."""
FIELDS = ("ok", "code", "state", "shardAdded", "dbsToMove", "n", "expireAfterSeconds_new")
"""The fields of a reply that do not depend on time or on the servers' addresses."""
_PARAMETERS = ("orphanCleanupDelaySecs=0", "reshardingMinimumOperationDurationMillis=0")


class Cluster:
    """A router's client, and the connection strings of the three shards."""

    def __init__(self, client):
        self.client = client
        self.hosts = {row["_id"]: row["host"] for row in client.config.shards.find()}

    def prepare(self, rows):
        admin = self.client.admin
        admin.command("balancerStop")
        admin.command("enableSharding", DB, primaryShard=SHARDS[0])
        for name in COLLECTIONS:
            admin.command("shardCollection", f"{DB}.{name}", key={"k": 1})
            self.client[DB][name].create_index(["k", "j"])
            self.client[DB][name].insert_many(rows)

    def answer(self, order):
        command = order.command
        if order.name == "addShard":
            command = {**command, "addShard": self.hosts[command["addShard"]]}
        reply = self.client[order.db].command(command, check=False)
        if "writeErrors" in reply:
            reply["code"] = reply["writeErrors"][0]["code"]
        return {name: reply[name] for name in FIELDS if name in reply}, reply.get("errmsg", "")

    def catalog(self):
        config = self.client.config
        found = {
            "shards": [
                (row["_id"], row.get("draining", False), sorted(row.get("tags", ())))
                for row in config.shards.find().sort("_id")
            ],
            "primary": config.databases.find_one(DB)["primary"],
            "settings": list(config.settings.find().sort("_id")),
        }
        for name in COLLECTIONS:
            ns, collection = f"{DB}.{name}", self.client[DB][name]
            row = config.collections.find_one(ns)
            chunks = config.chunks.find({"uuid": row["uuid"]}).sort("min")
            status = self.client.admin.command("balancerCollectionStatus", ns)
            found |= {
                f"key of {name}": row["key"],
                f"chunks of {name}": [(one["min"], one["max"], one["shard"]) for one in chunks],
                f"zones of {name}": list(config.tags.find({"ns": ns}, {"_id": 0}).sort("min")),
                f"status of {name}": (status["chunkSize"], status.get("firstComplianceViolation")),
                f"options of {name}": collection.options(),
                f"indexes of {name}": collection.index_information(),
                f"documents of {name}": collection.count_documents({}),
            }
        return found


def _start_mongodb(stack, mongod):
    flags = [f"--setParameter={each}" for each in _PARAMETERS]
    launcher = stack.enter_context(Launcher(mongod, mongod_flags=flags))
    client = stack.enter_context(MongoClient("127.0.0.1", launcher.cluster(), timeoutMS=120_000))
    port = launcher.replica_set(SHARDS[-1], 1, "--shardsvr")
    client.admin.command("addShard", f"{SHARDS[-1]}/127.0.0.1:{port}")
    return Cluster(client)


def _comparable(order):
    """Return a command with a specified result in place of one without, or None to skip it."""
    command = order.command
    if order.name == "balancerStart" or command.get("removeShard") in SHARDS[:-1]:
        return None
    if order.name == "reshardCollection":  # the choice of shards is unspecified
        command["shardDistribution"] = [{"shard": SHARDS[0]}]
    return order


def _differences(seed, mongodb, psdb, counts):
    """Run one sequence, up to the first command after which the catalogs differ."""
    rng = random.Random(f"operations {seed}")
    rows = [document(rng, number) for number in range(60)]
    generator = Generator(rng, COLLECTIONS, SHARDS, lambda shard: shard, (1, 64))
    for cluster in (mongodb, psdb):
        cluster.prepare(rows)
    for order in filter(None, (_comparable(generator.draw()) for _ in range(COMMANDS))):
        (expected, why), (actual, why_not) = mongodb.answer(order), psdb.answer(order)
        counts["commands"] += 1
        if not expected["ok"] and "code" not in expected:
            actual.pop("code", None)  # every error of PSDB has one
        if expected != actual:
            yield f"{order.command}\n  MongoDB {expected} {why}\n  PSDB    {actual} {why_not}"
        if expected["ok"] or actual["ok"] or counts["commands"] % 5 == 0:
            try:
                wanted = mongodb.catalog()
            except OperationFailure as error:
                # It cannot use a setting, or has lost its monitor of a shard that was added again.
                if "balancer settings" not in str(error) and "is removed" not in str(error):
                    raise
                return
            found = psdb.catalog()
            if wrong := [name for name in wanted if wanted[name] != found[name]]:
                name = wrong[0]
                yield f"{order.command}: {name}\n  MongoDB {wanted[name]}\n  PSDB    {found[name]}"
                return


def compare(mongod, seeds):
    """Run the sequences of some seeds, print the differences, and return their number."""
    counts = Counter()
    for seed in seeds:
        with ExitStack() as stack:
            mongodb = _start_mongodb(stack, mongod)
            psdb = Cluster(stack.enter_context(ShardedCluster(3, durability="none")).client())
            for difference in _differences(seed, mongodb, psdb, counts):
                counts["differences"] += 1
                print(f"\n[operations {seed}] {difference}", flush=True)
    print(f"\noperations: {counts['commands']} commands, {counts['differences']} differences")
    return counts["differences"]
