"""Runs a request during an outage, and asks whether it had to wait or fail."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from psdb_base.errors import Code, MongoError, code_name
from sim.explorer.cases import STALE
from sim.explorer.changes import CHANGES
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import MAIN, A, B, C
from sim.explorer.deployments import CONFIG
from sim.explorer.driver import RETRYABLE_CODES, TRANSIENT
from sim.explorer.forks import in_fork
from sim.explorer.outages import exceptions
from sim.explorer.outages.needs import CACHED, PREPARED, needs_of
from sim.explorer.outages.site import EMPTY, EXPIRED, PLACEMENTS, SECURED, THIRD_DB
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import Failure, Step, Transaction, placement

PARTS = A, B, C, CONFIG
SLACK_SECONDS = 2.0
"""How much longer than without the outage a request may take."""
SILENCE_SECONDS = 12.0
"""The slack of a request that needs a set whose failure has yet to be noticed."""
GIVE_UP_SECONDS = 20.0
OUTAGE_CODES = RETRYABLE_CODES | {
    Code.FAILED_TO_SATISFY_READ_PREFERENCE,
    Code.CONFLICTING_OPERATION_IN_PROGRESS,
}
WAITING = "no answer"


class Outage(NamedTuple):
    """One request during one outage.

    Attributes:
        layout: A key of `PLACEMENTS`.
        part: The set that fails.
        stalled: The change that is under way meanwhile, and may be waiting for that set. A `commit`
            is prepared before the outage, and has `C` as its coordinator.
    """

    request: str
    context: str
    layout: str
    part: str
    outage: str
    stalled: str = "none"
    security: str = "open"
    cache: str = "warm"

    @property
    def site(self):
        return self.layout, self.security

    @property
    def opening(self):
        """What determines the run up to the request. Equal openings run once."""
        return *self[2:], repr(REQUESTS[self.request].setup)

    @property
    def steps(self):
        return REQUESTS[self.request].steps

    @property
    def request_steps(self):
        return CONTEXTS[self.context].steps_of(REQUESTS[self.request])

    @property
    def slack(self):
        """How much the outage may delay the request, or None if it may stop it."""
        needs, context = needs_of(self.request_steps, self.layout), CONTEXTS[self.context]
        if any(row(self, needs) for row in exceptions.ROWS):
            return None
        is_ordered = context.level or context.transaction or needs.written or needs.redefined
        if self.stalled == "commit" and needs.meets_prepared and is_ordered:
            return None
        if self.part in needs.shards:
            return None
        is_expired = self.security == SECURED and self.cache == EXPIRED
        has_new_router = self.cache == EMPTY or any(step.elsewhere for step in self.steps)
        is_uncached = has_new_router or not needs.used <= CACHED
        if self.part == CONFIG and self.outage == "stopped" and (is_uncached or is_expired):
            return None
        return SILENCE_SECONDS if self.part == CONFIG else SLACK_SECONDS


def run_requests(site, cases, is_traced=False):
    """Run cases that have the same opening, and return what is wrong with each, or ""."""
    return [_judge(*row) for row in outcomes(site, cases, is_traced)]


def outcomes(site, cases, is_traced=False):
    """Return each case with its `_outcome` before the outage and during it."""
    first = cases[0]
    clients = site.run(_prepare(site, first))
    expected = [in_fork(_outcome, site, case, clients) for case in cases]
    site.fabric.is_traced = is_traced
    site.run(_begin_outage(site, first))
    return [
        (case, undisturbed, in_fork(_outcome, site, case, clients))
        for case, undisturbed in zip(cases, expected, strict=True)
    ]


async def _prepare(site, case):
    """Return a client for each context, which has connected and logged in."""
    for step in REQUESTS[case.request].setup:
        await site.operator.call(step)
    clients = {name: site.driver(f"client-{name}", STALE, name) for name in CONTEXTS}
    for client in clients.values():
        client.follow(site.operator)
        await client.call(placement(ping=1))
    return clients


async def _begin_outage(site, case):
    if case.stalled == "commit":
        steps = (
            Step({"insert": "notes", "documents": [{"_id": 1}]}, THIRD_DB),
            Step({"insert": MAIN, "documents": [PREPARED]}),
        )
        site.pending = asyncio.ensure_future(site.operator.result_of(Transaction(steps)))
        await site.until_prepared(B if PLACEMENTS[case.layout] else A)
    site.fail(case.part, case.outage)
    if case.stalled not in ("none", "commit"):
        site.pending = asyncio.ensure_future(run_change(site, case.stalled))
    await asyncio.sleep(0.5)
    await site.age_cache(STALE, case.cache)


async def run_change(site, name, **options):
    """Run a change up to its first catalog change that is neither an index nor an insert."""
    for step in CHANGES[name].steps(MAIN):
        if step.name in ("createIndexes", "insert"):
            await site.operator.result_of(step)
        else:
            return await site.operator.result_of(Step(step.command | options, step.db))
    return None


def _outcome(site, case, clients):
    """Return the results of a request's steps up to the first failure, and their duration."""

    async def run():
        client, results = clients[case.context], []
        if case.cache == EMPTY:  # a driver's monitor notices the restart
            client = site.driver("client", STALE, case.context)
        client.follow(site.operator)
        try:
            async with asyncio.timeout(GIVE_UP_SECONDS):
                for step in case.request_steps:
                    results.append(await client.result_of(step))
                    if isinstance(results[-1], Failure):
                        break
        except TimeoutError:
            results.append(WAITING)
        except MongoError as error:
            results.append(Failure(error.code, "saslStart", error.message))
        return results

    began = site.loop.time()
    return site.run(run()), site.loop.time() - began


def _judge(case, undisturbed, disturbed):
    (expected, usual_seconds), (results, seconds), slack = undisturbed, disturbed, case.slack
    last = results[-1]
    if isinstance(expected[-1], Failure) and case.part == CONFIG:
        slack = None  # a router confirms its own refusal with the config servers
    if slack is not None and seconds > usual_seconds + slack:
        return f"it waits: {seconds:.1f} s, and then {last}"
    if results == expected or last == WAITING:
        return ""
    is_outage = isinstance(last, Failure) and (
        last.code in OUTAGE_CODES or TRANSIENT in last.labels
    )
    if case.stalled not in ("none", "commit") and not is_outage:
        return ""  # the change may have taken effect, and the other suites judge such results
    if not isinstance(last, Failure):
        return f"wrong result: {results}, expected {expected}"
    if slack is None and is_outage:
        return ""
    return f"{last.command} fails with {code_name(last.code)} ({last.code}): {last.message}"
