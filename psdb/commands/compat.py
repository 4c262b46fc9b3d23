"""The command line of `psdb compat`."""

from __future__ import annotations

import argparse
import json
from typing import Final

from pymongo import MongoClient

from psdb.client.connecting import arguments
from psdb.compat import recordings
from psdb.compat.cases import DATABASE
from psdb.compat.replay import Score, replay
from psdb.compat.report import describe, score_table
from psdb.compat.runner import Runner, SetupError
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_FAILED
from psdb.terminal.messages import print_error, print_line
from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import CHOICES

_PROGRAM: Final = "psdb compat"
_SELECT_MS: Final = 5000


def run(options: argparse.Namespace) -> int:
    """Replay the suite and print the score. Return 0 if every case passed."""
    version = CHOICES[options.mongodb_version]
    known = recordings.areas()
    unknown = sorted(set(options.areas) - set(known))
    if unknown:
        print_error(f"unknown area {unknown[0]!r}; choose from {', '.join(known)}", _PROGRAM)
        return EXIT_BAD_OPTIONS
    client: MongoClient[Document] = MongoClient(
        options.uri,
        serverSelectionTimeoutMS=_SELECT_MS,
        # A transaction must stay on one router, and the driver does not pin those of the cases.
        server_selector=lambda servers: sorted(servers, key=lambda one: one.address)[:1],
        **arguments(),
    )
    try:
        with client:
            runner = Runner(client)
            if runner.collection_names():
                problem = f"the database {DATABASE} is not empty, and the suite would erase it"
                print_error(f"{problem}; drop it first", _PROGRAM)
                return EXIT_FAILED
            try:
                scores = [replay(runner, area, version) for area in options.areas or known]
            finally:
                runner.drop_database()
    except SetupError as error:
        print_error(str(error), _PROGRAM)
        return EXIT_FAILED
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
