"""A replica set member heals damaged files from the others, and outlasts a full disk."""

import asyncio
import contextlib
import errno
from unittest import mock

import pytest
from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_shardsvr.replication import states, status
from psdb_store.errors import StorageDamagedError
from psdb_store.log import recovery
from psdb_store.maintenance import verify_files
from psdb_store.options import StoreOptions
from sim.client import ConnectionLost, SimClient, statement_errors
from sim.loop import OWNER
from sim.replicas import SimReplicas, set_of
from sim.workloads.replica_invariants import InvariantChecker
from sim.workloads.replica_scenario import FAULTS, ReplicaScenario
from support.sim_damage import PAGED, edit, expect_errors, path_of
from support.slices import sample, seeds
from support.store_kit import check_consistent, state_of


def replicas_with(count, options=PAGED):
    replicas = SimReplicas(count)
    for node in replicas.nodes:
        node.store_options = options
        expect_errors(node)
    return replicas


async def insert(replicas, ids):
    documents = [{"_id": n, "name": f"name{n}", "p": "x" * 200} for n in ids]
    reply = await replicas.client.write("db", {"insert": "c", "documents": documents})
    assert reply["n"] == len(documents)


async def saved(replicas):
    """Give each member a checkpoint with 40 documents, and a later log entry."""
    for first in range(0, 40, 10):
        await insert(replicas, range(first, first + 10))
    await replicas.settled()
    for node in replicas.nodes:
        await node.run(node.member.engine.checkpoint())
    await insert(replicas, [40])
    await replicas.settled()
    await asyncio.sleep(3)  # for the journal's last marker line


async def read_all(node):
    async def read():
        return state_of(node.member.engine)

    return await node.run(read())


async def check_equal(replicas, count):
    await replicas.until(lambda: not any(n.member.engine.writer.failure for n in replicas.nodes))
    await insert(replicas, ["last"])
    await replicas.settled()
    found = [(await read_all(node))["db.c"] for node in replicas.nodes]
    assert found == found[:1] * len(found)
    assert len(found[0]["records"]) == count + 1
    for node in replicas.nodes:
        check_consistent(node.member.engine)


def kept(node):
    return [data for path, data in node.machine.disk.files().items() if "/damaged/" in path]


def own_row(node):
    return next(row for row in status.status(set_of(node))["members"] if row.get("self"))


@pytest.mark.long
@pytest.mark.parametrize("count", sample([3, 2]))
def test_a_primary_that_reads_damage_steps_down_and_heals(count):
    async def script(replicas):
        await saved(replicas)
        node = replicas.primary()
        id_ = node.member.engine.member.id
        content = edit(node, "/data/db/c/", b"name39", b"nome39")  # the last lines have no block
        with pytest.raises(MongoError, match="the line is damaged"):
            await read_all(node)
        await replicas.until(lambda: kept(node))
        await check_equal(replicas, 41)
        assert (kept(node), node.member.engine.member.id) == ([content], id_)

    replicas_with(count).run(script)


@pytest.mark.long
def test_the_background_verification_starts_the_healing():
    async def script(replicas):
        await saved(replicas)
        node = replicas.primary()
        content = edit(node, "/data/db/c/", b"name7", b"nome7")
        assert len((await read_all(node))["db.c"]["records"]) == 41  # from the blocks
        await replicas.until(lambda: kept(node))
        await check_equal(replicas, 41)
        assert kept(node) == [content]

    replicas_with(3, replace(PAGED, verification_seconds=5)).run(script)


def test_a_member_heals_from_a_bad_sector():
    async def script(replicas):
        def on_read(path, _size):
            if path == unreadable:
                raise OSError(errno.EIO, "Input/output error")

        await saved(replicas)
        node = replicas.others()[0]
        unreadable, node.machine.disk.on_read = path_of(node, "/data/db/c/"), on_read
        with pytest.raises(MongoError, match="Input/output error"):
            await read_all(node)
        await replicas.until(lambda: kept(node))
        await check_equal(replicas, 41)

    replicas_with(3).run(script)


MISTAKES = {
    "line": lambda node: edit(node, "/data/db/c/", b"name39", b"nome39"),
    "entry": lambda node: edit(node, "/journal/", b"name40", b"nome40"),
    "manifest": lambda node: edit(node, "/manifest.json", b'"nextFile"', b'"nextFale"'),
    "no data file": lambda node: node.machine.disk.remove(path_of(node, "/data/db/c/")),
    "no segment": lambda node: node.machine.disk.remove(path_of(node, "/journal/")),
}


