"""Measures how long each command, operator and stage delays another client. Needs Linux.

    python bench/stalls.py [--mongod PATH] [--only REGEX] [--share 0.25] [--json FILE]
    python bench/stalls.py --ordinary [--only REGEX] [--share 0.25]

Each case runs at its usual size, at ten times that, and at its stated limit if it has one, while a
second connection pings. All times are the server's CPU time, so the machine need not be quiet.

- stall: the most CPU time that the server used between a ping and its reply.
- library: the longest BSON or JSON library call on the case's largest document or request, measured
  in this process. One such call cannot be interrupted, so it is added to the allowed stall.
- growth: the factor by which CPU time and peak memory rise when the size grows tenfold.
- memory: the rise of the peak resident size. Memory that the server reuses does not count.

Other processes and a fragmented heap can only add CPU time. A case that misses a target therefore
runs again on a new server, and the lower figures count. Such cases are marked as repeated.

Specifications with many parts, such as a `$set` stage with many fields, are measured up to 100,000
parts. The whole benchmark takes about 45 minutes of CPU time. Its times vary by a fifth or more
between runs, and the cases that sort or hash a million values come close to the limit on growth.

Requests past a limit then run under a 1 GB memory cap. The rows of the server's tables that have no
case are listed last. The exit code is 1 if a PSDB result misses its target.

`--ordinary` runs only the cases that grow with the number of small documents, on 50,000 of them. It
lists the longest stretch without a pause of each, and its stack. The target is 25 ms.
"""

from __future__ import annotations

import argparse
import json
import math
import re
import resource
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, get_args

import bson
import orjson

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT), str(ROOT / "tests"), str(ROOT / "bench")]

import stretches  # noqa: E402
from stall_cases import clusters, commands, coverage, expressions, queries, specifications  # noqa: E402
from stall_cases.model import ROWS, SCANNED, Case, Deployment, Document, aggregate  # noqa: E402
from stall_cases.probe import MEMBER, Cost, Probe, command_line  # noqa: E402

STALL_SECONDS_MAX = 0.25
GROWTH_MAX = 15
REJECTION_SECONDS_MAX = 1.0
MEMORY_CAP_BYTES = 10**9
ORDINARY_DOCUMENTS = 50_000
SECONDS_FLOOR, MEGABYTES_FLOOR = 0.02, 16
"""Smaller measurements are mostly noise, and count as this much in a growth factor."""
_LOADS_NUMPY = Case("stage", "$group", SCANNED, lambda _: aggregate({"$group": {"_id": "$g"}}))


def all_cases() -> list[Case]:
    """Return the cases, ordered so that consecutive ones can share their data."""
    modules = expressions, queries, specifications, commands, clusters
    found = [case for module in modules for case in module.cases()]
    return sorted(found, key=lambda case: (case.data.name, case.scales_data, case.modifies))


def measure(probe: Probe, cases: list[Case], share: float) -> dict[str, dict[int, Cost]]:
    """Return the cost of each case by size. A case that fails is not run at larger sizes."""
    costs: dict[str, dict[int, Cost]] = {case.label: {} for case in cases}
    probe.run(_LOADS_NUMPY, 1)
    for case in cases:  # the first use imports modules
        probe.run(case, case.sizes(share)[0])
    probe.forget_data()  # or only the smallest size would find its documents in the caches
    for step in range(3):
        for case in cases:
            sizes, known = case.sizes(share), costs[case.label]
            if step >= len(sizes) or any(cost.error for cost in known.values()):
                continue
            size = sizes[step]
            known[size] = cost = probe.run(case, size)
            if step == 2:
                print(f"{case.label}: {cost}", file=sys.stderr, flush=True)
    return costs


def growth(costs: dict[int, Cost], of: Callable[[Cost], float], floor: float) -> float:
    """Return the factor per tenfold size, between the two largest sizes."""
    if len(costs) < 2:
        return 1.0
    (small, before), (large, after) = list(costs.items())[-2:]
    ratio = max(of(after), floor) / max(of(before), floor)
    return ratio ** (1 / max(1, math.log10(large / small)))


def library_seconds(case: Case, size: int) -> float:
    """Return the longest single library call on a case's documents and commands."""
    sent = case.commands(size)
    documents = [sent] if isinstance(sent, dict) else list(sent)
    documents += case.data.documents(size)[:1] if case.scales_data else []
    documents = [part for whole in documents for part in Probe.parts(whole)]
    times = [0.0]

    def timed(call: Callable[..., Any], *arguments: Any) -> Any:
        began = time.process_time()
        result = call(*arguments)
        times.append(time.process_time() - began)
        return result

    for document in documents:
        timed(bson.decode, timed(bson.encode, document))
        timed(orjson.loads, timed(orjson.dumps, document, str))
    return max(times)


def summarize(case: Case, costs: dict[int, Cost], *, judge: bool) -> Document:
    size, last = list(costs.items())[-1]
    worst = max(costs.values(), key=lambda cost: cost.stall)
    row: Document = {
        "size": size,
        "stall": round(worst.stall, 3),
        "cpu": round(last.seconds, 3),
        "cpu growth": round(growth(costs, lambda cost: cost.seconds, SECONDS_FLOOR), 1),
        "megabytes": round(last.megabytes),
        "memory growth": round(growth(costs, lambda cost: cost.megabytes, MEGABYTES_FLOOR), 1),
    }
    if last.error:
        row["error"] = last.error
    if judge:
        misses = ["error"] if last.error else []
        if worst.stall > STALL_SECONDS_MAX:
            row["library"] = round(library_seconds(case, size), 3)
            if worst.stall > STALL_SECONDS_MAX + row["library"]:
                misses.append(f"stall {worst.stretch.cause}".strip())
        misses += [name for name in ("cpu growth", "memory growth") if row[name] > GROWTH_MAX]
        row["misses"] = misses
    return row


