"""The batch: the form in which every client write passes through the stages of the write path."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import compress, repeat
from operator import is_
from types import NoneType
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents import diff
from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.patches import PATCHED_BYTES_MIN, patched
from psdb_base.encoding.wide_documents import fields_of
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import LARGE_BYTES, declare_pure, paced
from psdb_store.records import rows
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record

declare_pure(__name__)

type Kind = Literal["delete", "insert", "operators", "pipeline", "replacement", "upsert"]
_IN_PLACE: Final = ("operators", "pipeline")
_UNAMBIGUOUS: Final = frozenset((bool, float, NoneType, str))
"""The types that encoding and decoding never change, as they do a large `int`."""


class Batch(Struct):
    """Writes of one kind to distinct documents of a collection. A single write is a batch of one.

    Attributes:
        raws, documents: The new versions. The BSON is empty where there is nothing to store.
        lines: Their JSON, if a codec has produced it. It has then also checked their depth.
        records, olds: The versions that are updated or deleted.
        along: The paths that the update's operators write, for the log.
        names: The top-level fields that the update may change, if they are known.
        fields: The top-level fields that are decoded whole, if a codec has omitted others.
        is_patched: Its only document was made from the old BSON, which has checked its depth.
        deltas: For a pipeline, the diff to log for each document, or None to log all of it.
        errors: The errors of the rejected documents, by position.
        leaves: Its only document belongs on another shard from now on.
    """

    kind: Kind
    raws: list[bytes] = []
    documents: list[Document] = []
    lines: list[bytes] | None = None
    records: list[Record] = []
    olds: list[Document] = []
    along: WrittenPathsGetter | None = None
    names: frozenset[str] | None = None
    fields: frozenset[str] | None = None
    deltas: list[Document | None] = []
    errors: dict[int, MongoError] = {}
    leaves: bool = False
    is_patched: bool = False

    @property
    def count(self) -> int:
        return len(self.records or self.raws)

    @property
    def is_large(self) -> bool:
        """Whether it begins with a large document. Only one that has just grown has company."""
        new, old = self.raws, self.records
        return bool(new and len(new[0]) >= LARGE_BYTES) or bool(
            old and len(old[0].raw) >= LARGE_BYTES
        )

    @property
    def form(self) -> object:
        """A value that is equal for checked batches that may be `joined`."""
        if self.leaves or self.is_patched or self.fields is not None:
            return id(self)
        return self.kind, self.names, self.along and id(self.along()), None in self.deltas

    def add(self, record: Record | None, old: Document | None, new: Document) -> Batch:
        """Add the result of an update, or of an upsert if there is no record. Returns the batch."""
        if new is old:
            raw = b""
        elif record is not None and len(record.raw) >= PATCHED_BYTES_MIN:
            raw = self._encoded(record, old, new)
        else:
            raw, self.is_patched = bson_codec.encode(new), False
        if raw and record is not None and record.doc is NOT_PLAIN and has_repeated_names(new):
            new = bson_codec.decode(raw)  # a later occurrence of a name may have become the first
        elif raw and self.kind in ("pipeline", "upsert"):
            is_new = old is None or (len(raw) >= LARGE_BYTES and not self.is_patched)
            new = bson_codec.decode(raw) if is_new else _with_stored_types(new, old or {})
        if record is not None and old is not None:
            self.records.append(record)
            self.olds.append(old)
            if self.kind == "pipeline":
                self.deltas.append(rows.pipeline_diff(old, new, raw) if raw else {})
        self.raws.append(raw)
        self.documents.append(new)
        return self

    def _encoded(self, record: Record, old: Document | None, new: Document) -> bytes:
        if old is not None:
            if record.is_plain and self.kind != "replacement" and not self.raws:
                if (raw := patched(record.raw, old, new)) is not None:
                    self.is_patched = True
                    return raw
        self.is_patched = False
        return bson_codec.encode(new)

    def only(self, at: int) -> Batch:
        """Return the batch of one of its documents."""
        one = slice(at, at + 1)
        return replace(
            self,
            raws=self.raws[one],
            documents=self.documents[one],
            lines=self.lines and self.lines[one],
            records=self.records[one],
            olds=self.olds[one],
            deltas=self.deltas[one],
            errors={0: self.errors[at]} if at in self.errors else {},
        )

    def rows_for(self, c: Collection) -> rows.Rows | None:
        """Return what the store writes for a batch without errors, or None if that is nothing."""
        records, raws, docs, olds = self.records, self.raws, self.documents, self.olds
        if self.kind == "delete" or self.leaves:
            return rows.deletes(c, records) if records else None
        deltas: list[Any] = self.deltas
        if not all(raws):
            columns: Any = records, docs, olds, deltas
            records, docs, olds, deltas = (list(compress(each, raws)) for each in columns)
            if not (raws := list(filter(None, raws))):
                return None
        if records:
            if self.kind == "operators":
                deltas = list(map(diff.diff, olds, docs, repeat(self.along)))
            found = rows.updates(c, records, raws, docs, olds, deltas, self.lines, is_source=True)
        else:
            found = rows.inserts(c, raws, docs, self.lines, upsert=self.kind == "upsert")
        found.fields, found.names = self.fields, self.names
        return found

    def reject(self, at: int, error: MongoError) -> None:
        """Record a document's error, or raise it if it ends the operation."""
        if is_interruption(error):
            raise error.copy() from None
        self.errors[at], self.raws[at] = error.copy(), b""

    def reject_changes(self, error: MongoError) -> None:
        """Record an error for each document that would change."""
        if self.kind == "delete":
            self.errors = dict.fromkeys(range(self.count), error.copy())
        for at in compress(range(self.count), self.raws):
            self.reject(at, error)

    def decode(self, fields: Iterable[str] | None = None) -> None:
        """Decode the fields that a codec has omitted: all, or some of a large document."""
        if self.fields is None:
            return
        if fields is None:
            olds = [record.peek() for record in self.records]
            if self.kind in _IN_PLACE:  # the versions then share their other values
                deltas = map(diff.diff, self.olds, self.documents, repeat(self.along))
                self.documents = list(map(diff.apply, olds, deltas))
            else:
                self.documents = [bson_codec.decode(raw) if raw else {} for raw in self.raws]
            self.olds, self.fields = olds, None
        elif missing := [name for name in fields if name not in self.fields]:
            self.documents[0] = _completed(self.documents[0], fields_of(self.raws[0], missing))
            self.olds = [
                _completed(old, fields_of(record.raw, missing))
                for record, old in zip(self.records, self.olds, strict=True)
            ]
            self.fields = self.fields.union(missing)


