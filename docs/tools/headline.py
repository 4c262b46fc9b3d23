"""The README's figures, each taken from the page or the results that state its method."""

from __future__ import annotations

import re
from statistics import geometric_mean
from typing import Final

import comparison
from markup import join, table
from performance import FEATURES, ROOT, read

_METHOD: Final = (
    "Other projects wrote this work. A ratio is PSDB's figure over that of MongoDB 7.0 on the same "
    "two cores, so a CPU time below 1 is faster. Each link gives the method and the version."
)
_NAMED: Final = 4
"""The verdict names this many of the best and of the worst ratios."""


def figures() -> str:
    rows = [_server_tests(), _driver_tests(), _ycsb(), _tpcc()]
    return join([_METHOD, table(("Work", "Result"), rows), _verdict()])


def _mean_ratios() -> dict[str, float]:
    """Return the mean ratio of each kind of work on one member."""
    versus = comparison.means(read("versus")["figures"][0])
    features, series = read("features")["figures"]["single"], read("series")["figures"]
    *_, jobs = read("transfers")["figures"].values()

    def of_jobs(*names: str) -> float:
        return geometric_mean(jobs[name][0] / jobs[name][1] for name in names)

    return {
        "single requests": versus["Single requests"],
        "test setup": versus["Test setup"],
        "repeated reports": versus["Analytics, repeated"],
        "large documents": versus["Large documents"],
        "bulk loads": geometric_mean(read("documents")["figures"]["Load"].values()),
        "first queries of a time series": geometric_mean(series["First"].values()),
        **{title.lower(): features[name]["mean"] for name, title in FEATURES.items()},
        "large imports": of_jobs("Import JSON", "Import CSV", "Merge CSV"),
        "large exports": of_jobs("Export JSON", "Export CSV"),
        "large backups": of_jobs("Back up"),
        "large restores": of_jobs("Restore"),
    }


def _verdict() -> str:
    ranked = sorted((round(ratio, 1), work) for work, ratio in _mean_ratios().items())

    def listed(rows: list[tuple[float, str]]) -> str:
        *rest, last = (f"{work} ({ratio})" for ratio, work in rows)
        return f"{', '.join(rest)} and {last}"

    slower = [row for row in reversed(ranked) if row[0] > 1]
    return (
        f"PSDB is fastest for {listed(ranked[:_NAMED])}. **It is slower than MongoDB** for "
        f"{len(slower)} of [{len(ranked)} kinds of work](docs/reference/performance.md), most of "
        f"all for {listed(slower[:_NAMED])}. Some operators cost several times their mean."
    )


def _section(page: str, title: str) -> str:
    text = (ROOT / page).read_text(encoding="utf-8")
    return text.split(f"# {title}\n")[1].partition("\n## ")[0]


def _find(pattern: str, text: str) -> tuple[str, ...]:
    found = re.search(pattern, text, re.DOTALL)
    assert found, f"no page has the figure {pattern}"
    return found.groups()


def _server_tests() -> list[str]:
    page = "docs/internals/parity.md"
    text = _section(page, "MongoDB's own tests")
    cells = _find(r"Total\W+([\d,]+)\W+([\d,]+)", text)
    passed, gaps = (int(cell.replace(",", "")) for cell in cells)
    return [
        f"[MongoDB's server tests]({page}#mongodbs-own-tests) of 2020, ten suites",
        f"{passed:,} of {passed + gaps:,} pass ({100 * passed / (passed + gaps):.1f} %)",
    ]


def _driver_tests() -> list[str]:
    page = "docs/reference/driver-tests.md"
    text = _section(page, "Replica set of three members")
    passed, ran, only_psdb = map(int, _find(r"(\d+) of (\d+) tests.*?PSDB fails (\d+)", text))
    also_failed = f"{ran - passed - only_psdb} of the others" if only_psdb else "all the others"
    return [
        f"[PyMongo's test suite]({page}), on a replica set",
        f"{passed:,} of {ran:,} pass; MongoDB also fails {also_failed}",
    ]


def _ycsb() -> list[str]:
    ratios = [ratio for row in read("ycsb")["figures"].values() for ratio in row.values()]
    result = f"{min(ratios):.2f} to {max(ratios):.2f} times the CPU time"
    return ["[YCSB](docs/reference/performance.md#ycsb) A, B, E and F", result]


def _tpcc() -> list[str]:
    rows = read("tpcc")["figures"]["ranges"].values()
    orders, cpu = (f"{low:.2f} to {high:.2f}" for *_, (low, high) in rows)
    result = f"{cpu} times the CPU time for each order, and {orders} times the orders per second"
    return ["[TPC-C](docs/reference/performance.md#tpc-c)", result]
