"""Run seeds of a simulation scenario from the command line.

    make replay ARGS="power-cut --seed 36 --log"
    make replay ARGS="sharded --first 1000 --count 100"

Prints one line per seed and the totals. The exit code is 1 if a seed failed.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from sim.hosts import scenario as hosts
from sim.interleavings.scenario import InterleavingScenario
from sim.loop import START_SECONDS
from sim.operations import scenario as operations
from sim.workloads import replica_scenario, resharding, sharded
from sim.workloads.ambushed_commits import AmbushedCommits
from sim.workloads.scenario import Scenario
from sim.workloads.stream_consumers import StreamScenario
from sim.workloads.transaction_workload import TransactionScenario
from sim.workloads.trial import Trial

Counters = dict[str, Callable[[Any], float]]
"""Functions that read a count from the result of one seed, by the name of the count."""

COMMON: Counters = {
    "operations": lambda result: result.operations,
    "virtual seconds": lambda result: result.virtual_seconds,
}
UNANSWERED: Counters = {"requests without an answer": lambda result: result.unknown}
FAULTS: Counters = {"faults": lambda result: sum(result.faults.values())}
MIGRATIONS: Counters = {"chunks moved": lambda result: result.changes.get("moveChunk", 0)}
POWER_CUT: Counters = {
    **UNANSWERED,
    "power cuts": lambda result: result.power_cuts,
    "retries": lambda result: result.retries,
    "steps": lambda result: result.steps,
}
REPLICA_SET: Counters = {
    **UNANSWERED,
    **FAULTS,
    "elections": lambda result: result.elections,
    "entries committed": lambda result: result.committed,
    "snapshots installed": lambda result: result.snapshots,
}
SHARDED: Counters = {
    **UNANSWERED,
    **FAULTS,
    **MIGRATIONS,
    "databases moved": lambda result: result.changes.get("movePrimary", 0),
    "scans": lambda result: result.scans,
}
OPERATIONS: Counters = {**SHARDED, "commands accepted": lambda result: sum(result.changes.values())}
HOSTS: Counters = {**FAULTS, "remedies": lambda result: result.remedies.total()}
STREAMS: Counters = {**FAULTS, **MIGRATIONS, "events": lambda result: result.events}
RESHARDINGS: Counters = {
    **SHARDED,
    "reshardings answered": lambda result: sum(
        result.changes.get(kind, 0) for kind in resharding.KINDS
    ),
}


@dataclass(frozen=True)
class Replayable:
    """A scenario that the command can run.

    Attributes:
        create: Creates the trial for a seed. Takes `keep_log`, and `seconds` if that is set.
        counters: The counts to report in addition to `COMMON`.
        seconds: The default duration of the fault phase in virtual seconds, or None if the seed
            determines it.

    """

    create: Callable[..., Trial]
    counters: Counters
    seconds: float | None = None

    def totals(self, results: list[Any]) -> dict[str, int]:
        counters = sorted((COMMON | self.counters).items())
        return {name: round(sum(map(count, results))) for name, count in counters}


SCENARIOS = {
    "hosts": Replayable(hosts.HostsScenario, HOSTS, hosts.SECONDS),
    "interleavings": Replayable(InterleavingScenario, {}),
    "operations": Replayable(operations.OperationsScenario, OPERATIONS, operations.SECONDS),
    "power-cut": Replayable(Scenario, POWER_CUT),
    "replica-sets": Replayable(
        replica_scenario.ReplicaScenario, REPLICA_SET, replica_scenario.SECONDS
    ),
    "reshardings": Replayable(resharding.scenario, RESHARDINGS, sharded.SECONDS),
    "sharded": Replayable(sharded.ShardedScenario, SHARDED, sharded.SECONDS),
    "sharded-transactions": Replayable(AmbushedCommits, SHARDED, sharded.SECONDS),
    "streams": Replayable(StreamScenario, STREAMS, sharded.SECONDS),
    "transactions": Replayable(TransactionScenario, REPLICA_SET, 30.0),
}


def print_log(trial: Trial) -> None:
    """Print the plan, then the injected faults and all server logs in time order."""
    print(trial.plan)
    events = list(trial.happened)
    for node in trial.nodes:
        for line in node.machine.log.lines:
            moment, _, text = line.partition(" ")
            events.append((float(moment), text))
    for moment, text in sorted(events):
        print(f"{moment - START_SECONDS:12.6f} {text}")


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sim.replay", description=__doc__.partition("\n")[0])
    parser.add_argument("scenario", choices=SCENARIOS)
    parser.add_argument("--seed", type=int, help="run only this seed")
    parser.add_argument("--first", type=int, default=0, help="first seed (default: 0)")
    parser.add_argument("--count", type=int, default=20, help="number of seeds (default: 20)")
    parser.add_argument("--seconds", type=float, help="virtual seconds of fault injection")
    parser.add_argument("--log", action="store_true", help="print the faults and the server logs")
    parser.add_argument("--json", action="store_true", help="print only failures and totals")
    options = parser.parse_args(arguments)
    if options.seconds is not None and SCENARIOS[options.scenario].seconds is None:
        parser.error(f"--seconds does not apply to {options.scenario}: the seed sets the duration")
    if options.seed is not None:
        options.first, options.count = options.seed, 1
    return options


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    scenario = SCENARIOS[options.scenario]
    seconds = scenario.seconds if options.seconds is None else options.seconds
    duration = {} if seconds is None else {"seconds": seconds}
    results: list[Any] = []
    failures: dict[str, str] = {}
    for seed in range(options.first, options.first + options.count):
        started = time.perf_counter()
        trial = scenario.create(seed, keep_log=options.log, **duration)
        try:
            result = trial.run()
        except Exception as error:
            failures[str(seed)] = f"{type(error).__name__}: {error}"
            outcome = f"FAILED {failures[str(seed)]}"
            if options.log:
                traceback.print_exc(file=sys.stdout)
        else:
            results.append(result)
            counts = ", ".join(f"{n} {name}" for name, n in scenario.totals([result]).items())
            outcome = f"{counts}; trace {result.trace}"
        if options.log:
            print_log(trial)
        if not options.json:
            print(f"seed {seed} ({time.perf_counter() - started:.1f} s): {outcome}", flush=True)
    totals = {"seeds": len(results), **scenario.totals(results)}
    print(json.dumps({"failures": failures, "totals": totals} if options.json else totals))
    return 1 if failures else 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
