"""Second phase of an import: write checked documents to a collection in batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.errors import BulkWriteError

from psdb.transfer.errors import Problem, TransferError
from psdb.transfer.importing.matching import check_keys
from psdb.transfer.importing.operations import Batch, TableMerge, document_batches
from psdb.transfer.importing.reader import CheckedInput
from psdb.transfer.importing.rejections import describe_rejection
from psdb.transfer.options import WriteOptions
from psdb_base.documents.values import Document

_REPORTED_ERRORS_MAX: Final = 10
_COUNTS: Final = ("n", "nInserted", "nMatched", "nUpserted", "nRemoved")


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

    def add(self, written: int, errors: list[Problem], unchanged: int) -> None:
        self.written += written + unchanged
        self.unchanged += unchanged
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
        TransferError: `drop` is set although the input is empty or has errors, a merge has a
            conflict, or the write concern failed.
        PyMongoError: The server is unreachable or rejects a whole command.
    """
    if options.drop and checked.errors:
        line, message = checked.errors[0]
        raise TransferError(f"{message} (the collection was not dropped)", line)
    if options.drop and not (checked.count or options.allow_empty):
        raise TransferError(
            "the input contains no documents, so the collection was not dropped; check its source, "
            "or add --allowEmpty"
        )
    check_keys(checked, options)
    merge = None if checked.cells is None else TableMerge(collection, checked, options)
    if options.drop:
        collection.drop()
    workers = options.workers if options.mode == "insert" and not options.ordered else 1
    pending: deque[Future[tuple[int, list[Problem], int]]] = deque()

    def wait_until(remaining: int) -> None:
        while len(pending) > remaining:
            result.add(*pending.popleft().result())
            on_progress(result.written + result.failed)

    with ThreadPoolExecutor(workers) as pool:
        # The next batch is prepared while the server works on the pending ones, unless it is that
        # of a merge, which must see their writes.
        for batch in merge or document_batches(checked, options):
            wait_until(workers - 1)
            if options.ordered and result.failed:
                return
            pending.append(pool.submit(_write, collection, batch, options))
            if merge:
                wait_until(0)
                result.warnings = sorted(merge.merger.warnings.values())
        wait_until(0)


def _write(
    collection: Collection[Any], batch: Batch, options: WriteOptions
) -> tuple[int, list[Problem], int]:
    """Write one batch, and return the arguments of `LoadResult.add`."""
    first = next(iter(batch.operations), None)
    if first is None or type(first) is Problem:
        return 0, batch.operations, batch.unchanged
    try:
        if type(first) is dict:
            reply: Any = _run_command(collection, first, options)
        else:
            outcome = collection.bulk_write(
                batch.operations, options.ordered, options.bypass_validation
            )
            reply = outcome.bulk_api_result if outcome.acknowledged else {"n": len(batch.lines)}
    except BulkWriteError as error:
        reply = error.details
    for failure in filter(None, reply.get("writeConcernErrors", [reply.get("writeConcernError")])):
        raise TransferError(
            f"the write concern was not satisfied ({failure['errmsg']}); check the replica set, "
            "then repeat the import with --mode upsert or --drop"
        )
    failures = reply.get("writeErrors", ())
    errors = [Problem(batch.lines[one["index"]], describe_rejection(one)) for one in failures]
    written = sum(reply.get(name, 0) for name in _COUNTS)
    return written, errors, 0 if errors and options.ordered else batch.unchanged


def _run_command(collection: Collection[Any], fields: Document, options: WriteOptions) -> Document:
    command = {"insert" if "documents" in fields else "update": collection.name, **fields}
    if options.bypass_validation:
        command["bypassDocumentValidation"] = True
    if concern := collection.write_concern.document:
        command["writeConcern"] = concern
    return {"n": 1, **collection.database.command(command)}  # MongoDB reports no count for `w: 0`
