"""Rows: the form in which every insert, update and delete reaches the store.

A write unit, a transaction and the log applier all pass rows to `Changes`. The rows are stored as
columns, so that a batch costs one call for each step instead of one for each document.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Final, Literal, cast

from msgspec import Struct

from psdb_base.documents import diff as differences
from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, is_plain
from psdb_base.encoding.extjson import EXACT_PREFIX, document_line, document_lines
from psdb_base.encoding.patches import PATCHED_BYTES_MIN
from psdb_base.encoding.wide_documents import fields_of
from psdb_base.scheduling.pausing import LARGE_BYTES, declare_pure
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record, peek_all

declare_pure(__name__)

_DELTA_BYTES: Final = 15
"""The overhead that MongoDB adds to a diff before it compares it with the whole document."""
_NO_FIELDS: Final[frozenset[str]] = frozenset()
_RID: Final = attrgetter("rid")


class Rows(Struct):
    """Writes of one kind to distinct records of a collection. A single write is one row.

    Attributes:
        kind: An update is a `diff` or a `replacement`, according to how it is logged.
        rids: The record ids. The receiver of inserts assigns their ids.
        olds: The versions that are updated or deleted.
        raws, plain: The BSON of each new version, and its `Record.is_plain`.
        lines: The JSON to log for each new version. A replay may have b"" instead.
        docs, old_docs: The decoded versions.
        fields: The top-level fields that those have at least, or None if they are whole.
        names: The top-level fields that an update may change, if they are known.
        origin: The origin to log for deletes, if it differs from that of their log entry.
        stubbed: The positions of the new versions that are stubs; see `IntermediateVersions`.
    """

    collection: Collection
    kind: Literal["delete", "diff", "insert", "replacement", "upsert"]
    rids: list[int]
    olds: list[Record]
    raws: list[bytes]
    plain: list[bool]
    lines: list[bytes]
    docs: list[Document]
    old_docs: list[Document]
    fields: frozenset[str] | None = None
    names: frozenset[str] | None = None
    origin: str = ""
    stubbed: set[int] | None = None

    def records(self, at: int) -> list[Record]:
        """Return new records for the new versions, with timestamp `at`."""
        if all(self.plain):
            return list(map(Record, self.rids, self.raws, repeat(at)))
        marks = [None if plain else NOT_PLAIN for plain in self.plain]
        return list(map(Record, self.rids, self.raws, repeat(at), repeat(None), marks))

    def decode(self, fields: list[str] | None) -> None:
        """Ensure that the decoded versions have some top-level fields. None means all."""
        if self.fields is not None and (fields is None or not self.fields.issuperset(fields)):
            self.docs, self.old_docs = (
                _decoded(self.records(0), fields),
                _decoded(self.olds, fields),
            )
            self.fields = None if fields is None else frozenset(fields)

    def whole_old_docs(self) -> list[Document]:
        return self.old_docs if self.fields is None else _decoded(self.olds, None)

    def forget_documents(self) -> None:
        """Release the decoded versions, which take several times the memory of their BSON."""
        self.docs, self.old_docs, self.fields = [], [], _NO_FIELDS


def _decoded(records: list[Record], fields: Iterable[str] | None) -> list[Document]:
    if len(records) != 1 or len((record := records[0]).raw) < LARGE_BYTES:
        return peek_all(records, fields) if records else []
    return [fields_of(record.raw, fields) if fields and record.doc is None else record.peek()]


def inserts(
    c: Collection,
    raws: list[bytes],
    docs: list[Document],
    lines: list[bytes] | None = None,
    *,
    upsert: bool = False,
) -> Rows:
    """Return the rows that insert documents. `lines` is their JSON, if all are plain."""
    if lines is None:
        lines = list(map(document_line, raws, docs))
        plain = [not line.startswith(EXACT_PREFIX) for line in lines]
    else:
        plain = [True] * len(raws)
    return Rows(c, "upsert" if upsert else "insert", [], [], raws, plain, lines, docs, [])


def updates(
    c: Collection,
    olds: list[Record],
    raws: list[bytes],
    docs: list[Document],
    old_docs: list[Document],
    deltas: Sequence[Document | None] = (),
    lines: list[bytes] | None = None,
    *,
    is_source: bool = False,
) -> Rows:
    """Return the rows that replace records with documents of the same `_id`.

    Args:
        deltas: The diffs to log. Unless each row has one, the whole documents are logged.
        lines: The JSON of replacements, if the caller has it.
        is_source: See `document_line`.
    """
    rids = list(map(_RID, olds))
    if deltas and None not in deltas:
        diffs = document_lines(cast("list[Document]", deltas))
        plain = list(map(_stays_plain, diffs, olds, raws, docs))
        if not all(plain) or NOT_PLAIN in [old.doc for old in olds]:
            diffs = list(map(_replayable, diffs, olds, raws, docs, old_docs))
        return Rows(c, "diff", rids, olds, raws, plain, diffs, docs, old_docs)
    if lines is None:
        pairs = zip(raws, docs, strict=True)
        lines = [document_line(raw, doc, is_source=is_source) for raw, doc in pairs]
    plain = [not line.startswith(EXACT_PREFIX) for line in lines]
    return Rows(c, "replacement", rids, olds, raws, plain, lines, docs, old_docs)


def _replayable(diff: bytes, old: Record, raw: bytes, doc: Document, old_doc: Document) -> bytes:
    """Return the line of a diff, or that of a rewrite if either version repeats a name."""
    if not has_repeated_names([doc, old_doc]):
        return diff
    return document_lines([differences.rewrite(old.peek(), decode(raw))])[0]


def _stays_plain(diff: bytes, old: Record, raw: bytes, doc: Document) -> bool:
    """A plain diff applied to a plain document gives a plain document."""
    return not diff.startswith(EXACT_PREFIX) and (old.doc is not NOT_PLAIN or is_plain(raw, doc))


def pipeline_diff(old: Document, new: Document, raw: bytes) -> Document | None:
    """Return the diff that a pipeline update logs, or None if its result `raw` is not longer."""
    delta = differences.diff(old, new)
    return delta if differences.oplog_size(delta) + _DELTA_BYTES < len(raw) else None


def deletes(c: Collection, olds: list[Record], origin: str = "") -> Rows:
    rids = list(map(_RID, olds))
    rows = Rows(c, "delete", rids, olds, [], [], [], [], [], _NO_FIELDS, None, origin)
    if len(olds) == 1 and len(olds[0].raw) < PATCHED_BYTES_MIN:  # faster than selecting fields
        rows.old_docs, rows.fields = [olds[0].peek()], None
    return rows


class RowWriter:
    """A write unit or a transaction. The methods for single documents raise like `write`."""

    __slots__ = ()

    def write(self, rows: Rows) -> list[Record]:
        """Write rows whose `olds` are the latest versions, and return the new records.

        Raises:
            MongoError: DuplicateKey (11000), WriteConflict (112), or an error of key generation
                such as CannotIndexParallelArrays (171). No row is then written. Several rows can
                fail together although each would succeed in turn, so an error is only worth
                reporting for a single row.
        """
        raise NotImplementedError

    def insert(
        self, c: Collection, raw: bytes, doc: Document | None = None, *, upsert: bool = False
    ) -> Record:
        """Insert a document, which must have an `_id`. `doc` is its decoded form."""
        docs = [decode(raw) if doc is None else doc]
        return self.write(inserts(c, [raw], docs, upsert=upsert))[0]

    def update(
        self,
        c: Collection,
        record: Record,
        raw: bytes,
        doc: Document | None = None,
        *,
        kind: str = "replacement",
    ) -> Record:
        """Replace a record's document, and log it like an update of that kind."""
        old, new, delta = record.peek(), decode(raw) if doc is None else doc, None
        if kind != "replacement":
            delta = (
                pipeline_diff(old, new, raw) if kind == "pipeline" else differences.diff(old, new)
            )
        return self.write(updates(c, [record], [raw], [new], [old], [delta]))[0]

    def delete(self, c: Collection, record: Record) -> None:
        self.write(deletes(c, [record]))
