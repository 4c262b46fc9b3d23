"""The recorded or fixed-seed cases on which PSDB is known to differ from MongoDB."""

from __future__ import annotations

from pathlib import Path

PATH = Path(__file__).with_name("known_differences.txt")


def known_differences(topology):
    """Return the names of the cases. A line holds a name and the topologies on which it differs."""
    rows = (line.partition("#")[0].split() for line in PATH.read_text("utf-8").splitlines())
    return frozenset(row[0] for row in rows if topology in row[1:])
