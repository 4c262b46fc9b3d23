"""Replays the recordings of one area and collects the differences."""

from __future__ import annotations

from msgspec import Struct

from psdb.compat import recordings
from psdb.compat.cases import Answers, Case
from psdb.compat.comparison import Difference, first_difference, with_approximate_functions
from psdb.compat.runner import Runner, SetupError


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


def replay(runner: Runner, area: str) -> Score:
    """Run the cases of an area that apply to the runner's deployment."""
    score = Score(area)
    for recording in recordings.read(area):
        batch, answers = recording.batch, recording.answers.get(runner.topology)
        if answers is None or (batch.needs_two_shards and len(runner.shards) < 2):
            score.skipped += len(batch.cases)
            continue
        rejected: Difference | None = None
        for case, expected in zip(batch.cases, answers, strict=True):
            if expected is None:
                score.skipped += 1
                continue
            try:
                difference = rejected or _compare(
                    case, expected, runner.run(batch.collections, case)
                )
            except SetupError as error:  # the other cases of the batch would fail likewise
                difference = rejected = Difference(0, {}, {"setup": str(error)})
            if difference is None:
                score.passed += 1
            else:
                score.failures.append((case, difference))
    return score


def _compare(case: Case, expected: Answers, actual: Answers) -> Difference | None:
    # The recordings come from one platform, and the server may run on another.
    return first_difference(case, expected, actual) and first_difference(
        with_approximate_functions(case), expected, actual
    )
