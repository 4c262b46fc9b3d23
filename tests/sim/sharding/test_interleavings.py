"""Scripted interleavings that would break cross-shard transactions.

Interleavings within one store are in `tests/unit/store/test_prepared.py`. Those of ordinary clients
are in `tests/integration/transactions/scripts.py` and
`tests/integration/sharding/test_transactions.py`. The planted faults remove the rules that prevent
them.
"""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from bson import encode
from bson.int64 import Int64

from psdb_base.documents.order import key
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.transactions.two_phase_commit import vote_of
from psdb_store.engine import Engine
from psdb_store.transactions.prepared import PreparedTransaction
from sim.client import SimClient
from sim.cluster import SimNode
from sim.workloads.replica_scenario import PORT
from sim.workloads.replica_workload import MAJORITY
from sim.workloads.workload import DB
from support.sim_sharded_scripts import Scripted, run

NEAR, FAR = 1, 30
"""The keys of two items, on the first shard and on the second."""
SESSION = SessionId(b"s" * 16)


class Part:
    """One transaction of a client's session."""

    def __init__(self, client: SimClient) -> None:
        self.client = client
        self.fields: Document = {"lsid": client.lsid, "txnNumber": Int64(1), "autocommit": False}
        self.first: Document = {"startTransaction": True}
        self.token: Document = {}

    async def send(self, body: Document) -> Document:
        reply = await self.client.command(DB, {**body, **self.fields, **self.first})
        self.first, self.token = {}, reply.get("recoveryToken", self.token)
        return reply

    async def add(self, k: int) -> None:
        reply = await self.send(add(k))
        assert reply["n"] == 1, reply

    async def commit(self, client: SimClient | None = None) -> Document:
        return await (client or self.client).command(
            "admin",
            {
                "commitTransaction": 1,
                "recoveryToken": self.token,
                "writeConcern": MAJORITY,
                **self.fields,
            },
        )


def add(k: int) -> Document:
    return {"update": "items", "updates": [{"q": {"k": k}, "u": {"$inc": {"n": 1}}}]}


async def begin(trial: Scripted) -> tuple[SimClient, SimNode, SimNode]:
    """Put the items on two shards; return a client and the shards' primaries."""
    client = trial.direct(trial.routers[0])
    for k, shard in ((NEAR, "shard0"), (FAR, "shard1")):
        await client.command("admin", {"moveChunk": f"{DB}.items", "find": {"k": k}, "to": shard})
    return client, await trial.leader_of("shard0"), await trial.leader_of("shard1")


async def values(client: SimClient) -> list[int]:
    """Return how often something was added to the two items."""
    find: Document = {
        "find": "items",
        "filter": {"k": {"$in": [NEAR, FAR]}},
        "sort": {"k": 1},
        "readConcern": {"level": "majority"},
    }
    return [row["n"] for row in await client.find_all(DB, find)]


async def fails(work: Any) -> None:
    """Check that the error allows the whole transaction to be retried."""
    with pytest.raises(MongoError) as ended:
        await work
    assert "TransientTransactionError" in ended.value.labels, ended.value


async def prepare(engine: Engine, k: int) -> PreparedTransaction:
    """Prepare an addition on one shard, whose coordinator is this script."""
    c = engine.collection(DB, "items")
    assert c is not None
    transaction = engine.transactions.begin()
    record = transaction.state(c).by_id(key(k))
    assert record is not None
    document = record.document()
    transaction.update(c, record, encode({**document, "n": document["n"] + 1}), kind="operators")
    found = await transaction.prepare("commitTransaction", SESSION, 1)
    await engine.committed(found.index)
    return found


def cut_off(trial: Scripted, node: SimNode, name: str) -> None:
    """Partition a primary from its set, but not from the other machines."""
    for other in trial.groups[name]:
        if other is not node:
            trial.fabric.cut(node.name, other.name)