@pytest.mark.long
@pytest.mark.parametrize("options", sample([PAGED, StoreOptions()]), ids=["paged", "small"])
@pytest.mark.parametrize("mistake", sample(MISTAKES, 2))
def test_a_member_that_starts_with_damage_waits_for_a_copy(mistake, options):
    async def script(replicas):
        await saved(replicas)
        node, *others = [*replicas.others(), replicas.primary()]
        member = node.member.engine.member
        node.cut_power(keeps_cache=True)
        MISTAKES[mistake](node)
        for other in others:
            replicas.fabric.cut(node.name, other.name, both=True)
        before = node.machine.disk.files()
        await node.start()
        await asyncio.sleep(30)
        assert own_row(node)["infoMessage"].startswith("/data/")
        assert "is a reachable primary or secondary" in own_row(node)["infoMessage"]
        if node.member.engine.writer.failure is None:  # only one collection is affected
            assert (mistake, own_row(node)["state"]) == ("line", states.SECONDARY)
            path = path_of(node, "/data/db/c/")
            assert node.machine.disk.read(path) == before[path]
        else:
            assert own_row(node)["state"] == states.RECOVERING
            assert node.machine.disk.files() == before
        await insert(replicas, [41])
        replicas.fabric.heal()
        await replicas.until(lambda: not node.member.engine.damage.errors)
        await check_equal(replicas, 42)
        healed = node.member.engine.member
        assert (healed.id, healed.term, healed.vote) == (member.id, member.term, member.vote)

    replicas_with(3, options).run(script)


@pytest.mark.long
@pytest.mark.parametrize("mistake", ["line", "entry"])
def test_a_write_that_only_the_damaged_member_and_the_lost_primary_have_survives(mistake):
    async def script(replicas):
        await saved(replicas)
        primary, (node, lagging) = replicas.primary(), replicas.others()
        lagging.cut_power()
        await insert(replicas, [41])
        await insert(replicas, [42])
        await asyncio.sleep(1)
        primary.cut_power()
        node.cut_power(keeps_cache=True)
        MISTAKES["line"](node) if mistake == "line" else edit(node, "/journal/", b"e41", b"e14")
        await lagging.start()
        await node.start()
        await asyncio.sleep(40)
        if mistake == "entry":  # its vote would let the lagging member lead
            assert "only a primary has the entries" in own_row(node)["infoMessage"]
            assert not set_of(lagging).is_primary
        else:
            assert replicas.primary() is node
        await primary.start()
        await check_equal(replicas, 43)

    replicas_with(3, StoreOptions()).run(script)


@pytest.mark.long
def test_an_initial_sync_from_a_damaged_primary_ends_with_a_sound_copy():
    async def script(replicas):
        await saved(replicas)
        primary, (node, _) = replicas.primary(), replicas.others()
        edit(primary, "/data/db/c/", b"name7", b"nome7")
        node.wipe()
        await node.start()
        await replicas.until(lambda: kept(primary))
        await check_equal(replicas, 41)
        assert len([path for path in node.machine.disk.files() if "/data/db/c/" in path]) == 1

    replicas_with(3, replace(PAGED, oplog_bytes=0)).run(script)


@pytest.mark.long
def test_a_member_takes_no_copy_from_another_damaged_one():
    async def script(replicas):
        await saved(replicas)
        first, second = replicas.primary(), replicas.others()[0]
        edit(first, "/data/db/c/", b"name37", b"nome37")
        edit(second, "/data/db/c/", b"name38", b"nome38")
        before = [path_of(node, "/data/db/c/") for node in replicas.nodes]
        with pytest.raises(MongoError):
            await read_all(second)
        await asyncio.sleep(60)
        assert [own_row(node)["state"] for node in replicas.nodes] == [
            states.PRIMARY,
            states.SECONDARY,
        ]
        assert [path_of(node, "/data/db/c/") for node in replicas.nodes] == before

    replicas_with(2).run(script)


@pytest.mark.long
@pytest.mark.parametrize("is_primary", sample([True, False]))
def test_a_member_with_a_full_disk_leaves_and_rejoins(is_primary):
    async def script(replicas):
        await saved(replicas)
        node = replicas.primary() if is_primary else replicas.others()[0]
        node.machine.disk.room_bytes = 100
        await insert(replicas, [41])
        await asyncio.sleep(5)
        assert own_row(node)["state"] == states.RECOVERING
        assert "no space left" in own_row(node)["infoMessage"]
        node.machine.disk.room_bytes = None
        await check_equal(replicas, 42)

    replicas_with(3).run(script)


