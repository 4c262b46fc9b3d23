"""Fast path: the conditions for taking it, and the accounting and reply around its commands.

See `psdb_server.dispatch.templates`. A request takes the fast path when no admission or middleware
has work to do. It is then decoded and passed to the statement code that its command
handler would call, in the loop iteration in which it arrived, and its reply waits for the same
commit. The reply is sent as early as possible; the counters are updated afterward in the same
iteration, before any other request is read.

Invariant: the catalog, the settings and chunk ownership change only through log entries, and the
fast path writes none of those. Its checks of them are therefore valid for a `MetadataEpoch`.
"""

from __future__ import annotations

import asyncio
from typing import Any, ClassVar

from msgspec import Struct

from psdb_base.errors import MongoError, without_traceback
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.error_labels import labeled
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import document_elements, success
from psdb_server.dispatch.templates import Answer, RequestTemplate
from psdb_server.node import Node
from psdb_shardsvr.concurrency.fsync_lock import FsyncLock
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.maintenance.accounting import account, account_lookup
from psdb_shardsvr.middleware.admissions import allows_lookups
from psdb_shardsvr.middleware.no_op import DeclaredStack
from psdb_shardsvr.planning.lookup_plans import has_lookups
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_shardsvr.replication.write_concern import interrupted
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.state import ShardingState
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.validation import Validators
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.sessions import SessionRecord
from psdb_store.records.states import Committed, State
from psdb_store.transactions.transaction import Transaction
from psdb_wire.connection import SENT, Connection
from psdb_wire.frames import BODY_AT, OP_MSG, Message


class FastPathContext(Struct, frozen=True):
    """The collaborators of the fast path.

    Attributes:
        node: Builds replies and owns the counters, as it does on the general path.
        stack, transaction_stack: The steps that the fast path skips, outside and in transactions.

    """

    node: Node
    stack: DeclaredStack
    transaction_stack: DeclaredStack
    storage: Storage
    replica_set: ReplicaSet | None
    epoch: MetadataEpoch
    sharding: ShardingState
    transactions: Transactions
    fsync_lock: FsyncLock
    new_documents: NewDocuments
    validators: Validators
    contexts: QueryContexts
    versions: ShardVersionCheck


class _RepeatedOperation(Operation):
    """Stands for each request of a template in turn, to collect the work of its statement."""

    nodes: tuple[Any, ...]

    @property
    def may_look_up(self) -> bool:  # type: ignore[override]
        return allows_lookups(self.nodes[0]) and not self.nodes[-1].slow_log.logs_all

    def take_examined(self) -> tuple[int, int]:
        """Return the numbers of keys and documents examined, and begin the next request."""
        examined = self._keys, self._docs
        self._keys = self._docs = 0
        self.by_id = False
        self.lookup = None
        return examined


