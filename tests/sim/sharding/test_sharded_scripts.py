"""Scripted corner cases on a simulated sharded cluster of replica sets."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_configsvr import server
from psdb_configsvr.catalog import routing, store
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase
from psdb_shardsvr.migration import recipient
from sim.client import ConnectionLost
from sim.cluster import SimCluster, SimNode
from sim.script import play
from sim.workloads.replica_scenario import PORT
from sim.workloads.sharded import CONFIG, ITEMS
from sim.workloads.workload import DB
from support.sim_sharded_scripts import Scripted, run
from support.slices import sample


@pytest.mark.long
def test_the_catalog_follows_the_members_of_the_sets() -> None:
    """A server that starts later finds a set even if all its original members are gone."""

    async def replace(trial: Scripted, name: str) -> None:
        first, *others = [f"{node.name}:{PORT}" for node in trial.groups[name]]
        for number, host in enumerate(others, 1):
            await trial.change_members(
                name,
                lambda rows, number=number, host=host: rows.append({"_id": number, "host": host}),
            )  # type: ignore[misc]

        async def handed_over() -> bool:
            leader = await trial.leader_of(name)
            if f"{leader.name}:{PORT}" != first:
                return True
            client = trial.direct(leader)
            try:
                await client.command("admin", {"replSetStepDown": 30})
            finally:
                await client.close()
            return False

        await trial.until("another primary", handed_over)
        await trial.change_members(name, lambda rows: rows.pop(0))  # type: ignore[arg-type,return-value]

    async def script(trial: Scripted) -> None:
        router = trial.router_client().inner
        for name in ("shard1", CONFIG):
            await replace(trial, name)
        wanted = f"shard1/shard1-1:{PORT},shard1-2:{PORT}"

        async def is_written_down() -> bool:
            rows = (await router.command("config", {"find": "shards"}))["cursor"]["firstBatch"]
            leader = await trial.leader_of("shard1")
            return rows[1]["host"] == wanted and leader.member.identity.config_host == (
                f"config/config-1:{PORT},config-2:{PORT}"
            )

        await trial.until("the hosts are written down", is_written_down)
        for name in ("shard1", CONFIG):
            trial.groups[name][0].cut_power()
        for node in [*trial.nodes, *trial.routers]:
            if node.is_on:
                node.cut_power()
                await node.start()
        client = trial.direct(trial.routers[0])
        moves: Document = {"moveChunk": f"{DB}.items", "find": {"k": 1}, "to": wanted}
        await trial.until("a chunk moves", lambda: client.command("admin", moves))
        assert (await client.command(DB, {"count": "items", "query": {"k": {"$gte": 0}}}))["n"] == (
            ITEMS
        )
        found = await client.command("admin", {"getShardMap": 1})
        assert found["map"]["shard1"] == wanted
        assert found["map"]["config"] == f"config/config-1:{PORT},config-2:{PORT}"
        for node in trial.groups[CONFIG][1:]:
            answer = await trial.direct(node).command("admin", {"getShardMap": 1})
            assert answer["hosts"] == found["hosts"]

    # The router was configured with all config servers, and the shards with only the first.
    run(script, first=1)


def test_a_change_completes_without_its_client() -> None:
    async def script(cluster: SimCluster) -> None:
        await cluster.client("maker").command("db", {"insert": "c", "documents": [{"_id": 1}]})
        cluster.shard.hang_disk("journal", 3.0)
        client = cluster.client("asker", seconds=1.0)
        with pytest.raises(ConnectionLost):
            await client.command("admin", {"shardCollection": "db.c", "key": {"_id": 1}})
        other = cluster.client()
        before = cluster.loop.time()
        assert (await other.command("db", {"find": "c"}))["cursor"]["firstBatch"] == [{"_id": 1}]
        # virtual seconds: the critical section was released immediately
        assert cluster.loop.time() - before < 10
        rows = await other.command("config", {"find": "collections"})
        assert [row["_id"] for row in rows["cursor"]["firstBatch"]] == ["db.c"]

    play(script)


@pytest.mark.long
def test_a_shard_with_stale_metadata_can_donate_a_received_range(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A donor unaware of its new range refused to donate it, with NamespaceNotSharded (118)."""

    async def end(state: Any, args: Document) -> None:
        """Simulate a recipient that cannot reach the config servers when the migration ends."""
        state.incoming.pop(bytes(args["id"]), None)

    async def script(trial: Scripted) -> None:
        monkeypatch.setattr(recipient, "end", end)
        client = trial.router_client().inner
        move: Document = {"moveChunk": f"{DB}.items", "find": {"k": 1}}
        for shard in ("shard1", "shard0"):
            await client.command("admin", {**move, "to": shard})

    run(script)


