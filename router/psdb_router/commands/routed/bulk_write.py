"""`bulkWrite`: forwarded whole if one shard owns every namespace, otherwise split by operation."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import pace, paced, pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import ShardTarget
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.writes.sharded_writes import WriteBatch
from psdb_router.writes.statements import Result, Write
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.arguments.writes import bulk_write_of
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.error_labels import STALE_CODES
from psdb_server.dispatch.first_batch import listing
from psdb_server.dispatch.replies import document_elements, error_document
from psdb_server.sessions.cursors import batch_size_of
from psdb_server.sessions.transactions import check_namespace
from psdb_wire.frames import BODY_AT, Message

_COUNTS: Final = ("nErrors", "nInserted", "nMatched", "nModified", "nUpserted", "nDeleted")


@pausable
async def bulk_write(request: Request[Router]) -> Any:
    router, message = request.node, request.message
    body = retain(dict(request.body))
    _decode_sequence(body, message, "nsInfo")
    rows = body.get("nsInfo")
    if request.db != "admin" or type(rows) is not list:
        return await _forward_whole(request, [])
    namespaces: list[tuple[str, str]] = []
    placements: list[ChunkMap | ShardTarget] = []
    for row in rows:
        ns = row.get("ns") if type(row) is dict else None
        if type(ns) is str:
            namespace = split_namespace(ns)
            if request.generic.autocommit is not None:
                check_namespace(request.command, *namespace)
            if namespace[0] == "local":  # a shard reports other invalid names
                router.check_database("local")
            namespaces.append(namespace)
            placements.append(await router.routing.find(*namespace, create=True))
    targets = [
        target for target in placements if isinstance(target, ShardTarget) and not target.is_foreign
    ]
    if len(targets) == len(placements) and len({target.shard for target in targets}) <= 1:
        sources = {
            ".".join(namespace): target.routed
            for namespace, target in zip(namespaces, targets, strict=True)
            if target.routed is not None
        }
        try:
            reply = await _forward_whole(request, targets, sources)
        except MongoError as error:
            if error.code != Code.FAILED_TO_SATISFY_READ_PREFERENCE:
                raise
            return await _fail_operations(request, body, error)
        if reply is None or not _has_stale_rows(reply):
            return reply
        for namespace in namespaces:
            router.routing.forget(namespace[0])
        # Only a retryable write may be rerun, because the shard skips its executed statements.
        code = Code.STALE_CONFIG if "txnNumber" in body else Code.QUERY_PLAN_KILLED
        raise MongoError(code, "a collection was sharded or moved during the bulkWrite")
    _decode_sequence(body, message, "ops")
    if request.args is request.body:  # Authorization has not validated the command.
        request = replace(request, args=request.command.field_set.parse(body, GENERIC_FIELDS))
    if not request.args["ops"]:
        return await _forward_whole(request, targets)
    return await _by_operation(retain(request))


@pausable
def _decode_sequence(body: Document, message: Message, name: str) -> None:
    """Decode a document sequence into the body."""
    for other, documents in message.sequences:
        if other == name:
            body.setdefault(name, bson_codec.decode_all(documents))


async def _fail_operations(request: Request[Router], body: Document, error: MongoError) -> RawReply:
    """Give an error to each operation, or to the first if they are ordered, as mongos does."""
    _decode_sequence(body, request.message, "ops")
    if type(operations := body.get("ops")) is not list or not operations:
        raise error
    rows: list[Document] = []
    counts = dict.fromkeys(_COUNTS, 0)
    for index, operation in enumerate(operations[: 1 if body.get("ordered", True) else None]):
        kind = "update" if type(operation) is dict and "update" in operation else "insert"
        result = Result()
        result.errors.append((index, error))
        rows += _rows(kind, [Write(index, kind, {})], result, counts)
    return await _reply(request, rows, counts)


def _has_stale_rows(reply: bytes) -> bool:
    if b"StaleConfig" not in reply and b"version mismatch" not in reply:
        return False
    cursor = bson_codec.decode(reply[BODY_AT:]).get("cursor", {})
    return any(row.get("code") in STALE_CODES for row in cursor.get("firstBatch", ()))


async def _forward_whole(
    request: Request[Router],
    targets: list[ShardTarget],
    sources: dict[str, RoutingMetadata] | None = None,
) -> bytes | None:
    router = request.node
    target = targets[0] if targets else await router.routing.primary_target("test", create=False)
    return await router.forwarder.forward(
        request,
        target.channel,
        RoutingMetadata.of_sources(sources) if sources else None,
        opens_cursor=True,
    )


@pausable
async def _by_operation(request: Request[Router]) -> RawReply:
    """Run the operations in groups of one kind and namespace, and build the result rows."""
    router, body = request.node, request.args
    passthrough = Passthrough.of(request)
    options = passthrough.command_fields("bulkWrite", "ops", "nsInfo", "cursor", "errorsOnly")
    rows: list[Document] = retain([])
    counts = dict.fromkeys(_COUNTS, 0)
    operations, namespaces = request.once(bulk_write_of)
    concern: Document = {}
    at = 0
    while at < len(operations):
        kind, namespace, end = _run_of(operations, at)
        writes = [_write(kind, number, operations[number]) for number in range(at, end)]
        batch = WriteBatch(router.writer, passthrough, *namespaces[namespace][:2], options)
        batch.size = len(operations)
        request.op.moment = request.generic.moment  # each operation has its own time
        result = await batch.all(writes)
        if result.concern_error is not None:
            concern = {"writeConcernError": result.concern_error}
        results = _rows(kind, writes, result, counts)
        rows += [row for row in results if not body.get("errorsOnly") or row["ok"] == 0.0]
        if batch.has_stopped:
            break
        at = end
    return await _reply(request, rows, counts | concern)


def _run_of(operations: list[Any], at: int) -> tuple[str, int, int]:
    """Return the kind and namespace of the operation at `at`, and the end of its group.

    Consecutive inserts form a group. An update or delete runs alone, because its result row reports
    its own counts.
    """
    kind, namespace = next(iter(operations[at].items()))
    end = at + 1
    while kind == "insert" and end < len(operations) and end - at < 1000:
        if operations[end].get(kind) != namespace:
            break
        end += 1
    return kind, int(namespace), end


def _write(kind: str, index: int, operation: Document) -> Write:
    """Convert a `bulkWrite` operation into a statement of an insert, update or delete."""
    if kind == "insert":
        document = operation["document"]
        return Write(index, kind, document, bson_codec.encode(document))
    statement: Document = {"q": operation["filter"]}
    if kind == "update":
        statement["u"] = operation["updateMods"]
        names = {"constants": "c"} | {
            n: n
            for n in (
                "multi",
                "upsert",
                "upsertSupplied",
                "arrayFilters",
                "hint",
                "collation",
                "sort",
            )
        }
    else:
        statement["limit"] = 0 if operation.get("multi") else 1
        names = {n: n for n in ("hint", "collation")}
    return Write(
        index,
        kind,
        statement | {names[name]: value for name, value in operation.items() if name in names},
    )


def _rows(kind: str, writes: list[Write], result: Result, counts: dict[str, int]) -> list[Document]:
    """Return the result rows of a group of operations, and add its totals to `counts`."""
    errors = dict(result.errors)
    upserted = {row["index"]: row["_id"] for row in result.upserted}
    rows: list[Document] = []
    for write in writes:
        error = errors.get(write.index)
        if error is not None:
            document = error_document(error)
            del document["codeName"], document["ok"]
            counts["nErrors"] += 1
            modified = {"nModified": 0} if kind == "update" else {}
            rows.append({"ok": 0.0, "idx": write.index, "n": 0, **modified, **document})
        elif kind == "insert":
            if write.index in result.done:
                rows.append({"ok": 1.0, "idx": write.index, "n": 1})
        elif kind == "delete":
            rows.append({"ok": 1.0, "idx": write.index, "n": result.deleted})
        else:
            row: Document = {
                "ok": 1.0,
                "idx": write.index,
                "n": result.matched,
                "nModified": result.modified,
            }
            if write.index in upserted:
                row |= {"n": 1, "upserted": {"_id": upserted[write.index]}}
            rows.append(row)
    counts["nInserted"] += result.inserted
    counts["nMatched"] += result.matched
    counts["nModified"] += result.modified
    counts["nUpserted"] += len(upserted)
    counts["nDeleted"] += result.deleted
    return rows


@pausable
async def _reply(request: Request[Router], rows: list[Document], counts: Document) -> RawReply:
    ns = "admin.$cmd.bulkWrite"
    raws = [bson_codec.encode(row) for row in paced(rows, 2)]
    size = batch_size_of(request.body.get("cursor", {}), 0) or len(raws) + 1
    elements = await listing(request, ns, raws, size)
    pace(len(rows))
    return RawReply(elements + document_elements(dict(counts)))
