"""The list of known differences from MongoDB, with a reason for each case.

A line has the form `case | reason`. The prefix `@router ` restricts it to cases sent to a router.
"""

from __future__ import annotations

import re
from pathlib import Path

KNOWN_PATH = Path(__file__).with_name("known_differences.txt")
HEAD = """\
# Recorded cases in which PSDB differs from MongoDB: `case | reason`. `@router` marks the cases
# of the router sample. If a listed case passes, the tests fail until it is removed. Regenerate
# the list with `PYTHONPATH=tests python -m integration.behaviour.run --write-known`.
"""
NEW = "not looked into:"

Known = dict[str, str]


def load() -> Known:
    """Return the reasons by case; a router's begin with `@router `."""
    known: Known = {}
    for number, line in enumerate(KNOWN_PATH.read_text("utf-8").splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        case, bar, reason = line.partition(" | ")
        if not bar or not reason.strip():
            raise ValueError(f"{KNOWN_PATH.name}:{number}: no reason is given")
        known[case] = reason
    return known


def save(known: Known) -> None:
    """Write the list."""
    lines = [f"{case} | {reason}\n" for case, reason in sorted(known.items())]
    KNOWN_PATH.write_text(HEAD + "".join(lines), "utf-8")


def summarize(wrong: str) -> str:
    """Summarize how a reply differs, for a case that has not been investigated."""
    codes = re.fullmatch(r"expected \{'code': (\d+).*?\}, got \{(?:.*'code': (\d+))?.*", wrong)
    if codes:
        return f"{NEW} {codes[2] or 'no error'} instead of {codes[1]}"
    if wrong.startswith("expected") and (code := re.search(r"got .*'code': (\d+)", wrong)):
        return f"{NEW} error {code[1]}"
    return f"{NEW} another answer"
