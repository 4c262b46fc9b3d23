"""The admissions and middleware that are specific to commands in transactions.

session checkout
    One command per session at a time, as for retryable writes.
transaction
    Runs the statement within its transaction, which any error aborts. An error reply waits until
    the data that caused it is committed, as a write's reply does. Successful replies need no wait,
    because the transaction's commit waits for everything that it read.
"""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_base.scheduling.scheduler import awaited
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_base.undo_marks import mark_in
from psdb_server.auth.targets import written_namespaces
from psdb_server.declarations.model import Declaration, Kind
from psdb_server.dispatch.command import Reply, Request
from psdb_server.dispatch.error_labels import is_transient
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.replies import write_error
from psdb_server.dispatch.templates import RequestTemplate
from psdb_server.sessions.transactions import check_namespace, not_supported
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication.states import not_primary
from psdb_shardsvr.transactions import reporting
from psdb_shardsvr.transactions.prepare_conflicts import briefly_decided, check_overtaken, decided
from psdb_shardsvr.transactions.sessions import Transactions, session_of
from psdb_shardsvr.transactions.waiting import check_out_session
from psdb_store.transactions.transaction import Transaction
from psdb_world.ports import Clock


class StatementSteps:
    """The transaction steps of one member."""

    def __init__(
        self,
        storage: Storage,
        role: ReplicationRole,
        identity: ShardIdentity,
        transactions: Transactions,
        checkout: SessionCheckout,
        clock: Clock,
        epoch: MetadataEpoch,
    ) -> None:
        self._storage = storage
        self._role = role
        self._identity = identity
        self._transactions = transactions
        self._checkout = checkout
        self._clock = clock
        self._epoch = epoch

    def require_primary(self, _request: Request) -> None:
        """Raise NotWritablePrimary (10107) on a secondary: transactions run only on the primary."""
        if not self._role.is_primary:
            raise not_primary()

    def check_member(self, _request: Request) -> None:
        """Raise IllegalOperation (20) on a standalone server that is not in a cluster."""
        if not self._has_transactions:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Transaction numbers are only allowed on a replica set member or mongos",
            )

    def has_transactions(self, _template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return self._has_transactions

    @property
    def _has_transactions(self) -> bool:
        return self._role.is_replicated or self._identity.is_shard

    def with_session(self, run: Run) -> Run:
        """Run a command with its session checked out."""
        checkout = self._checkout

        async def with_session(request: Request) -> Reply:
            lsid = request.generic.lsid
            assert lsid is not None, "checked with the generic arguments"
            await check_out_session(self._storage.engine, checkout, request, lsid)
            try:
                reply: Reply = await run(request)
            finally:
                checkout.release(lsid)
            return reply

        return with_session

    def is_session_free(self, template: RequestTemplate) -> bool:
        return template.lsid not in self._checkout

    def as_part(self, run: Run) -> Run:
        """Run a statement within its transaction."""

        async def part(request: Request) -> Reply:
            generic, command = request.generic, request.command
            if not self._identity.is_shard:
                check_namespace(command, request.db, request.target)
            written = written_namespaces(request) if command.kind is Kind.WRITE else ()
            for db, name in written:
                check_namespace(command, db, name)
            transaction = self._transactions.enter(
                *session_of(request),
                generic.read_concern if generic.start_transaction else None,
                is_routed=request.routed is not None,
                router=request.connection.process_id,
                execution=request.body.get("$execution"),
            )
            metrics, started = self._transactions.metrics, request.op.elapsed_seconds()
            transaction.connection = request.connection
            transaction.is_routed = self._identity.is_shard
            request.op.snapshot = transaction.work
            if mark := mark_in(request.body.get("comment")):
                transaction.work.undo_mark = mark
            metrics.running += 1
            transaction.running = True
            request.op.report = lambda: reporting.fields(
                self._clock, transaction, request.op.elapsed_seconds() - started
            )
            try:
                if len(self._storage.engine.state.prepared) or transaction.work.overtaken:
                    await self._wait_for_prepared(request, transaction.work)
                for db, name in written:
                    if (refusal := self._refusal(db, name)) is not None:
                        transaction.work.end()
                        return _refuse(command, refusal, is_routed=transaction.is_routed)
                with awaited(transaction.work.ended.has_waiters):
                    reply: Reply = await run(request)
            except BaseException as error:
                if (
                    isinstance(error, MongoError)
                    and error.code == Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD
                ):
                    raise  # nothing has run, and the router continues with the view's pipeline
                transaction.work.end()
                if isinstance(error, MongoError) and not is_transient(error.code):
                    await self._storage.engine.committed(self._storage.engine.log_end)
                raise
            finally:
                metrics.running -= 1
                transaction.running = False
                transaction.active_seconds += request.op.elapsed_seconds() - started
            return reply

        return part

    @pausable
    async def _wait_for_prepared(self, request: Request, work: Transaction) -> None:
        """Wait for prepare conflicts. The client may have seen them commit on other shards."""
        engine, at = self._storage.engine, work.view.at
        if request.generic.start_transaction and not work.reads_at_time:
            nearby = await briefly_decided(engine, request, at)
            if not all(one.ended.is_set() for one in nearby):
                await decided(engine, request, at)  # those that it could match precede the renewal
            is_later = any(one.decided == 0 or (one.decided or 0) > at for one in nearby)
            if is_later and engine.transactions.renew(work):
                undecided = (one for one in nearby if one.decided == 0)
                work.overtaken = {one: one.retained_versions() for one in undecided}
        await decided(engine, request, work.view.at)
        check_overtaken(request, work)

    def _refusal(self, db: str, name: str) -> MongoError | None:
        """Return the error for a write to a collection that transactions may not write."""
        if name.startswith("system."):
            return MongoError(
                50791, f"Cannot write to system collection {db}.{name} within a transaction."
            )
        collection = self._storage.engine.collection(db, name)
        if collection is not None and collection.is_timeseries:
            return not_supported(
                f"Cannot write to a time-series collection in a multi-document transaction: "
                f"{db}.{name}"
            )
        return None

    def has_nothing_prepared(self, _template: RequestTemplate) -> bool:
        """Return whether a statement cannot have to wait for a prepared transaction."""
        return self._epoch.end is not None


def _refuse(command: Declaration, error: MongoError, *, is_routed: bool) -> Reply:
    """Fail a write command. Through a router, a batch reports the error as a write error."""
    if not (is_routed and command.statements and command.empty_reply):
        raise error
    return {**command.empty_reply, "writeErrors": [write_error(0, error)]}
