"""`make compat`: runs PyMongo's test suite against PSDB, one file at a time.

    python -m e2e.compat.run [--resume] [--strict] [--topology NAME] [file …]

Without `--topology`, all topologies run in sequence. When every file has run, the results of all
topologies are written to `docs/reference/driver-tests.md`. The exit code is 1 if a known failure
passes or, with `--strict`, if an unlisted test fails.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from e2e.cluster.up import Cluster
from e2e.compat import suite
from e2e.compat.known import KnownFailures, Verdict
from support.servers import Server

FILE_SECONDS_MAX: Final = 420.0
RECORDS: Final = suite.CACHE / "records"
REPORT: Final = suite.ROOT / "docs" / "reference" / "driver-tests.md"
_INTRODUCTION: Final = f"""\
`make compat` runs the synchronous tests in the source distribution of PyMongo {suite.VERSION}
against PSDB and writes this page. A test is *not eligible* if it requires another topology, server
version or feature. `tests/e2e/compat/known_failures.txt` gives the reason for each failure.

The transaction tests of the Node.js driver 6.20 and the Java driver 5.2.1 were run separately, and
all passed: 200 and 205 tests on a three-member replica set, and 277 and 282 on two shards behind
two routers."""
_ROUTER_PORT: Final = 27740
"""The suite looks for a second router at the next port."""
_TESTS: Final = ("--setParameter", "enableTestCommands=1")
TOPOLOGIES: Final[dict[str, tuple[str, tuple[str, ...]]]] = {
    "default": ("`psdb up`", ()),
    "replica-set": (
        "the members of `psdb up --replset rs0 --replicas 3`, with `enableTestCommands`",
        ("--replset", "rs0", "--replicas", "3", *_TESTS),
    ),
    "sharded": (
        "`psdb up --shards 2 --replicas 2 --routers 2`, with `enableTestCommands`",
        ("--shards", "2", "--replicas", "2", "--routers", "2", *_TESTS),
    ),
    "secured": (
        "`psdb up --replset rs0` with users and TLS, with `enableTestCommands`",
        ("--replset", "rs0", "--replicas", "1", "--auth", "--tlsMode", "requireTLS", *_TESTS),
    ),
}
"""The description and the `psdb up` flags of each topology, by name."""
RESULTS: Final = ("passed", "failed", "skipped", "not eligible")


def record_of(topology: str, name: str) -> Path:
    """Return where the outcomes of a file are kept."""
    return RECORDS / topology / f"{name}.jsonl"


def run_all(topology: str, files: list[str], *, resume: bool) -> list[suite.FileRun]:
    """Run the files sequentially, checking before each that the server responds."""
    runs: list[suite.FileRun] = []
    with tempfile.TemporaryDirectory(prefix="psdb-compat-") as directory:
        with _start(topology, Path(directory) / "data") as port:
            for name in files:
                record = record_of(topology, name)
                if resume and record.with_suffix(".done").exists():
                    runs += suite.read_record([name], record)
                    continue
                record.with_suffix(".done").unlink(missing_ok=True)
                done = suite.run_files([name], port(), record, FILE_SECONDS_MAX)
                record.with_suffix(".done").touch()
                runs += done
                _show(done[0])
        logs = suite.CACHE / "logs" / topology
        logs.mkdir(parents=True, exist_ok=True)
        for log in Path(directory).rglob("*.log"):
            shutil.copy(log, logs / log.name)
    return runs


@contextmanager
def _start(topology: str, dbpath: Path) -> Iterator[Callable[[], int]]:
    """Start a topology, and provide its port after checking that it is still running."""
    flags = TOPOLOGIES[topology][1]
    if topology == "secured":  # the suite detects this and creates its own user
        directory = suite.fetch() / "test" / "certificates"
        flags += (
            "--tlsCertificateKeyFile",
            str(directory / "server.pem"),
            "--tlsCAFile",
            str(directory / "ca.pem"),
            "--tlsAllowConnectionsWithoutCertificates",
        )
    if flags:
        first = _ROUTER_PORT if topology == "sharded" else 0
        with Cluster(dbpath, *flags, port=first) as cluster:
            yield lambda: int(cluster.processes()[0]["port"])
        return
    with Server.up(dbpath) as server:

        def port() -> int:
            if server.process is None or server.process.poll() is not None:
                print("the server had ended; starting it again", flush=True)
                server.start()
            return server.port

        yield port


def _show(run: suite.FileRun) -> None:
    counts = ", ".join(f"{run.count(result)} {result}" for result in RESULTS)
    print(f"{run.file}: {counts}{'; ' + run.ended_early if run.ended_early else ''}", flush=True)


def report_text(runs: dict[str, list[suite.FileRun]]) -> str:
    """Return the report as Markdown, a chapter for each topology that has run."""
    lines = ["# Driver test results", "", _INTRODUCTION, ""]
    for topology, found in runs.items():
        lines += _chapter(topology, found, KnownFailures.load(topology))
    return "\n".join(lines) + "\n"


def _chapter(topology: str, runs: list[suite.FileRun], known: KnownFailures) -> list[str]:
    rows = [run for run in runs if run.outcomes or run.ended_early]
    totals = [sum(run.count(result) for run in rows) for result in RESULTS]
    ran = totals[0] + totals[1]
    share = 100 * totals[0] / max(ran, 1)
    summary = (
        f"**{totals[0]} of {ran} tests that ran passed ({share:.1f} %)**; {totals[2]} skipped, "
        f"{totals[3]} not eligible."
    )
    lines = [
        f"## Against {TOPOLOGIES[topology][0]}",
        "",
        summary,
        "",
        "| file | passed | failed | skipped | not eligible | |",
        "|---|--:|--:|--:|--:|---|",
    ]
    for run in rows:
        counts = " | ".join(str(run.count(result)) for result in RESULTS)
        lines.append(f"| {run.file} | {counts} | {run.ended_early} |")
    lines += ["| **all** | " + " | ".join(f"**{total}**" for total in totals) + " | |", ""]
    return [*lines, *_reasons(rows, known), ""]


def _reasons(runs: list[suite.FileRun], known: KnownFailures) -> list[str]:
    """Count the failures by their listed reason."""
    counts: dict[str, int] = {}
    for run in runs:
        for outcome in run.outcomes:
            if outcome.result == "failed":
                reason = known.reason(outcome.id) or "not listed yet"
                counts[reason] = counts.get(reason, 0) + 1
    lines = ["### Failures by reason", "", "| failures | reason |", "|--:|---|"]
    for reason, count in sorted(counts.items(), key=lambda item: (-item[1], item[0])):
        lines.append(f"| {count} | {reason} |")
    return lines


def show_verdict(verdict: Verdict) -> None:
    """Print the differences from the known failures."""
    for title, items in (
        ("Failures that are not listed", verdict.new),
        ("Listed failures that pass: take them off the list", verdict.fixed),
        ("Listed, but not found in the suite", verdict.unused),
    ):
        if items:
            print(f"\n{title} ({len(items)}):")
            for item in items:
                print(f"  {item}")


def main() -> int:
    """Run the files and topologies that the command line selects."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", help="test files; all of them when none is named")
    parser.add_argument("--resume", action="store_true", help="go on with an unfinished run")
    parser.add_argument("--topology", choices=TOPOLOGIES, help="one of them; all without it")
    parser.add_argument("--strict", action="store_true", help="fail on failures not listed")
    options = parser.parse_args()
    try:
        files = suite.sync_files()
    except suite.SuiteUnavailableError as error:
        print(f"PyMongo's source distribution cannot be fetched: {error}")
        return 1
    unknown = sorted(set(options.files) - set(files))
    if unknown:
        parser.error(f"the suite has no {', '.join(unknown)}")
    chosen = [options.topology] if options.topology else list(TOPOLOGIES)
    failed = False
    for topology in chosen:
        print(f"== {topology}", flush=True)
        runs = run_all(topology, options.files or files, resume=options.resume)
        verdict = KnownFailures.load(topology).judge(runs)
        show_verdict(verdict)
        failed = failed or bool(verdict.fixed or (options.strict and verdict.new))
    if not options.files:
        REPORT.write_text(report_text(_recorded(files)), encoding="utf-8")
    return int(failed)


def _recorded(files: list[str]) -> dict[str, list[suite.FileRun]]:
    """Return the latest runs of every topology whose files have all run."""
    found = {}
    for topology in TOPOLOGIES:
        records = {name: record_of(topology, name) for name in files}
        if all(record.with_suffix(".done").exists() for record in records.values()):
            found[topology] = [
                run for name, record in records.items() for run in suite.read_record([name], record)
            ]
    return found


if __name__ == "__main__":
    sys.exit(main())
