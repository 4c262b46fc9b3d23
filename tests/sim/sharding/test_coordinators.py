"""Distributed DDL coordinators: their phases, recovery on a new primary, and waiting clients."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from bson.binary import Binary
from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr import server
from psdb_configsvr.catalog import routing, store
from psdb_configsvr.ddl import refine_key, shard_collection
from psdb_shardsvr.coordination.coordinator import AttemptAbortedError, Coordinator, Kind, Phase
from sim.client import ConnectionLost, SimClient
from sim.cluster import CONFIG_ADDRESS, SimCluster
from sim.script import play

DB = "db"
BUSY = AttemptAbortedError()
AWAY = MongoError(Code.HOST_UNREACHABLE, "away")
WRONG = MongoError(Code.BAD_VALUE, "wrong")


class Recorded:
    """A kind of change whose steps fail on demand and record the persisted state that they find."""

    def __init__(self, *errors: MongoError, attempts: int | None = 3) -> None:
        self.errors = list(errors)
        self.steps: list[str] = []
        self.kind = Kind(
            "recorded",
            "RecordedCoordinator",
            store.COORDINATORS,
            (
                Phase("first", self.step, undo=self.undo, attempts=attempts),
                Phase("second", self.step),
            ),
            locks=lambda document: (document["_id"],),
        )

    async def step(self, change: Coordinator) -> None:
        found = change.stored()
        assert found is not None
        assert change.service.lock(change.ns).locked()
        self.steps.append(found["phase"])
        if self.errors:
            raise self.errors.pop(0)

    async def undo(self, _change: Coordinator) -> None:
        self.steps.append("undo")


async def run_coordinator(cluster: SimCluster, kind: Kind) -> Document:
    service = cluster.config.member.coordinators
    answer: Document = await cluster.config.run(service.execute(kind, None, {"_id": "db.x"}))
    return answer


async def until(cluster: SimCluster, holds: Callable[[], Any], seconds: float = 60) -> None:
    """Wait until something holds, in virtual time."""
    end = cluster.loop.time() + seconds
    while True:
        try:
            found = holds()
            if asyncio.iscoroutine(found):
                found = await found
        except ConnectionLost, MongoError:
            found = None
        if found:
            return
        assert cluster.loop.time() < end
        await asyncio.sleep(0.1)


async def rows_of(cluster: SimCluster, name: str) -> list[Document]:
    reply = await cluster.client("asker").command("config", {"find": name})
    found: list[Document] = reply["cursor"]["firstBatch"]
    return found


async def nothing_under_way(cluster: SimCluster) -> bool:
    return not await rows_of(cluster, store.COORDINATORS)


@pytest.mark.parametrize(
    ("recorded", "steps", "code"),
    [
        (Recorded(), ["first", "second"], None),
        (Recorded(AWAY, BUSY), ["first", "undo", "first", "undo", "first", "second"], None),
        (Recorded(AWAY, AWAY, AWAY), ["first", "undo"] * 3, 6),
        (Recorded(WRONG), ["first", "undo"], 2),
        (Recorded(WRONG, WRONG, attempts=None), [*["first", "undo"] * 2, "first", "second"], None),
    ],
)
def test_phases_are_written_run_undone_and_repeated(
    recorded: Recorded, steps: list[str], code: int | None
) -> None:
    async def script(cluster: SimCluster) -> None:
        if code is None:
            assert await run_coordinator(cluster, recorded.kind) == {}
        else:
            with pytest.raises(MongoError) as caught:
                await run_coordinator(cluster, recorded.kind)
            assert caught.value.code == code
        assert recorded.steps == steps
        assert await nothing_under_way(cluster)
        assert cluster.config.member.coordinators.running == []

    play(script)


@pytest.mark.parametrize(
    ("phase", "attempts", "steps"),
    [("first", 2, ["undo", "first", "second"]), ("first", 1, ["undo"]), ("second", 1, ["second"])],
)
def test_a_new_primary_resumes_unfinished_changes(
    monkeypatch: pytest.MonkeyPatch, phase: str, attempts: int, steps: list[str]
) -> None:
    recorded = Recorded(attempts=attempts)
    monkeypatch.setattr(server, "COORDINATED", (*server.COORDINATED, recorded.kind))

    async def script(cluster: SimCluster) -> None:
        member = cluster.config.member
        await cluster.config.run(member.cluster.store.ready(store.COORDINATORS))
        member.cluster.store.write(
            [(store.COORDINATORS, {"_id": "db.x", "op": "recorded", "phase": phase})]
        )
        await cluster.config.run(member.cluster.store.settled())
        cluster.config.cut_power()
        await cluster.config.start()
        await until(cluster, lambda: nothing_under_way(cluster))
        assert recorded.steps == steps

    play(script)


def test_an_identical_request_joins_and_a_different_one_waits() -> None:
    recorded = Recorded(AWAY)

    async def script(cluster: SimCluster) -> None:
        first = asyncio.create_task(run_coordinator(cluster, recorded.kind))
        await until(cluster, lambda: recorded.steps)
        other = Recorded()
        kind = replace(other.kind, name="other")
        assert await asyncio.gather(
            first, run_coordinator(cluster, recorded.kind), run_coordinator(cluster, kind)
        ) == [{}, {}, {}]
        assert recorded.steps == ["first", "undo", "first", "second"]
        assert other.steps == ["first", "second"]

    play(script)


def test_waiting_clients_get_an_error_on_step_down() -> None:
    async def script(cluster: SimCluster) -> None:
        recorded = Recorded(*[AWAY] * 100, attempts=None)
        waiting = asyncio.create_task(run_coordinator(cluster, recorded.kind))
        await until(cluster, lambda: recorded.steps)
        cluster.config.member.on_step_down()
        with pytest.raises(MongoError) as caught:
            await waiting
        assert caught.value.code == Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE
        assert not cluster.config.member.coordinators.lock("db.x").locked()

    play(script)


async def prepare(cluster: SimCluster) -> None:
    client = cluster.client("maker")
    await client.command(DB, {"insert": "c", "documents": [{"_id": 1, "n": 1}]})
    await client.command("admin", {"shardCollection": f"{DB}.s", "key": {"_id": 1}})
    await client.command(DB, {"insert": "s", "documents": [{"_id": 1, "n": 1}]})
    await client.command(
        DB, {"createIndexes": "s", "indexes": [{"key": {"_id": 1, "n": 1}, "name": "both"}]}
    )


@pytest.mark.sweep("unblock-psdb_configsvr.ddl.refine_key-command1")
@pytest.mark.parametrize(
    ("module", "command"),
    [
        (shard_collection, {"shardCollection": f"{DB}.c", "key": {"_id": 1}}),
        (refine_key, {"refineCollectionShardKey": f"{DB}.s", "key": {"_id": 1, "n": 1}}),
    ],
)
@pytest.mark.parametrize("step", ["_commit", "unblock"])
def test_a_change_resumes_after_a_crash(
    monkeypatch: pytest.MonkeyPatch, module: Any, command: Document, step: str
) -> None:
    """The config server dies before or after its commit, and the client does not retry."""
    kinds = {"shard_collection": "SHARD_COLLECTION", "refine_key": "REFINE"}
    name = kinds[module.__name__.rpartition(".")[2]]
    kind: Kind = getattr(module, name)
    there = asyncio.Event()

    async def wait(_change: Coordinator) -> None:
        there.set()
        await asyncio.sleep(1000)

    first, last = kind.phases
    stuck = replace(
        kind,
        phases=(
            (replace(first, run=wait), last)
            if step == "_commit"
            else (first, replace(last, run=wait))
        ),
    )

    async def script(cluster: SimCluster) -> None:
        await prepare(cluster)
        with monkeypatch.context() as patch:
            handlers = "shard_collection" if module is shard_collection else "ddl"
            patch.setattr(f"psdb_configsvr.commands.{handlers}.{name}", stuck)
            pending_request = asyncio.create_task(
                cluster.client(seconds=5.0).command("admin", command)
            )
            await there.wait()
            cluster.config.cut_power()
        await cluster.config.start()
        with pytest.raises((ConnectionLost, MongoError)):
            await pending_request
        before = cluster.loop.time()
        await until(cluster, lambda: nothing_under_way(cluster))
        row = next(
            row
            for row in await rows_of(cluster, "collections")
            if row["_id"] == next(iter(command.values()))
        )
        assert row["key"] == command["key"]
        found = await cluster.client().command(DB, {"find": row["_id"].partition(".")[2]})
        assert found["cursor"]["firstBatch"] == [{"_id": 1, "n": 1}]
        assert cluster.loop.time() - before < 10  # no critical section has to wait for its timeout
        assert not cluster.shard.member.sharding.sections.closed

    play(script)


def test_a_drop_fails_without_effect_while_its_primary_shard_is_down() -> None:
    async def script(cluster: SimCluster) -> None:
        await prepare(cluster)
        cluster.shard.cut_power()
        before = cluster.loop.time()
        with pytest.raises(MongoError) as caught:
            await cluster.client().command(DB, {"drop": "s"})
        assert caught.value.code == Code.HOST_UNREACHABLE
        assert 14 < cluster.loop.time() - before < 20
        await cluster.shard.start()
        assert await nothing_under_way(cluster)
        assert (await cluster.client().command(DB, {"count": "s"}))["n"] == 1

    play(script)


# -- documents of release c3f0074 ----------------------------------------------------------------


def test_drops_started_by_an_earlier_release_are_completed() -> None:
    async def script(cluster: SimCluster) -> None:
        await prepare(cluster)
        member = cluster.config.member
        row = member.cluster.store.find("collections", f"{DB}.s")
        assert row is not None
        await cluster.client().command("other", {"insert": "c", "documents": [{}]})
        await cluster.config.run(member.cluster.store.ready(store.COORDINATORS))
        member.cluster.store.write(
            [
                (store.COORDINATORS, {"_id": f"{DB}.s", "op": "drop", "uuid": row["uuid"]}),
                (
                    store.COORDINATORS,
                    {"_id": "other", "op": "dropDatabase", "id": Binary(b"i" * 16, 4)},
                ),
            ],
            [("collections", f"{DB}.s")],
        )
        await cluster.config.run(member.cluster.store.settled())
        cluster.config.cut_power()
        await cluster.config.start()
        await until(cluster, lambda: nothing_under_way(cluster))
        engine = cluster.shard.member.engine
        assert engine.collection(DB, "s") is None
        assert engine.collections("other") == []
        assert [row["_id"] for row in await rows_of(cluster, "databases")] == [DB]
        assert (await cluster.client().command(DB, {"insert": "s", "documents": [{}]}))["n"] == 1

    play(script)


def shards_document(phase: str, row: Document) -> Document:
    """Return a coordinator's document as a shard of that release wrote it."""
    identifier = Binary(b"m" * 16, 4)
    if phase == "catalogue":
        return {"_id": identifier, "ns": f"{DB}.s", "phase": phase}
    return {
        "_id": identifier,
        "ns": f"{DB}.s",
        "uuid": bytes(row["uuid"]),
        "range": {"min": {"_id": 0}, "max": {"_id": 9}},
        "keyPattern": {"_id": 1},
        "toShard": "far",
        "toHost": "far:1",
        "bytesMax": 2**28,
        "phase": phase,
    }