class FastPathCommand:
    """Executes the requests that match one request template.

    It holds no reference to its collection, since an idle connection would then keep a dropped
    collection in memory.

    Attributes:
        returns: The number of documents in the latest cursor reply.
        op: Collects the work of the latest request.
        statements: The number of statements in the latest request.
        is_unsharded: The log identifies the collection's documents by `_id` alone.
        ownership: The ranges of a sharded collection that a routed request may read and write.
    """

    returns: int | None = None
    writes: ClassVar[bool] = True
    statements = 1
    is_statement: ClassVar[bool] = False

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        self.context = context
        node = context.node
        self.in_transaction = template.generic.autocommit is not None
        stack = context.transaction_stack if self.in_transaction else context.stack
        self._per_request, self._per_epoch = stack.fast_path_conditions(node.table[template.name])
        self.is_unsharded = False
        self.ownership: Ownership | None = None
        self._routed = routed
        self._router = None if template.node is node else template.node
        self._nodes = (node,) if self._router is None else (node, self._router)
        self._accounts = [
            (each.operations.counters, each.sessions.last_use) for each in self._nodes
        ]
        self._now = node.world.clock.monotonic
        self.wall_ms = node.world.clock.now_ms
        self._epoch = -1
        self._sent = b""
        self.op = _RepeatedOperation(0, node.world.clock, None, template.name, template.db)
        self.op.ns, self.op.nodes, self.op.optimizations = (
            template.ns,
            self._nodes,
            node.optimizations,
        )
        is_majority = template.generic.read_concern.get("level") == "majority"
        self.op.committed = is_majority and not self.in_transaction

    def execute(
        self, state: State, template: RequestTemplate, transaction: Transaction | None
    ) -> bytes | None:
        """Return the reply's elements. If it returns None or raises, nothing has changed."""
        raise NotImplementedError

    def prepare(self, collection: Collection, template: RequestTemplate) -> None:
        """Derive what depends on the collection's definition, at the start of an epoch."""

    def count_result(self, counters: Counters) -> None:
        """Count the documents that the latest request wrote."""

    def answer(self, template: RequestTemplate, connection: Connection) -> Answer:
        """Execute a request, or return None if it must take the general path."""
        context, lsid = self.context, template.lsid
        node, engine, epoch = context.node, context.storage.engine, context.epoch
        if node.fail_points.active or not (lsid is None or lsid in node.sessions.last_use):
            return None
        if self._router is not None and self._router.watches_requests:
            return None
        if engine.journal.end is not epoch.end:
            epoch.begin(engine)
        for is_no_op in self._per_request:
            if not is_no_op(template):
                return None
        if self._epoch != epoch.number and not self._admit(template):
            return None
        collection, started = engine.catalog.by_name[template.db][template.target], self._now()
        if self.in_transaction:
            return self._in_its_transaction(template, connection, collection, started)
        if self.writes:
            return self._write(template, connection, collection, started)
        op = self.op
        is_behind = op.committed and engine.versions.tail
        try:
            state = Committed(collection, engine.versions) if is_behind else collection
            elements = self.execute(state, template, None)
        except MongoError as error:
            without_traceback(error)
            return None
        if elements is None:
            return None
        reply = node.success(template.request_id, elements, op)
        template.send(reply)
        self._count(template, connection, collection, started, reply)
        return SENT

    def _in_its_transaction(
        self,
        template: RequestTemplate,
        connection: Connection,
        collection: Collection,
        started: float,
    ) -> bytes | None:
        """Execute a statement of a transaction, possibly its first. It logs nothing."""
        context, lsid, number = self.context, template.lsid, template.txn_number
        assert lsid is not None, "checked with the generic arguments"
        assert number is not None, "checked with the generic arguments"
        transactions, starts = context.transactions, template.generic.start_transaction
        earlier = transactions.latest.get(lsid)
        if not starts:
            current = transactions.open_and_plain(lsid, number)
        elif (
            transactions.active(lsid) < number
            and transactions.begun_writes.get(lsid, -1) < number
            and (earlier is None or not earlier.is_open)
        ):
            current = transactions.begin(lsid, number, template.read_concern)
        else:
            current = None
        if current is None:
            return None
        work, elements = current.work, None
        try:
            if collection.changed_at <= work.view.at:
                if work.reads_at_time or not (starts or collection in work.touched):
                    context.versions.check_snapshot_time(collection, work.view.at)
                elements = self.execute(work.state(collection), template, work)
        except MongoError as error:
            without_traceback(error)
        if elements is None:
            if starts:
                transactions.rollback(current, earlier)
            return None
        current.connection = connection
        current.active_seconds += self._now() - started
        reply = context.node.success(template.request_id, elements)  # a router may extend it
        self._count(template, connection, collection, started, reply)
        return reply

    def _write(
        self,
        template: RequestTemplate,
        connection: Connection,
        collection: Collection,
        started: float,
    ) -> Answer:
        """Execute a request that appends to the log, and reply once its entry is committed."""
        context = self.context
        engine = context.storage.engine
        journal, log_end = engine.journal, engine.log_end
        if not self._is_plain_write(template, engine):
            return None
        if template.lsid is not None and template.txn_number is not None:
            context.transactions.begun_writes[template.lsid] = template.txn_number
        journal.hold(connection.id)
        try:
            elements = self.execute(collection, template, None)
        except MongoError as error:
            without_traceback(error)
            return self._failure(template, error) if journal.failure else None
        finally:
            lone = journal.release()
        if elements is None:
            return None
        context.fsync_lock.entered += 1
        context.epoch.end = context.epoch.end and journal.end
        if not self._is_committed(engine):
            return self._when_committed(
                template,
                connection,
                elements,
                engine.writer.term,
                at=engine.state.last_at,
                lone=lone,
                has_logged=engine.log_end > log_end,
            )
        reply, self._sent = self._sent, b""
        if not reply:
            reply = context.node.success(template.request_id, elements)
            template.send(reply)
        self._publish_commit(engine)
        self._count(template, connection, collection, started, reply)
        return SENT

    def _is_committed(self, engine: Engine) -> bool:
        """Return whether a reply need not wait. The caller then calls `_publish_commit`."""
        replica_set = self.context.replica_set
        if replica_set is None:
            return engine.journal.end.index <= engine.versions.commit_index
        return replica_set.driver is not None and replica_set.driver.has_committed_alone

    def _publish_commit(self, engine: Engine) -> None:
        """Make the entries that Raft has committed visible to majority reads, without yielding."""
        if self.context.replica_set is not None:
            engine.raft_log.commit_inline()

    def acknowledge(self, template: RequestTemplate, elements: bytes, at: int) -> None:
        """Reply to a write that committed at time `at` and takes effect in this loop iteration."""
        self._sent = success(
            template.request_id, elements, at, at, self.context.node.proofs.prove(at)
        )
        template.send(self._sent)

    def _admit(self, template: RequestTemplate) -> bool:
        """Run the checks whose results are valid for a whole metadata epoch."""
        context, routed = self.context, self._routed
        for step, is_no_op in self._per_epoch:
            if not is_no_op(template, routed):
                if step == "ownership":
                    # the router may have refreshed its routing by the next request
                    template.fast_path = None
                return False
        collection = context.storage.engine.collection(template.db, template.target)
        if collection is None or not has_lookups(collection):
            return False
        self.is_unsharded = (
            self.writes
            and not self.in_transaction
            and context.sharding.shard_key(collection) is None
        )
        self.ownership = None if routed is None else context.sharding.ownership(template.ns)
        self.prepare(collection, template)
        self._epoch = context.epoch.number
        return True

    def _is_plain_write(self, template: RequestTemplate, engine: Engine) -> bool:
        """Return whether the handler would neither wait for log space nor treat this as a retry."""
        context, lsid, number = self.context, template.lsid, template.txn_number
        if engine.versions.tail_bytes > engine.options.uncommitted_bytes:
            return False
        if lsid is None or number is None:
            return True
        last, ran = engine.sessions.get(lsid), context.transactions.latest.get(lsid)
        return (
            (last is None or last.txn_number < number or self._is_next_part(template, last))
            and (ran is None or (ran.number < number and not ran.is_open))
            and context.transactions.begun_writes.get(lsid, -1) <= number
        )

    def _is_next_part(self, template: RequestTemplate, last: SessionRecord) -> bool:
        """Return whether a request has new statements of the session's latest retryable write."""
        ids, lsid = template.statement_ids, template.lsid
        if not ids or lsid is None or last.txn_number != template.txn_number:
            return False
        is_transaction = self.context.transactions.was_committed(lsid, last.txn_number)
        return not (is_transaction or last.results_in_range(min(ids), max(ids)))

    def _count(
        self,
        template: RequestTemplate,
        connection: Connection,
        collection: Collection | None,
        started: float,
        reply: bytes,
    ) -> None:
        """Account for a request on the member and on an in-process router."""
        node, name, lsid, now = self.context.node, template.name, template.lsid, self._now()
        micros, statements = int((now - started) * 1_000_000), self.is_statement * self.statements
        for counters, last_use in self._accounts:
            counters.served(name, micros, statements)
            if lsid is not None:
                last_use[lsid] = now
        counters, op = node.operations.counters, self.op
        self.count_result(counters)
        if op.lookup is not None:
            account_lookup(counters, op.lookup)
        if node.slow_log.is_slow(micros):
            op.connection, op.returned = connection, self.returns
            node.slow_log.log_if_slow(op, micros, reply[BODY_AT:], None)
            op.connection = None
        keys, docs = op.take_examined()
        account(counters, collection, name, micros, keys, docs, self.returns)

    async def _when_committed(
        self,
        template: RequestTemplate,
        connection: Connection,
        elements: bytes,
        term: int,
        *,
        at: int,
        lone: bool,
        has_logged: bool,
    ) -> bytes | None:
        context, node = self.context, self.context.node
        op = node.operations.show(connection, template.name, template.db)
        op.ns, op.command, op.lsid, op.write_time = template.ns, template.body, template.lsid, at
        op.task, concern = asyncio.current_task(), template.generic.write_concern
        op.limit(template.body.get("maxTimeMS") or 0)
        try:
            if context.replica_set is None:
                await context.storage.engine.committed(context.storage.engine.log_end)
            else:
                failure = await replicated_writes.settle(
                    context.replica_set,
                    concern,
                    term,
                    replicated_writes.write_timeout(concern),
                    lone=lone,
                    confirms=not has_logged and replicated_writes.is_final(template.name),
                )
                if failure is not None:
                    elements += document_elements({"writeConcernError": failure})
        except MongoError as error:
            reply = self._failure(template, error)
        except asyncio.CancelledError as canceled:
            cause = op.cause_of(canceled)
            if node.table[template.name].write_concern:
                elements += document_elements({"writeConcernError": interrupted(concern, cause)})
                reply = node.success(template.request_id, elements, op)
            else:  # the sender of an internal command would overlook a `writeConcernError`
                reply = self._failure(template, cause)
        else:
            reply = node.success(template.request_id, elements, op)
        finally:
            node.operations.end(op, 0)
        collection = context.storage.engine.collection(template.db, template.target)
        self._count(template, connection, collection, op.started, reply or b"")
        return reply

    def _failure(self, template: RequestTemplate, error: MongoError) -> bytes | None:
        self.context.node.operations.counters.failed[template.name] += 1
        message = Message(b"", template.request_id, 0, OP_MSG, 0, b"")
        return self.context.node.error_message(labeled(error, template.body), message)
