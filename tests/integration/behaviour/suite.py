"""Loads and runs the recorded cases: single commands with MongoDB's replies.

The cases are not part of this repository. They are read from the directory that `PSDB_BEHAVIOUR`
names, by default `../shared/behaviour` next to the repository.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from types import ModuleType

from integration.behaviour import in_process
from integration.behaviour.in_process import Target

ROOT = Path(__file__).resolve().parents[3]
SAMPLE = 12
"""The sampling interval of the cases that are also sent to a router."""

RETRIES_MAX = 3
TIMED_OUT = "'code': 50,"

Results = dict[str, str]
"""The difference found in each case, or ''."""


def directory() -> Path | None:
    """Return the directory of the cases, or None if it does not exist."""
    named = os.environ.get("PSDB_BEHAVIOUR")
    found = Path(named) if named else _beside() / "shared" / "behaviour"
    return found if (found / "run.py").exists() else None


def _beside() -> Path:
    """Return the parent directory of the main repository, even from a linked work tree."""
    git = ROOT / ".git"
    if git.is_file():  # "gitdir: /path/to/repository/.git/worktrees/name"
        return Path(git.read_text("utf-8").split(maxsplit=1)[1].strip()).parents[3]
    return ROOT.parent


def load_runner(cases: Path) -> ModuleType:
    """Import the runner that is stored with the cases, which parses and evaluates them."""
    module = ModuleType("behaviour_runner")
    module.__file__ = str(cases / "run.py")
    # An import would write bytecode into a directory outside the repository.
    exec(compile((cases / "run.py").read_bytes(), module.__file__, "exec"), vars(module))
    return module


def in_sample(line: str) -> bool:
    """Return whether a case also runs on a router."""
    return zlib.crc32(line.split('"', 4)[3].encode()) % SAMPLE == 0


TARGETS: dict[str, tuple[Callable[[], AbstractContextManager[Target]], Callable[[str], bool]]] = {
    "": (in_process.member, bool),
    "@router ": (in_process.router, in_sample),
}
"""The server and its cases, keyed by their prefix in the list of known differences."""


def run(cases: Path, target: str, only: str = "", *, later: bool = False, each: int = 1) -> Results:
    """Run the cases whose ids match against a fresh server, one in `each` of them."""
    runner = load_runner(cases)
    start, chosen = TARGETS[target]
    lines = [line for line in runner.load(cases / "given", only, later) if chosen(line)][::each]
    alone = [line for line in lines if '"alone":true' in line]
    together = [line for line in lines if '"alone":true' not in line]
    with start() as server:
        runner.Connection = lambda _uri, number=0: server.client(number)
        kept = runner.databases("")
        results: Results = runner.work("", 0, together)
        for _ in range(RETRIES_MAX):  # some allow a command one millisecond
            late = [
                line for line in together if TIMED_OUT in results.get(line.split('"', 4)[3], "")
            ]
            results |= runner.work("", 0, late)
        runner.databases("", kept)
        results |= runner.work("", 0, alone)
    return {target + case: wrong for case, wrong in results.items()}
