"""Maintenance on a member that runs as a standalone, after which it rejoins its set."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
from functools import partial

import pytest
from bson.binary import Binary
from bson.int64 import Int64
from msgspec.structs import replace

from psdb.directory import backup_files
from psdb.directory.new_cluster import Placement
from psdb.recovery import backup
from psdb.recovery.restore import Restore
from psdb.terminal.progress import Progress
from psdb_base.errors import MongoError
from psdb_server.declarations.model import Kind, Role
from psdb_server.declarations.table import DECLARATIONS
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_store.files.inventory import take_inventory
from sim.client import ConnectionLost
from sim.hosts.deployment import admin
from sim.loop import PowerLost
from sim.replicas import SimReplicas
from sim.workloads.backups import load_restored
from sim.world import SimMachine
from support.sim_members import command, ids, insert, standalone
from support.slices import seeds

KEYS = {"a": {"a": 1}, "b": {"b": -1}, "ab": {"a": 1, "b": 1}}


def create(name="a", collection="c", **options):
    return {"createIndexes": collection, "indexes": [{"key": KEYS[name], "name": name, **options}]}


def modify(name="a", **options):
    return {"collMod": "c", "index": {"name": name, **options}}


def indexes(node):
    return {index.name: index.spec for index in node.member.engine.collection("db", "c").secondary}


async def stopped_secondary(replicas, *commands):
    primary = replicas.primary()
    await insert(replicas, primary, 1)
    for one in commands:
        await command(replicas, primary, one, "db")
    await replicas.settled()
    await (node := replicas.others()[0]).stop()
    return node


QUERY = {"find": "c", "filter": {"a": 1}, "$db": "db"}
SESSIONS = [{"id": Binary(bytes(16), 4)}]
HARMLESS = [
    create("b"), modify("b", hidden=True), modify("b", hidden=True), {"collMod": "c"},
    {"dropIndexes": "c", "index": "b"}, {"deleteIndexes": "c", "index": "ab"},
    {"compact": "c"}, {"reIndex": "c"}, {"validate": "c", "full": True},
    {"validate": "c", "repair": True}, {"dbHash": 1}, {"profile": 0, "slowms": 5},
    {"planCacheClear": "c"}, {"planCacheSetFilter": "c", "query": {"a": 1}, "indexes": ["a"]},
    {"planCacheClearFilters": "c"}, {"drop": "missing"}, {"validateDBMetadata": 1,
    "apiParameters": {"version": "1"}}, {"delete": "c", "deletes": [{"q": {"_id": 0}, "limit": 1}]},
]  # fmt: skip
HARMLESS_IN_ADMIN = [
    {"fsync": 1}, {"fsync": 1, "lock": True}, {"fsyncUnlock": 1},
    {"setParameter": 1, "ttlMonitorSleepSecs": 1}, {"psdbHealth": 1, "check": True},
    {"endSessions": SESSIONS}, {"killSessions": SESSIONS}, {"refreshSessions": SESSIONS},
    {"killAllSessions": []}, {"killAllSessionsByPattern": []}, {"startSession": 1},
    {"invalidateUserCache": 1}, {"dropConnections": 1, "hostAndPort": []},
]  # fmt: skip
REFUSED = [
    create(collection="missing"), {"profile": 2}, {"dropSearchIndex": "c", "name": "default"},
    {"createSearchIndexes": "c", "indexes": [{"definition": {"mappings": {"dynamic": True}}}]},
    {"updateSearchIndex": "c", "name": "default", "definition": {}},
]  # fmt: skip
REFUSED_IN_ADMIN = [
    {"appendOplogNote": 1, "data": {}}, {"setFeatureCompatibilityVersion": "8.0", "confirm": True},
    {"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 1}},
    {"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": 5}}},
    {"setQuerySettings": QUERY, "settings": {"reject": True}}, {"removeQuerySettings": QUERY},
    {"setUserWriteBlockMode": 1, "global": True},
]  # fmt: skip


def test_administration_is_harmless_or_refused():
    async def script(replicas):
        node = await stopped_secondary(replicas, create(unique=True), create("ab"))
        async with standalone(node):
            for db, bodies in ("db", HARMLESS), ("admin", HARMLESS_IN_ADMIN):
                for body in bodies:
                    assert "warning" not in await command(replicas, node, body, db), body
            for db, bodies in ("db", REFUSED), ("admin", REFUSED_IN_ADMIN):
                for body in bodies:
                    with pytest.raises(MongoError, match="out of its replica set"):
                        await command(replicas, node, body, db)
            await command(replicas, node, {"insert": "notes", "documents": [{}]}, "local")
            await asyncio.sleep(130)
        await node.start()
        await replicas.settled()
        assert list(indexes(node)) == ["a"]

    SimReplicas(3).run(script)


def test_each_refusal_names_a_remedy_that_needs_no_other_member():
    """A copy of a member's directory may serve an application, which creates its indexes first."""
    bodies = create(collection="missing"), {"profile": 2}

    async def script(replicas):
        node = await stopped_secondary(replicas)
        async with standalone(node):
            for body in bodies:
                with pytest.raises(MongoError, match="drop the database local"):
                    await command(replicas, node, body, "db")
            await command(replicas, node, {"dropDatabase": 1}, "local")
            for body in (create(), *bodies):
                await command(replicas, node, body, "db")
            assert list(indexes(node)) == ["a"]

    SimReplicas(3).run(script)


