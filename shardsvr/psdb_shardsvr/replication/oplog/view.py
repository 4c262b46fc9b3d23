"""A log entry as oplog documents, each of which is converted when a reader first needs it.

An entry can hold a thousand effects, or a whole transaction. Its span gives the timestamps of its
documents, and which of them are `applyOps`, without parsing any effect. That suffices for the most
frequent query, which asks for the `ts` of the last document.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import BYTES_PER_STEP, declare_pure, pace
from psdb_shardsvr.replication.oplog import entries
from psdb_store.log.entry import LogEntry, parse_head, parse_last_effect
from psdb_store.log.segments import WITH_SPANS, entry_format, is_catalog
from psdb_store.log.spans import FITTING_BYTES, span_of

declare_pure(__name__)

_HEADER_FIELDS: Final = frozenset({"_id", "ns", "op", "t", "ts", "v", "wall"})
"""The fields in which a header equals its document. Both lack `_id`."""
_APPLY_OPS_FIELDS: Final = ("applyOps", "count", "partialTxn")


class EntryView:
    """The oplog documents of one log entry, by their timestamps. Callers must not change them."""

    def __init__(
        self, line: bytes, version: Version, encodings: dict[int, bytes] | None = None
    ) -> None:
        """`encodings` caches the last document's BSON, and can be shared by views of one entry."""
        self.line = line
        self._version = version
        self._span = span_of(line)
        self._has_batches = self._span.effects > 1 and not is_catalog(line)
        self._entry: LogEntry | None = None
        self._writes: entries.Writes | None = None
        self._documents: dict[int, Document] = {}
        self._encodings = {} if encodings is None else encodings

    def times(self, *, backwards: bool) -> Iterator[int]:
        span = self._span
        if not self._has_batches:
            yield from sorted(self._converted(), reverse=backwards)
        elif span.first < span.last or len(self.line) <= FITTING_BYTES:
            yield from range(span.first, span.last + 1)[:: -1 if backwards else 1]
        elif backwards:  # only its conversion shows whether a large transaction has several parts
            yield span.last
            yield from sorted(self._converted(), reverse=True)[1:]
        else:
            yield from self._converted()

    def count(self) -> int:
        """Return the number of documents. Only unusual entries are converted for that."""
        line = self.line
        if self._span.effects == 1 and entry_format(line) >= WITH_SPANS and not is_catalog(line):
            return 1
        return len(list(self.times(backwards=False)))

    def header(self, time: int) -> Document:
        """Return a document without its operations if it is an `applyOps`, and otherwise whole."""
        if self._has_batches and len(self._span.positions_at(time)) > 1:
            head = LogEntry(self.line, parse_head(self.line))
            return entries.stamped(entries.apply_ops([]), head, time)
        return self.document(time)

    def document(self, time: int) -> Document:
        if not self._has_batches or self._span.first == self._span.last:
            return self._converted()[time]
        if time not in self._documents:
            self._documents[time] = self._batch(time)
        return self._documents[time]

    def encoded(self, time: int) -> bytes:
        raw = self._encodings.get(time) or bson_codec.encode(self.document(time))
        if time == self._span.last:
            self._encodings[time] = raw
        return raw

    def _batch(self, time: int) -> Document:
        count, positions = self._span.effects, self._span.positions_at(time)
        if self._writes is None:
            if positions.start == count - 1 and (body := parse_last_effect(self.line)) is not None:
                last = LogEntry(self.line, body)
                return entries.Writes(last, count).document(last.effects, positions.start, time)
            self._writes = entries.Writes(self._parsed(), count)
        effects = self._parsed().effects_in(slice(positions.start, positions.stop))
        return self._writes.document(effects, positions.start, time)

    def _parsed(self) -> LogEntry:
        if self._entry is None:
            pace(len(self.line) // BYTES_PER_STEP)
            self._entry = LogEntry.parse(self.line)
        return self._entry

    def _converted(self) -> dict[int, Document]:
        if not self._documents:
            self._documents = entries.documents_of(self._parsed(), self._version)
        return self._documents


def header_decides(query: Document) -> bool:
    """Return whether a valid filter matches each document exactly if it matches its header."""
    return type(query) is dict and all(map(_is_about_header, query, query.values()))


def _is_about_header(path: str, condition: Any) -> bool:
    if path in ("$and", "$nor", "$or"):
        return all(map(header_decides, condition))
    if path == "o.applyOps":
        return type(condition) is dict and list(condition) == ["$exists"]
    name, *inner = path.split(".")
    if name == "o" and inner:
        return inner[0] not in _APPLY_OPS_FIELDS
    return name in _HEADER_FIELDS


def header_covers(projection: Document) -> bool:
    """Return whether a projection only includes fields of the header."""
    flags = projection.values()
    is_inclusion = all(type(flag) in (bool, float, int) for flag in flags) and any(
        flag for name, flag in projection.items() if name != "_id"
    )
    return is_inclusion and _HEADER_FIELDS.issuperset(projection)
