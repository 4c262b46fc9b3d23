"""Runs cases on a cluster, and records what their clients saw.

One client runs until the chosen message, which the network holds. The other then runs until it has
finished or is waiting. The message is released, both finish, and a new router reads all the data.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from sim.explorer.cases import (
    AFTER,
    BEFORE,
    CHANGE_HELD,
    CURRENT,
    EVERY,
    HELD,
    REQUEST_HELD,
    SERIES,
)
from sim.explorer.contexts import CONTEXTS
from sim.explorer.driver import Failed
from sim.explorer.faults import FAULTS
from sim.explorer.forks import in_fork
from sim.explorer.messages import BYSTANDER
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import Failure, Step, Transaction
from sim.loop import SimulationError

QUIET_SECONDS = 0.15
"""A client is taken to be waiting when the network has been silent for this long."""
HOLD_SECONDS_MAX = 0.7
"""Less than an election timeout, so that a hold is no fault."""
FINISH_SECONDS_MAX = 40
"""More than the lifetime of a transaction whose abort was lost."""


@dataclass
class History:
    """What the clients of one case saw.

    Attributes:
        results: The result of each step of the request, up to the first `Failure`.
        positions: For each of them, the numbers of the change's data steps that may precede it.
        change_failures: The failed steps of the change, by their index.
        contents: The final data.
        held: Describes the held message.
        breakdown: Why the case did not reach its end.
    """

    results: list = field(default_factory=list)
    positions: list = field(default_factory=list)
    change_failures: dict = field(default_factory=dict)
    contents: dict = field(default_factory=dict)
    held: str = ""
    breakdown: str = ""


def run_cases(cluster, cases, share, is_traced):
    """Run cases that have the same opening, and return each numbered case with its history."""
    first, numbers = cases[0], [0]
    if first.moment in HELD:
        numbers = in_fork(_message_numbers, cluster, first)
    cluster.fabric.is_traced = is_traced
    numbered = [[case._replace(message=str(number)) for case in cases] for number in numbers]
    if first.message in SERIES:
        numbered = [chosen for group in numbered if (chosen := list(filter(share.has, group)))]
    return [pair for pairs in _each(_run_from_opening, numbered, cluster) for pair in pairs]


def _each(function, values, *arguments):
    """Call a function for each value on the present state, which only the last call consumes."""
    results = [in_fork(function, *arguments, each) for each in values[:-1]]
    return results + [function(*arguments, last) for last in values[-1:]]


def _message_numbers(cluster, case):
    run = Run(cluster)
    run.perform(run.open(case, None))
    messages = cluster.fabric.messages
    if run.history.breakdown:
        return [len(messages)]  # holds nothing, and so repeats the breakdown for the judge
    if case.message not in SERIES:
        return [int(case.message) % len(messages)]
    return [n for n, each in enumerate(messages) if case.message == EVERY or not each.is_reply]


def _run_from_opening(cluster, cases):
    def finish(case):
        run.perform(run.finish(case))
        return case, run.history

    run = Run(cluster)
    run.perform(run.open(cases[0], int(cases[0].message)))
    return _each(finish, cases)


class Run:
    def __init__(self, cluster):
        self.cluster, self.fabric = cluster, cluster.fabric
        self.history = History()
        self._first = self._message = self._client = None
        self._is_interrupted = False
        self._begun = self._ended = 0  # counts of the change's data steps
        self._unseen = range(0)  # the positions that came and went while the request was held

    def perform(self, work):
        if self.history.breakdown:
            work.close()
            return
        try:
            self.cluster.run(asyncio.wait_for(work, FINISH_SECONDS_MAX))
        except TimeoutError:
            self.history.breakdown = "a client never finishes"
        except Failed as error:
            self.history.breakdown = f"the data cannot be read: {error.failure}"
        except SimulationError as error:
            self.history.breakdown = f"a server fails: {error}"

    async def open(self, case, number):
        """Run the first client until the message with that number, or to its end."""
        for step in REQUESTS[case.request].setup:
            await self.cluster.operator.call(step)
        if case.moment in (BEFORE, REQUEST_HELD):
            work = self._request(case)
        else:
            last, steps = case.changes[-1], list(enumerate(case.change_steps))
            unheld = len(steps) - len(last.steps(case.target)) + last.unheld
            await self._change(case, steps[:unheld])
            work = self._change(case, steps[unheld:])
            self.fabric.counts_log_entries = CONTEXTS[case.context].on_secondary
        held = self.fabric.hold_at(number if case.moment in HELD else None)
        self._first = asyncio.create_task(work)
        await asyncio.wait([held, self._first], return_when=asyncio.FIRST_COMPLETED)
        self.fabric.counts_log_entries = False
        if held.done():
            self._message, self.history.held = held.result(), str(held.result())
            await asyncio.sleep(0.01)  # the messages that were sent in parallel take effect

    async def finish(self, case):
        fault = FAULTS[case.fault]
        if fault.is_early:
            await self._inject(case)
        if case.moment in (AFTER, CHANGE_HELD):
            second = asyncio.create_task(self._request(case))
        else:
            second = asyncio.create_task(self._change(case, enumerate(case.change_steps)))
        if self._message:
            await self._until_waiting(second)
            # A request that has yet to reach its router may get any snapshot that the router knows.
            is_suspended = (
                case.moment == REQUEST_HELD and case.message != "0" and not fault.is_early
            )
            if is_suspended and not self._first.done():
                self._unseen = range(1, self._ended)
            if not fault.is_early:
                await self._inject(case)
            self.fabric.release()
        await asyncio.gather(self._first, second)
        self.fabric.trace("both clients have finished")
        if self._is_interrupted and isinstance(self.history.results[-1], Failure):
            await asyncio.sleep(3)  # a command continues after its client has lost contact
        self.history.contents = await self.cluster.contents(case)

    async def _inject(self, case):
        if self._message:
            self.fabric.trace(f"fault: {case.fault}")
            self._is_interrupted = FAULTS[case.fault].interrupts
            await FAULTS[case.fault].inject(self.cluster, self._message)

    async def _until_waiting(self, task):
        now = self.cluster.loop.time
        began = now()
        while not task.done():
            quiet = max(began, self.fabric.last_sent) + QUIET_SECONDS
            seconds = min(quiet, began + HOLD_SECONDS_MAX) - now()
            if seconds < 0.001:
                return
            await asyncio.wait([task], timeout=seconds)

    async def _request(self, case):
        self._client = self.cluster.driver("client", case.router, case.context)
        self._client.follow(self.cluster.operator)
        for step in case.request_steps:
            earliest = self._ended
            result = await self._client.result_of(step)
            possible = range(earliest, self._begun + 1)
            self.history.positions.append([each for each in possible if each not in self._unseen])
            self.history.results.append(result)
            if isinstance(result, Failure):
                return

    async def _change(self, case, steps):
        is_busy = any(change.is_busy for change in case.changes)
        # A write at every message would conflict with each attempt of a transaction, on any server.
        is_busy &= not any(isinstance(step, Transaction) for step in case.change_steps)
        writer = asyncio.create_task(self._keep_writing(case.target)) if is_busy else None
        for number, step in steps:
            self._begun += not step.is_placement
            result = await self._complete(step)
            if isinstance(result, Failure):
                self.history.change_failures[number] = result
            if not step.is_placement:
                self._ended += 1
                if self._client:
                    self._client.follow(self.cluster.operator)
        if writer:
            writer.cancel()

    async def _complete(self, step):
        """Run a step of the change. An operator repeats a command that a fault has interrupted."""
        result = await self.cluster.operator.result_of(step)
        if (
            isinstance(result, Failure)
            and self._is_interrupted
            and (step.is_ddl or step.is_placement)
        ):
            await asyncio.sleep(3)
            return await self.cluster.operator.result_of(step)
        return result

    async def _keep_writing(self, name):
        """Change a field that the judge ignores, whenever the cluster is active."""
        driver = self.cluster.driver(BYSTANDER, CURRENT)
        update = {
            "q": {BYSTANDER: {"$exists": True}},
            "u": {"$mul": {BYSTANDER: -1}},
            "multi": True,
        }
        while True:
            self.fabric.sent.clear()
            await self.fabric.sent.wait()
            await driver.result_of(Step({"update": name, "updates": [update]}))
