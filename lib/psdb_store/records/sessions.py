"""The session table for retryable writes: each session's latest `txnNumber` and its results.

A result can be a whole document, and a record is kept for 30 minutes. A checkpoint therefore evicts
all but the smallest results, and a retry reads them back from the session file.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress, repeat
from math import inf
from operator import is_, sub
from typing import Any, Final, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.extjson import document_line, from_json, plain_lines
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import NESTING_STORED_MAX

_LINES: Final[dict[bytes, bytes]] = {}
_LINES_MAX: Final = 256
_LINE_RESULT_BYTES_MAX: Final = 64


type Run = tuple[int, int, bytes]
"""Consecutive statements with the same result: (first id, last id, result as BSON)."""


class SavedResults(Protocol):
    """The place of a record's results in the session file. Reads raise StorageDamagedError."""

    def line(self) -> bytes: ...

    def runs(self) -> list[Run]: ...


class SessionRecord(Struct, eq=False):
    """A session's latest transaction number and its statement results. Logically immutable.

    A command that writes many log entries builds a chain with one record per entry. The chain is
    merged on demand, which only a retry, a checkpoint or a migration causes.

    Attributes:
        txn_number: The highest `txnNumber` seen.
        last_use: Wall time of the last entry, in milliseconds since 1970.
        own_runs: The statement results of this record's entry.
        earlier: The previous record with the same `txn_number`, until the chain is merged.
        saved: Replaces `own_runs` and `earlier` once the results are evicted.
    """

    txn_number: int
    own_runs: list[Run]
    last_use: int
    earlier: SessionRecord | None = None
    saved: SavedResults | None = None
    _span: tuple[float, float] | None = None

    def evict(self, saved: SavedResults) -> None:
        """Release the results. Their span remains, so that new statements cause no read."""
        self._find_span()
        self.own_runs, self.earlier, self.saved = [], None, saved

    def results_in_range(self, low: float, high: float) -> dict[int, Document]:
        """Return results by statement id, including at least the ids from `low` to `high`.

        A router may split one command into thousands, each with ids above all earlier ones. That
        case is answered without reading the earlier results.
        """
        lowest, highest = self._find_span()
        if high < lowest or highest < low:
            return {}
        return unpack_runs([run for run in self.runs if run[0] <= high and low <= run[1]])

    def _find_span(self) -> tuple[float, float]:
        """Return the lowest and highest statement id, walking back to the last cached span."""
        lowest, highest = inf, -inf
        record: SessionRecord | None = self
        while record is not None:
            known = record._span  # noqa: SLF001 -- of the same chain
            for first, last, *_ in [known] if known else record.own_runs:
                lowest, highest = min(lowest, first), max(highest, last)
            record = None if known else record.earlier
        self._span = lowest, highest
        return self._span

    @property
    def runs(self) -> list[Run]:
        """The results of all statements, in log order."""
        if self.saved is not None:
            return self.saved.runs()
        if self.earlier is not None:
            parts: list[list[Run]] = []
            record: SessionRecord | None = self
            while record is not None:
                parts.append(record.own_runs if record.saved is None else record.saved.runs())
                record = record.earlier
            joined: list[Run] = []
            for part in reversed(parts):
                for run in part:
                    add_run(joined, run)
            self.own_runs, self.earlier = joined, None
        return self.own_runs


