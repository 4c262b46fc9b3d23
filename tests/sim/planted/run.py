"""Plant a fault in a separate process and run the checks that should detect it.

    PYTHONPATH=tests python -m sim.planted.run "no pre-vote"
    PYTHONPATH=tests python -m sim.planted.run --all

Prints the check that detected each fault. The exit code is 1 if a fault went undetected.
"""

from __future__ import annotations

import importlib
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

from _pytest.outcomes import Failed

from sim.planted.fault import Fault
from sim.planted.hook import plant
from sim.planted.table import FAULTS
from support.sources import ROOT

READS_SEEDS_MAX = 250
STORMS_MAX = 400
SIM_SEEDS_MAX = 40
INTERLEAVING_SEEDS_MAX = 300
OPERATIONS_SEEDS_MAX = 200
HOSTS_SEEDS_MAX = 200


def by_scripts(fault: Fault) -> str:
    """Run the fault's script."""
    if not fault.script:
        return ""
    from unit.raft.scripting import check

    try:
        check(
            Path(__file__).parents[2] / "unit/raft/scripts" / f"{fault.script}.txt", rewrite=False
        )
    except AssertionError as error:
        return f"{fault.script}.txt: {type(error).__name__}"
    return ""


def by_storm(fault: Fault) -> str:
    """Run Raft fault schedules until one fails."""
    from unit.raft.storm import Storm

    for seed in range(STORMS_MAX):
        try:
            Storm(seed).run()
        except (AssertionError, KeyError, IndexError) as error:
            return f"storm {seed}: {type(error).__name__} {str(error)[:80]}"
    return ""


def by_sim(fault: Fault) -> str:
    """Run replica set simulations until one fails."""
    from sim.workloads.replica_scenario import run_seed

    for seed in range(SIM_SEEDS_MAX):
        try:
            run_seed(seed)
        except Exception as error:
            return f"simulation {seed}: {type(error).__name__} {str(error)[:80]}"
    return ""


def by_test(fault: Fault) -> str:
    """Run the test of the scenario that the rule prevents."""
    module, name, *arguments = fault.script.split(":")
    test = getattr(importlib.import_module(module), name)
    try:
        test(*arguments)
    except (Exception, Failed) as error:
        return f"{name}: {type(error).__name__} {str(error)[:80]}"
    return ""


def by_transactions(fault: Fault) -> str:
    """Run transaction simulations until one fails."""
    from sim.workloads.ambushed_commits import AmbushedCommits

    for seed in range(SIM_SEEDS_MAX):
        try:
            AmbushedCommits(seed).run()
        except Exception as error:
            return f"seed {seed}: {type(error).__name__} {str(error)[:80]}"
    return ""


def by_interleavings(fault: Fault) -> str:
    """Run the interleaving tester until a seed fails."""
    from sim.interleavings.scenario import InterleavingScenario

    for seed in range(INTERLEAVING_SEEDS_MAX):
        try:
            InterleavingScenario(seed).run()
        except Exception as error:
            return f"seed {seed}: {type(error).__name__} {str(error)[:80]}"
    return ""


def by_operations(fault: Fault) -> str:
    """Run the operations scenario until a seed fails."""
    from sim.operations.scenario import OperationsScenario

    return _first_failure(OperationsScenario, OPERATIONS_SEEDS_MAX)


def by_hosts(fault: Fault) -> str:
    """Run the hosts scenario until a seed fails."""
    from sim.hosts.scenario import HostsScenario

    return _first_failure(HostsScenario, HOSTS_SEEDS_MAX)


def _first_failure(scenario, seeds: int) -> str:
    for seed in range(seeds):
        try:
            scenario(seed).run()
        except Exception as error:
            return f"seed {seed}: {type(error).__name__} {str(error)[:200]}"
    return ""


def by_topologies(fault: Fault) -> str:
    """Run every command in each placement of a collection."""
    from parity.topologies import compare_commands

    return next(iter(compare_commands()[1]), "")[:160]


def by_reads(fault: Fault) -> str:
    """Run the tester of reads until a seed differs from the reference."""
    from parity.reads.tester import compare

    for seed in range(READS_SEEDS_MAX):
        for difference in compare(seed, Counter())[1]:
            return f"seed {seed}: {difference}"
    return ""


FINDERS = {
    "hosts": by_hosts,
    "interleavings": by_interleavings,
    "operations": by_operations,
    "reads": by_reads,
    "scripts": by_scripts,
    "sim": by_sim,
    "storm": by_storm,
    "test": by_test,
    "topologies": by_topologies,
    "transactions": by_transactions,
}


def find(name: str, *finders: str) -> int:
    """Detect one fault in this process, with its own finders unless others are named."""
    fault = next(fault for fault in FAULTS if fault.name == name)
    plant(fault.patches)
    for finder in finders or fault.finders:
        found = FINDERS[finder](fault)
        if found:
            print(f"{name}: {found}", flush=True)
            return 0
    print(f"{name}: NOBODY NOTICED", flush=True)
    return 1


def find_apart(name: str, seconds: float = 900.0, *finders: str) -> tuple[int, str]:
    """Detect one fault in a separate process."""
    env = {**os.environ, "PYTHONPATH": f"{ROOT}/tests:{ROOT}"}
    done = subprocess.run(
        [sys.executable, "-m", "sim.planted.run", name, *finders],
        capture_output=True,
        text=True,
        env=env,
        cwd=ROOT,
        timeout=seconds,
        check=False,
    )
    return done.returncode, done.stdout.strip() or done.stderr.strip()[-400:]


def main(arguments: list[str]) -> int:
    """Plant the faults that the command line selects."""
    if arguments != ["--all"]:
        return find(*arguments)
    missed = 0
    for fault in FAULTS:
        code, text = find_apart(fault.name)
        print(text, flush=True)
        missed += bool(code)
    print(f"{len(FAULTS)} faults, {missed} not noticed")
    return 1 if missed else 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