@pytest.mark.long
def test_a_read_view_waits_for_earlier_prepared_transactions() -> None:
    async def script(trial: Scripted) -> None:
        client, near, _ = await begin(trial)
        engine = near.member.engine
        found = await near.run(prepare(engine, NEAR))
        one = Part(client)
        reading = asyncio.ensure_future(one.send({"find": "items", "filter": {"k": NEAR}}))
        await asyncio.sleep(1)
        assert not reading.done()
        engine.transactions.commit_prepared(found, vote_of(found)["prepareTimestamp"], "")
        assert (await reading)["cursor"]["firstBatch"][0]["n"] == 1
        await one.add(NEAR)  # no update is lost
        await one.commit()
        assert await values(client) == [2, 0]

    run(script)


@pytest.mark.long
def test_a_write_that_became_a_transaction_is_sent_to_the_next_primary() -> None:
    async def script(trial: Scripted) -> None:
        _, near, _ = await begin(trial)
        await near.run(prepare(near.member.engine, NEAR))
        await trial.direct(near).command("admin", {"replSetStepDown": 60})
        successor = await trial.leader_of("shard0")
        again = {**add(NEAR + 1), "lsid": SESSION.document, "txnNumber": Int64(1)}
        with pytest.raises(MongoError) as refused:
            await trial.direct(successor).command(DB, again)
        assert refused.value.code == 217
        await successor.run(abort(successor.member.engine))

    async def abort(engine: Engine) -> None:
        engine.transactions.abort_prepared(engine.state.prepared.get(SESSION, 1), "")

    run(script)


@pytest.mark.long
def test_a_possibly_deposed_primary_does_not_report_absence() -> None:
    """Its successor may have prepared or committed the transaction, or have the collection."""
    session: Document = {"lsid": SESSION.document, "txnNumber": Int64(1), "autocommit": False}

    async def script(trial: Scripted) -> None:
        _, near, far = await begin(trial)

        async def ask(body: Document) -> MongoError:
            with pytest.raises(MongoError) as refused:
                await far.member.peers.hand_over(f"{near.name}:{PORT}", body)
            assert "TransientTransactionError" not in refused.value.labels, body
            return refused.value

        await asyncio.sleep(3)  # in virtual time: all that follows the moves is committed
        cut_off(trial, near, "shard0")
        hasty, *patient = await asyncio.gather(
            *(
                far.run(ask(body))
                for body in (
                    {
                        "commitTransaction": 1,
                        **session,
                        "writeConcern": {**MAJORITY, "wtimeout": 50},
                    },
                    {"commitTransaction": 1, **session},
                    {"coordinateCommitTransaction": 1, **session},
                    {"_shardsvrDecideTransaction": 1, **session},
                    {"_shardsvrMayLeave": 1},
                )
            )
        )
        assert (hasty.code, hasty.extra["writeConcernError"]["code"]) == (251, 64)
        assert [error.code for error in patient] == [11602] * 4

    run(script)


@pytest.mark.long
def test_an_unawaited_entry_does_not_prove_leadership(monkeypatch: pytest.MonkeyPatch) -> None:
    settle = replicated_writes.settle

    async def overtaken(replica_set: Any, *arguments: Any, **options: Any) -> Document | None:
        failure = await settle(replica_set, *arguments, **options)
        replica_set.storage.engine.writer.append_noop()  # another client's write, during the wait
        return failure

    async def script(trial: Scripted) -> None:
        _, near, _ = await begin(trial)
        await asyncio.sleep(3)
        cut_off(trial, near, "shard0")
        with monkeypatch.context() as patch:
            patch.setattr(replicated_writes, "settle", overtaken)
            with pytest.raises(MongoError) as refused:
                await Part(trial.direct(near)).commit()
        assert refused.value.code == 11602

    run(script)


@pytest.mark.long
def test_a_prepare_vote_waits_for_its_commit() -> None:
    async def script(trial: Scripted) -> None:
        client, _, far = await begin(trial)
        one = Part(client)
        await one.add(NEAR)
        await one.add(FAR)
        cut_off(trial, far, "shard1")
        committing = asyncio.ensure_future(one.commit())
        await asyncio.sleep(0.5)
        assert not committing.done()
        far.cut_power()
        await fails(committing)
        trial.fabric.heal()
        await trial.leader_of("shard1")
        assert await values(client) == [0, 0]

    run(script)


