"""Second phase of an import: write checked documents to a collection in batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, OperationFailure

from psdb.tools.transfer.errors import Problem, TransferError
from psdb.tools.transfer.importing.operations import Batch, TableMerge, document_batches
from psdb.tools.transfer.importing.reader import CheckedInput
from psdb.tools.transfer.importing.rejections import describe_rejection
from psdb.tools.transfer.options import WriteOptions
from psdb_base.documents.values import Document
from psdb_base.errors import Code

_REPORTED_ERRORS_MAX: Final = 10


@dataclass
class LoadResult:
    """The numbers of written and failed documents, and the first few errors.

    `written` includes `unchanged`, the rows of a table that equal their stored documents.
    """

    written: int = 0
    failed: int = 0
    unchanged: int = 0
    errors: list[Problem] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)

    def add_unchanged(self, count: int) -> None:
        self.written += count
        self.unchanged += count

    def add(self, written: int, errors: list[Problem]) -> None:
        self.written += written
        self.failed += len(errors)
        self.errors += errors[: _REPORTED_ERRORS_MAX - len(self.errors)]


def load(
    collection: Collection[Any],
    checked: CheckedInput,
    options: WriteOptions,
    result: LoadResult,
    on_progress: Callable[[int], None] = lambda _count: None,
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
    merge = None if checked.cells is None else _start_merge(collection, checked, options, result)
    if merge is None:
        _load_documents(collection, checked, options, result, on_progress)
        return
    try:
        for batch in merge:
            result.add(*_write(collection, batch, options))
            if options.ordered and result.failed:
                return
            result.add_unchanged(batch.unchanged)
            on_progress(result.written + result.failed)
    finally:
        result.warnings = merge.warnings()


def _start_merge(
    collection: Collection[Any], checked: CheckedInput, options: WriteOptions, result: LoadResult
) -> TableMerge | None:
    """Return None if the user may write to the collection but not read it."""
    try:
        return TableMerge(collection, checked, options)
    except OperationFailure as error:
        if error.code != Code.UNAUTHORIZED:
            raise
    message = "without the privilege to read the collection, stored types are not kept"
    result.warnings = [Problem(None, message), *chain(*checked.type_warnings.values())]
    return None


def _load_documents(
    collection: Collection[Any],
    checked: CheckedInput,
    options: WriteOptions,
    result: LoadResult,
    on_progress: Callable[[int], None],
) -> None:
    workers = options.workers if options.mode == "insert" and not options.ordered else 1
    pending: deque[Future[tuple[int, list[Problem]]]] = deque()
    with ThreadPoolExecutor(workers) as pool:
        # The next batch is prepared while the server works on the pending ones.
        for batch in document_batches(checked, options):
            if len(pending) == workers:
                result.add(*pending.popleft().result())
                on_progress(result.written + result.failed)
            if options.ordered and result.failed:
                return
            pending.append(pool.submit(_write, collection, batch, options))
        for future in pending:
            result.add(*future.result())


def _write(
    collection: Collection[Any], batch: Batch, options: WriteOptions
) -> tuple[int, list[Problem]]:
    """Write one batch; return the number of documents written and the errors."""
    if not batch.lines:
        return 0, batch.rejected
    try:
        if batch.command:
            reply: Any = _run_command(collection, batch.command, options)
        else:
            outcome = collection.bulk_write(
                batch.operations,
                ordered=options.ordered,
                bypass_document_validation=options.bypass_validation,
            )
            if not outcome.acknowledged:
                return len(batch.operations), batch.rejected
            reply = outcome.bulk_api_result
    except BulkWriteError as error:
        reply = error.details
    for failure in reply["writeConcernErrors"]:
        raise TransferError(
            f"the write concern was not satisfied ({failure['errmsg']}); check the replica set, "
            "then repeat the import with --mode upsert or --drop"
        )
    errors = [
        Problem(batch.lines[row["index"]], describe_rejection(row)) for row in reply["writeErrors"]
    ]
    written = sum(reply.get(name, 0) for name in ("nInserted", "nMatched", "nUpserted", "nRemoved"))
    return written, errors if errors and options.ordered else errors + batch.rejected


def _run_command(collection: Collection[Any], fields: Document, options: WriteOptions) -> Document:
    """Write one document, and return the reply in the form of a bulk write's."""
    command = {"insert" if "documents" in fields else "update": collection.name, **fields}
    if options.bypass_validation:
        command["bypassDocumentValidation"] = True
    if concern := collection.write_concern.document:
        command["writeConcern"] = concern
    reply = collection.database.command(command)
    failure = reply.get("writeConcernError")
    return {
        "nInserted": reply.get("n", 1),  # MongoDB reports no count for `w: 0`
        "writeErrors": reply.get("writeErrors", []),
        "writeConcernErrors": [failure] if failure else [],
    }
