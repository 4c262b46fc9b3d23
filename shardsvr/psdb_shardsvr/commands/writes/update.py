"""The `update` command."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.wide_documents import WideDocument
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.table import find_stage
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.arguments.replacements import PLACEHOLDER
from psdb_server.arguments.writes import check_batch_size, update_statements
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.operations import INTERRUPTION_CODES
from psdb_server.dispatch.replies import write_error
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.maintenance import profiler
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes import updates
from psdb_shardsvr.writes.shard_key_change import LEAVING
from psdb_shardsvr.writes.statement_batches import RunAhead
from psdb_shardsvr.writes.statement_runs import count_result
from psdb_shardsvr.writes.updates import UpdateResult, UpdateStatement
from psdb_shardsvr.writes.writer import Writer


@pausable
async def update(request: Request[Member]) -> Reply:
    """Run update statements in order."""
    name = name_of(request)
    statements = request.once(update_statements)
    check_batch_size(len(statements))
    for statement in statements:
        check_stages(statement["u"])
    writer = request.node.writers.for_request(request)
    ordered = request.args.get("ordered", True)
    matched = modified = 0
    upserted: list[Document] = []
    leaving: list[Document] = []
    errors: list[Document] = []
    ahead = request.node.statement_batches.begin(request, name, statements, writer)
    for index, statement in enumerate(statements):
        if index:
            await request.op.yield_point(1)
        request.node.operations.counters.attempted("update")
        begun = profiler.mark(request.op)
        try:
            result = result_ahead(request, ahead, index) or await run_statement(
                request, name, statement, writer, index
            )
        except MongoError as error:
            profiler.note(request.op, begun, _shown(statement), {}, error)
            if error.code in INTERRUPTION_CODES:
                raise
            errors.append(write_error(index, error))
            if writer.failed(error) or ordered:
                break
            continue
        if begun is not None:
            profiler.note(request.op, begun, _shown(statement), _counts(result))
        matched += result.matched
        modified += result.modified
        if result.upserted_id is not MISSING:
            upserted.append({"index": index, "_id": result.upserted_id})
        if result.leaving is not None:
            leaving.append(result.leaving)
    reply: Document = {"n": matched + len(upserted), "nModified": modified}
    if upserted:
        reply["upserted"] = upserted
    if leaving:
        reply[LEAVING] = leaving
    if errors:
        reply["writeErrors"] = errors
    return reply | writer.retried()


def _shown(statement: Document) -> Document:
    """Return a statement for the profiler, which truncates large ones."""
    return {**statement, "u": PLACEHOLDER} if type(statement["u"]) is WideDocument else statement


def _counts(result: UpdateResult) -> Document:
    upserted = result.upserted_id is not MISSING
    return {
        "nMatched": result.matched,
        "nModified": result.modified,
        "nUpserted": int(upserted),
        **({"upsert": True} if upserted else {}),
    }


def check_stages(update: Any) -> None:
    """Raise error 40324 if an update pipeline has an unknown stage.

    MongoDB checks the stage names before it runs any statement, so the whole command fails.
    """
    if type(update) is not list:
        return
    for stage in update:
        if type(stage) is dict and len(stage) == 1:
            find_stage(next(iter(stage)))


def result_ahead(request: Request[Member], ahead: RunAhead, index: int) -> UpdateResult | None:
    """Return a statement's result if it runs as part of a batch."""
    record = ahead.result(index)
    if record is None:
        return None
    count_result(request.node.operations.counters, record)
    return updates.update_from_record(record)


@pausable
async def run_statement(
    request: Request[Member], name: str, statement: Document, writer: Writer, index: int
) -> UpdateResult:
    """Run one validated statement, or return its stored result if it is a retry."""
    if writer.retryable and statement.get("multi"):
        raise MongoError(
            Code.INVALID_OPTIONS, "Cannot use (or request) retryable writes with multi=true"
        )
    earlier = writer.result(index)
    if earlier is not None:
        return updates.update_from_record(earlier)
    request.node.collections.check_uuid(
        request.op, request.db, name, request.args.get("collectionUUID")
    )
    let = request.args.get("let")
    multi = statement.get("multi", False)
    if multi and statement.get("sort"):
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify sort with multi=true")
    selection = request.node.selector.compile(
        request,
        name,
        statement["q"],
        collation=statement.get("collation"),
        hint=statement.get("hint"),
        sort=statement.get("sort"),
        let=let,
        variables=tuple(statement.get("c", ())),
        multi=multi,
        for_update=True,
    )
    selection.env.update(statement.get("c", {}))
    wide = statement["u"] if type(statement["u"]) is WideDocument else None
    if wide is not None and (
        "arrayFilters" in statement or not request.node.preparer.is_complete(wide)
    ):
        statement, wide = {**statement, "u": retain(wide.decode())}, None
    elif wide is not None:  # replacing `_id` alone yields the same `_id`, and the same errors
        statement = {**statement, "u": wide.id_field}
    compiled = updates.compile_update_statement(
        update_with_current_time(statement, request.args, request.node.clock), selection
    )
    if multi and compiled.kind == "replacement":
        raise MongoError(
            Code.FAILED_TO_PARSE, "multi update is not supported for replacement-style update"
        )
    upsert = statement.get("upsert", False)
    result = await request.node.updates.execute(
        UpdateStatement(request, selection, compiled, writer, index, upsert, wide=wide)
    )
    upserted = result.upserted_id is not MISSING
    request.node.operations.counters.updated(result.modified, upserted=upserted)
    return result


COMMANDS = (
    Command(
        "update",
        update,
        writes=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        defers_replacements=True,
    ),
)
