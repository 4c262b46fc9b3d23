"""Gaps, which are tests that fail on PSDB and pass on MongoDB, and their accepted reasons."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

REASONS = Path(__file__).with_name("reasons")
KINDS = ("internal", "bug", "plan", "difference")
_BASE_SUITES = {
    "aggregation_sharded_collections_passthrough": "aggregation",
    "concurrency_sharded_causal_consistency_and_balancer": "concurrency_replication",
    "concurrency_sharded_multi_stmt_txn_with_balancer": "concurrency_replication",
    "concurrency_sharded_replication": "concurrency_replication",
    "sharded_collections_jscore_passthrough": "core",
}


def read_reasons(path: Path) -> dict[str, str]:
    """Return each test's kind of reason, from lines of the form `TEST KIND: EXPLANATION`."""
    kinds = {}
    for line in filter(None, path.read_text().splitlines() if path.exists() else ()):
        head, _, explanation = line.partition(": ")
        test, _, kind = head.partition(" ")
        if kind not in KINDS or not explanation:
            raise ValueError(f"{path}: expected a test, one of {KINDS} and an explanation: {line}")
        kinds[f"jstests/{test}"] = kind
    return kinds


def inherited_reasons(suite: str) -> dict[str, str]:
    """Return the reasons of the suite whose tests `suite` repeats on a cluster."""
    base = _BASE_SUITES.get(suite)
    return read_reasons(REASONS / f"{base}.txt") if base else {}


@dataclass(frozen=True)
class Comparison:
    """The outcome of a suite. Every gap counts against PSDB, whatever its reason."""

    total: int
    passed: set[str]
    gaps: set[str]
    reasons: dict[str, str]
    undecided: set[str]

    @property
    def unexplained(self) -> list[str]:
        return sorted(self.gaps - self.reasons.keys())

    def report(self) -> str:
        passed, counted = len(self.passed), len(self.passed) + len(self.gaps)
        share = f" ({passed / counted:.1%})" if counted else ""
        kinds = Counter(self.reasons[test] for test in self.gaps if test in self.reasons)
        obsolete = sorted(self.passed & self.reasons.keys())
        lines = [f"{passed} of {counted} pass{share}, and {self.total - counted} fail on both"]
        lines += [f"gaps of the kind '{kind}': {kinds[kind]}" for kind in KINDS if kinds[kind]]
        lines += [f"passes, so its reason is obsolete: {test}" for test in obsolete]
        lines += [
            f"timed out on MongoDB, and may be a gap: {test}" for test in sorted(self.undecided)
        ]
        lines += [f"gap without a reason: {test}" for test in self.unexplained]
        return "\n  ".join(lines)
