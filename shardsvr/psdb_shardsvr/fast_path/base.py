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
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import Answer, RequestTemplate
from psdb_server.node import Node
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.maintenance.accounting import account
from psdb_shardsvr.middleware.admissions import allows_lookups
from psdb_shardsvr.middleware.no_op import DeclaredStack
from psdb_shardsvr.planning.index_lookup_plans import has_lookups
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_shardsvr.replication.replicated_writes import CommitWait
from psdb_shardsvr.sharding.critical_sections import Use
from psdb_shardsvr.sharding.placement_history import check_snapshot_time
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_shardsvr.sharding.state import ShardingState
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.validation import Validators
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.states import Committed, State
from psdb_store.transactions.transaction import Transaction
from psdb_wire.connection import SENT, Connection
from psdb_wire.frames import OP_MSG, Message

type _Outcome = bytes | MongoError
"""The elements of a reply, or the error of the command."""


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

    def reset(self) -> None:
        """Forget the work of the latest request."""
        self._keys = self._docs = 0
        self.by_id = False
        self.lookup = None


class FastPathCommand:
    """Executes the requests that match one request template.

    Attributes:
        op: Collects the work of the latest request.
        statements: The number of inserts, updates or deletes in the latest request.
    """

    statements = 0

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        self.context, self.routed = context, routed
        node = context.node
        self.in_transaction = template.generic.autocommit is not None
        stack = context.transaction_stack if self.in_transaction else context.stack
        self._per_request, self._per_epoch = stack.fast_path_conditions(node.table[template.name])
        self._router = None if template.node is node else template.node
        nodes = (node,) if self._router is None else (node, self._router)
        self._accounts = [(each.operations.counters, each.sessions.last_use) for each in nodes]
        self._now = node.world.clock.monotonic
        self._epoch = -1
        self.op = _RepeatedOperation(0, node.world.clock, None, template.name, template.db)
        self.op.ns, self.op.nodes, self.op.optimizations = template.ns, nodes, node.optimizations

    def answer(self, template: RequestTemplate, connection: Connection) -> Answer:
        """Execute a request, or return None if a step of the general path has work to do."""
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
        if self._epoch != epoch.number:
            if not self.begin_epoch(template):
                return None
            self._epoch = epoch.number
        self.op.started = self._now()
        return self.serve(template, connection, engine)

    def begin_epoch(self, template: RequestTemplate) -> bool:
        """Run the checks whose results are valid for a whole metadata epoch."""
        for step, is_no_op in self._per_epoch:
            if not is_no_op(template, self.routed):
                if step == "ownership":
                    # the router may have refreshed its routing by the next request
                    template.fast_path = None
                return False
        return True

    def serve(self, template: RequestTemplate, connection: Connection, engine: Engine) -> Answer:
        """Execute an admitted request that may write, and reply once the log is committed."""
        context, journal = self.context, engine.journal
        log_end = journal.end
        journal.hold(connection.id)
        try:
            outcome: _Outcome | None = self.append(template, engine)
        except MongoError as error:
            outcome = without_traceback(error)
        finally:
            lone = journal.release()
        if outcome is None:
            return None
        context.fsync_lock.entered += 1
        if (replica_set := context.replica_set) is None:
            is_committed = journal.end.index <= engine.versions.commit_index
        else:
            is_committed = replica_set.driver is not None and replica_set.driver.has_committed_alone
        if not is_committed:
            wait = CommitWait.begin(context.storage, replica_set, lone=lone)
            wait.has_logged = journal.end is not log_end
            return self._when_committed(template, connection, outcome, wait, engine.state.last_at)
        template.send(reply := self._reply(template, outcome))
        if replica_set is not None:  # majority reads see the entry before the next request
            engine.raft_log.commit_inline()
        self.count(template, connection, reply)
        return SENT

    def append(self, template: RequestTemplate, engine: Engine) -> bytes | None:
        """Append the request's log entry, and return the reply's elements. An error is final.

        None means that the request has to wait or pause, and that nothing has changed.
        """
        raise NotImplementedError

    async def _when_committed(
        self,
        template: RequestTemplate,
        connection: Connection,
        outcome: _Outcome,
        wait: CommitWait,
        at: int,
    ) -> bytes:
        node = self.context.node
        op = node.operations.show(connection, template.name, template.db)
        op.ns, op.command, op.lsid, op.write_time = template.ns, template.body, template.lsid, at
        op.task, concern = asyncio.current_task(), template.generic.write_concern
        op.limit(template.body.get("maxTimeMS") or 0)
        failed = outcome if isinstance(outcome, MongoError) else None
        try:
            failure = await wait.finish(op, node.table[template.name], concern, failed)
        except MongoError as error:
            outcome = error
        except asyncio.CancelledError as canceled:
            outcome = op.cause_of(canceled)
        else:
            if failure is not None and isinstance(outcome, bytes):
                outcome += document_elements({"writeConcernError": failure})
        finally:
            node.operations.end(op, 0)
        self.count(template, connection, reply := self._reply(template, outcome, op))
        return reply

    def _reply(
        self, template: RequestTemplate, outcome: _Outcome, op: Operation | None = None
    ) -> bytes:
        node = self.context.node
        if isinstance(outcome, bytes):
            return node.success(template.request_id, outcome, op)
        for counters, _ in self._accounts:
            counters.failed[template.name] += 1
        message = Message(b"", template.request_id, 0, OP_MSG, 0, b"")
        return node.error_message(labeled(outcome, template.body), message) or b""

    def count(self, template: RequestTemplate, connection: Connection, reply: bytes) -> None:
        """Account for a request on the member and on an in-process router."""
        context, op, lsid, now = self.context, self.op, template.lsid, self._now()
        node, micros = context.node, int((now - op.started) * 1_000_000)
        for counters, last_use in self._accounts:
            counters.served(op.name, micros, self.statements)
            if lsid is not None:
                last_use[lsid] = now
        self.count_documents(counters := node.operations.counters)
        if node.slow_log.is_slow(micros):
            op.connection, op.command = connection, template.command()
            node.slow_log.log_if_slow(op, micros, reply, None)
            op.connection, op.command = None, {}
        account(counters, context.storage.engine.collection(op.db, template.target), op, micros)
        op.reset()

    def count_documents(self, counters: Counters) -> None:
        """Count the documents that the latest request wrote."""


