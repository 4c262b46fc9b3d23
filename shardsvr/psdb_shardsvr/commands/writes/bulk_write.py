"""`bulkWrite`, the 8.0 command: inserts, updates and deletes over several collections."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, islice
from operator import is_
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_server.arguments.writes import BulkNamespace, bulk_write_of, check_batch_size
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import listing
from psdb_server.dispatch.replies import document_elements, error_document
from psdb_server.sessions.cursors import batch_size_of
from psdb_shardsvr.commands.writes.profiling import profile_in_bulk
from psdb_shardsvr.maintenance import profiler
from psdb_shardsvr.maintenance.accounting import usage_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.inserts import InsertRun
from psdb_shardsvr.writes.writer import Writer

_STEP_OPERATIONS_MAX: Final = 1024
_UPDATE_FIELDS: Final = {"constants": "c", "filter": "q", "updateMods": "u"}
"""The fields of an operation that have another name in a statement of `update`."""
_DOCUMENT_AT: Final = len(b"size\x10insert\0nsIx\x03document\0")


class _Bulk(Struct):
    """The state and the accumulated results of one `bulkWrite`."""

    request: Request[Member]
    namespaces: list[BulkNamespace]
    writer: Writer
    counts: dict[str, int] = field(
        default_factory=lambda: dict.fromkeys(
            ("nErrors", "nInserted", "nMatched", "nModified", "nUpserted", "nDeleted"), 0
        )
    )
    rows: list[Document] = field(default_factory=list)

    @property
    def has_stopped(self) -> bool:
        """Whether an error has ended the command."""
        stops = self.request.args.get("ordered", True) or self.writer.all_or_nothing
        return bool(stops and self.counts["nErrors"])

    def on(self, index: int) -> tuple[Request[Member], str]:
        """Return a request for the namespace at `index`, and its collection."""
        db, name, uuid = self.namespaces[index]
        request = self.request
        args = request.args if uuid is None else {**request.args, "collectionUUID": uuid}
        if db != request.db or uuid is not None:
            request = replace(request, db=db, args=args)
        return request, name


@pausable
async def bulk_write(request: Request[Member]) -> Reply:
    """Run the operations in order; per-operation results come as a cursor."""
    operations, namespaces = request.once(bulk_write_of)
    check_batch_size(len(operations))
    bulk = _Bulk(request, namespaces, request.node.writers.for_request(request))
    await _run_all(bulk, operations)
    return await _reply(bulk)


async def _run_all(bulk: _Bulk, operations: list[Document]) -> None:
    """Run the operations in order, in steps of one kind on one collection."""
    first = 0
    for some in _steps(operations):
        started = bulk.request.op.elapsed_seconds()
        await (_insert if "insert" in some[0] else _run)(bulk, first, some)
        _count_usage(bulk, some, bulk.request.op.elapsed_seconds() - started)
        if bulk.has_stopped:
            return
        first += len(some)
        if first < len(operations):
            await bulk.request.op.yield_point(len(some))


def _count_usage(bulk: _Bulk, step: list[Document], seconds: float) -> None:
    """Add a step to its collection's statistics. As in MongoDB, a run of inserts counts once."""
    kind, space = next(iter(step[0].items()))
    db, name, _ = bulk.namespaces[space]
    if (collection := bulk.request.node.engine.collection(db, name)) is not None:
        count = 1 if kind == "insert" else len(step)
        usage = usage_of(bulk.request.node.operations.counters, collection)
        usage.add_many(kind, int(seconds * 1_000_000 / count), count)


def _steps(operations: list[Document]) -> Iterator[list[Document]]:
    """Yield runs of operations of one kind on one collection."""
    for _, group in groupby(operations, lambda operation: next(iter(operation.items()))):
        while some := list(islice(group, _STEP_OPERATIONS_MAX)):
            yield some


