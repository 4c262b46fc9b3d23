"""Decides whether PSDB and MongoDB really differ on a case."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum

from bson import encode
from msgspec.structs import replace

from parity.documented import is_corrupt
from parity.servers import Crash
from psdb.compat.cases import Case, Collection, View
from psdb.compat.comparison import Difference, first_difference
from psdb.compat.runner import SetupError

CHAIN_LENGTH = 8
"""The largest number of consecutive writes that run without reloading their collection."""
DOCUMENTS_MIN = 6
"""A collection is reloaded if it has fewer documents, because most writes would match nothing."""


class Verdict(Enum):
    AGREES = "agrees"
    DIFFERS = "differs"
    UNSPECIFIED = "unspecified"
    """MongoDB itself gives PSDB's answer on another run, with another plan or scan order."""
    NO_REFERENCE = "no reference"
    """MongoDB crashed, rejected the collections, or returned corrupt data."""


@dataclass(frozen=True)
class Outcome:
    collections: tuple[Collection, ...]
    case: Case
    verdict: Verdict
    expected: list | None = None
    difference: Difference | None = None
    actual: list | None = None

    @property
    def kind(self):
        """A summary of the difference, which shrinking must preserve."""
        command = next(iter(self.case.steps[self.difference.position].command))
        return command, _summary(self.difference.expected), _summary(self.difference.actual)


def _summary(answer):
    errors = answer.get("writeErrors", [answer["error"]] if "error" in answer else [])
    if errors:
        return f"error {errors[0].get('code')}"
    return next((name for name in ("crash", "setup") if name in answer), "result")


class Judge:
    def __init__(self, mongodb, psdb):
        self.mongodb, self.psdb = mongodb, psdb

    def compare(self, collections, case):
        """Run a case once on each server."""
        try:
            expected = self.mongodb.run(collections, case)
        except Crash, SetupError:
            return Outcome(collections, case, Verdict.NO_REFERENCE)
        try:
            return _outcome(collections, case, expected, self.psdb.run(collections, case))
        except Crash:
            difference = Difference(0, expected[0], {"crash": True})
        except SetupError as error:
            difference = Difference(0, {}, {"setup": str(error)})
        return Outcome(collections, case, Verdict.DIFFERS, expected, difference)

    def judge_batch(self, batch):
        """Yield the outcome of each case.

        Reads first run concurrently, which saves round trips. A write continues from the documents
        that the previous one has left, if the servers agree on them.
        """
        answers = [None] * len(batch.cases)
        if all(case.is_read for case in batch.cases):
            with suppress(Crash, SetupError), ThreadPoolExecutor() as pool:
                expected, actual = pool.map(
                    lambda server: server.run_reads(batch.collections, batch.cases),
                    (self.mongodb, self.psdb),
                )
                answers = zip(expected, actual, strict=True)
        collections = batch.collections
        for number, (case, both) in enumerate(zip(batch.cases, answers, strict=True), 1):
            outcome = _outcome(collections, case, *both) if both else None
            outcome = self._discounted(outcome or self.compare(collections, case))
            collections = batch.collections
            if number % CHAIN_LENGTH and (written := _written_collection(outcome)):
                collections = (written,)
                self.mongodb.adopt(written)
                self.psdb.adopt(written)
            yield outcome

    def judge(self, collections, case):
        """Compare, and discount a difference that MongoDB also shows against itself."""
        return self._discounted(self.compare(collections, case))

    def _discounted(self, outcome):
        if outcome.verdict is not Verdict.DIFFERS or outcome.actual is None:
            return outcome
        case = outcome.case
        for number, variant in enumerate(equivalent_collections(outcome.collections, case)):
            try:
                other = self.mongodb.run(variant, case)
            except Crash, SetupError:
                continue
            unstable = number == 0 and first_difference(case, outcome.expected, other) is not None
            if unstable or first_difference(case, other, outcome.actual) is None:
                return Outcome(outcome.collections, case, Verdict.UNSPECIFIED, outcome.expected)
        return outcome


def _outcome(collections, case, expected, actual):
    difference = first_difference(case, expected, actual)
    if difference is None:
        return Outcome(collections, case, Verdict.AGREES, expected, actual=actual)
    if is_corrupt(expected):
        return Outcome(collections, case, Verdict.NO_REFERENCE, expected)
    return Outcome(collections, case, Verdict.DIFFERS, expected, difference, actual)


def _written_collection(outcome):
    """Return the collection as a checked write has left it, if it is the same on both servers."""
    case, (collection, *others) = outcome.case, outcome.collections
    is_checked = len(case.steps) == 2 and case.steps[1].command == {"find": collection.name}
    if others or not is_checked or outcome.verdict is not Verdict.AGREES:
        return None
    expected, actual = (each[1].get("documents", []) for each in (outcome.expected, outcome.actual))
    if collection.shard_key:
        expected, actual = sorted(expected, key=repr), sorted(actual, key=repr)
    # The generated sorts rely on `_id` to break ties, and only each shard keeps it unique.
    distinct = len({repr(each["_id"]) for each in expected})
    is_same = [*map(encode, expected)] == [*map(encode, actual)]
    if not is_same or not DOCUMENTS_MIN <= distinct == len(expected):
        return None
    return replace(collection, documents=expected)


def equivalent_collections(collections, case):
    """Yield the collections, and then forms of them that give the same specified answers."""
    yield collections
    if any(step.view is not View.REPLY for step in case.steps):
        return
    yield tuple(replace(each, documents=each.documents[::-1]) for each in collections)
    optional = [index for each in collections for index in each.indexes if not index.get("unique")]
    if optional and not any("hint" in step.command for step in case.steps):
        for kept in (None, *optional) if len(optional) > 1 else (None,):
            yield tuple(
                replace(each, indexes=[i for i in each.indexes if i.get("unique") or i is kept])
                for each in collections
            )