def joined(batches: list[Batch]) -> Batch:
    """Return one batch for several of one `form`."""
    if len(batches) == 1:
        return batches[0]
    whole = Batch(batches[0].kind, along=batches[0].along, names=batches[0].names)
    for batch in batches:
        whole.raws += batch.raws
        whole.documents += batch.documents
        whole.records += batch.records
        whole.olds += batch.olds
        whole.deltas += batch.deltas
    return whole


def _completed(excerpt: Document, fields: Document) -> Document:
    """Add fields to an excerpt.

    They precede any field that an update has appended. Otherwise the diff would move them.
    """
    leading = {"_id": None} if "_id" in excerpt else {}
    return leading | {name: None for name in fields if name not in excerpt} | excerpt | fields


def _with_stored_types(document: Document, old: Document) -> Document:
    """Decode the values that expressions have computed, which gives them their stored types.

    The others remain shared with the `old` version, which makes the diff cheap.
    """
    result, computed = dict(document), {}
    for name, value in paced(document.items()):
        before = old.get(name, MISSING)
        if value is before:
            continue
        if type(value) is dict and type(before) is dict:
            result[name] = _with_stored_types(value, before)
        elif type(value) is list and type(before) is list and _is_prefix(before, value):
            result[name] = before + _stored({"": value[len(before) :]})[""]
        elif type(value) not in _UNAMBIGUOUS:
            computed[name] = value
    return result | _stored(computed) if computed else result


def _is_prefix(before: list[Any], array: list[Any]) -> bool:
    return len(before) <= len(array) and all(map(is_, before, array))


def _stored(fields: Document) -> Document:
    return bson_codec.decode(bson_codec.encode(fields))