async def commit(cluster: SimCluster, document: Document) -> None:
    """Make the config server request that a migration's donor would make."""
    donor = SimClient(cluster.fabric.network("shard0"), CONFIG_ADDRESS, 1)
    await donor.claim()
    await donor.command(
        "admin",
        {
            "_configsvrCommitMigration": 1,
            "id": document["_id"],
            "ns": document["ns"],
            "uuid": Binary(document["uuid"], 4),
            "range": document["range"],
            "fromShard": "shard0",
            "toShard": document["toShard"],
        },
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("phase", "outcome"),
    [("cloning", None), ("section", None), ("section", "committed"), ("catalogue", None)],
)
def test_a_shard_completes_work_started_by_an_earlier_release(
    phase: str, outcome: str | None
) -> None:
    async def script(cluster: SimCluster) -> None:
        await prepare(cluster)
        config, shard = cluster.config.member, cluster.shard.member
        row = config.cluster.store.find("collections", f"{DB}.s")
        assert row is not None
        config.cluster.store.write(
            [
                (
                    "shards",
                    {"_id": "far", "host": "far:1", "state": 1, "topologyTime": Timestamp(1, 1)},
                )
            ]
        )
        document = shards_document(phase, row)
        records = shard.sharding.records
        await cluster.shard.run(records.write(put=[("migrationCoordinators", document)]))
        if outcome:
            await commit(cluster, document)
        cluster.shard.cut_power()
        await cluster.shard.start()
        state = cluster.shard.member.sharding
        await until(cluster, lambda: not state.records.all("migrationCoordinators"))
        cluster.shard.member.parameters.values["orphanCleanupDelaySecs"] = 0
        await until(cluster, lambda: not state.sections.closed and not state.tasks(f"{DB}.s"))
        decided = config.cluster.store.find(routing.OUTCOMES, document["_id"])
        assert decided is not None
        assert decided["outcome"] == (outcome or "aborted")
        part = cluster.shard.member.engine.collection(DB, "s")
        assert part is not None
        assert part.count == (0 if outcome else 1)  # the donor deletes the migrated range

    play(script)


