"""The performance page: `performance.md.in`, with tables of the results in `bench/results`."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import geometric_mean
from typing import Any, Final

import comparison
from markup import join, number, table

ROOT: Final = Path(__file__).resolve().parents[2]
Results = Mapping[str, Any]


def read(name: str) -> Any:
    """Return the stored results of a measurement."""
    return json.loads((ROOT / f"bench/results/{name}.json").read_text(encoding="utf-8"))


def _documents(figures: Results) -> str:
    rows = [[step, *(f"{ratio:.1f}" for ratio in row.values())] for step, row in figures.items()]
    return table(("Work", *figures["Load"]), rows)


def latency_ratios(rows: Results, kind: int) -> list[float]:
    """Return the ratios of one topology's reads (0) or writes (1)."""
    return [(ours[kind] + 5) / (theirs[kind] + 5) for ours, theirs in rows.values()]


def _latency(figures: Results) -> str:
    columns = [(rows, kind) for rows in figures.values() for kind in (0, 1)]

    def cell(rows: Results, name: str, kind: int) -> str:
        return " / ".join(f"{side[kind]:.0f}" for side in rows.get(name, ()))

    body = [
        [name, *(cell(rows, name, kind) for rows, kind in columns)] for name in figures["sharded"]
    ]
    ratios = [latency_ratios(*column) for column in columns]
    body.append(["Ratio", *(f"{geometric_mean(one):.1f} ({max(one):.1f})" for one in ratios)])
    return table(("Beside", "Reads", "Writes", "Sharded reads", "Sharded writes"), body)


FEATURES: Final = {
    "filter": "Query operators",
    "expression": "Expressions",
    "accumulator": "Accumulators",
    "window": "Window functions",
    "stage": "Aggregation stages",
    "script": "Server-side scripts",
    "update": "Updates of many documents",
    "index": "Index builds",
}
"""The title of each table of `bench/features.py`."""


def _features(figures: Results) -> str:
    def cells(found: Results) -> list[str]:
        return [f"{found['mean']:.2f}", f"{found['worst']:.1f} (`{found['worstRow']}`)"]

    single, sharded = figures["single"], figures["sharded"]
    rows = [
        [title, str(single[name]["rows"]), *cells(single[name]), *cells(sharded[name])]
        for name, title in FEATURES.items()
    ]
    return table(("Kind", "Features", "One member", "Worst", "Two shards", "Worst"), rows)


def _transfers(figures: Results) -> str:
    rows = [
        [job, *("{:.2f} / {:.2f}".format(*jobs[job]) for jobs in figures.values())]
        for job in next(iter(figures.values()))
    ]
    return table(("Job", *(f"{size} documents" for size in figures)), rows)


def _small_changes(figures: Results) -> str:
    rows = [[title, *(f"{one:.1f}" for one in row)] for title, row in figures.items()]
    return table(("Request", "PSDB: CPU, ms", "Log, kB", "MongoDB: CPU, ms", "Log, kB"), rows)


def _series(figures: Results) -> str:
    first, repeated = figures["First"], figures["Repeated"]
    rows = [[name, f"{first[name]:.1f}", f"{repeated[name]:.1f}"] for name in first]
    rows += [[name, f"{ratio:.1f}", ""] for name, ratio in figures["Other"].items()]
    return table(("Work", "First run", "Repeated"), rows)


def _large(figures: Results) -> str:
    ours, theirs = figures["PSDB"], figures["MongoDB"]
    rows = [[row, number(value), number(theirs[row])] for row, value in ours.items()]
    return table(("Measurement", "PSDB", "MongoDB"), rows)


def _clickbench(figures: Results) -> str:
    rows = [
        [f"{indexes}, {run.lower()}", f"{geometric_mean(ratios):.2f}", f"{max(ratios):.1f}"]
        for indexes in reversed(list(figures))
        for run, ratios in figures[indexes].items()
    ]
    return table(("Run", "Geometric mean", "Worst query"), rows)


def _ycsb(figures: Results) -> str:
    rows = [[threads, *(f"{one:.2f}" for one in row.values())] for threads, row in figures.items()]
    return table(("Threads", *next(iter(figures.values()))), rows)


def _tpcc(figures: Results) -> str:
    rows = [
        [name, *(" to ".join(map(number, each)) for each in servers), f"{low:.2f} to {high:.2f}"]
        for name, (*servers, (low, high)) in figures["ranges"].items()
    ]
    return table((f"Range of {figures['rounds']} runs", "PSDB", "MongoDB", "Ratio"), rows)


TABLES: Final[dict[str, tuple[str, Callable[[Any], str]]]] = {
    "@SUMMARY@": ("versus", comparison.summary),
    "@REQUESTS@": ("versus", comparison.requests),
    "@CONCURRENCY@": ("versus", comparison.concurrency),
    "@RESOURCES@": ("versus", comparison.resources),
    "@LATENCY@": ("latency", _latency),
    "@FEATURES@": ("features", _features),
    "@TRANSFERS@": ("transfers", _transfers),
    "@DOCUMENTS@": ("documents", _documents),
    "@SMALL_CHANGES@": ("small_changes", _small_changes),
    "@SERIES@": ("series", _series),
    "@LARGE@": ("large", _large),
    "@CLICKBENCH@": ("clickbench", _clickbench),
    "@YCSB@": ("ycsb", _ycsb),
    "@TPCC@": ("tpcc", _tpcc),
}
"""For each mark in the template: a measurement of `bench/figures.py`, and its table."""


def page() -> str:
    text = Path(__file__).with_name("performance.md.in").read_text(encoding="utf-8")
    results = {name: read(name) for name, _ in TABLES.values()}
    for mark, (name, draw) in TABLES.items():
        assert mark in text, f"the template lacks {mark}"
        text = text.replace(mark, draw(results[name]["figures"]))
    versions = {each["psdbVersion"].removesuffix(".dev0") for each in results.values()}
    text = text.replace("@PSDB@", " or ".join(sorted(versions)))
    for mark, field in (("@MACHINE@", "machine"), ("@MONGODB@", "mongodb")):
        text = text.replace(mark, " or ".join(sorted({each[field] for each in results.values()})))
    return text


def chart() -> str:
    """Return the performance page's chart, as SVG."""
    return comparison.chart(read("versus")["figures"])


def switches() -> str:
    """Return the table of optimizations in `bench/README.md`."""
    results = read("switches")
    rows = [
        [
            f"`{row['switch']}`",
            row["workload"],
            f"{row['on_ms']:.2f}",
            f"{row['off_ms']:.2f}",
            f"{row['gain']:+.0%}",
            " to ".join(f"{gain:+.0%}" for gain in row["spread"]),
        ]
        for row in results["rows"]
        if row["used"]
    ]
    method = (
        "`bench/switches.py --publish` turns each optimization off in turn, for one workload that "
        f"is named in advance, on up to {results['documents']:,} documents unless noted. Times are "
        f"the CPU time of all servers of PSDB {results['psdbVersion']}, as medians of "
        f"{results['rounds']} interleaved rounds. The spread is the lowest and highest gain of one "
        "round. `slicedWrites` shows a latency, and `joinOnShard` the CPU time of the router."
    )
    heading = ("Optimization", "Workload", "On, ms", "Off, ms", "Gain", "Spread")
    return join([method, table(heading, rows)])