class CollectionCommand(FastPathCommand):
    """A read or a write of one collection.

    It holds no reference to the collection, since an idle connection would then keep a dropped
    collection in memory.

    Attributes:
        scope: Has the ranges of a sharded collection that a routed request may read and write.
    """

    writes: ClassVar[bool]
    scope: ShardScope

    def execute(
        self, state: State, template: RequestTemplate, transaction: Transaction | None
    ) -> bytes | None:
        """Return the reply's elements, or None like `append`."""
        raise NotImplementedError

    def adopt(self, collection: Collection, template: RequestTemplate) -> None:
        """Derive what depends on the collection's definition, at the start of an epoch."""

    def begin_epoch(self, template: RequestTemplate) -> bool:
        context = self.context
        collection = context.storage.engine.collection(template.db, template.target)
        if not super().begin_epoch(template) or collection is None or not has_lookups(collection):
            return False
        owned = None if self.routed is None else context.sharding.ownership(template.ns)
        # The attempt in `self.routed` is that of the template's first request.
        routed = None if owned is None else RoutingMetadata(owned.version)
        self.scope = ShardScope(
            context.sharding,
            context.versions,
            template.ns,
            routed,
            owned,
            Use.WRITE if self.writes else Use.READ,
            in_past=self.in_transaction,
        )
        self.adopt(collection, template)
        return True

    def serve(self, template: RequestTemplate, connection: Connection, engine: Engine) -> Answer:
        if self.writes and not self.in_transaction:
            return super().serve(template, connection, engine)
        collection, op = engine.catalog.by_name[template.db][template.target], self.op
        if self.in_transaction:
            return self._in_its_transaction(template, connection, collection)
        is_behind = op.committed and engine.versions.tail
        state = Committed(collection, engine.versions) if is_behind else collection
        if (elements := self.execute(state, template, None)) is None:
            return None
        template.send(reply := self.context.node.success(template.request_id, elements, op))
        self.count(template, connection, reply)
        return SENT

    def _in_its_transaction(
        self, template: RequestTemplate, connection: Connection, collection: Collection
    ) -> bytes | None:
        """Execute a statement of a transaction, possibly its first. It logs nothing.

        An error needs a wait: for the commit of what has caused it, and for the other shards.
        """
        context, lsid, number = self.context, template.lsid, template.txn_number
        assert lsid is not None, "checked with the generic arguments"
        assert number is not None, "checked with the generic arguments"
        transactions, starts = context.transactions, template.generic.start_transaction
        earlier, elements = transactions.latest.get(lsid), None
        try:
            concern = template.read_concern if starts else None
            current = transactions.enter(
                lsid,
                number,
                concern,
                is_routed=self.routed is not None,
                router=connection.process_id,
            )
            work = current.work
            is_restricted = collection.is_capped and work.reads_at_time  # in older versions
            if collection.changed_at <= work.view.at and not (
                work.made or is_restricted or work.overtaken
            ):
                if work.reads_at_time or not (starts or collection in work.touched):
                    check_snapshot_time(context.sharding, collection.ns, work)
                elements = self.execute(work.state(collection), template, work)
        except MongoError as error:
            without_traceback(error)
        if elements is None:
            transactions.undo_begin(lsid, earlier)
            self.op.reset()
            return None
        current.connection = connection
        current.active_seconds += self._now() - self.op.started
        reply = context.node.success(template.request_id, elements)  # a router may extend it
        self.count(template, connection, reply)
        return reply
