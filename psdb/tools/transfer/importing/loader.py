"""Second phase of an import: write checked documents to a collection in batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, Final

from bson.raw_bson import RawBSONDocument
from pymongo import DeleteOne, InsertOne, ReplaceOne, UpdateOne
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError

from psdb.tools.transfer.errors import Problem, TransferError
from psdb.tools.transfer.importing.reader import CheckedInput, size_error
from psdb.tools.transfer.options import WriteOptions
from psdb_base import bson_codec
from psdb_base.values import Document

_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 8 * 1024 * 1024
_REPORTED_ERRORS_MAX: Final = 10


@dataclass
class LoadResult:
    """The numbers of written and failed documents, and the first few errors."""

    written: int = 0
    failed: int = 0
    errors: list[Problem] = field(default_factory=list)

    def add(self, written: int, errors: list[Problem]) -> None:
        self.written += written
        self.failed += len(errors)
        self.errors += errors[: _REPORTED_ERRORS_MAX - len(self.errors)]


@dataclass
class _Batch:
    """Write operations with their input lines, and the documents that could not become one."""

    operations: list[Any] = field(default_factory=list)
    lines: list[int] = field(default_factory=list)
    rejected: list[Problem] = field(default_factory=list)
    size: int = 0


def load(
    collection: Collection[Any],
    checked: CheckedInput,
    options: WriteOptions,
    result: LoadResult,
    on_progress: Callable[[int], None] | None = None,
) -> None:
    """Write the documents. `result` is updated after each batch, so it survives an exception.

    Raises:
        TransferError: `drop` is set although the input has errors, or the write concern failed.
        PyMongoError: The server is unreachable or rejects a whole command.
    """
    if options.drop:
        if checked.errors:
            line, message = checked.errors[0]
            raise TransferError(f"{message} (the collection was not dropped)", line)
        collection.drop()
    workers = options.workers if options.mode == "insert" and not options.ordered else 1
    pending: deque[Future[tuple[int, list[Problem]]]] = deque()
    with ThreadPoolExecutor(workers) as pool:
        # The next batch is prepared while the server works on the pending ones.
        for batch in _batches(checked, options):
            if len(pending) == workers:
                result.add(*pending.popleft().result())
                if on_progress is not None:
                    on_progress(result.written + result.failed)
            if options.ordered and result.failed:
                return
            pending.append(pool.submit(_write, collection, batch, options))
        for future in pending:
            result.add(*future.result())


def _batches(checked: CheckedInput, options: WriteOptions) -> Iterator[_Batch]:
    batch = _Batch()
    for line, raw in checked.documents():
        try:
            operation = _operation(raw, options)
        except TransferError as error:
            batch.rejected.append(Problem(line, str(error)))
        else:
            if operation is not None:
                batch.operations.append(operation)
                batch.lines.append(line)
                batch.size += len(raw)
        if batch.rejected or len(batch.lines) == _BATCH_DOCUMENTS or batch.size > _BATCH_BYTES:
            yield batch
            batch = _Batch()
    yield batch


def _operation(raw: bytes, options: WriteOptions) -> Any:
    """Return the write for a document, or None if there is nothing to delete."""
    if error := size_error(raw):
        raise TransferError(error)
    document = RawBSONDocument(raw)
    if options.mode == "insert":
        return InsertOne(document)
    fields = bson_codec.decode(raw)
    keys = {path: _value_at(fields, path) for path in options.upsert_fields}
    if all(value is None for value in keys.values()):
        return None if options.mode == "delete" else InsertOne(document)
    # Without $eq, a value such as {"$gt": ""} would act as an operator and match other documents.
    query = RawBSONDocument(bson_codec.encode({path: {"$eq": keys[path]} for path in keys}))
    if options.mode == "delete":
        return DeleteOne(query)
    if options.mode == "merge":
        return UpdateOne(query, {"$set": document}, upsert=True)
    if next(iter(fields)).startswith("$"):
        raise TransferError("a replacement cannot begin with a $ field; rename the field")
    return ReplaceOne(query, document, upsert=True)


def _value_at(document: Document, path: str) -> Any:
    value: Any = document
    for name in path.split("."):
        value = value.get(name) if type(value) is dict else None
    return value


def _write(
    collection: Collection[Any], batch: _Batch, options: WriteOptions
) -> tuple[int, list[Problem]]:
    """Write one batch; return the number of documents written and the errors."""
    if not batch.operations:
        return 0, batch.rejected
    try:
        outcome = collection.bulk_write(
            batch.operations,
            ordered=options.ordered,
            bypass_document_validation=options.bypass_validation,
        )
        if not outcome.acknowledged:
            return len(batch.operations), batch.rejected
        reply: Any = outcome.bulk_api_result
    except BulkWriteError as error:
        reply = error.details
    for failure in reply["writeConcernErrors"]:
        raise TransferError(
            f"the write concern was not satisfied ({failure['errmsg']}); check the replica set, "
            "then repeat the import with --mode upsert or --drop"
        )
    errors = [Problem(batch.lines[row["index"]], row["errmsg"]) for row in reply["writeErrors"]]
    written = sum(reply[name] for name in ("nInserted", "nMatched", "nUpserted", "nRemoved"))
    return written, errors if errors and options.ordered else errors + batch.rejected
