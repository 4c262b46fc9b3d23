"""The soak test runner: runs every randomized suite at full size, in resumable chunks.

    make soak                                          all parts, up to their goals
    .venv/bin/python tests/soak.py --only power-cut --count 500
    .venv/bin/python tests/soak.py --minutes 30

The remaining work is saved in `.cache/soak.json`, so an interrupted run resumes where it stopped.
Cumulative totals are kept in `.cache/soak-totals.md`, and each chunk starts after them, so
no chunk repeats an earlier one.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
STATE = ROOT / ".cache" / "soak.json"
REPORT = ROOT / ".cache" / "soak-totals.md"
_TOTALS = re.compile(r"<!-- soak-totals (.*?) -->", re.DOTALL)
POINTS_PER_RUN = 25


@dataclass
class Outcome:
    """The result of one chunk: counts for the totals, and failures."""

    counts: dict[str, int]
    failures: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Part:
    """One randomized suite.

    Attributes:
        unit: The name of the counted unit in the report.
        goal: The number of units in a full soak.
        chunk: The number of units between two saves of the state.
        run: Runs `count` units, starting with number `first`.
    """

    unit: str
    goal: int
    chunk: int
    run: Callable[[int, int], Outcome]


def python(*arguments: str, **env: str) -> subprocess.CompletedProcess[str]:
    """Run Python in the project directory with additional environment variables."""
    paths = str(ROOT / "tests")
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=ROOT,
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONPATH": paths, "PSDB_RANDOM": "1", "PSDB_WHOLE": "1", **env},
    )


def pytest(unit: str, count: int, *arguments: str, **env: str) -> Outcome:
    """Run pytest as one chunk. A failing chunk counts as a single failure."""
    done = python("-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments, **env)
    if done.returncode == 0:
        return Outcome({unit: count})
    setting = " ".join(f"{name}={value}" for name, value in env.items())
    tail = "\n".join(done.stdout.splitlines()[-15:])
    return Outcome({unit: count}, [f"{setting} pytest {' '.join(arguments)}\n{tail}"])


def replayed(scenario: str, first: int, count: int) -> Outcome:
    """Run seeds of a simulation scenario through `sim.replay`."""
    done = python("-m", "sim.replay", scenario, f"--first={first}", f"--count={count}", "--json")
    if done.returncode not in {0, 1}:
        return Outcome({}, [f"{scenario} --first {first}: {done.stderr[-2000:]}"])
    report = json.loads(done.stdout.splitlines()[-1])
    failures = [
        f'make replay ARGS="{scenario} --seed {seed} --log"\n{text}'
        for seed, text in report["failures"].items()
    ]
    counts: dict[str, int] = report["totals"]
    counts["seeds"] += len(failures)
    return Outcome(counts, failures)


def changes(first: int, count: int) -> Outcome:
    """Run concurrent DDL from sixteen clients on the same names, on a router and on a member."""
    return pytest(
        "seconds",
        2 * count,
        "tests/integration/commands/test_ddl_stress.py",
        PSDB_CHANGES_SECONDS=str(count),
        PSDB_CHANGES_SEED=str(first + 1),
    )


def crash_points(first: int, count: int) -> Outcome:
    """Simulate power failures at random points of random storage workloads."""
    return pytest(
        "crash points",
        count,
        "tests/unit/store/test_crash.py",
        PSDB_CRASH_POINTS=str(count),
        PSDB_CRASH_FIRST=str(-(-first // POINTS_PER_RUN)),
    )


def kill_rounds(first: int, count: int) -> Outcome:
    """Kill a server during a stream of acknowledged inserts."""
    return pytest(
        "rounds",
        count,
        "tests/e2e/faults/test_kill.py",
        PSDB_KILL_ROUNDS=str(count),
        PSDB_SEED=str(first),
    )


def failovers(first: int, count: int) -> Outcome:
    """Kill, suspend and step down the primaries of a real replica set under write load."""
    return pytest(
        "rounds",
        count,
        "tests/e2e/cluster/test_replica_set_faults.py",
        PSDB_FAILOVER_ROUNDS=str(count),
        PSDB_FAILOVER_FIRST=str(first),
        PSDB_FAILOVER_RECORD=str(ROOT / "bench/results/failovers.jsonl"),
    )


def fuzz_messages(first: int, count: int) -> Outcome:
    """Send random and mutated messages to a server."""
    return pytest(
        "messages",
        count,
        "tests/e2e/faults/test_fuzz.py",
        PSDB_FUZZ_MESSAGES=str(count),
        PSDB_FUZZ_SEED=str(first),
    )


def pipelines(first: int, count: int) -> Outcome:
    """Compare random pipelines on clusters of one and three shards with `psdb_query` alone."""
    return pytest(
        "pipelines",
        count,
        "tests/unit/aggregation/test_agg_clusters.py",
        "-k",
        "random",
        f"--hypothesis-seed={first}",
        "--timeout=3600",
        PSDB_PIPELINES=str(count),
    )


def storms(first: int, count: int) -> Outcome:
    """Run randomized fault schedules against the Raft core."""
    return pytest(
        "storms",
        count,
        "tests/unit/raft/test_storm.py",
        PSDB_STORMS=str(count),
        PSDB_STORMS_FIRST=str(first),
    )


def transaction_rounds(_first: int, count: int) -> Outcome:
    """Kill the processes of two shards during cross-shard transactions."""
    return pytest(
        "rounds",
        count,
        "tests/e2e/cluster/test_transaction_faults.py",
        PSDB_TRANSACTION_ROUNDS=str(count),
    )


def balanced(first: int, count: int) -> Outcome:
    """Rebalance real clusters from one shard to three, under write load and process kills."""
    return pytest(
        "runs",
        count,
        "tests/e2e/cluster/test_sharded_faults.py",
        "-m",
        "soak",
        PSDB_BALANCE_ROUNDS=str(count),
        PSDB_BALANCE_FIRST=str(first),
    )


def statements(first: int, count: int) -> Outcome:
    """Fuzz every operator of the query language."""
    return pytest(
        "statements",
        count,
        "tests/unit/query/test_language_fuzz.py",
        "--timeout=3600",
        PSDB_QUERY_FUZZ=str(count),
        PSDB_QUERY_FUZZ_FIRST=str(first),
    )


def query_laws(_first: int, count: int) -> Outcome:
    """Run the property tests of the query language with 50,000 examples each."""
    return pytest(
        "examples", count, "-m", "soak", "--timeout=7200", "tests/unit/query", PSDB_SOAK="1"
    )


def sharded_spec(_first: int, count: int) -> Outcome:
    """Run all driver specification tests that apply to a sharded cluster."""
    return pytest(
        "runs", count, "tests/integration/spec/test_sharded_spec.py", PSDB_SPEC_SHARDED="all"
    )


def all_tests(_first: int, count: int) -> Outcome:
    """Run the tests of `make test-all` with fresh Hypothesis examples."""
    return pytest("runs", count, "--numprocesses=2", "--dist=loadfile", "--no-loadscope-reorder")


def marked(_first: int, count: int) -> Outcome:
    """Run the tests marked `soak`: planted faults and large property tests."""
    return pytest(
        "runs",
        count,
        "-m",
        "soak",
        "--timeout=3600",
        "tests",
        "--ignore=tests/unit/query",
        PSDB_SOAK="1",
    )


PARTS: dict[str, Part] = {
    "all-tests": Part("runs", 1, 1, all_tests),
    "balanced": Part("runs", 10, 2, balanced),
    "changes": Part("seconds", 120, 60, changes),
    "crash-points": Part("crash points", 10_000, 2500, crash_points),
    "failovers": Part("rounds", 20, 4, failovers),
    "fuzz-messages": Part("messages", 200_000, 20_000, fuzz_messages),
    "kill-rounds": Part("rounds", 100, 20, kill_rounds),
    "operations": Part("seeds", 500, 10, partial(replayed, "operations")),
    "pipelines": Part("pipelines", 20_000, 2000, pipelines),
    "power-cut": Part("seeds", 2000, 50, partial(replayed, "power-cut")),
    "query-language": Part("statements", 200_000, 25_000, statements),
    "query-laws": Part("examples", 150_000, 150_000, query_laws),
    "replica-sets": Part("seeds", 2000, 10, partial(replayed, "replica-sets")),
    "hosts": Part("seeds", 500, 10, partial(replayed, "hosts")),
    "reshardings": Part("seeds", 500, 10, partial(replayed, "reshardings")),
    "sharded": Part("seeds", 500, 10, partial(replayed, "sharded")),
    "sharded-spec": Part("runs", 1, 1, sharded_spec),
    "sharded-transactions": Part("seeds", 1000, 10, partial(replayed, "sharded-transactions")),
    "soak-tests": Part("runs", 1, 1, marked),
    "streams": Part("seeds", 500, 10, partial(replayed, "streams")),
    "storms": Part("storms", 20_000, 1000, storms),
    "transaction-rounds": Part("rounds", 20, 20, transaction_rounds),
    "transactions": Part("seeds", 1000, 10, partial(replayed, "transactions")),
}


# -- totals and report --------------------------------------------------------------------------


def read_totals() -> dict[str, dict[str, int]]:
    """Return the totals stored in the report, by part and counter."""
    found = _TOTALS.search(REPORT.read_text(encoding="utf-8")) if REPORT.exists() else None
    return {} if found is None else json.loads(found[1])


def add(totals: dict[str, dict[str, int]], part: str, outcome: Outcome) -> None:
    """Add the outcome of a chunk to the totals."""
    of_part = totals.setdefault(part, {})
    for name, value in outcome.counts.items():
        of_part[name] = of_part.get(name, 0) + value


def table(totals: dict[str, dict[str, int]]) -> str:
    """Format the report's table, followed by a comment that holds the totals as JSON."""
    lines = ["| part | completed | details |", "|---|---:|---|"]
    for name, part in PARTS.items():
        counts = totals.get(name, {})
        done = counts.get(part.unit, 0)
        more = [f"{value:,} {what}" for what, value in sorted(counts.items()) if what != part.unit]
        lines.append(f"| {name} | {done:,} {part.unit} | {', '.join(more)} |")
    lines.append(f"\n<!-- soak-totals {json.dumps(totals, sort_keys=True)} -->")
    return "\n".join(lines)