@pytest.mark.long
def test_a_read_on_another_shard_may_be_rolled_back() -> None:
    async def script(trial: Scripted) -> None:
        client, _, far = await begin(trial)
        cut_off(trial, far, "shard1")
        other = trial.direct(trial.routers[1])
        writing = asyncio.ensure_future(other.command(DB, add(FAR)))
        await asyncio.sleep(0.2)
        one = Part(client)
        seen = await one.send({"find": "items", "filter": {"k": FAR}})
        assert seen["cursor"]["firstBatch"][0]["n"] == 1
        await one.add(NEAR)
        committing = asyncio.ensure_future(one.commit())
        await asyncio.sleep(0.5)
        assert not committing.done()
        far.cut_power()
        await fails(committing)
        trial.fabric.heal()
        await trial.leader_of("shard1")
        await asyncio.gather(writing, return_exceptions=True)
        assert await values(client) == [0, 0]

    run(script)


@pytest.mark.long
def test_a_commit_fails_after_recovery_reported_an_abort() -> None:
    async def script(trial: Scripted) -> None:
        client, *_ = await begin(trial)
        one = Part(client)
        await one.add(NEAR)
        await fails(one.commit(trial.direct(trial.routers[1])))
        await fails(one.commit())
        assert await values(client) == [0, 0]

    run(script)


@pytest.mark.long
def test_a_commit_is_retried_after_its_coordinator_is_gone() -> None:
    async def script(trial: Scripted) -> None:
        client, near, _ = await begin(trial)
        one = Part(client)
        await one.add(NEAR)
        await one.add(FAR)
        await one.commit()
        near.cut_power()
        await trial.leader_of("shard0")
        for again in (client, trial.direct(trial.routers[1])):
            assert (await one.commit(again))["ok"] == 1
        assert await values(client) == [1, 1]

    run(script)


@pytest.mark.long
def test_a_migration_does_not_copy_a_partial_transaction() -> None:
    async def script(trial: Scripted) -> None:
        client, near, _ = await begin(trial)
        one = Part(client)
        await one.add(NEAR)
        move: Document = {"moveChunk": f"{DB}.items", "find": {"k": NEAR}, "to": "shard1"}
        await trial.direct(trial.routers[1]).command("admin", move)
        await fails(one.commit())
        assert await values(client) == [0, 0]
        # A prepared transaction is awaited instead, because only its coordinator may end it.
        await client.command("admin", {**move, "to": "shard0"})
        found = await near.run(prepare(near.member.engine, NEAR))
        moving = asyncio.ensure_future(client.command("admin", move))
        await asyncio.sleep(2)
        assert not moving.done()
        near.member.engine.transactions.commit_prepared(found, near.member.engine.clock.now, "")
        await moving
        assert await values(client) == [1, 0]

    run(script)


@pytest.mark.long
@pytest.mark.parametrize("command", ["moveChunk", "movePrimary"])
def test_a_migration_sends_no_uncommitted_write(command: str) -> None:
    async def script(trial: Scripted) -> None:
        client, near, far = await begin(trial)
        await client.command("admin", {"movePrimary": DB, "to": "shard0"})
        writer, hand_over = trial.direct(near), near.member.peers.hand_over
        reached, written = asyncio.Event(), asyncio.Event()

        async def held_up(host: str, body: Document) -> Document:
            reply = await hand_over(host, body)
            reached.set()
            await written.wait()
            return reply

        await writer.command("other", {"create": "c"})
        near.member.peers.hand_over = held_up
        what = {command: f"{DB}.items", "find": {"k": NEAR}}
        move = {**(what if command == "moveChunk" else {command: DB}), "to": "shard1"}
        moving = asyncio.ensure_future(client.command("admin", move))
        await reached.wait()
        cut_off(trial, near, "shard0")
        insert = {"insert": "c", "documents": [{}], "lsid": writer.lsid, "txnNumber": Int64(1)}
        writing = asyncio.ensure_future(writer.command("other", insert))
        await asyncio.sleep(0.1)
        written.set()
        await asyncio.sleep(0.3)
        session = SessionId(bytes(writer.lsid["id"]))
        assert near.member.engine.sessions.get(session) is not None
        assert far.member.engine.sessions.get(session) is None
        trial.fabric.heal()
        await asyncio.gather(moving, writing, return_exceptions=True)

    run(script)
