"""Sets of matching documents with their scores."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, SupportsFloat

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array

type Explain = Callable[[int], Document]

_SCORE_MAX: Final = float(np.finfo(np.float32).max)


def detail(value: SupportsFloat, description: str, details: Iterable[Document] = ()) -> Document:
    """Return one node of `searchScoreDetails`."""
    return {"value": float(value), "description": description, "details": list(details)}


def single_precision(scores: Array) -> Array:
    """Round scores to finite single-precision floats."""
    return np.asarray(np.minimum(scores, _SCORE_MAX), np.float32)


class Matches(Struct, frozen=True):
    """Live documents in ascending order, and their scores as single-precision floats.

    Attributes:
        explain: Returns the score details of the document at an index of `docs`.
    """

    docs: Array
    scores: Array
    explain: Explain

    def index_of(self, doc: int) -> int | None:
        index = int(np.searchsorted(self.docs, doc))
        return index if index < len(self.docs) and self.docs[index] == doc else None

    def select(self, kept: Array) -> Matches:
        """Return the matches at which a mask is set."""
        indexes, explain = np.flatnonzero(kept), self.explain
        return Matches(
            self.docs[indexes], self.scores[indexes], lambda at: explain(int(indexes[at]))
        )

    def rescored(self, scores: Array, description: str) -> Matches:
        """Return the same documents with scores that are derived from the current ones."""
        scores, explain = single_precision(scores), self.explain
        return Matches(self.docs, scores, lambda at: detail(scores[at], description, [explain(at)]))

    def boosted(self, factor: float) -> Matches:
        if factor == 1:
            return self
        with np.errstate(over="ignore"):
            return self.rescored(
                self.scores * np.float64(factor), f"boost({factor:g}), applied to:"
            )


def scored(docs: Array, scores: Array, description: str) -> Matches:
    """Return matches whose scores have no further details."""
    scores = single_precision(scores)
    return Matches(docs, scores, lambda at: detail(scores[at], description))


def constant(docs: Array, description: str, score: float = 1.0) -> Matches:
    return scored(docs, np.full(len(docs), score), description)


NO_MATCHES: Final = constant(np.zeros(0, np.int64), "no match")
