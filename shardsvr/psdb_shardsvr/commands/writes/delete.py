"""The `delete` command."""

from __future__ import annotations

from typing import Any, Final

from bson.decimal128 import Decimal128

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.describe import text_of
from psdb_server.arguments.fields import CHECKS, Field, FieldSet
from psdb_server.arguments.writes import check_batch_size
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.operations import INTERRUPTION_CODES
from psdb_server.dispatch.replies import write_error
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.maintenance import profiler
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.deletes import DeleteStatement
from psdb_shardsvr.writes.statement_batches import RunAhead
from psdb_shardsvr.writes.writer import Writer


def _limit(value: Any, path: str) -> int:
    """Accept only 0 and 1, since a fraction truncated to 0 would delete every match."""
    number = CHECKS["number"](value, path)
    if type(number) is Decimal128:
        number = number.to_decimal()
    if number not in (0, 1):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The limit field in delete objects must be 0 or 1. Got {text_of(value)}",
        )
    return int(number)


STATEMENT: Final = FieldSet(
    "delete.deletes",
    (
        Field("q", "object", required=True),
        Field("limit", _limit, required=True),
        Field("collation", "object"),
        Field("hint", "hint"),
    ),
)


@pausable
async def delete(request: Request[Member]) -> Reply:
    """Run delete statements in order."""
    name = name_of(request)
    statements = [STATEMENT.parse(item) for item in paced(request.args["deletes"], 3)]
    check_batch_size(len(statements))
    writer = request.node.writers.for_request(request)
    ordered = request.args.get("ordered", True)
    deleted = 0
    errors: list[Document] = []
    ahead = request.node.statement_batches.begin(request, name, statements, writer)
    for index, statement in enumerate(statements):
        if index:
            await request.op.yield_point(1)
        request.node.operations.counters.attempted("delete")
        begun = profiler.mark(request.op)
        try:
            gone = count_ahead(request, ahead, index)
            if gone is None:
                gone = await run_statement(request, name, statement, writer, index)
            deleted += gone
            profiler.note(request.op, begun, statement, {"ndeleted": gone})
        except MongoError as error:
            profiler.note(request.op, begun, statement, {}, error)
            if error.code in INTERRUPTION_CODES:
                raise
            errors.append(write_error(index, error))
            if writer.failed(error) or ordered:
                break
    reply: Document = {"n": deleted}
    if errors:
        reply["writeErrors"] = errors
    return reply | writer.retried()


def count_ahead(request: Request[Member], ahead: RunAhead, index: int) -> int | None:
    """Return the number of documents that a statement deleted, if it runs as part of a batch."""
    record = ahead.result(index)
    if record is None:
        return None
    count: int = record["n"]
    request.node.operations.counters.deleted(count)
    return count


@pausable
async def run_statement(
    request: Request[Member], name: str, statement: Document, writer: Writer, index: int
) -> int:
    """Run one validated statement, and return the number of documents that it deleted."""
    if writer.retryable and statement["limit"] != 1:
        raise MongoError(
            Code.INVALID_OPTIONS, "Cannot use (or request) retryable writes with limit=0"
        )
    earlier = writer.result(index)
    if earlier is not None:
        count: int = earlier["n"]
        return count
    request.node.collections.check_uuid(
        request.op, request.db, name, request.args.get("collectionUUID")
    )
    limit = statement["limit"]
    selection = request.node.selector.compile(
        request,
        name,
        statement["q"],
        collation=statement.get("collation"),
        hint=statement.get("hint"),
        let=request.args.get("let"),
        multi=limit == 0,
    )
    deletion = DeleteStatement(selection, writer, index)
    await deletion.run(request.node.selector, request)
    request.node.operations.counters.deleted(deletion.count)
    return deletion.count


COMMANDS = (
    Command("delete", delete, writes=True, write_concern=True, api_v1=True, retryable=True),
)
