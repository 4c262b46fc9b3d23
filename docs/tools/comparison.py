"""The comparison with MongoDB in the manual and the README, from `bench/results/versus.json`."""

from __future__ import annotations

import math
import statistics
from collections.abc import Mapping
from html import escape
from typing import Any, Final

from markup import table

Results = Mapping[str, Any]

GROUPS: Final = {
    "Single requests": ("requests", "ratio"),
    "Requests with settings": ("settings", "ratio"),
    "Test setup": ("test setup", "ratio"),
    "Bulk writes": ("bulk", "ratio"),
    "Analytics, repeated": ("analytics", "ratio"),
    "Analytics, first run": ("analytics", "first_ratio"),
    "Large documents": ("large documents", "ratio"),
}
"""The group of rows and the field behind each summary figure."""
SUMMARY_ROWS: Final = {
    "Single requests": "Find, insert or update a few documents",
    "Requests with settings": "The same with validators, timeouts or majority reads",
    "Test setup": "Set up and clean up a test",
    "Bulk writes": "Write or index thousands of documents",
    "Analytics, first run": "Group, join or sort a collection, the first time",
    "Analytics, repeated": "The same report again",
    "Large documents": "Process very large documents",
}
"""The groups as the README names them, for a reader who has not seen the benchmark."""
TOPOLOGIES: Final = {"single": "One member", "replicated": "Three members", "sharded": "Two shards"}
SERVERS: Final = {"psdb": "PSDB", "mongodb": "MongoDB"}


def _ratios(run: Results) -> dict[str, dict[str, float]]:
    """Return the ratio of each row, by summary title and row name."""
    found = {
        title: {row["name"]: row[field] for row in run["rows"] if row["group"] == group}
        for title, (group, field) in GROUPS.items()
    }
    return {title: ratios for title, ratios in found.items() if ratios}


def _mean(ratios: Mapping[str, float]) -> float:
    return statistics.geometric_mean(ratios.values())


def _ratio(value: float) -> str:
    return f"{value:.2f}" if value < 2 else f"{value:.1f}"


