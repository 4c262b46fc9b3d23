"""Regenerate the pages of the manual that are derived from code and measurements.

    .venv/bin/python docs/tools/generate.py            write the pages
    .venv/bin/python docs/tools/generate.py --check    exit with 1 if a page is out of date

`make docs` runs this program and then builds the site.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

import cli_reference
import compatibility
import headline
import mongod_options
import performance
import probes
import python_reference
import versions
from markup import with_figures
from pymongo import MongoClient

ROOT: Final = Path(__file__).resolve().parents[2]
REFERENCE: Final = ROOT / "docs/reference"
README: Final = ROOT / "README.md"
BENCH: Final = ROOT / "bench/README.md"


def probe_new_server() -> compatibility.Answers:
    """Run the feature probes against a temporary `psdb up`."""
    command = [sys.executable, "-m", "psdb", "up", "--port", "0", "--logpath", "psdb.log"]
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True) as server,  # noqa: S603
    ):
        try:
            assert server.stdout is not None
            ready = server.stdout.readline()
            assert ready.startswith("PSDB is ready: "), "psdb up did not start"
            with MongoClient[Any](ready.split()[-1]) as client:
                return probes.run(client.psdb_probes)
        finally:
            server.terminate()


def pages(answers: compatibility.Answers) -> dict[Path, str]:
    """Return the current text of every generated file."""
    return {
        REFERENCE / "cli.md": cli_reference.page(),
        REFERENCE / "compatibility.md": compatibility.page(compatibility.build(answers)),
        REFERENCE / "mongod-options.md": mongod_options.page(),
        REFERENCE / "performance.md": performance.page(),
        REFERENCE / "python-api.md": python_reference.page(),
        REFERENCE / "versions.md": versions.page(),
        ROOT / "docs/pictures/versus.svg": performance.chart(),
        README: with_figures(README.read_text("utf-8"), headline.figures()),
        BENCH: with_figures(BENCH.read_text("utf-8"), performance.switches()),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description="Regenerate the reference pages.")
    parser.add_argument("--check", action="store_true", help="report stale pages; write nothing")
    options = parser.parse_args()
    stale = {
        path: text
        for path, text in pages(probe_new_server()).items()
        if not path.exists() or path.read_text("utf-8") != text
    }
    for path, text in stale.items():
        if options.check:
            sys.stderr.write(f"{path.relative_to(ROOT)} is out of date: run `make docs`\n")
        else:
            path.write_text(text, "utf-8")
    return int(options.check and bool(stale))


if __name__ == "__main__":
    sys.exit(main())