def test_every_control_command_that_writes_is_classified():
    """A new command must be refused, unless it changes documents or accounts."""
    others = {
        name
        for name, row in DECLARATIONS.items()
        if Role.SHARD in row.roles and row.kind is Kind.CONTROL and row.writes
        if not row.changes_setting and not name.startswith("_")
    }
    others = {name for name in others if not re.search("User|Role|Transaction", name)}
    assert others == {"cleanupOrphaned", "configureQueryAnalyzer"}  # only a router has the latter


@pytest.mark.sweep
@pytest.mark.parametrize("body", [
    {"insert": "c", "documents": [{"_id": 2, "a": 2}]},
    create("b", unique=True),
    create("b", expireAfterSeconds=5),
    modify("ab", prepareUnique=True),
    {"dropIndexes": "c", "index": "a"},
    {"collMod": "c", "validator": {"a": 1}},
    {"createUser": "ada", "pwd": "secret", "roles": []},
    {"aggregate": "c", "pipeline": [{"$out": "d"}], "cursor": {}},
], ids=lambda body: next(iter(body)))  # fmt: skip
def test_a_change_of_documents_users_or_constraints_warns(body):
    async def script(replicas):
        node = await stopped_secondary(replicas, create(unique=True), create("ab"))
        async with standalone(node):
            reply = await command(replicas, node, body, "db")
            assert "out of its replica set" in reply["warning"]
            assert node.member.engine.has_standalone_writes

    SimReplicas(3).run(script)


@pytest.mark.long
def test_the_profiler_of_a_configuration_file_writes_nothing():
    async def script(replicas):
        node = await stopped_secondary(replicas)
        options = {"operationProfiling": {"mode": "all"}}
        node.make = lambda world: Member(world, MEMBER_COMMANDS, options, "/data")
        await node.start()
        await command(replicas, node, create(), "db")
        await asyncio.sleep(1)
        assert node.member.engine.keeps_membership

    SimReplicas(3).run(script)


@pytest.mark.long
def test_an_index_survives_the_rollback_of_the_entries_that_it_was_built_on():
    async def script(replicas):
        primary, others = replicas.primary(), replicas.others()
        await insert(replicas, primary, 1)
        for node in others:
            replicas.fabric.cut(primary.name, node.name)
        lost = {"insert": "c", "documents": [{"_id": "lost"}]}, {"create": "lost"}
        await asyncio.gather(
            *(command(replicas, primary, body, "db") for body in lost), return_exceptions=True
        )
        primary.cut_power()
        await replicas.settled()
        replicas.fabric.heal()
        async with standalone(primary):
            await command(replicas, primary, create(), "db")
            with pytest.raises(MongoError, match="let it catch up"):
                await command(replicas, primary, create(collection="lost"), "db")
        await primary.start()
        await replicas.settled()
        assert (ids(primary), primary.member.engine.collection("db", "lost")) == ({1}, None)
        assert (
            len(primary.member.engine.collection("db", "c").indexes["a"].scan(b"", b"", limit=9))
            == 1
        )

    SimReplicas(3).run(script)