@pytest.mark.long
def test_a_recipient_that_missed_the_outcome_requests_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The recipient must not block the next migration, even if the outcome is forgotten."""

    async def tell_nobody(*_: Any, **__: Any) -> None:
        return

    async def forget(trial: Scripted) -> None:
        config = (await trial.leader_of(CONFIG)).member
        rows = config.cluster.store.unordered(routing.OUTCOMES)
        assert rows
        config.cluster.store.write([], [(routing.OUTCOMES, row["_id"]) for row in rows])

    async def script(trial: Scripted) -> None:
        monkeypatch.setattr("psdb_shardsvr.migration.donor.notify_recipient", tell_nobody)
        client = trial.router_client().inner
        move: Document = {"moveChunk": f"{DB}.items", "find": {"k": 1}}
        before = trial.loop.time()
        for shard in ("shard1", "shard0", "shard1"):
            await client.command("admin", {**move, "to": shard})
        assert trial.loop.time() - before < 5  # of virtual time
        await forget(trial)
        there = (await trial.leader_of("shard1")).member.sharding

        async def is_known() -> bool:
            return not any(task.get("pending") for task in there.tasks(f"{DB}.items"))

        await trial.until("the end is known", is_known)
        assert (await client.command(DB, {"count": "items", "query": {"k": {"$gte": 0}}}))["n"] == (
            ITEMS
        )

    run(script)


@pytest.mark.long
@pytest.mark.parametrize("how", sample([{"sort": {"n": 1, "k": -1}}, {}, {"sort": {"k": 1}}]))
def test_a_secondary_cursor_is_killed_before_its_range_is_deleted(how: Document) -> None:
    async def script(trial: Scripted) -> None:
        client = trial.router_client().inner
        find: Document = {"find": "items", "batchSize": 3, **how}
        on_secondary: Document = {"$readPreference": {"mode": "secondary"}}

        async def begin(more: Document) -> tuple[Any, list[Any]]:
            cursor = (await client.command(DB, {**find, **more}))["cursor"]
            return cursor["id"], [row["k"] for row in cursor["firstBatch"]]

        async def go_on(cursor: Any, seen: list[Any], batches: int = 1000) -> list[Any]:
            while cursor and batches:
                batches -= 1
                reply = await client.command(
                    DB, {"getMore": cursor, "collection": "items", "batchSize": 3}
                )
                seen += [row["k"] for row in reply["cursor"]["nextBatch"]]
                cursor = reply["cursor"]["id"]
            return sorted(seen)

        held, _ = await begin({})
        old = await begin(on_secondary)
        move: Document = {"moveChunk": f"{DB}.items", "find": {"k": 1}, "to": "shard1"}
        await client.command("admin", move)
        await go_on(*old, batches=2)  # nothing of it is gone as long as the first cursor is open
        young = await begin(on_secondary)
        await client.command(DB, {"killCursors": "items", "cursors": [held]})
        donor = await trial.leader_of("shard0")

        async def is_deleted() -> bool:
            left = [
                node.member.engine.collection(DB, "items").count  # type: ignore[union-attr]
                for node in trial.groups["shard0"]
            ]
            tasks = donor.member.sharding.tasks(f"{DB}.items")
            return left == [ITEMS - ITEMS // 2] * 3 and not tasks

        await trial.until("the range is deleted", is_deleted)
        with pytest.raises(MongoError) as caught:
            await go_on(*old)
        assert caught.value.code == 175
        assert await go_on(*young) == list(range(ITEMS))

    run(script)


@pytest.mark.long
def test_unreachable_shards_and_config_servers() -> None:
    """Requests succeed where possible, and otherwise fail in time with MongoDB's errors."""

    async def script(trial: Scripted) -> None:
        trial.plan.timeout_seconds = 30  # a cursor waits 15 seconds for its member
        client = trial.router_client().inner
        router = client._address[0]
        far = [node.name for node in trial.groups["shard1"]]
        move: Document = {"moveChunk": f"{DB}.items", "find": {"k": 1}}
        await client.command("admin", {**move, "to": "shard1"})

        async def fails(db: str, command: Document, *codes: int) -> None:
            before = trial.loop.time()
            reply = decode(await client.reply_to(db, {**command, "maxTimeMS": 1000}))
            assert reply.get("writeErrors", [reply])[0]["code"] in codes, reply
            assert trial.loop.time() - before < 2  # of virtual time

        find: Document = {"find": "items", "batchSize": 4, "allowPartialResults": True}
        opened = (await client.command(DB, find))["cursor"]
        assert "partialResultsReturned" not in opened
        for name in far:
            trial.fabric.cut(router, name)
        await fails(DB, {"find": "items", "filter": {"k": 1}}, 50)
        await fails(DB, {"count": "items"}, 50)
        await fails(
            DB, {"update": "items", "updates": [{"q": {"k": 1}, "u": {"$inc": {"n": 1}}}]}, 50
        )
        near = list(range(ITEMS // 2, ITEMS))
        more: Document = {"getMore": opened["id"], "collection": "items"}
        rest = (await client.command(DB, more))["cursor"]
        assert rest["partialResultsReturned"] is True
        seen = [row["k"] for row in [*opened["firstBatch"], *rest["nextBatch"]]]
        assert set(near) <= set(seen)
        find |= {"batchSize": 100, "maxTimeMS": 1000}
        found = (await client.command(DB, find))["cursor"]
        assert (found["partialResultsReturned"], found["id"]) == (True, 0)
        assert [row["k"] for row in found["firstBatch"]] == near
        found = (await client.command(DB, {**find, "filter": {"k": 1}}))["cursor"]
        assert (found["partialResultsReturned"], found["firstBatch"]) == (True, [])
        trial.fabric.heal()
        await trial.until(
            "the shard is back",
            lambda: client.command(DB, {"find": "items", "filter": {"k": 1}, "maxTimeMS": 1000}),
        )

        assert (await client.command(DB, {"count": "plain"}))["n"] == 0  # its shard knows it now
        for node in trial.groups[CONFIG][:2]:
            node.cut_power()
        assert (await client.command(DB, {"count": "items"}))["n"] == ITEMS
        everyone: Document = {"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}
        assert (await client.command(DB, {"update": "items", "updates": [everyone]}))["n"] == ITEMS
        await fails("admin", {**move, "to": "shard0"}, 50, 133)
        assert sorted((await client.command("admin", {"getShardMap": 1}))["map"]) == [
            CONFIG,
            *trial.shards,
        ]
        await fails("admin", {"shardCollection": f"{DB}.other", "key": {"_id": 1}}, 50, 133)
        await fails("fresh", {"create": "c"}, 50, 133)
        # A secondary can report placement too, but cannot confirm that a database is absent.
        await client.command("admin", {"flushRouterConfig": 1})
        assert (await client.command(DB, {"count": "items", "maxTimeMS": 1000}))["n"] == ITEMS
        assert (await client.command(DB, {"count": "never seen", "maxTimeMS": 1000}))["n"] == 0
        await fails("fresh", {"count": "c"}, 50, 133)
        for command in ("listDatabases", "listShards"):
            rows = await client.command("admin", {command: 1, "maxTimeMS": 1500})
            assert len(rows["databases" if command == "listDatabases" else "shards"]) >= 2

    run(script)


@pytest.mark.long
@pytest.mark.parametrize("change", ["movePrimary", "shardCollection"])
def test_no_data_is_assigned_to_a_concurrently_removed_shard(
    monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    def take_out(catalog: Any, _identifier: Any) -> None:
        """Replace the last check, and remove a draining shard at that moment."""
        catalog.write([], [("shards", "shard1")])

    async def script(trial: Scripted) -> None:
        client = trial.router_client().inner
        module = "move_primary" if change == "movePrimary" else "shard_collection"
        monkeypatch.setattr(f"psdb_configsvr.ddl.{module}.check_not_fenced", take_out)
        command: Document = (
            {"movePrimary": DB, "to": "shard1"}
            if change == "movePrimary"
            else {"shardCollection": f"{DB}.fresh", "key": {"_id": "hashed"}}
        )
        with pytest.raises(MongoError) as caught:
            await client.command("admin", command)
        assert caught.value.code == 70
        rows = (await client.command("config", {"find": "databases"}))["cursor"]["firstBatch"]
        assert [row["primary"] for row in rows] == ["shard0"]
        find: Document = {"find": "collections", "filter": {"_id": f"{DB}.fresh"}}
        assert (await client.command("config", find))["cursor"]["firstBatch"] == []

    run(script)


@pytest.mark.long
def test_a_step_down_before_serving_stops_resumed_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    taken_up = server.ConfigServer.on_step_up

    async def never_serve(member: server.ConfigServer) -> None:
        await taken_up(member)
        await asyncio.sleep(1000)

    async def refuse(_change: Coordinator) -> None:
        raise MongoError(6, "a shard is away")

    kind = Kind("endless", "Endless", store.COORDINATORS, (Phase("only", refuse),))

    async def script(trial: Scripted) -> None:
        old = await trial.leader_of(CONFIG)
        await old.run(old.member.cluster.store.ready(store.COORDINATORS))
        old.member.cluster.store.write([(store.COORDINATORS, {"_id": "db.x", "op": kind.name})])
        await old.run(old.member.cluster.store.settled())
        monkeypatch.setattr(server, "COORDINATED", (kind,))
        monkeypatch.setattr(server.ConfigServer, "on_step_up", never_serve)
        old.cut_power()

        def drivers() -> list[SimNode]:
            return [
                one for one in trial.groups[CONFIG] if one.is_on and one.member.coordinators.running
            ]

        async def is_taken_up() -> bool:
            return bool(drivers())

        await trial.until("somebody takes it up", is_taken_up)
        found = drivers()[0]
        for other in [one for one in trial.groups[CONFIG] if one.is_on and one is not found]:
            other.cut_power()

        async def is_ended() -> bool:
            return not drivers()

        await trial.until("it ends with its term", is_ended)

    run(script)
