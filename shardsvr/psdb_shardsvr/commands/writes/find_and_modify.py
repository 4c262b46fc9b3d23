"""The `findAndModify` command."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import pausable
from psdb_query.filters.shapes import parameterize_simple
from psdb_server.diagnostics.counters import update_features
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.commands.writes.profiling import write_counts
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.executor import StatementRun
from psdb_shardsvr.writes.results import execution_error, find_and_modify_reply


@pausable
async def find_and_modify(request: Request[Member]) -> Reply:
    """Update or remove one document, and return its old version or, with `new`, its new one."""
    args, name, executor = request.args, name_of(request), request.node.statements
    if executor.collections.is_backlogged():
        await executor.collections.throttle(f"{request.db}.{name}", is_single=True)
    request.node.operations.counters.used("findAndModify", update_features(args, "update"))
    compiler = executor.compiler(request, name)
    statement = compiler.find_and_modify(*executor.open(request, name), args)
    if parameterize_simple(statement.spec) is None:  # its errors are not those of the execution
        statement.check_filter()
    writer, wants_new = request.node.writers.for_request(request), args.get("new", False)
    if (earlier := writer.result(0)) is not None:
        _check_retry(earlier, removes=statement.update is None, wants_new=wants_new)
        (retried,) = writer.retried().get("retriedStmtIds", [None])
        return RawReply(
            find_and_modify_reply(statement, earlier, wants_new=wants_new, retried=retried)
        )
    if statement.collection is not None and statement.collection.is_timeseries:
        feature = "findAndModify on a time series collection"
        statement.context.require(Version.V8_0, feature, Code.COMMAND_NOT_SUPPORTED_ON_VIEW)
        timeseries.check_find_and_modify(args, retryable=writer.retryable)
    try:
        await StatementRun(executor, request, compiler, writer).execute(statement)
    except MongoError as error:
        raise execution_error(error) from error
    if request.op.profiled:
        request.op.profile_fields = write_counts(statement.result, is_update="update" in args)
    return RawReply(find_and_modify_reply(statement, statement.result, wants_new=wants_new))


def _check_retry(earlier: Document, *, removes: bool, wants_new: bool) -> None:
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
    if wants_new and "after" not in earlier:
        raise MongoError(
            40611, "findAndModify retry request wants the post-image, but the pre-image was stored"
        )
    if not wants_new and earlier["before"] is None and "upserted" not in earlier:
        raise MongoError(
            40612, "findAndModify retry request wants the pre-image, but the post-image was stored"
        )


COMMANDS = (bind("findAndModify", find_and_modify),)