@pytest.mark.long
def test_a_later_write_keeps_the_order_of_index_changes():
    async def script(replicas):
        node = await stopped_secondary(replicas)
        async with standalone(node):
            for body in (
                create("a"),
                create("b"),
                {"create": "d"},
                {"dropIndexes": "c", "index": "a"},
            ):
                await command(replicas, node, body, "db")
            node.cut_power()
            await node.start()
            assert list(indexes(node)) == ["b"]

    SimReplicas(3).run(script)


@pytest.mark.long
def test_an_emptied_member_copies_the_index_of_a_rolling_build():
    async def script(replicas):
        await insert(replicas, replicas.primary(), 1)
        for node in replicas.nodes:
            await replicas.settled()
            await node.stop()
            async with standalone(node):
                await command(replicas, node, create(), "db")
            await node.start()
        await replicas.settled()
        (node := replicas.others()[0]).cut_power()
        node.wipe()
        await node.start()
        await replicas.settled()
        assert list(indexes(node)) == ["a"]

    SimReplicas(3).run(script)


@pytest.mark.long
@pytest.mark.parametrize("source", ["running", "stopped"])
def test_a_backup_has_the_index_changes_of_a_standalone(source):
    async def script(replicas):
        node = await stopped_secondary(replicas, create("b"))
        machine = SimMachine(replicas.loop, replicas.fabric, "operator", 1)
        world = machine.world()
        async with standalone(node):
            for body in create(), {"dropIndexes": "c", "index": "b"}:
                await command(replicas, node, body, "db")
            if source == "running":
                await backup.download(world, partial(admin, node), "/backup")
        if source == "stopped":
            disk = node.machine.disk.copy()
            member = await take_inventory(disk, "/data")
            backup_files.copy_member(disk, member, world, "/backup/member", Progress("", 0))
            await backup_files.write_index(
                world.disk, "/backup", {"member": member.journal.end.index}
            )
        restore = Restore(world, machine.disk, "/backup", print)
        await restore.prepare((), None)
        restore.place(Placement())
        await restore.write("/new")
        node.wipe()
        load_restored(node, machine.disk, "/new")
        async with standalone(node):
            assert list(indexes(node)) == ["a"]
            assert (await command(replicas, node, {"count": "c", "hint": "a"}, "db"))["n"] == 1

    SimReplicas(3).run(script)


@pytest.mark.long
def test_a_prepared_transaction_does_not_hold_up_the_standalone():
    async def script(replicas):
        primary, node = replicas.primary(), replicas.others()[0]
        await insert(replicas, primary, 1)
        await command(replicas, primary, create("b"), "db")
        part = {"lsid": SESSIONS[0], "txnNumber": Int64(1), "autocommit": False}
        write = {"insert": "c", "documents": [{"_id": 2}], "startTransaction": True}
        await admin(primary, write | part, "db")
        vote = await admin(primary, {"_shardsvrPrepareTransaction": 1} | part)
        await replicas.settled()
        await node.stop()
        async with standalone(node), asyncio.timeout(5):
            for body in create(), modify(hidden=True), {"dropIndexes": "c", "index": "b"}:
                await command(replicas, node, body, "db")
        await node.start()
        decision = {"_shardsvrDecideTransaction": 1, "commitTimestamp": vote["prepareTimestamp"]}
        await admin(primary, decision | part)
        await replicas.settled()
        assert (ids(node), list(indexes(node))) == ({1, 2}, ["a"])
        assert (await command(replicas, node, {"validate": "c", "full": True}, "db"))["valid"]

    SimReplicas(3).run(script)


@pytest.mark.long
def test_a_replicated_text_index_replaces_a_members_own():
    def text(field):
        return {"createIndexes": "c", "indexes": [{"key": {field: "text"}, "name": field}]}

    async def script(replicas):
        node = await stopped_secondary(replicas, {"insert": "c", "documents": [{"b": "word"}]})
        async with standalone(node):
            await command(replicas, node, text("a"), "db")
        await node.start()
        await replicas.settled()
        await command(replicas, replicas.primary(), text("b"), "db")
        count = {"count": "c", "query": {"$text": {"$search": "word"}}}
        for _ in "before", "after a restart":
            await replicas.settled()
            assert list(indexes(node)) == ["b"]
            reply = await admin(node, count | {"$readPreference": {"mode": "secondary"}}, "db")
            assert reply["n"] == 1
            node.cut_power()
            await node.start()

    SimReplicas(3).run(script)