# -- running ------------------------------------------------------------------------------------


def read_state() -> dict[str, Any]:
    """Return the remaining work by part, and the failures so far."""
    if STATE.exists():
        state: dict[str, Any] = json.loads(STATE.read_text(encoding="utf-8"))
        return state
    return {"failures": [], "left": {}}


def save(path: Path, text: str) -> None:
    """Replace a file atomically."""
    path.parent.mkdir(exist_ok=True)
    fresh = path.with_suffix(".new")
    fresh.write_text(text, encoding="utf-8")
    fresh.replace(path)


def soak(names: list[str], state: dict[str, Any], end: float) -> list[str]:
    """Run chunks of these parts round-robin until all are done or the deadline has passed."""
    failed: list[str] = []
    left: dict[str, int] = state["left"]
    while (open_parts := [name for name in names if left[name] > 0]) and time.monotonic() < end:
        for name in open_parts:
            if time.monotonic() >= end:
                break
            part = PARTS[name]
            count = min(part.chunk, left[name])
            totals = read_totals()
            first = totals.get(name, {}).get(part.unit, 0)
            started = time.monotonic()
            outcome = part.run(first, count)
            totals = read_totals()  # parts can run in parallel
            add(totals, name, outcome)
            left[name] -= count
            failed += outcome.failures
            state["failures"] += outcome.failures
            save(REPORT, table(totals))
            save(STATE, json.dumps(state, indent=1))
            print(
                f"{name}: {first:,} to {first + count:,} {part.unit}, {left[name]:,} left, "
                f"{len(outcome.failures)} failures, {time.monotonic() - started:.0f} s",
                flush=True,
            )
            for failure in outcome.failures:
                print(f"  {failure}", flush=True)
    return failed


def main(arguments: list[str]) -> int:
    """Run the selected parts. Returns 1 if a chunk failed."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else "")
    parser.add_argument("--only", action="append", choices=sorted(PARTS), help="run only this part")
    parser.add_argument(
        "--count", type=int, help="units to run per part, replacing the saved state"
    )
    parser.add_argument("--minutes", type=float, help="start no new chunk after this time")
    options = parser.parse_args(arguments)
    names = options.only or list(PARTS)
    state = read_state()
    for name in names:
        if options.count is not None:
            state["left"][name] = options.count
        elif state["left"].get(name, 0) <= 0:
            state["left"][name] = PARTS[name].goal
    end = float("inf") if options.minutes is None else time.monotonic() + options.minutes * 60
    try:
        failed = soak(names, state, end)
    except KeyboardInterrupt:
        print("interrupted; run the same command to resume")
        return 130
    print(f"{len(failed)} failures; totals are in {REPORT.relative_to(ROOT)}")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