def past_limits(probe: Probe, only: str) -> dict[str, Document]:
    """Send the requests that must fail to a server with a memory cap."""
    rows = {}
    for name, make in commands.PAST_LIMITS.items():
        case = Case("past limit:", name, ROWS, lambda _, make=make: make(), modifies=True)
        if re.search(only, case.label):
            resource.prlimit(probe.pid, resource.RLIMIT_DATA, (MEMORY_CAP_BYTES, MEMORY_CAP_BYTES))
            cost = probe.run(case, 10)
            is_rejected = cost.error and not cost.is_crash
            rows[case.label] = row = summarize(case, {10: cost}, judge=False)
            row["misses"] = (
                [] if is_rejected and cost.seconds <= REJECTION_SECONDS_MAX else ["rejection"]
            )
    return rows


def show(ours: dict[str, Document], theirs: dict[str, Document]) -> None:
    def cells(row: Document | None) -> str:
        if row is None:
            return " | | |"
        return (
            f"{row['stall']:.3f} | {row['cpu']:.2f} (×{row['cpu growth']:g}) "
            f"| {row['megabytes']} (×{row['memory growth']:g}) |"
        )

    print("| Case | Size | Stall, s | CPU, s | MB | MongoDB: stall | CPU | MB | Notes |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|---|")
    for label, row in sorted(ours.items()):
        other = theirs.get(label)
        notes = [f"MISS: {miss}" for miss in row["misses"]]
        notes += [f"library {row['library']}"] if "library" in row else []
        notes += ["repeated"] if "repeated" in row else []
        notes += [row["error"]] if "error" in row else []
        notes += [f"MongoDB: {other['error']}"] if other and "error" in other else []
        print(f"| {label} | {row['size']:,} | {cells(row)} {cells(other)} {'; '.join(notes)} |")


@contextmanager
def server(program: list[str], options: argparse.Namespace) -> Iterator[Probe]:
    with (
        tempfile.TemporaryDirectory() as name,
        Probe(Path(name), program, options.cpu_max) as probe,
    ):
        yield probe


def run(member: list[str], cases: list[Case], options: argparse.Namespace) -> dict[str, Document]:
    rows = {}
    for deployment in get_args(Deployment):
        if chosen := [case for case in cases if case.on == deployment]:
            with server(command_line(deployment, member), options) as probe:
                costs = measure(probe, chosen, options.share)
            for case in chosen:
                rows[case.label] = row = summarize(case, costs[case.label], judge=member is MEMBER)
                if row.get("misses"):
                    rows[case.label] = repeat(case, costs[case.label], options)
    return rows


def repeat(case: Case, first: dict[int, Cost], options: argparse.Namespace) -> Document:
    """Measure a case again, and return the row of the lower figures of both runs."""
    with server(command_line(case.on), options) as probe:
        costs = measure(probe, [case], options.share)[case.label]
    for size in costs.keys() & first.keys():
        both = costs[size], first[size]
        costs[size] = min(both, key=lambda cost: cost.stall)._replace(
            seconds=min(cost.seconds for cost in both), error=costs[size].error or first[size].error
        )
    return summarize(case, costs, judge=True) | {"repeated": True}


def report_stretches(cases: list[Case], options: argparse.Namespace) -> int:
    """Print the longest stretch of each case on ordinary documents, and count the misses."""
    misses = 0
    for deployment in get_args(Deployment):
        chosen = [c for c in cases if c.on == deployment and c.scales_data and not c.data.limit]
        if not chosen:
            continue
        with server(command_line(deployment), options) as probe:
            for case in (_LOADS_NUMPY, *chosen):  # the first use imports modules
                probe.run(case, case.usual)
            for case in chosen:
                size = min(round(ORDINARY_DOCUMENTS * options.share), case.limit or sys.maxsize)
                cost = probe.run(case, size)
                misses += (is_miss := cost.stretch.millis > stretches.MILLIS_MAX)
                print(f"{'MISS ' * is_miss}{case.label}: {cost.stretch} {cost.error}", flush=True)
    print(f"{misses} cases have a stretch above {stretches.MILLIS_MAX} ms.")
    return misses


def is_comparable(case: Case) -> bool:
    """Return whether a case can run on a single `mongod`."""
    return case.on in ("member", "standalone") and not case.data.search_indexes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--mongod", help="also measure this MongoDB server program")
    parser.add_argument("--only", default="", help="run the cases whose label matches")
    parser.add_argument("--share", type=float, default=1, help="scale the largest size")
    parser.add_argument("--cpu-max", type=float, default=240, help="abandon a case after this time")
    parser.add_argument("--json", type=Path, help="also write the results to this file")
    parser.add_argument("--ordinary", action="store_true", help="list the longest stretches")
    options = parser.parse_args()
    cases = [case for case in all_cases() if re.search(options.only, case.label)]
    if options.ordinary:
        return int(report_stretches(cases, options) > 0)
    ours = run(MEMBER, cases, options)
    with server(command_line("member"), options) as probe:
        ours |= past_limits(probe, options.only)
    comparable = [case for case in cases if is_comparable(case)]
    theirs = run([options.mongod], comparable, options) if options.mongod else {}
    show(ours, theirs)
    missing = coverage.missing(all_cases())
    misses = sum(bool(row["misses"]) for row in ours.values())
    print(f"\n{misses} of {len(ours)} cases miss a target.")
    if missing:
        print(f"No case for: {', '.join(missing)}")
    if options.json:
        results = {"share": options.share, "psdb": ours, "mongodb": theirs, "missing": missing}
        options.json.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
    return int(misses > 0)


if __name__ == "__main__":
    raise SystemExit(main())
