"""Writes the page of driver test results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from e2e.compat import suite
from e2e.compat.known import KnownFailures
from e2e.compat.suite import FileRun
from e2e.compat.topologies import TOPOLOGIES
from psdb_base.version import PSDB_VERSION
from support import mongodb

_INTRODUCTION: Final = f"""\
# Driver test results

`make compat` runs the synchronous tests in the source distribution of PyMongo {suite.VERSION}
against PSDB {PSDB_VERSION.removesuffix(".dev0")} and MongoDB {mongodb.VERSION},
with the same topology and `enableTestCommands`,
and writes this page. `ARGS=--help` lists its options. The tests can reach only the local host.

A test is *not eligible* if it requires another topology, server version or feature.
`tests/e2e/compat/known_failures.txt` gives the reason for each failure.
"""


@dataclass(frozen=True)
class Results:
    """The results of one topology. `mongodb` can lack any tests."""

    psdb: list[FileRun]
    mongodb: list[FileRun]
    known: KnownFailures


def page(results: dict[str, Results]) -> str:
    """Return the page as Markdown, with a section for each topology."""
    sections = ("\n".join(_section(name, each)) + "\n" for name, each in results.items())
    return "\n".join((_INTRODUCTION, *sections))


def _section(name: str, results: Results) -> Iterator[str]:
    ours, theirs = (
        {outcome.id: outcome.result for run in runs for outcome in run.outcomes}
        for runs in (results.psdb, results.mongodb)
    )
    totals = Counter(ours.values())
    ran = totals["passed"] + totals["failed"]
    topology = TOPOLOGIES[name]
    yield f"## {topology.description}\n"
    yield f"PSDB runs as `{' '.join(('psdb up', *topology.flags))}`.\n"
    summary = f"**{totals['passed']} of {ran} tests that ran on PSDB passed.**"
    if theirs:
        only_theirs = Counter(ours[test] for test in ours if theirs.get(test) == "passed")
        summary += (
            f"\nOf the tests that pass on MongoDB, PSDB fails {only_theirs['failed']} and skips "
            f"{only_theirs['skipped'] + only_theirs['not eligible']}."
        )
    yield summary + "\n"
    yield "| Server | Passed | Failed | Skipped | Not eligible |\n|---|--:|--:|--:|--:|"
    yield _totals_row("PSDB", ours)
    if theirs:
        omits_passes = any(
            result == "passed" and test not in theirs for test, result in ours.items()
        )
        yield _totals_row(
            "MongoDB" + ", only the tests that PSDB did not pass" * omits_passes, theirs
        )
    reasons = Counter(
        (results.known.reason(test) or f"not listed: `{test}`", theirs.get(test, "not run"))
        for test, result in ours.items()
        if result == "failed"
    )
    yield "\n| Failures on PSDB | Reason | On MongoDB |\n|--:|---|---|"
    for (reason, their_result), count in reasons.most_common():
        yield f"| {count} | {reason} | {their_result} |"


def _totals_row(server: str, results: dict[str, str]) -> str:
    totals = Counter(results.values())
    return f"| {server} | " + " | ".join(str(totals[result]) for result in suite.RESULTS) + " |"