class SessionTable:
    """Session records by session id.

    Attributes:
        on_growth: Called with the bytes by which the unsaved retry images have grown. The size of
            the log does not show them, and only a checkpoint can evict them.
    """

    def __init__(self) -> None:
        self.on_growth: Callable[[int], None] = lambda _: None
        self._image_bytes: dict[SessionId, int] = {}
        self._records: dict[SessionId, SessionRecord] = {}
        self._unsaved: dict[SessionId, None] = {}

    def get(self, lsid: SessionId) -> SessionRecord | None:
        """Return a session's record, or None if it has made no retryable write."""
        return self._records.get(lsid)

    def __len__(self) -> int:
        return len(self._records)

    def snapshot(self) -> dict[SessionId, SessionRecord]:
        """Return a shallow copy of the table. The records are immutable."""
        return dict(self._records)

    def take_unsaved(self) -> list[SessionId]:
        """Return and reset the sessions that changed since the last call, for a checkpoint."""
        unsaved, self._unsaved = self._unsaved, {}
        self._image_bytes.clear()
        return list(unsaved)

    def mark_unsaved(self, lsids: list[SessionId]) -> None:
        """Mark sessions as unsaved again after a failed checkpoint."""
        self._unsaved = dict.fromkeys(lsids) | self._unsaved

    def note(
        self,
        lsid: SessionId,
        txn_number: int,
        runs: list[Run],
        wall_ms: int,
        has_images: bool = False,
    ) -> SessionRecord | None:
        """Add an entry's statement results; return the session's previous record."""
        before = self._records.get(lsid)
        self._unsaved[lsid] = None
        earlier = before if before is not None and before.txn_number == txn_number else None
        self._records[lsid] = SessionRecord(txn_number, runs, wall_ms, earlier)
        if has_images and (growth := len(runs[0][2]) - self._image_bytes.get(lsid, 0)) > 0:
            self._image_bytes[lsid] = len(runs[0][2])
            self.on_growth(growth)
        return before

    def put(self, lsid: SessionId, record: SessionRecord | None) -> None:
        """Set or restore a session's record. None removes it."""
        self._unsaved[lsid] = None
        if record is None:
            self._records.pop(lsid, None)
        else:
            self._records[lsid] = record

    def load(self, records: dict[SessionId, SessionRecord]) -> None:
        """Initialize the table from a checkpoint."""
        self._records = records

    def idle_since(self, wall_ms: int) -> list[SessionId]:
        """Return the sessions whose last entry is older than this wall time."""
        return [lsid for lsid, record in self._records.items() if record.last_use < wall_ms]


def add_run(runs: list[Run], run: Run) -> None:
    """Append a run, merging it into the previous one if it is adjacent with the same result."""
    if runs:
        first, last, result = runs[-1]
        if run[0] == last + 1 and run[2] == result:
            runs[-1] = (first, run[1], result)
            return
    runs.append(run)


def pack_statements(statements: dict[int, Document]) -> list[Run]:
    """Run-length encode results given by statement id."""
    if len(statements) == 1:
        ((first, result),) = statements.items()
        return [(first, first, encode(result))]
    result = next(iter(statements.values()), {})
    if statements and all(map(is_, statements.values(), repeat(result))):
        numbers = list(statements)  # those of a bulk insert, which need no loop in Python
        gaps = list(map((1).__ne__, map(sub, numbers[1:], numbers)))
        firsts, lasts = compress(numbers, [True, *gaps]), compress(numbers, [*gaps, True])
        return list(zip(firsts, lasts, repeat(encode(result))))
    runs: list[Run] = []
    previous, raw = None, b""
    for number, result in statements.items():
        if result is not previous:
            previous, raw = result, encode(result)
        if runs and (last := runs[-1])[1] + 1 == number and last[2] == raw:
            runs[-1] = last[0], number, raw
        else:
            runs.append((number, number, raw))
    return runs


def unpack_runs(runs: list[Run]) -> dict[int, Document]:
    """Return results by statement id. The statements of one run share one object."""
    statements: dict[int, Document] = {}
    for first, last, raw in runs:
        statements.update(dict.fromkeys(range(first, last + 1), decode(raw)))
    return statements


def runs_json(runs: list[Run]) -> bytes:
    """Encode runs as a JSON list of `[first, last, result]`."""
    if len(runs) == 1:
        ((first, last, raw),) = runs
        return b"[[%d,%d,%b]]" % (first, last, _LINES.get(raw) or _result_line(raw))
    raws = list({raw: None for _, _, raw in runs})
    plain = plain_lines(raws, b"".join(raws), NESTING_STORED_MAX) if len(raws) > 1 else None
    lines = dict(zip(raws, map(_result_line, raws) if plain is None else plain[1], strict=True))
    return b"[%b]" % b",".join(
        [b"[%d,%d,%b]" % (first, last, lines[raw]) for first, last, raw in runs]
    )


def _result_line(raw: bytes) -> bytes:
    """Encode one result. Small ones are cached, since most statements share a few results."""
    line = _LINES.get(raw)
    if line is None:
        line = document_line(raw, decode(raw))
        if len(raw) <= _LINE_RESULT_BYTES_MAX and len(_LINES) < _LINES_MAX:
            _LINES[raw] = line
    return line


def read_runs(parsed: list[Any]) -> list[Run]:
    """Convert parsed `[first, last, result]` lists to runs."""
    return [(first, last, encode(from_json(value))) for first, last, value in parsed]
