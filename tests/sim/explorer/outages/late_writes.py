"""Writes after a catalog change has answered during an outage, and lets that change finish."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from sim.explorer.cases import CURRENT, NEW, STALE
from sim.explorer.dataset import MAIN, insert
from sim.explorer.outages.requests import run_change
from sim.explorer.steps import Failure, Step

PATIENCE = {"patient": {}, "impatient": {"maxTimeMS": 2000}}
ANSWER_SECONDS = 85
"""Longer than a router repeats a catalog change."""
FINISH_SECONDS = 25
WRITES = {41: (STALE, 3), 42: (STALE, 19), 43: (CURRENT, 3), 44: (CURRENT, 19)}
"""The router and the shard key of each `_id`."""


class LateWrites(NamedTuple):
    change: str
    patience: str
    layout: str
    part: str
    outage: str

    @property
    def site(self):
        return self.layout, "open"

    @property
    def opening(self):
        return self

    async def run(self, site):
        """Return what is wrong, or ""."""
        restore = site.fail(self.part, self.outage)
        change = asyncio.ensure_future(run_change(site, self.change, **PATIENCE[self.patience]))
        if not (await asyncio.wait([change], timeout=ANSWER_SECONDS))[0]:
            await restore()
            is_done = (await asyncio.wait([change], timeout=ANSWER_SECONDS))[0]
            return "" if is_done else "the change never ends"
        writes = {key: asyncio.ensure_future(_write(site, key)) for key in WRITES}
        await asyncio.sleep(2)
        await restore()
        if (await asyncio.wait(writes.values(), timeout=ANSWER_SECONDS))[1]:
            return "a write never ends"
        await asyncio.sleep(FINISH_SECONDS)
        reader, found = site.driver("inspector", NEW), set()
        for name in (MAIN, "renamed"):
            found |= {row["_id"] for row in (await reader.call(Step({"find": name})))["rows"]}
        lost = [key for key, task in writes.items() if task.result() and key not in found]
        return f"acknowledged writes are lost: {lost}, after {change.result()}" if lost else ""


async def _write(site, identifier):
    """Insert a document, and return whether that was acknowledged."""
    router, key = WRITES[identifier]
    driver = site.driver(f"writer-{identifier}", router)
    return not isinstance(await driver.result_of(insert(MAIN, [key], _id=identifier)), Failure)


def run_late_writes(site, cases, is_traced=False):
    (case,) = cases
    site.fabric.is_traced = is_traced
    return [site.run(case.run(site))]
