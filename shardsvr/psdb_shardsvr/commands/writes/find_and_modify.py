"""The `findAndModify` command."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError, error_context
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.meta import META
from psdb_query.updates import Update
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.dispatch.command import Command, RawReply, Reply, Request
from psdb_server.dispatch.operations import INTERRUPTION_CODES
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.reads.metadata import check_available, match_meta
from psdb_shardsvr.writes import updates
from psdb_shardsvr.writes.deletes import DeleteStatement
from psdb_shardsvr.writes.selections import Selection
from psdb_shardsvr.writes.shard_key_change import LEAVING
from psdb_shardsvr.writes.statement_runs import count_result
from psdb_shardsvr.writes.updates import UpdateResult, UpdateStatement
from psdb_shardsvr.writes.writer import Writer

_EXECUTION: Final = "Plan executor error during findAndModify"
_Project: TypeAlias = Callable[[Document | None, Document | None], Document | None]
"""Projects a document. The version that matched the filter provides the `$meta` values."""


def _check(args: Document) -> None:
    """Reject the option combinations that MongoDB rejects."""
    remove, update = args.get("remove", False), "update" in args
    if remove and update:
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify both an update and remove=true")
    if not remove and not update:
        raise MongoError(Code.FAILED_TO_PARSE, "Either an update or remove=true must be specified")
    if remove and args.get("upsert"):
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify both upsert=true and remove=true ")
    if remove and args.get("new"):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "Cannot specify both new=true and remove=true; 'remove' always returns the deleted "
            "document",
        )
    if remove and "arrayFilters" in args:
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify arrayFilters and remove=true")


@pausable
async def find_and_modify(request: Request[Member]) -> Reply:
    """Update or remove one document, and return its old version or, with `new`, its new one."""
    args = request.args
    name = name_of(request)
    _check(args)
    if (prepared := _prepared(request, name)) is not None:
        return prepared
    selection = request.node.selector.compile(
        request,
        name,
        args.get("query", {}),
        collation=args.get("collation"),
        hint=args.get("hint"),
        sort=args.get("sort"),
        let=args.get("let"),
        for_update=not args.get("remove"),
    )
    update = None if args.get("remove") else _compile_update(request, selection)
    project = _projection(request, selection)
    writer = request.node.writers.for_request(request)
    earlier = writer.result(0)
    if earlier is not None:
        _check_retry(earlier, removes=bool(args.get("remove")))
    collection = request.node.engine.collection(request.db, name)
    if earlier is None and collection is not None and collection.is_timeseries:
        timeseries.check_find_and_modify(args, retryable=writer.retryable)
    if update is None:
        return _marked(await _remove(request, selection, project, writer, earlier), writer)
    if earlier is not None:
        result = updates.update_from_record(earlier)
    else:
        upsert = args.get("upsert", False)
        statement = UpdateStatement(
            request, selection, update, writer, 0, upsert, keeps_images=True
        )
        with error_context(_EXECUTION, but=INTERRUPTION_CODES):
            result = await request.node.updates.execute(statement)
        upserted = result.upserted_id is not MISSING
        request.node.operations.counters.updated(result.modified, upserted=upserted)
    reply = _marked(_update_reply(result, project, want_new=args.get("new", False)), writer)
    return reply if result.leaving is None else {**reply, LEAVING: [result.leaving]}


def _prepared(request: Request[Member], name: str) -> RawReply | None:
    """Run the command as a prepared statement. Return None if it has not run."""
    member = request.node
    try:
        writer = member.writers.for_request(request)
    except MongoError:
        return None  # an error in the statement comes first
    found = member.statement_batches.find_and_modify(request, name, writer)
    if found is None:
        return None
    count_result(member.operations.counters, found[0])
    return RawReply(found[1])


def _compile_update(request: Request[Member], selection: Selection) -> Update:
    args = request.args
    statement = {
        "u": args["update"],
        "arrayFilters": args.get("arrayFilters"),
        "upsert": args.get("upsert"),
    }
    return updates.compile_update_statement(
        update_with_current_time(statement, args, request.node.clock), selection
    )


def _marked(reply: Document, writer: Writer) -> Document:
    """Add `retriedStmtId` to the reply if it repeats an earlier one."""
    retried = writer.retried().get("retriedStmtIds")
    if retried is None:
        return reply
    return {"lastErrorObject": reply["lastErrorObject"], "retriedStmtId": retried[0], **reply}


def _check_retry(earlier: Document, *, removes: bool) -> None:
    """Reject a retry whose transaction number belonged to another kind of write."""
    if not removes and "nModified" not in earlier:
        raise MongoError(
            40606, "findAndModify retry request is not compatible with the previous write"
        )
    if "before" not in earlier:
        raise MongoError(
            Code.INCOMPLETE_TRANSACTION_HISTORY,
            "findAndModify retry request wants a document image, but the previous write has none",
        )


def _projection(request: Request[Member], selection: Selection) -> _Project:
    """Compile `fields`."""
    args = request.args
    if selection.sorter is not None and selection.sorter.needs_meta:
        check_available(selection.filter, selection.sorter, None)
    if not (spec := args.get("fields")):
        return lambda document, _matched: document
    projection = selection.compiler.projection(spec, selection.filter)
    if projection.needs_position and args.get("new"):
        raise MongoError(
            Code.BAD_VALUE, "cannot use a positional projection and return the new document"
        )
    if "sortKey" in projection.needs_meta:
        raise MongoError(
            Code.BAD_VALUE, "Cannot use a $meta sortKey projection in findAndModify commands."
        )

    @pausable
    def project(document: Document | None, matched: Document | None) -> Document | None:
        env = selection.env
        if projection.needs_meta and matched is not None:
            collection = request.node.engine.collection(request.db, selection.name)
            env = {**env, META: match_meta(collection, selection.filter, env, matched)}
        return None if document is None else projection.apply(document, env)

    return project


def _update_reply(result: UpdateResult, project: _Project, *, want_new: bool) -> Document:
    if result.upserted_id is not MISSING:
        return {
            "lastErrorObject": {"n": 1, "updatedExisting": False, "upserted": result.upserted_id},
            "value": project(result.after, None) if want_new else None,
        }
    return {
        "lastErrorObject": {"n": result.matched, "updatedExisting": result.matched > 0},
        "value": project(result.after if want_new else result.before, result.before),
    }


async def _remove(
    request: Request[Member],
    selection: Selection,
    project: _Project,
    writer: Writer,
    earlier: Document | None,
) -> Document:
    if earlier is not None:
        count, image = earlier["n"], earlier.get("before")
    else:
        deletion = DeleteStatement(selection, writer, 0, keeps_image=True)
        with error_context(_EXECUTION, but=INTERRUPTION_CODES):
            await deletion.run(request.node.selector, request)
        count, image = deletion.count, deletion.image
        request.node.operations.counters.deleted(count)
    return {"lastErrorObject": {"n": count}, "value": project(image, image)}


COMMANDS = (
    Command(
        "findAndModify",
        find_and_modify,
        writes=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
    ),
)
