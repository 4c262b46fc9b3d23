"""The judge: one unsharded member, which runs the request before or after the change.

A request or a change can have several steps. The judge runs every order of them that agrees with
what had finished before what began. The results and the final data must equal one of those runs,
apart from the rows of `exceptions`.
"""

from __future__ import annotations

from itertools import product
from typing import NamedTuple

from psdb_base.errors import Code, code_name
from sim.explorer import exceptions
from sim.explorer.cases import AFTER, BEFORE, CURRENT, HELD, NEW
from sim.explorer.contexts import CONTEXTS
from sim.explorer.deployments import SingleMember
from sim.explorer.driver import NETWORK_ERROR
from sim.explorer.faults import FAULTS
from sim.explorer.forks import Template
from sim.explorer.requests import REQUESTS
from sim.explorer.schedule import History
from sim.explorer.steps import Failure, Transaction


class Finding(NamedTuple):
    symptom: str
    detail: str


class Judge:
    """Judges histories, and remembers its serial runs.

    Args:
        history_of: Returns the history of another case on the cluster.
    """

    def __init__(self, history_of):
        self._history_of = history_of
        self._member = Template(SingleMember)
        self._runs = {}

    def close(self):
        self._member.close()

    def finding(self, case, history):
        """Return what is wrong with a history, or None."""
        if history.breakdown:
            return Finding(history.breakdown.partition(":")[0], history.breakdown)
        return self._check_change(case, history) or self._check_request(case, history)

    def _check_request(self, case, history):
        steps, results, positions = case.request_steps, history.results, history.positions
        runs = self._serial_runs(case, positions)
        if any(run.results == results and run.contents == history.contents for run in runs):
            return None
        mixed = [
            number
            for number, possible in enumerate(positions)
            if len(possible) > 1 and exceptions.permits_mixture(case, steps[number])
        ]
        is_partial = any(steps[number].writes for number in mixed)
        last, step = results[-1], steps[len(results) - 1]
        if isinstance(last, Failure) and all(run.results[-1] != last for run in runs):
            results, without = results[:-1], self._serial_runs(case, positions[:-1])
            if self._is_refusal(case, last):
                runs = without
            elif not exceptions.permits_error(case, step, last):
                return Finding(f"{last.command} fails with {_name_of(last)}", last.message)
            elif isinstance(step, Transaction):
                runs, is_partial = without, False
            else:
                runs, is_partial = runs + without, is_partial or not step.is_atomic
        if exceptions.pipeline_across_drop(case):
            return None
        for number, result in enumerate(results):
            expected = [run.results[number] for run in runs]
            if wrong := _mismatch(result, expected, number in mixed):
                return Finding("wrong result", f"step {number}, {steps[number].name}: {wrong}")
            if number not in mixed:
                runs = [run for run in runs if run.results[number] == result]
        wrong = _mismatch(history.contents, [run.contents for run in runs], is_partial)
        return Finding("wrong data", wrong) if wrong else None

    def _is_refusal(self, case, failure):
        """Return whether sharding forbids the request, as a new router confirms."""
        refusals = REQUESTS[case.request].refusals
        if failure.command == "commitTransaction":  # it creates a collection, and spans shards
            refusals = (Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION,)
            if failure.code in refusals and exceptions.meets_dropped_collection(case):
                return True
        return failure.code in refusals and any(
            each.results[-1:] == [failure] for each in self._undisturbed(case)
        )

    def _check_change(self, case, history):
        """A step of the change may fail only if the request has made it impossible."""
        for number, failure in history.change_failures.items():
            step = case.change_steps[number]
            if exceptions.permits_error(case, step, failure):
                return None  # the later steps depend on this one
            if FAULTS[case.fault].interrupts and failure.code == REPEATED.get(step.name):
                continue
            if not step.is_placement:
                runs = self._serial_runs(case, history.positions)
                if any(failure in run.change_failures.values() for run in runs):
                    continue
            elif self._may_prevent_placement(case) and any(
                each.change_failures for each in self._undisturbed(case)
            ):
                return None
            return Finding(
                f"the change's {failure.command} fails with {_name_of(failure)}", failure.message
            )
        return None

    def _may_prevent_placement(self, case):
        request = REQUESTS[case.request]
        is_earlier = case.moment != AFTER and any(step.writes for step in request.steps)
        return request.setup or is_earlier

    def _undisturbed(self, case):
        """Yield the histories on a new router, without concurrency or faults."""
        serial = case._replace(router=NEW, fault="none", message="0")
        for moment in (BEFORE, AFTER) if case.moment in HELD else (case.moment,):
            yield self._history_of(serial._replace(moment=moment))

    def _serial_runs(self, case, positions):
        if CONTEXTS[case.context].transaction is None:
            case = case._replace(context="plain")
        runs, change = [], repr(case.data_steps)
        for order in product(*positions):
            if list(order) == sorted(order):
                key = case.request, case.context, change, order, case.may_change_definitions
                if key not in self._runs:
                    self._runs[key] = self._member.call(_run_serially, case, order)
                runs.append(self._runs[key])
        return runs


REPEATED = {"renameCollection": Code.NAMESPACE_NOT_FOUND, "removeShard": Code.SHARD_NOT_FOUND}
"""The errors of commands that an operator repeats although they have succeeded."""


def _run_serially(member, case, order):
    """Run each step of the request after as many data steps of the change as `order` says."""
    history, client = History(), member.driver("client", CURRENT, case.context)
    pending = list(enumerate(case.data_steps))

    async def change_until(position):
        while pending and pending[0][0] < position:
            number, step = pending.pop(0)
            if isinstance(result := await member.operator.result_of(step), Failure):
                history.change_failures[number] = result

    async def run():
        for step in REQUESTS[case.request].setup:
            await member.operator.call(step)
        client.follow(member.operator)
        for step, position in zip(case.request_steps, order, strict=False):
            await change_until(position)
            history.results.append(await client.result_of(step))
        await change_until(len(case.data_steps))
        history.contents = await member.contents(case)

    member.run(run())
    return history


def _mismatch(found, expected, may_mix):
    """Describe how a result differs from the closest expected one, unless it is acceptable."""
    if found in expected:
        return ""
    successes = [each for each in expected if not isinstance(each, Failure)]
    if isinstance(found, Failure) or not successes:
        return f"{found}, expected {expected[0]}"
    names = sorted({name for each in (found, *successes) for name in each})
    if may_mix:
        wrong = [name for name in names if not _is_among(found, successes, name)]
    else:
        differences = [
            [name for name in names if found.get(name) != each.get(name)] for each in successes
        ]
        wrong = min(differences, key=len)
    lines = [
        f"{name} is {found.get(name)}, expected "
        + " or ".join(dict.fromkeys(str(each.get(name)) for each in successes))
        for name in wrong[:2]
    ]
    return "; ".join(lines) + (f"; and {len(wrong) - 2} more" if len(wrong) > 2 else "")


def _is_among(found, expected, name):
    value = found.get(name)
    if isinstance(value, int | float):  # a total over documents
        totals = [each.get(name, 0) for each in expected]
        return min(totals) <= value <= max(totals)
    return any(each.get(name) == value for each in expected)


def _name_of(failure):
    if failure.code == NETWORK_ERROR:
        return "a network error"
    return f"{code_name(failure.code)} ({failure.code})"
