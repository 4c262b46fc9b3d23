"""Interrupts a procedure, and then uses the cluster until whatever it has left behind shows."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from sim.explorer.cases import NEW, STALE
from sim.explorer.dataset import MAIN, OTHER, SHARDS, document, index, insert, shard
from sim.explorer.driver import Failed
from sim.explorer.messages import set_of
from sim.explorer.operating.application import check_rows
from sim.explorer.operating.procedures import BROUGHT_DB, PROCEDURES
from sim.explorer.operating.site import SETTING
from sim.explorer.steps import DB, Step, placement

NO_RESTART = "none"
RECOVERY_SECONDS = 5


class Aftermath(NamedTuple):
    """A procedure, during which one replica set restarts at the message with a given number."""

    procedure: str
    restarted: str = NO_RESTART
    message: str = "0"

    @property
    def site(self):
        """Secondaries are costly, and a set of one member has a restart instead of a failover."""
        return 2 if self.restarted == NO_RESTART else 1, PROCEDURES[self.procedure].has_one_shard

    async def interruptions(self, site, application):
        """Return a case for each message of the procedure, and each set that takes part in it.

        A set is restarted at each message that it sends or receives, and at the next one. From
        then on it knows nothing new, so further restarts would find it in the same state.
        """
        await _begin(site, application)
        site.fabric.hold_at(None)
        await PROCEDURES[self.procedure].run(site)
        cases, previous = [], set()
        for message in site.fabric.messages:
            if message.command not in _READS:
                ends = {set_of(message.caller), set_of(message.callee)} & site.sets.keys()
                number = str(message.number)
                cases += [
                    Aftermath(self.procedure, name, number) for name in sorted(ends | previous)
                ]
                previous = ends
        return cases

    async def run(self, site, application):
        procedure, checking = PROCEDURES[self.procedure], application.checking
        reader, cursor = await _begin(site, application)
        async with checking("the procedure"):
            await self._interrupt(site, procedure)
        if not procedure.keeps_data:
            await application.start()
        if procedure.keeps_cursors and self.restarted == NO_RESTART:
            async with checking("an open cursor"):
                rows = await _rest(reader, cursor)
                check_rows(MAIN, rows, application.expected[MAIN])
        await reader.command(DB, {"killCursors": MAIN, "cursors": [cursor["id"]]})
        removed = {*SHARDS} - {row["_id"] for row in await site.catalog("shards")}
        for name in sorted(removed):
            for node in site.sets[name]:
                node.cut_power()
        async with checking("a read from a secondary"):
            await _check_secondaries(site, application)
        async with checking("a stale router"):
            await application.check_data(site.driver("inspector", STALE, "plain"))
        async with checking("the settings"):
            await _check_settings(site)
        if procedure.removes_shard:
            await application.check_stream(may_lose_history=True)
            await application.watch()
        async with checking("the moved chunks"):
            await application.write()
            await _move_chunks_everywhere(site, application)
        await application.check_stream()
        async with checking("the moved database"):
            await _move_database_everywhere(site, application)
        async with checking("the metadata"):
            check = Step({"checkMetadataConsistency": 1, "checkIndexes": True})
            rows = (await site.operator.call(check))["rows"]
            assert not rows, rows

    async def _interrupt(self, site, procedure):
        held = site.fabric.hold_at(None if self.restarted == NO_RESTART else int(self.message))
        task = asyncio.create_task(procedure.run(site))
        await asyncio.wait([held, task], return_when=asyncio.FIRST_COMPLETED)
        if not held.done():
            site.fabric.release()
            await task
            return
        (node,) = site.sets[self.restarted]
        node.cut_power()
        site.fabric.release()
        await node.start()
        try:
            await task
        except Failed:
            await asyncio.sleep(RECOVERY_SECONDS)
            if procedure.is_repeated:
                await procedure.run(site)
        await asyncio.sleep(1)


_READS = (
    "buildInfo",
    "find",
    "getMore",
    "isMaster",
    "shardingState",
    "_configsvrGetDatabase",
    "_configsvrGetRouting",
    "_configsvrGetShards",
    "_shardsvrCheckReachable",
    "_shardsvrDescribePart",
)
"""A restart at one of these is the same as a restart at the next message."""


async def _begin(site, application):
    await application.check_data(site.driver("inspector", STALE))
    reader = site.connect("reader", NEW)
    return reader, (await reader.command(DB, {"find": MAIN, "batchSize": 1}))["cursor"]


async def _rest(reader, cursor):
    rows = cursor["firstBatch"]
    while cursor["id"]:
        cursor = (await reader.command(DB, {"getMore": cursor["id"], "collection": MAIN}))["cursor"]
        rows += cursor["nextBatch"]
    return rows


async def _check_secondaries(site, application):
    driver = site.driver("inspector", NEW, "secondary")
    driver.follow(site.operator)
    await application.check_data(driver)
    if await site.catalog("databases", _id=BROUGHT_DB):
        assert (await driver.call(Step({"find": MAIN}, BROUGHT_DB)))["rows"] == [{"_id": 0}]


async def _check_settings(site):
    async def value(driver):
        (row,) = (await driver.call(placement(getClusterParameter=SETTING)))["clusterParameters"]
        return row["preAndPostImages"]

    for name in await site.shards():
        assert await value(site.direct(name)) == await value(site.operator), name


async def _move_chunks_everywhere(site, application):
    for name in (MAIN, OTHER):
        if not await site.catalog("collections", _id=f"{DB}.{name}"):
            await site.operator.call(index(name, "k"))
            await site.operator.call(shard(name))
    for name in reversed(await site.shards()):
        await site.move_data(name)
        await application.check_data()
        await application.write()


async def _move_database_everywhere(site, application):
    """Each shard also has a collection from a client that bypasses the routers."""
    for name in await site.shards():
        await site.direct(name).call(insert(f"on-{name}", [1]))
        await site.admin(movePrimary=DB, to=name)
        application.expected[f"on-{name}"] = {1: document(1)}
    await application.check_data()
