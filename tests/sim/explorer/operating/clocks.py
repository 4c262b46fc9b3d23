"""Gives one server a wrong wall clock while an application runs, and then corrects it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import deepcopy
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from psdb.directory.data_directory import DirectoryError
from psdb.recovery import dates
from psdb_world.hybrid_clock import timestamp_to_int
from sim.explorer.dataset import SHARDS, A, B
from sim.explorer.deployments import CONFIG
from sim.explorer.operating.site import SPARE
from sim.explorer.steps import Step

ROLES = "router", CONFIG, A, B, f"{CONFIG}-secondary", f"{A}-secondary"
SKEWS_MS = {"+20m": 1_200_000, "-20m": -1_200_000, "+8h": 28_800_000, "-8h": -28_800_000}
ONSETS = "start", "jump"
IDLE_SECONDS = 12
"""Long enough for each idle primary to log a no-op."""
SEGMENT_BYTES = 4000


class WrongClock(NamedTuple):
    role: str
    skew: str
    onset: str

    @property
    def site(self):
        return 3 if self.role.endswith("secondary") else 1, False

    async def run(self, site, application):
        node, checking = self._node(site), application.checking
        true_ms = site.sets[SPARE][0].machine.clock.now_ms
        _set_log_options(site, segment_bytes=SEGMENT_BYTES)
        ends = [engine.log_end for engine in _engines(site)]
        start, _ = await application.write()
        marks = []
        for skew_ms in (SKEWS_MS[self.skew], 0):
            if self.onset == "start":
                await _restart(node, skew_ms)
                # A member keeps its history from the first snapshot after its start.
                await application.check_data(readConcern={"level": "snapshot"})
            await application.transact(partial(_jump, site, node, skew_ms))
            _, before = await application.write()
            state = deepcopy(application.expected)
            await asyncio.sleep(IDLE_SECONDS)
            date_ms = true_ms()
            await asyncio.sleep(IDLE_SECONDS)
            after, _ = await application.write()
            marks.append((before, date_ms, after))
            async with checking("a snapshot"):
                concern = {"level": "snapshot", "atClusterTime": before}
                await application.check_data(expected=state, readConcern=concern)
                await application.check_data(readConcern={"level": "snapshot"})
            async with checking("the status"):
                reply = await site.admin(psdbHealth=1, check=True)
                named = {row["member"].partition(":")[0] for row in reply["findings"]}
                assert reply["writable"]
                assert named <= ({node.name} if skew_ms else set()), reply["findings"]
                assert named or abs(skew_ms) < SKEWS_MS["+8h"]
            async with checking("the cluster time"):
                assert self.role in site.sets or after.time <= true_ms() / 1000
        async with checking("the status of an undecided transaction"):
            await _check_undecided(site, application)
        async with checking("a restore"):
            await _check_restores(site, ends, start, marks, may_refuse=self.role in site.sets)
        await application.check_stream()
        async with checking("the size of the log"):
            await _check_log_sizes(site)
        await application.check_data()

    def _node(self, site):
        name, _, secondary = self.role.partition("-")
        return site.sets[name][bool(secondary)] if name in site.sets else site.router


async def _restart(node, skew_ms):
    await node.stop()
    node.machine.clock.skew_ms = skew_ms
    await node.start()
    await asyncio.sleep(3)


async def _jump(site, node, skew_ms):
    """Set the clock, and let the config server write, which the application never makes it do."""
    node.machine.clock.skew_ms = skew_ms
    await site.catalog("shards")  # a retryable read replaces a connection that a restart has closed
    await site.admin(enableSharding=f"at{abs(skew_ms)}")


async def _check_undecided(site, application):
    """Its age must not be taken from the cluster time, which may now be ahead of every clock."""
    commit = asyncio.ensure_future(application.transact(partial(asyncio.sleep, 0)))
    await site.until_prepared(B)
    site.fabric.cut(site.primary(A).name, site.primary(B).name)
    await asyncio.sleep(IDLE_SECONDS)
    reply = await site.admin(psdbHealth=1)
    site.fabric.heal()
    await commit
    assert "undecidedTransaction" in {row["kind"] for row in reply["findings"]}


def _engines(site):
    return [site.primary(name).member.engine for name in (CONFIG, *SHARDS)]


def _set_log_options(site, **options):
    for name in (CONFIG, *SHARDS):
        for node in site.sets[name]:
            journal = node.member.engine.journal
            node.store_options = replace(node.store_options, **options)
            journal.options = replace(journal.options, **options)
            journal._segment_bytes = journal.options.segment_limit_bytes


async def _check_restores(site, ends, start, marks, *, may_refuse):
    """A restore to a true date must cut the logs between the writes around it."""
    logs = []
    for engine, end in zip(_engines(site), ends, strict=True):
        logs.append(lines := [])
        while end + len(lines) < engine.log_end:
            lines += await engine.log_reader.read_lines(end + len(lines), 1000)
    for before, date_ms, after in marks:
        with suppress(*[DirectoryError] * may_refuse):
            cut = dates.cluster_time(date_ms, logs, timestamp_to_int(start), 1 << 63)
            assert timestamp_to_int(before) < cut, "it omits an earlier write"
            assert cut <= timestamp_to_int(after), "it replays a later write"


async def _check_log_sizes(site):
    _set_log_options(site, oplog_bytes=SEGMENT_BYTES)
    filler = Step({"insert": "filler", "documents": [{"text": "x" * SEGMENT_BYTES}]}, "admin")
    for name in (CONFIG, *SHARDS):
        driver = site.direct(name)
        for step in (*[filler] * 10, Step({"fsync": 1}, "admin")):
            await driver.call(step)
        size = site.primary(name).member.engine.journal.size_bytes
        assert size < 5 * SEGMENT_BYTES, f"{name} has {size} bytes"
