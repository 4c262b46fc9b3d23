"""The write operations of an import, in batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import islice, repeat, takewhile
from typing import Any

from pymongo import DeleteOne, InsertOne, ReplaceOne, UpdateOne
from pymongo.collection import Collection

from psdb.transfer.errors import Problem, TransferError, excerpt
from psdb.transfer.importing.blank_keys import KeylessDocuments
from psdb.transfer.importing.matching import Matcher, TableRow, is_blank_key, key_value
from psdb.transfer.importing.merging import Merger, SkippedRowError
from psdb.transfer.importing.reader import CheckedInput, size_error
from psdb.transfer.options import WriteOptions
from psdb.transfer.raw_documents import collection_uuid, encode_document, raw_document
from psdb.transfer.spool import in_blocks
from psdb.transfer.tables.field_paths import FieldPath, dotted, value_at
from psdb.transfer.workbooks.export_record import UNKNOWN_UUID, ExportRecord
from psdb_base.collection_definitions import write_options
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec


@dataclass
class Batch:
    """The operations of a bulk write with their input lines, and the number of rows that need none.

    A single operation may instead be the `Problem` of a rejected document, or the fields of a
    command that needs an option which `bulk_write` lacks.
    """

    operations: list[Any] = field(default_factory=list)
    lines: list[int] = field(default_factory=list)
    unchanged: int = 0


def document_batches(checked: CheckedInput, options: WriteOptions) -> Iterator[Batch]:
    """Yield the operations that do not depend on the stored documents."""
    is_table = bool(checked.columns)
    for block in checked.spool.blocks():
        yield from _batches(
            (line, _operation(line, raw, options, is_table=is_table)) for line, raw in block
        )


def _batches(operations: Iterable[tuple[int, Any]], unchanged: int = 0) -> Iterator[Batch]:
    batch = Batch()
    for line, operation in operations:
        if isinstance(operation, dict | Problem):
            yield from (batch, Batch([operation], [line]))
            batch = Batch()
        elif operation is not None:
            batch.operations.append(operation)
            batch.lines.append(line)
    yield replace(batch, unchanged=unchanged)


class TableMerge:
    """Yields the operations that make the stored documents agree with a table.

    Each batch must be written before the next one is requested, because a key may be repeated.
    The constructor therefore rehearses the merge, so that a conflict precedes the first write.
    """

    def __init__(
        self, collection: Collection[Any], checked: CheckedInput, options: WriteOptions
    ) -> None:
        self._checked, self._options = checked, options
        self._matcher = Matcher(collection, checked, options)
        uuid, rows = _export_record(collection, checked, options)
        headings = [column.heading for column in checked.columns]
        keys = [self._matcher.key_columns["_id"], self._matcher.key_indexes]
        self.merger = Merger(checked, ExportRecord(uuid, rows, headings, keys), options)
        self._unchanged = 0
        """The number of rows before the first batch with a write, which need no second look."""
        self._keyless = KeylessDocuments(collection, checked, self._matcher.key_indexes)
        batches = self._batches(0, is_empty=options.drop)
        for batch in takewhile(lambda one: not one.lines, batches):
            self._unchanged += batch.unchanged
        deque(batches, maxlen=0)

    def __iter__(self) -> Iterator[Batch]:
        yield Batch(unchanged=self._unchanged)
        if self._unchanged < self._checked.count:
            yield from self._batches(self._unchanged)

    def _batches(self, start: int, *, is_empty: bool = False) -> Iterator[Batch]:
        checked, options = self._checked, self._options
        # The stored documents of a block are in memory, and may be far larger than its rows.
        stored_size = max(map(len, map(bson_codec.encode, checked.sample)), default=0) // 8
        kept = (
            checked.cells if checked.cells and checked.cells.count else repeat(None, checked.count)
        )
        pairs = islice(zip(checked.spool, kept, strict=True), start, None)
        for block in in_blocks(pairs, lambda pair: len(pair[0][1]) + stored_size):
            documents = bson_codec.decode_all([raw for (_, raw), _ in block])
            is_exact = checked.sample and not is_empty and options.mode != "delete"
            same = self._matcher.stored_bson(documents) if is_exact else ()
            rows = [
                TableRow.of(line, cells, document, checked.columns)
                for ((line, raw), cells), document in zip(block, documents, strict=True)
                if raw not in same
            ]
            found = {} if is_empty else self._matcher.candidates(rows)
            deleted: set[int] = set()
            writes = []
            for row in rows:
                with suppress(SkippedRowError):
                    writes.append((row.line, self._for_row(row, found, deleted)))
            unchanged = len(block) - sum(operation is not None for _, operation in writes)
            yield from _batches(writes, 0 if options.mode == "delete" else unchanged)

    def _for_row(self, row: TableRow, found: dict[int, list[Document]], deleted: set[int]) -> Any:
        stored = next((one for one in found.get(row.line, ()) if id(one) not in deleted), None)
        if stored is None or self._matcher.is_claimed(row, stored):
            return self._for_unmatched(row)
        # The key is included because it may be the shard key, and `_id` is unique per shard.
        keys = {path: key_value(stored, path) for path in ("_id", *self._options.upsert_fields)}
        if self._options.mode == "delete":
            deleted.add(id(stored))
            return DeleteOne(_filter(keys))
        changed = self.merger.apply(row, stored, is_new=False)
        if self._options.mode == "merge":
            return UpdateOne(_filter(keys), _update(stored, changed)) if changed else None
        if self.merger.prune(row, stored) or changed:
            return ReplaceOne(_filter(keys), encode_document(stored))
        return None

    def _for_unmatched(self, row: TableRow) -> Any:
        is_deletion = self._options.mode == "delete"
        if not is_deletion and (self.merger.was_deleted(row) or self._is_keyless_export(row)):
            return None
        for index in self._matcher.key_indexes:
            column, cell = self._checked.columns[index], row.cells[index]
            if cell != "" and cell in column.type.nulls:
                if is_deletion:  # like a blank key, a placeholder identifies no document
                    return None
                raise TransferError(
                    f"the key {excerpt(column.name)} has no value, but {excerpt(cell)}; correct "
                    f"it, or {column.profile.flag('auto')} to match it as text",
                    row.line,
                )
        if is_deletion:
            self.merger.check_key(row, self._matcher.key_indexes)
            return None
        document: Document = {}
        self.merger.apply(row, document, is_new=True)
        raw = bson_codec.encode(document)
        return _operation(row.line, raw, self._options, is_table=True, is_literal=True)

    def _is_keyless_export(self, row: TableRow) -> bool:
        """In a table with `_id`, that column has already identified such a row."""
        if self._options.drop or self._matcher.key_columns["_id"]:
            return False
        return self._matcher.has_blank_key(row) and self._keyless.claim(row)


def _export_record(
    collection: Collection[Any], checked: CheckedInput, options: WriteOptions
) -> tuple[str, list[str]]:
    """Return the UUID and the digests of a workbook, if they apply to this collection."""
    uuid, rows = checked.export_record or ("", [""])
    is_ignored = not uuid or options.overwrite or options.drop
    if is_ignored or uuid not in (UNKNOWN_UUID, collection_uuid(collection)):
        return "", [""]
    if not any(rows) and options.mode != "delete":
        raise TransferError(
            "the workbook was exported from a pipeline or a view, without a header, or without "
            "the privilege to list collections, so a merge cannot distinguish edits from later "
            "changes; export the collection itself, or add --overwrite to write every cell"
        )
    return uuid, rows


def _operation(
    line: int, raw: bytes, options: WriteOptions, *, is_table: bool, is_literal: bool = False
) -> Any:
    """Return a document's operation for a `Batch`, or None if there is nothing to delete.

    With `is_literal`, a dot in a field's name does not denote a path.
    """
    if error := size_error(raw):
        return Problem(line, error)
    exact = write_options([raw]) if options.keeps_empty_timestamps else {}
    whole = raw_document(raw)
    insert = {"documents": [whole], **exact} if exact else InsertOne(whole)
    if options.mode == "insert":
        return insert
    document = bson_codec.decode(raw)
    keys = {path: key_value(document, path) for path in options.upsert_fields}
    if all(is_blank_key(value) if is_table else value is None for value in keys.values()):
        return None if options.mode == "delete" else insert
    if options.mode == "delete":
        return DeleteOne(_filter(keys))
    if options.mode == "merge":
        update: Any = {"$set": whole}  # as in mongoimport, a dotted name is a path
        if is_literal:
            update = _update(document, [(name,) for name in document])
        return UpdateOne(_filter(keys), update, upsert=True)
    if next(iter(document)).startswith("$"):
        return Problem(line, "a replacement cannot begin with a $ field; rename the field")
    if exact:
        return {"updates": [{"q": _filter(keys), "u": whole, "upsert": True}], **exact}
    return ReplaceOne(_filter(keys), whole, upsert=True)


def _filter(keys: Document) -> Any:
    # Without $eq, a value such as {"$gt": ""} would act as an operator and match other documents.
    return encode_document({path: {"$eq": value} for path, value in keys.items()})


def _update(document: Document, changed: list[FieldPath]) -> Any:
    """Return an update that copies the given paths from a document."""
    names = (str(name) for path in changed for name in path)
    if any(not name or name[0] == "$" or "." in name for name in names):
        # `$set` cannot address such names.
        fields = encode_document({str(path[0]): document[str(path[0])] for path in changed})
        return [{"$replaceWith": {"$mergeObjects": ["$$ROOT", {"$literal": fields}]}}]
    paths = set(changed)
    outermost = [p for p in changed if not any(p[:n] in paths for n in range(1, len(p)))]
    return {"$set": encode_document({dotted(path): value_at(document, path) for path in outermost})}