class Operator:
    """Changes indexes through the primary and on standalones, and models each member's."""

    def __init__(self, replicas, rng):
        self.replicas, self.rng = replicas, rng
        self.model = {node.name: {} for node in replicas.nodes}
        self.documents = {}

    async def run(self, node, body):
        return await command(self.replicas, node, body, "db")

    async def change_index(self, node, reached):
        own, name = self.model[node.name], self.rng.choice(list(KEYS))
        if name not in own:
            options = self.rng.choice([{}, {"sparse": True}])
            if name == "ab" and any(type(doc["b"]) is list for doc in self.documents.values()):
                return
            await self.run(node, create(name, **options))
            spec = {"v": 2, "key": KEYS[name], "name": name, **options}
        elif self.rng.random() < 0.5:
            await self.run(node, {"dropIndexes": "c", "index": name})
            spec = None
        else:
            hidden = "hidden" not in own[name]
            await self.run(node, modify(name, hidden=hidden))
            spec = {key: value for key, value in own[name].items() if key != "hidden"}
            spec |= {"hidden": True} if hidden else {}
        for one in reached:
            self.model[one.name] = {
                key: old for key, old in self.model[one.name].items() if key != name
            }
            self.model[one.name] |= {name: spec} if spec else {}

    async def write(self):
        primary, rng = self.replicas.primary(), self.rng
        is_parallel = "ab" not in self.model[primary.name] and rng.random() < 0.3
        for number in range(20):
            value = [1, 2] if is_parallel and not number else rng.randrange(9)
            doc = {"_id": rng.randrange(40), "a": value, "b": value}
            change = {"q": {"_id": doc["_id"]}, "u": doc, "upsert": True}
            assert "writeErrors" not in await self.run(
                primary, {"update": "c", "updates": [change]}
            )
            self.documents[doc["_id"]] = doc
        for own in self.model.values() if is_parallel else ():
            own.pop("ab", None)

    async def replicate_a_change(self):
        await self.change_index(self.replicas.primary(), self.replicas.nodes)

    async def maintain(self):
        node = self.rng.choice(self.replicas.nodes)
        await self.write()  # a member learns from later entries which ones are committed
        await self.replicas.settled()
        await self.end(node)
        async with standalone(node):
            for _ in range(self.rng.randint(1, 3)):
                await self.change_index(node, [node])
                await self.compact(node)
                if self.rng.random() < 0.3:
                    await self.end(node)
                    await node.start()
                await self.check(node)
        await node.start()

    async def compact(self, node):
        if self.rng.random() < 0.5:
            await self.run(node, {"compact": "c"})
            data = node.member.engine.collection("db", "c").data
            assert data is None or not data.garbage_bytes
        elif self.rng.random() < 0.5:
            task = asyncio.ensure_future(self.run(node, {"compact": "c"}))
            await asyncio.sleep(self.rng.uniform(0, 0.03))
            node.cut_power()
            with contextlib.suppress(ConnectionLost, PowerLost):
                await task
            await node.start()

    async def end(self, node):
        if self.rng.random() < 0.5:
            await node.stop()
        else:
            node.cut_power()

    async def restart(self):
        await self.end(node := self.rng.choice(self.replicas.nodes))
        await node.start()

    async def check(self, node):
        assert indexes(node) == self.model[node.name]
        assert (await self.run(node, {"validate": "c", "full": True}))["valid"]
        records = node.member.engine.collection("db", "c").scan(None, 10**6)
        assert {record.peek()["_id"]: record.peek() for record in records} == self.documents


def paged(make):
    def made(world):
        member = make(world)
        member.store_options = replace(member.store_options, eager_documents=5, unpaged_ratio=0)
        return member

    return made


@pytest.mark.parametrize("seed", seeds("PSDB_MAINTENANCE_SEEDS", 1, 24))
def test_members_with_different_indexes_apply_one_log(seed):
    async def script(replicas):
        operator = Operator(replicas, rng := random.Random(seed))
        await operator.write()
        steps = [operator.write, operator.replicate_a_change, operator.restart]
        for step in rng.choices([*steps, operator.maintain], [1, 3, 1, 3], k=12):
            await step()
            await replicas.settled()
            for node in replicas.nodes:
                await operator.check(node)

    replicas = SimReplicas(3, seed)
    for node in replicas.nodes if seed % 2 else ():
        node.make = paged(node.make)
    replicas.run(script)
