"""The TEXT_OR execution stage, which computes the scores of a `$text` query."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced, pausable
from psdb_shardsvr.planning.stages.scanning import Fetch, IndexScan, Selector, Stage
from psdb_store.records.record import Record
from psdb_store.records.states import State

_SIGN: int = 0x80


class TermScan(IndexScan):
    """A scan of search terms that returns a record once for each term that it contains."""

    __slots__ = ()

    def _deduplicate(self, pairs: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        super()._deduplicate(pairs)  # for the counters
        return pairs


class TextOr(Stage):
    """Returns the records that match any search term, and sums their scores over the terms.

    Args:
        collection: The source of the records.
        scans: The index scans of the terms.
        prefixes: For each scan, the key bytes that precede the score.
        selector: The residual filter, or None.
    """

    __slots__ = (
        "_collection",
        "_filter",
        "_position",
        "_prefixes",
        "_rids",
        "_scan_index",
        "_scores",
    )

    def __init__(
        self,
        collection: State,
        scans: list[Stage],
        prefixes: list[bytes],
        selector: Selector | None,
    ) -> None:
        super().__init__(*scans)
        self._collection = collection
        self._prefixes = prefixes
        self._filter = selector
        self._scores: dict[int, float] = {}
        self._scan_index = 0
        self._rids: list[int] = []
        self._position = 0

    def pull(self, want: int) -> list[Record]:
        """Read all index entries first, then fetch the records."""
        if self._scan_index < len(self.children):
            self._read(want)
            return []
        rids = self._rids[self._position : self._position + want]
        self._position += len(rids)
        self.done = self._position >= len(self._rids)
        records = self._collection.get_all(rids)
        self.works += len(rids)
        self.docs_examined += len(records)
        if self._filter is not None and records:
            records = self._filter.select(records)
        self.advanced += len(records)
        return records

    def _read(self, want: int) -> None:
        scan = self.children[self._scan_index]
        prefix_length = len(self._prefixes[self._scan_index])
        scores = self._scores
        for key, rid in scan.pull(want):
            scores[rid] = scores.get(rid, 0.0) + score_at(key, prefix_length)
        if scan.done:
            self._scan_index += 1
        if self._scan_index == len(self.children):
            self._rids = list(scores)

    def meta(self, rid: int) -> dict[str, Any] | None:
        score = self._scores.get(rid)
        return None if score is None else {"textScore": score}

    def counters(self) -> Document:
        return {"docsExamined": self.docs_examined}


class ScoringFetch(Fetch):
    """Fetches the records of a union, and scores those that its text search has matched."""

    __slots__ = ("_score", "_scores")

    def __init__(
        self,
        child: Stage,
        collection: State,
        selector: Selector | None,
        score: Callable[[Document], float | None],
    ) -> None:
        super().__init__(child, collection, selector)
        self._score = score
        self._scores: dict[int, float | None] = {}

    @pausable
    def pull(self, want: int) -> list[Record]:
        records = super().pull(want)
        for record in paced(records):
            self._scores[record.rid] = self._score(record.document())
        return records

    def meta(self, rid: int) -> dict[str, Any] | None:
        score = self._scores.get(rid)
        return None if score is None else {"textScore": score}


def score_at(key: bytes, offset: int) -> float:
    """Decode the score, a positive double, from the key component that starts at `offset`."""
    found: float = struct.unpack(
        ">d", bytes((key[offset + 1] ^ _SIGN,)) + key[offset + 2 : offset + 9]
    )[0]
    return found