# -- diagnostics ---------------------------------------------------------------------------------


@pytest.mark.long
def test_current_op_shows_changes_in_progress() -> None:
    async def script(cluster: SimCluster) -> None:
        await prepare(cluster)
        cluster.shard.hang_disk("journal", 5.0)
        pending_request = asyncio.create_task(
            cluster.client("asker").command(
                "admin", {"shardCollection": f"{DB}.c", "key": {"_id": 1}}
            )
        )
        rows: dict[str, Document] = {}

        async def both_are_shown() -> bool:
            reply = await cluster.client("watcher").command(
                "admin", {"currentOp": 1, "ns": f"{DB}.c", "currentPhase": {"$exists": True}}
            )
            rows.update({row["desc"]: row for row in reply["inprog"]})
            return len(rows) == 2

        await until(cluster, both_are_shown)
        shown = rows["CreateCollectionCoordinator"]
        wanted: Document = {
            "type": "op",
            "op": "command",
            "ns": f"{DB}.c",
            "active": True,
            "shard": "config",
            "currentPhase": "commit",
        }
        assert {name: shown[name] for name in wanted} == wanted
        assert shown["command"]["key"] == {"_id": 1}
        assert rows["ShardsvrParticipantBlock"]["currentPhase"] == "catalogue"
        await pending_request

    play(script)