def test_the_only_member_serves_reads_while_its_disk_is_full():
    async def script(replicas):
        await saved(replicas)
        (node,), (client,) = replicas.nodes, replicas.client.members.values()
        node.machine.disk.room_bytes = 100
        for _ in range(2):
            with pytest.raises(MongoError, match="no space left"):
                await client.command("db", {"insert": "c", "documents": [{"_id": 41}]})
            assert (await client.command("db", {"count": "c"}))["n"] == 41
            await asyncio.sleep(5)
        node.machine.disk.room_bytes = None
        await check_equal(replicas, 41)

    replicas_with(1).run(script)


class TolerantChecker(InvariantChecker):
    """Accepts a member without a log, and damaged lines that its recovery had no use for.

    Such a line is covered by a checkpoint, or was damaged after the recovery had verified it.
    """

    @contextlib.contextmanager
    def watching(self):
        self.verified, scan = {}, recovery._scan

        async def noting_scan(disk, directory, contents, *args):
            await scan(disk, directory, contents, *args)
            self.verified[OWNER.get().name] = list(contents.lines)

        with super().watching(), mock.patch.object(recovery, "_scan", noting_scan):
            yield

    def _stored_lines(self, name):
        return [*self.verified.pop(name, ()), *super()._stored_lines(name)]

    def _started(self, driver, *_):
        if driver.engine.writer.failure is not None:
            self._check_promises(OWNER.get().name, driver)
            return
        super()._started(driver)
        log, saved = self._log(), driver.engine.checkpointer.position.index
        for index in range(min(log, default=saved + 1), saved + 1):
            log.setdefault(index, self.committed.get(index))


class TolerantClient(SimClient):
    """Tries again if a damaged member answers, which it does while it has no source."""

    async def _send(self, body, sequences):
        reply = await super()._send(body, sequences)
        if Code.DATA_CORRUPTION_DETECTED in (reply.get("code"), *statement_errors(reply)):
            raise ConnectionLost("the collection is damaged")
        return reply


class BadDisks(ReplicaScenario):
    """The replica set scenario, in which disks also fill up, and one member's files are damaged."""

    def __init__(self, seed):
        super().__init__(seed, spoil=expect_errors)
        self.referee.__class__ = TolerantChecker
        self.plan.faults |= {"fill_disk": 4.0, "damage": 4.0}

    @property
    def faults(self):
        kept = ("checkpoint", "cut_power", "drop_connections", "part", "step_down")
        added = {"fill_disk": BadDisks.fill_disk, "damage": BadDisks.damage}
        return {name: FAULTS[name] for name in kept} | added

    def client(self):
        client = super().client()
        for member in client.members.values():
            member.__class__ = TolerantClient
        return client

    async def fill_disk(self):
        for node in self.nodes if self.rng.random() < 0.2 else [self.victim()]:
            if node.node is not None:
                disk = node.machine.disk
                disk.capacity_bytes = disk.used_bytes + self.rng.randrange(5000)
                self.loop.call_later(self.rng.random() * 5, setattr, disk, "capacity_bytes", None)

    async def damage(self):
        """Damage an entry, or the header of a data file, which no client's request reads."""
        node = self.nodes[0]
        if node.node is None or set_of(node).config is None:
            return
        disk = node.machine.disk
        part, at = self.rng.choice([("/data/data/", 50), ("/data/journal/", 500)])
        is_only_candidate = sum(one.priority > 0 for one in set_of(node).config.members) < 2
        # A damaged journal heals only from a primary, and so does one that no copy reaches.
        if is_only_candidate and ("journal" in part or node.member.engine.journal.first_index > 1):
            return
        paths = [path for path in disk.files() if path.startswith(part)]
        if paths := [path for path in paths if len(disk._inode(path).durable.rstrip()) > 3 * at]:
            inode = disk._inode(self.rng.choice(paths))
            inode.data[at] = inode.durable[at] = ord("#")
            if self.rng.random() < 0.7:
                self.loop.start_for(node.owner, self.is_sound(node.member.engine))

    async def check(self, workers):
        """Find the damage that nothing has read, and wait for the healing."""
        node = self.nodes[0]
        while not await node.run(self.is_sound(node.member.engine)):
            await asyncio.sleep(1)
        for path in [path for path in node.machine.disk.files() if "/damaged/" in path]:
            node.machine.disk.remove(path)
        await super().check(workers)

    @staticmethod
    async def is_sound(engine):
        try:
            engine.check_not_damaged()
            for c in engine.catalog.all():
                await verify_files(engine, c)
        except StorageDamagedError:
            return False
        return engine.writer.failure is None and not engine.damage.errors


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_BAD_DISK_SEEDS", 2, 20))
def test_a_set_keeps_its_guarantees_on_bad_disks(seed):
    BadDisks(seed).run()