def _milliseconds(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def summary(results: Results, others: dict[str, dict[str, float]]) -> list[str]:
    """Return the summary's method and table. `others` has further rows for one server."""
    runs = {run["topology"]: run for run in results["runs"]}
    single, sharded = runs["single"], runs["sharded"]
    method = (
        f"Each figure is PSDB's time divided by that of MongoDB {results['mongodb']}, so below 1 "
        "is faster, for the same PyMongo calls on two cores, without authentication and with every "
        "write flushed:"
    )
    rows = [
        [name, *(_spread(_ratios(run)[title]) for run in (single, sharded))]
        for title, name in SUMMARY_ROWS.items()
        if title in _ratios(single)
    ]
    if "order_entry" in single:
        rows.append(["Transactions from four clients at once", *map(_slowdown, (single, sharded))])
    rows += [[name, _spread(ratios), "not measured"] for name, ratios in others.items()]
    heading = (
        "Work: geometric mean (best to worst case)",
        f"One server, {single['documents']:,} documents",
        f"Sharded cluster, two shards, {sharded['documents']:,} documents",
    )
    return [method, table(heading, rows)]


def _spread(ratios: Mapping[str, float]) -> str:
    best, worst = min(ratios.values()), max(ratios.values())
    return f"**{_ratio(_mean(ratios))}** ({_ratio(best)} to {_ratio(worst)})"


def _slowdown(run: Results) -> str:
    ours, theirs = (run["order_entry"][server]["transactions_per_second"] for server in SERVERS)
    return f"**{_ratio(theirs / ours)}**"


def sections(results: Results) -> list[str]:
    """Return the performance page's sections on MongoDB."""
    runs = results["runs"]
    method = (
        "`make bench` starts PSDB and a release build of MongoDB "
        f"{results['mongodb']}, runs the same work on both through PyMongo, and checks that the "
        "results are equal. Both flush every write on a majority of members. The servers take "
        f"turns, and 100 documents change between rounds. Times are the median of "
        f"{runs[0]['rounds']} rounds; the first run, which precedes them, is reported separately. "
        "A ratio is PSDB's time over MongoDB's, so lower is better. `make bench ARGS=--publish` "
        "measures the figures in this section."
    )
    return [
        "## Compared with MongoDB",
        method,
        "![PSDB's time divided by MongoDB's, for each workload](../pictures/versus.svg)",
        *_workloads(runs[0]),
        *_order_entry([run for run in runs if "order_entry" in run]),
        *_large(results.get("large")),
        *_topologies(runs),
        *_throughput([run for run in runs if "throughput" in run]),
        *_resources([run for run in runs if "start_seconds" in run]),
    ]


def _workloads(run: Results) -> list[str]:
    rows = [
        [
            f"{row['group']}: `{row['name']}`",
            _milliseconds(row["psdb_ms"]),
            _milliseconds(row["mongodb_ms"]),
            *(
                f"{row[field]:.2f}" if field in row else ""
                for field in ("ratio", "first_ratio", "cpu_ratio")
            ),
        ]
        for row in run["rows"]
        if row["group"] != "settings"
    ]
    method = (
        f"Both servers are one-member replica sets with {run['documents']:,} orders. The last "
        "column compares the CPU time of the server processes. `bench/workloads.py` has the "
        "documents and the queries, and the chart has the requests with settings."
    )
    heading = ("Work", "PSDB, ms", "MongoDB, ms", "Ratio", "First run", "Server CPU")
    return ["### Workloads", method, table(heading, rows)]


def _order_entry(runs: list[Results]) -> list[str]:
    if not runs:
        return []
    rows = [
        [
            f"{TOPOLOGIES[run['topology']]}, {SERVERS[server]}",
            f"{figures['transactions_per_second']:,.0f}",
            *(_milliseconds(figures[key]) for key in ("median_ms", "p99_ms", "server_cpu_ms")),
        ]
        for run in runs
        for server, figures in run["order_entry"].items()
    ]
    method = (
        "Four client processes place orders, take payments and ship, in transactions of two to "
        "fifteen requests (`bench/order_entry.py`). They share the machine's cores with the "
        "servers. The times are per transaction."
    )
    heading = ("Deployment", "Per second", "Median, ms", "99th percentile, ms", "Server CPU, ms")
    return ["### Transactions", method, table(heading, rows)]


def _large(run: Results | None) -> list[str]:
    if run is None:
        return []
    rows = []
    for title, ratios in _ratios(run).items():
        worst = max(ratios, key=ratios.__getitem__)
        rows.append([title, _ratio(_mean(ratios)), f"`{worst}`: {_ratio(ratios[worst])}"])
    memory = run["final_mib"]
    method = (
        f"`make bench ARGS=--publish-large` runs the analytics on {run['documents']:,} orders and "
        f"repeats them once. Afterward PSDB uses {memory['psdb']:,.0f} MiB of memory, and MongoDB "
        f"{memory['mongodb']:,.0f} MiB. This run used PSDB {run['psdbVersion']}."
    )
    return ["### A large collection", method, table(("Workloads", "Geometric mean", "Worst"), rows)]


def _topologies(runs: list[Results]) -> list[str]:
    ratios = [_ratios(run) for run in runs]
    rows = [
        ["Documents", *(f"{run['documents']:,}" for run in runs)],
        ["Rounds", *(str(run["rounds"]) for run in runs)],
        *([title, *(_ratio(_mean(each[title])) for each in ratios)] for title in ratios[0]),
    ]
    method = (
        "These are the geometric means of the ratios. In a sharded cluster, each shard has one "
        "member, the orders are sharded by hashed `_id`, and the other collections are unsharded. "
        "The change stream is left out there, because MongoDB waits up to ten seconds for its idle "
        "shards."
    )
    heading = ("", *(TOPOLOGIES[run["topology"]] for run in runs))
    return ["### Topologies", method, table(heading, rows)]


def _throughput(runs: list[Results]) -> list[str]:
    if not runs:
        return []
    rows = [
        [
            f"{TOPOLOGIES[run['topology']]}, {SERVERS[server]}",
            f"{figures['operations_per_second']:,.0f}",
            _milliseconds(figures["median_ms"]),
            _milliseconds(figures["p99_ms"]),
        ]
        for run in runs
        for server, figures in run["throughput"].items()
    ]
    method = (
        f"{runs[0]['clients']} client processes alternate `find_one` by `_id` and `insert_one`. "
        "They share the machine's cores with the servers."
    )
    heading = ("Deployment", "Operations per second", "Median, ms", "99th percentile, ms")
    return ["### Throughput", method, table(heading, rows)]


def _resources(runs: list[Results]) -> list[str]:
    if not runs:
        return []
    rows = [
        [
            f"{TOPOLOGIES[run['topology']]}, {name}",
            f"{run['start_seconds'][server]:.1f} s",
            f"{run['idle_mib'][server]:,.0f} MiB",
            f"{run['final_mib'][server]:,.0f} MiB",
        ]
        for run in runs
        for server, name in SERVERS.items()
    ]
    method = (
        "Startup lasts until a new deployment accepts writes. Memory is the resident size of all "
        "its processes."
    )
    heading = ("Deployment", "Startup", "Memory when empty", "Memory after the workloads")
    return ["## Memory and startup time", method, table(heading, rows)]


_WIDTH: Final = 720
_LEFT: Final = 150
_RIGHT: Final = 24
_TOP: Final = 50
_ROW: Final = 34
_FASTER: Final = "#2b6cb0"
_SLOWER: Final = "#c05621"


def chart(results: Results) -> str:
    """Draw each workload's ratio as a dot on a logarithmic axis, with a bar at each mean."""
    groups = _ratios(results["runs"][0])
    exponents = [math.log2(ratio) for ratios in groups.values() for ratio in ratios.values()]
    low, high = math.floor(min(-1, *exponents)), math.ceil(max(1, *exponents))
    bottom = _TOP + _ROW * len(groups)

    def x(ratio: float) -> str:
        return f"{_LEFT + (math.log2(ratio) - low) / (high - low) * (_WIDTH - _LEFT - _RIGHT):.1f}"

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {bottom + 28}"',
        ' font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        '<text x="10" y="20" font-size="14">Time on PSDB divided by time on MongoDB',
        '<tspan fill="#666" font-size="12">(dot: one workload; bar: geometric mean)</tspan></text>',
        f'<text x="{x(0.9)}" y="42" text-anchor="end" fill="{_FASTER}">PSDB is faster</text>',
        f'<text x="{x(1.1)}" y="42" fill="{_SLOWER}">slower</text>',
    ]
    for exponent in range(low, high + 1):
        at, color = x(2**exponent), "#e5e5e5" if exponent else "#666"
        label = f"1/{2**-exponent}" if exponent < 0 else 2**exponent
        parts.append(f'<path d="M{at} {_TOP}V{bottom}" stroke="{color}"/>')
        parts.append(f'<text x="{at}" y="{bottom + 16}" text-anchor="middle">{label}</text>')
    for number, (title, ratios) in enumerate(groups.items()):
        y = _TOP + _ROW * number + _ROW // 2
        parts.append(f'<text x="10" y="{y + 4}">{title}</text>')
        parts += [
            f'<circle cx="{x(ratio)}" cy="{y}" r="5" fill="{_FASTER if ratio < 1 else _SLOWER}"'
            f' fill-opacity="0.55"><title>{escape(name)}: {_ratio(ratio)}</title></circle>'
            for name, ratio in ratios.items()
        ]
        parts.append(f'<path d="M{x(_mean(ratios))} {y - 12}v24" stroke="#000" stroke-width="2"/>')
    return "\n".join([*parts, "</svg>"]) + "\n"