async def _run(bulk: _Bulk, first: int, operations: list[Document]) -> None:
    """Run updates or deletes on one collection, and record their results."""
    kind, space = next(iter(operations[0].items()))
    request, name = bulk.on(space)
    statements = list(map(_update_statement if kind == "update" else _delete_statement, operations))
    unprofiled = iter(operations)  # a profiled run executes its statements one at a time
    results = await request.node.statements.run(
        request,
        name,
        statements,
        bulk.writer,
        first=first,
        profile=lambda op, _: profile_in_bulk(f"{request.db}.{name}", next(unprofiled), op),
    )
    counts, shows_all = bulk.counts, not request.args.get("errorsOnly", False)
    for index, result in enumerate(results, first):
        if isinstance(result, MongoError):
            bulk.rows.append(_failed(bulk, index, result, updates=kind == "update"))
            continue
        row: Document = {"ok": 1.0, "idx": index, "n": result["n"]}
        if kind == "delete":
            counts["nDeleted"] += result["n"]
        else:
            row["nModified"] = result.get("nModified", 0)
            counts["nModified"] += row["nModified"]
            counts["nUpserted" if "upserted" in result else "nMatched"] += result["n"]
            if "upserted" in result:
                row["upserted"] = {"_id": result["upserted"]}
        if shows_all:
            bulk.rows.append(row)


def _failed(bulk: _Bulk, index: int, error: MongoError, *, updates: bool = False) -> Document:
    """Count an operation's error and return its result document."""
    bulk.counts["nErrors"] += 1
    document = error_document(error)
    del document["codeName"], document["ok"]
    row: Document = {"ok": 0.0, "idx": index, "n": 0}
    if updates:
        row["nModified"] = 0
    return row | document


async def _insert(bulk: _Bulk, first: int, operations: list[Document]) -> None:
    """Run a batch of inserts into one collection, and record their results."""
    request, name = bulk.on(operations[0]["insert"])
    args = bulk.request.args
    ordered = args.get("ordered", True)
    run = InsertRun(request.node.inserts, request, name, bulk.writer, ordered, first)
    documents = [operation["document"] for operation in operations]
    places = slice(first, first + len(operations))
    raws, begun = request.sequences.get("ops"), profiler.mark(request.op)
    if raws is not None and all(map(is_, operations, args["ops"][places])):
        await run.run([raw[_DOCUMENT_AT:-1] for raw in raws[places]], documents)
    else:
        await run.run(list(map(bson_codec.encode, documents)))
    request.node.operations.counters.attempted("insert", run.done)
    request.node.operations.counters.inserted(run.count)
    bulk.counts["nInserted"] += run.count
    errors = dict(run.errors)
    if begun is not None:
        shown = {"insert": operations[0]["insert"], "documents": documents}
        ns, error = f"{request.db}.{name}", next(iter(errors.values()), None)
        profiler.note(request.op, begun, ns, shown, {"ninserted": run.count}, error)
    bulk.rows += [
        _failed(bulk, first + at, errors[at])
        if at in errors
        else {"ok": 1.0, "idx": first + at, "n": 1}
        for at in (errors if args.get("errorsOnly", False) else range(run.done))
    ]


def _update_statement(operation: Document) -> Document:
    return {
        _UPDATE_FIELDS.get(name, name): value
        for name, value in operation.items()
        if name != "update"
    }


def _delete_statement(operation: Document) -> Document:
    statement: Document = {"q": operation["filter"], "limit": 0 if operation.get("multi") else 1}
    return statement | {
        name: operation[name] for name in ("hint", "collation") if name in operation
    }


@pausable
async def _reply(bulk: _Bulk) -> RawReply:
    """Return the counts and the first batch of per-operation results."""
    request = bulk.request
    rows = [bson_codec.encode(row) for row in paced(bulk.rows, 2)]
    size = batch_size_of(request.args.get("cursor", {}), len(rows))
    ns = "admin.$cmd.bulkWrite"
    elements = await listing(request, ns, rows, size if rows else 1)
    return RawReply(elements + document_elements(dict(bulk.counts)))


COMMANDS = (bind("bulkWrite", bulk_write),)
