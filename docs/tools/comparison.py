"""The comparison with MongoDB in the manual, from `bench/results/versus.json`."""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from html import escape
from typing import Any, Final

from markup import number, table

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


def means(run: Results) -> dict[str, float]:
    """Return the geometric mean of each group of workloads."""
    return {title: _mean(ratios) for title, ratios in _ratios(run).items()}


def _ratio(value: float) -> str:
    return f"{value:.2f}" if value < 2 else f"{value:.1f}"


def summary(runs: Sequence[Results]) -> str:
    """Return the geometric mean and the range of each group of workloads, for each topology."""
    rows = [
        ["Orders; rounds", *(f"{run['documents']:,}; {run['rounds']}" for run in runs)],
        *([title, *(_spread(_ratios(run)[title]) for run in runs)] for title in _ratios(runs[0])),
    ]
    return table(("Work", *(TOPOLOGIES[run["topology"]] for run in runs)), rows)


def _spread(ratios: Mapping[str, float]) -> str:
    best, worst = min(ratios.values()), max(ratios.values())
    return f"**{_ratio(_mean(ratios))}** ({_ratio(best)} to {_ratio(worst)})"


def requests(runs: Sequence[Results]) -> str:
    rows = [
        [f"`{row['name']}`", number(row["psdb_ms"]), number(row["mongodb_ms"])]
        for row in runs[0]["rows"]
        if row["group"] in {"requests", "test setup", "bulk"}
    ]
    return table(("Work", "PSDB, ms", "MongoDB, ms"), rows)


def _by_deployment(
    runs: Sequence[Results], heading: Sequence[str], cells: Callable[[Results, str], Iterable[str]]
) -> str:
    rows = [
        [f"{TOPOLOGIES[run['topology']]}, {name}", *cells(run, server)]
        for run in runs
        for server, name in SERVERS.items()
    ]
    return table(("Deployment", *heading), rows)


def concurrency(runs: Sequence[Results]) -> str:
    def cells(run: Results, server: str) -> Iterable[str]:
        requests, orders = run["throughput"][server], run["order_entry"][server]
        rates = requests["operations_per_second"], orders["transactions_per_second"]
        return map(number, (rates[0], requests["p99_ms"], rates[1], orders["p99_ms"]))

    slowest = "99th percentile, ms"
    heading = ("Requests per second", slowest, "Transactions per second", slowest)
    return _by_deployment(runs, heading, cells)


def resources(runs: Sequence[Results]) -> str:
    def cells(run: Results, server: str) -> Iterable[str]:
        sizes = run["idle_mib"][server], run["final_mib"][server]
        return [f"{run['start_seconds'][server]:.1f}", *map(number, sizes)]

    return _by_deployment(runs, ("Startup, s", "Empty, MiB", "After the workloads, MiB"), cells)


_WIDTH: Final = 720
_LEFT: Final = 150
_RIGHT: Final = 24
_TOP: Final = 50
_ROW: Final = 34
_FASTER: Final = "#2b6cb0"
_SLOWER: Final = "#c05621"


def chart(runs: Sequence[Results]) -> str:
    """Draw each workload's ratio as a dot on a logarithmic axis, with a bar at each mean."""
    groups = _ratios(runs[0])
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
    for place, (title, ratios) in enumerate(groups.items()):
        y = _TOP + _ROW * place + _ROW // 2
        parts.append(f'<text x="10" y="{y + 4}">{title}</text>')
        parts += [
            f'<circle cx="{x(ratio)}" cy="{y}" r="5" fill="{_FASTER if ratio < 1 else _SLOWER}"'
            f' fill-opacity="0.55"><title>{escape(name)}: {_ratio(ratio)}</title></circle>'
            for name, ratio in ratios.items()
        ]
        parts.append(f'<path d="M{x(_mean(ratios))} {y - 12}v24" stroke="#000" stroke-width="2"/>')
    return "\n".join([*parts, "</svg>"]) + "\n"
