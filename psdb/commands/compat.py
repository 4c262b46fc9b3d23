"""`psdb compat`."""

from __future__ import annotations

import argparse
import json
from typing import Final

from psdb.client import target_flags
from psdb.compat import recordings
from psdb.compat.cases import DATABASE
from psdb.compat.replay import Score, replay
from psdb.compat.report import describe, score_table
from psdb.compat.runner import Runner
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError, UsageError
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import print_line
from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import CHOICES, FLAG, LATEST

_SELECT_MS: Final = 5000


def declare(flags: Flags) -> None:
    add = flags.add
    text = f"any MongoDB-compatible server; the suite creates and drops the database {DATABASE}"
    add("address URI", text, nargs="?")
    text = "expect the answers of this version of MongoDB (default: %(default)s)"
    add(FLAG, text, choices=list(CHOICES), default=str(LATEST))
    text = "run only this area, such as queries or transactions"
    add("--area NAME", text, dest="areas", repeats=True)
    add("--show N", "print the first N differences of each area", type=int, default=0)
    add("--json", "print one line of JSON")
    target_flags.declare(flags)


def run(options: argparse.Namespace) -> int:
    """Replay the suite and print the score. Return 0 if every case passed."""
    version = CHOICES[options.mongodb_version]
    known = recordings.areas()
    for unknown in sorted(set(options.areas) - set(known)):
        raise UsageError(f"unknown area {unknown!r}", f"choose from {', '.join(known)}")
    with target_flags.target_of(options, options.address, is_strict=False).client(
        _SELECT_MS,
        # A transaction must stay on one router, and the driver does not pin those of the cases.
        server_selector=lambda servers: sorted(servers, key=lambda one: one.address)[:1],
    ) as client:
        runner = Runner(client)
        if runner.collection_names():
            problem = f"the database {DATABASE} is not empty, and the suite would erase it"
            raise CommandError(problem, "drop it first")
        try:
            scores = [replay(runner, area, version) for area in options.areas or known]
        finally:
            runner.drop_database()
    if options.json:
        areas = {score.area: _as_json(score) for score in scores}
        print_line(json.dumps({"topology": runner.topology, "areas": areas}))
    else:
        for score in scores:
            for failure in score.failures[: options.show]:
                print_line("\n".join([*describe(*failure), ""]))
        print_line(f"Agreement with the recorded answers of MongoDB {version} ({runner.topology}):")
        print_line("\n".join(score_table(scores)))
    return EXIT_FAILED if any(score.failures for score in scores) else 0


def _as_json(score: Score) -> Document:
    failed = [case.name for case, _ in score.failures]
    return {"passed": score.passed, "skipped": score.skipped, "failed": failed}
