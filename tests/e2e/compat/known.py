"""The list of known failures in PyMongo's test suite, with a reason for each.

A line has the form `pattern | reason`. A pattern without `*` names one test, and it is an error if
that test passes. A pattern with `*` names a group in which some tests may pass. A pattern that
begins with `~` names a single test whose outcome depends on the machine, and which may also pass.

A line that begins with `@topology ` applies only to that topology. Other lines describe the default
topology; on other topologies, their tests may either fail or pass.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from e2e.compat.suite import FileRun

KNOWN_PATH: Final = Path(__file__).with_name("known_failures.txt")


@dataclass(slots=True)
class Verdict:
    """The differences between a run and the known failures.

    Attributes:
        new: Unlisted failures, as `id: first line`.
        fixed: Listed tests that pass.
        unused: Patterns that matched no test in the files that ran.
    """

    new: list[str] = field(default_factory=list)
    fixed: list[str] = field(default_factory=list)
    unused: list[str] = field(default_factory=list)


class KnownFailures:
    """The parsed list of known failures."""

    def __init__(self, text: str, topology: str = "default") -> None:
        self.single: dict[str, str] = {}
        self.groups: dict[str, str] = {}
        for number, line in enumerate(text.splitlines(), 1):
            if not line.strip() or line.startswith("#"):
                continue
            pattern, bar, reason = (part.strip() for part in line.partition("|"))
            if not bar or not reason:
                raise ValueError(f"known_failures.txt:{number}: no reason is given")
            scope = "default"
            if pattern.startswith("@"):
                scope, _, pattern = pattern.removeprefix("@").partition(" ")
                if scope != topology:
                    continue
            grouped = "*" in pattern or pattern.startswith("~") or scope != topology
            (self.groups if grouped else self.single)[pattern.removeprefix("~")] = reason

    @classmethod
    def load(cls, topology: str = "default") -> KnownFailures:
        """Read the list that is kept beside this file."""
        return cls(KNOWN_PATH.read_text(encoding="utf-8"), topology)

    def reason(self, test: str) -> str | None:
        """Return why a test is expected to fail, None when it is not."""
        found = self.single.get(test)
        if found is not None:
            return found
        for pattern, reason in self.groups.items():
            # The brackets of a parametrized test are literal characters here, not a character
            # class.
            if fnmatchcase(test, pattern.replace("[", "[[]")):
                return reason
        return None

    def judge(self, runs: Iterable[FileRun]) -> Verdict:
        """Compare runs with the list."""
        verdict = Verdict()
        files, seen = set(), set()
        for run in runs:
            files.add(run.file)
            if run.ended_early and self.reason(f"{run.file}::ended early") is None:
                verdict.new.append(f"{run.file}::ended early: {run.ended_early}")
            for outcome in run.outcomes:
                seen.add(outcome.id)
                if outcome.result == "failed" and self.reason(outcome.id) is None:
                    verdict.new.append(f"{outcome.id}: {outcome.text}")
                elif outcome.result == "passed" and outcome.id in self.single:
                    verdict.fixed.append(outcome.id)
        verdict.unused = [
            test for test in self.single if test.partition("::")[0] in files and test not in seen
        ]
        return verdict
