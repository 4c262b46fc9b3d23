"""The write operations of an import, in batches."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from pymongo import DeleteOne, InsertOne, ReplaceOne, UpdateOne
from pymongo.collection import Collection

from psdb.tools.transfer.errors import Problem, TransferError
from psdb.tools.transfer.importing.matching import Matcher, key_value, read_raw
from psdb.tools.transfer.importing.merging import Merger
from psdb.tools.transfer.importing.reader import CheckedInput, size_error
from psdb.tools.transfer.importing.rows import TableRow
from psdb.tools.transfer.options import WriteOptions
from psdb.tools.transfer.raw_documents import encode_document, raw_document
from psdb.tools.transfer.tables.field_paths import FieldPath, dotted, value_at
from psdb_base.collection_definitions import write_options
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 8 * 1024 * 1024


@dataclass
class Batch:
    """Write operations with their input lines, and the documents that did not become one.

    `command` replaces a single write that needs an option which `bulk_write` lacks.
    """

    operations: list[Any] = field(default_factory=list)
    lines: list[int] = field(default_factory=list)
    rejected: list[Problem] = field(default_factory=list)
    unchanged: int = 0
    command: Document | None = None

    def add(self, line: int, operation: Any) -> None:
        if operation is not None:
            self.operations.append(operation)
            self.lines.append(line)


def document_batches(checked: CheckedInput, options: WriteOptions) -> Iterator[Batch]:
    """Yield the operations that do not depend on the stored documents."""
    batch, size = Batch(), 0
    for line, raw in checked.documents():
        try:
            operation = _operation(raw, options)
        except TransferError as error:
            batch.rejected.append(Problem(line, str(error)))
        else:
            if isinstance(operation, dict):
                yield batch
                yield Batch(lines=[line], command=operation)
                batch, size = Batch(), 0
                continue
            batch.add(line, operation)
        size += len(raw)
        if batch.rejected or len(batch.lines) == _BATCH_DOCUMENTS or size > _BATCH_BYTES:
            yield batch
            batch, size = Batch(), 0
    yield batch


class TableMerge:
    """Yields the operations that make the stored documents agree with a table.

    Each batch must be written before the next one is requested.
    """

    def __init__(
        self, collection: Collection[Any], checked: CheckedInput, options: WriteOptions
    ) -> None:
        self._checked = checked
        self._options = options
        self._matcher = Matcher(collection, checked.columns, options.upsert_fields)
        # The stored documents of a batch are in memory, and may be far larger than its rows.
        sample, self._group_rows = _sample(collection)
        self._merger = Merger(checked.columns, sample)
        self._blank_ids: set[bytes] = set()

    def warnings(self) -> list[Problem]:
        by_column = self._checked.type_warnings
        inferred = [one for name in self._merger.inferred for one in by_column.get(name, ())]
        return sorted([*inferred, *self._merger.warnings.values()])

    def __iter__(self) -> Iterator[Batch]:
        for rows in _groups(self._checked.rows(), self._group_rows):
            batch = Batch()
            deleted: set[int] = set()
            for row, candidates in zip(rows, self._matcher.candidates(rows), strict=True):
                stored = next((one for one in candidates if id(one) not in deleted), None)
                if stored is not None and self._is_claimed(row, stored):
                    stored = None
                try:
                    if stored is None:
                        batch.add(row.line, self._for_new(row))
                    elif self._options.mode == "delete":
                        deleted.add(id(stored))
                        batch.add(row.line, DeleteOne(self._identity(stored)))
                    elif operation := self._for_stored(row, stored):
                        batch.add(row.line, operation)
                    else:
                        batch.unchanged += 1
                except TransferError as error:
                    batch.rejected.append(Problem(row.line, str(error)))
                    yield batch
                    batch = Batch()
            yield batch

    def _is_claimed(self, row: TableRow, stored: Document) -> bool:
        """Only the first row with a blank `_id` is the document whose `_id` is null or empty."""
        if not self._matcher.has_blank_id(row) or list(self._options.upsert_fields) != ["_id"]:
            return False
        key = order.key(stored["_id"])
        is_claimed = key in self._blank_ids
        self._blank_ids.add(key)
        return is_claimed

    def _for_new(self, row: TableRow) -> Any:
        document: Document = {}
        self._merger.apply(row, document, is_new=True)
        return _operation(bson_codec.encode(document), self._options, is_row=True)

    def _for_stored(self, row: TableRow, stored: Document) -> Any:
        identity = self._identity(stored)
        changed = self._merger.apply(row, stored, is_new=False)
        if self._options.mode == "merge":
            return UpdateOne(identity, _update(stored, changed)) if changed else None
        if self._merger.prune(stored) or changed:
            return ReplaceOne(identity, encode_document(stored))
        return None

    def _identity(self, stored: Document) -> Any:
        """The key is included because it may be the shard key, and `_id` is unique per shard."""
        return _filter(
            {path: key_value(stored, path) for path in ("_id", *self._options.upsert_fields)}
        )


def _sample(collection: Collection[Any]) -> tuple[list[Document], int]:
    """Return the first documents, and the number of such documents that fit into a batch."""
    documents, size = [], 0
    for raw in read_raw(collection, {}, _BATCH_DOCUMENTS):
        documents.append(bson_codec.decode(raw))
        size += len(raw)
        if size > _BATCH_BYTES:
            return documents, len(documents)
    return documents, _BATCH_DOCUMENTS


def _groups(rows: Iterable[TableRow], count: int) -> Iterator[list[TableRow]]:
    group, size = [], 0
    for row in rows:
        group.append(row)
        size += row.size
        if len(group) == count or size > _BATCH_BYTES // 8:
            yield group
            group, size = [], 0
    yield group


def _operation(raw: bytes, options: WriteOptions, *, is_row: bool = False) -> Any:
    """Return a document's write or `Batch.command`, or None if there is nothing to delete."""
    if error := size_error(raw):
        raise TransferError(error)
    exact = write_options([raw]) if options.keeps_empty_timestamps else {}
    whole = raw_document(raw)
    insert = {"documents": [whole], **exact} if exact else InsertOne(whole)
    if options.mode == "insert":
        return insert
    document = bson_codec.decode(raw)
    keys = {path: key_value(document, path) for path in options.upsert_fields}
    if all(value is None for value in keys.values()):
        return None if options.mode == "delete" else insert
    if options.mode == "delete":
        return DeleteOne(_filter(keys))
    if options.mode == "merge":
        update: Any = {"$set": whole}  # as in mongoimport, a dotted name is a path
        if is_row:
            update = _update(document, [(name,) for name in document])
        return UpdateOne(_filter(keys), update, upsert=True)
    if next(iter(document)).startswith("$"):
        raise TransferError("a replacement cannot begin with a $ field; rename the field")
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
