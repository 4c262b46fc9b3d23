"""Replays the recordings of one area and collects the differences."""

from __future__ import annotations

from msgspec import Struct

from psdb.compat import recordings
from psdb.compat.cases import Answers, Case, Collection
from psdb.compat.comparison import Difference, first_difference, with_approximate_functions
from psdb.compat.runner import Runner, SetupError
from psdb_base.mongodb_versions import LATEST, Version


class Score(Struct):
    """The result for one area.

    Attributes:
        skipped: The cases that need another topology.
        failures: The cases whose answers differ from MongoDB's.
    """

    area: str
    passed: int = 0
    skipped: int = 0
    failures: list[tuple[Case, Difference]] = []

    @property
    def total(self) -> int:
        return self.passed + len(self.failures)


def replay(runner: Runner, area: str, version: Version = LATEST) -> Score:
    """Run the cases of an area that apply to the runner's deployment."""
    score = Score(area)
    for recording in recordings.read(area, version):
        batch, answers = recording.batch, recording.answers.get(runner.topology)
        if answers is None or (batch.needs_two_shards and len(runner.shards) < 2):
            score.skipped += len(batch.cases)
            continue
        pairs = [pair for pair in zip(batch.cases, answers, strict=True) if pair[1] is not None]
        score.skipped += len(batch.cases) - len(pairs)
        try:
            actual = _run(runner, batch.collections, [case for case, _ in pairs])
        except SetupError as error:
            rejected = Difference(0, {}, {"setup": str(error)})
            score.failures += [(case, rejected) for case, _ in pairs]
            continue
        for (case, expected), got in zip(pairs, actual, strict=True):
            if difference := _compare(case, expected, got):
                score.failures.append((case, difference))
            else:
                score.passed += 1
    return score


def _run(runner: Runner, collections: tuple[Collection, ...], cases: list[Case]) -> list[Answers]:
    if all(case.is_read for case in cases):
        return runner.run_reads(collections, cases)
    return [runner.run(collections, case) for case in cases]


def _compare(case: Case, expected: Answers, actual: Answers) -> Difference | None:
    # The recordings come from one platform, and the server may run on another.
    return first_difference(case, expected, actual) and first_difference(
        with_approximate_functions(case), expected, actual
    )
