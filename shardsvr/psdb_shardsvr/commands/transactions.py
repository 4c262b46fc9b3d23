"""`commitTransaction`, `abortTransaction` and the internal two-phase commit commands."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import hosted
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.sessions.transactions import AS_READER, check_read_concern
from psdb_shardsvr.member import Member
from psdb_shardsvr.transactions.session_transaction import SessionTransaction
from psdb_shardsvr.transactions.sessions import aborted, committed, session_of
from psdb_shardsvr.transactions.two_phase_commit import vote_of


def _transaction(request: Request[Member]) -> SessionTransaction | None:
    """Return the open transaction that a command ends, or None if it already committed."""
    if request.generic.autocommit is None:
        raise MongoError(
            Code.COMMAND_FAILED, f"{request.command.name} must be run within a transaction"
        )
    if not request.node.identity.is_shard:
        check_read_concern(request.generic)
    return request.node.transactions.ending(request)


async def commit(request: Request[Member]) -> Reply:
    """Commit a transaction. Retrying a successful commit succeeds again."""
    transaction = _transaction(request)
    if transaction is not None:
        work, name, session = transaction.work, request.command.name, session_of(request)
        if (work.steps or work.made) and request.body.get("$client") == AS_READER["$client"]:
            work.end()  # its writes would remain even if the other participants aborted
            raise MongoError(
                Code.ILLEGAL_OPERATION, "a participant that has written cannot commit as a reader"
            )
        if work.made:
            await request.node.catalog.change(work.commit_with_collections(name, *session))
        else:
            changes = None
            if work.is_large and request.op.optimizations.allows("slicedWrites"):
                request.op.optimizations.count("slicedWrites")
                changes = await hosted(work.compute_commit())
            work.commit(name, *session, changes)
    return {}


async def abort(request: Request[Member]) -> Reply:
    """Abort a transaction."""
    transaction = _transaction(request)
    if transaction is None:
        raise committed(session_of(request)[1])
    transaction.work.end()
    return {}


async def coordinate(request: Request[Member]) -> Reply:
    """Commit a cross-shard transaction, or report its outcome.

    A router that is recovering a commit sends no participants. Its client restarts the transaction
    if the answer is "aborted", so an unprepared local part is aborted before that answer is given.
    """
    member, (lsid, number) = request.node, session_of(request)
    transactions = member.transactions
    change = transactions.committing.get((lsid, number))
    if change is None:
        participants = request.args.get("participants")
        if transactions.was_committed(lsid, number):
            return {}
        if not participants:
            await _recover(request)
            return {}
        transactions.check_number(lsid, number)
        change = member.commits.begin(lsid, number, participants)
    await request.op.watch(change.answer)
    return {}


async def _recover(request: Request[Member]) -> None:
    """Wait for the outcome. Raises NoSuchTransaction (251) if the transaction did not commit."""
    member, (lsid, number) = request.node, session_of(request)
    transactions = member.transactions
    transactions.end_part(lsid, number)
    prepared = member.engine.state.prepared.get(lsid, number)
    if prepared is not None:

        async def decided() -> None:
            await prepared.ended.wait()

        await request.op.wait(decided())
    if not transactions.was_committed(lsid, number):
        raise aborted(number)


async def prepare(request: Request[Member]) -> Reply:
    """Prepare this shard's part of a transaction. The reply, sent after commit, is the vote."""
    known = request.node.engine.state.prepared.get(*session_of(request))
    if known is None:
        transaction = _transaction(request)
        if transaction is None:
            raise committed(session_of(request)[1])
        work = transaction.work.prepare("commitTransaction", *session_of(request))
        known = await (request.node.catalog.change(work) if transaction.work.made else work)
    return vote_of(known)


async def decide(request: Request[Member]) -> Reply:
    """Commit the prepared part at `commitTimestamp`, or abort it if that field is absent.

    If nothing is prepared, the decision was either applied earlier or is an abort that preceded the
    prepare. The open part is then aborted, so that it can never be prepared.
    """
    member, (lsid, number) = request.node, session_of(request)
    time = request.args.get("commitTimestamp")
    prepared = member.engine.state.prepared.get(lsid, number)
    if prepared is None:
        member.transactions.end_part(lsid, number)
    elif time is None:
        member.engine.transactions.abort_prepared(prepared, "commitTransaction")
    else:
        member.engine.transactions.commit_prepared(prepared, time, "commitTransaction")
    return {}


COMMANDS = (
    bind("_shardsvrDecideTransaction", decide),
    bind("_shardsvrPrepareTransaction", prepare),
    bind("abortTransaction", abort),
    bind("commitTransaction", commit),
    bind("coordinateCommitTransaction", coordinate),
)
