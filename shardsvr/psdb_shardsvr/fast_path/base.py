"""Fast path: the conditions for taking it, and the accounting and reply around its commands.

See `psdb_server.dispatch.templates`. A request takes the fast path when no admission or middleware
has work to do and the collection has no options. It is then executed in the loop iteration in which
it arrived, through the same write unit as on the general path, and its reply waits for the same
commit. The reply is sent as early as possible; the counters are updated afterward in the same
iteration, before any other request is read.

Invariant: the catalog, the settings and chunk ownership change only through log entries, and the
fast path writes none of those. Its checks of them are therefore valid for a `MetadataEpoch`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from psdb_base.errors import MongoError, without_frames
from psdb_base.shard_versions import Routed
from psdb_server.dispatch.error_labels import labelled
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import document_elements, success
from psdb_server.dispatch.templates import Answer, RequestTemplate
from psdb_shardsvr.maintenance.usage import Usage
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_store.engine import Engine
from psdb_store.log.segments import Position
from psdb_store.records.collection import Collection
from psdb_wire.connection import SENT, Connection
from psdb_wire.frames import BODY_AT, OP_MSG, Message

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member


class MetadataEpoch:
    """The stretch at the log's end that only lanes have written.

    Attributes:
        number: Tells one from another.
        end: The log's end as lanes have left it; None while an entry has yet to take effect.

    """

    __slots__ = ("end", "number")

    def __init__(self) -> None:
        self.number = 0
        self.end: Position | None = None

    def begin(self, engine: Engine) -> None:
        """Begin the next one."""
        state = engine.state
        self.number += 1
        pending = state.catalog_index > state.versions.commit_index or len(state.prepared)
        self.end = None if pending else engine.journal.end


class FastPathCommand:
    """Answers the requests of one precedent.

    It does not keep its collection: an idle connection would keep one that was dropped.

    Attributes:
        counted: What `serverStatus` says of its document.
        is_unsharded: The log names documents by their `_id` alone.
        serves_sharded: It heeds `ownership`.
        ownership: What of a sharded collection a router's request may see and make here.

    """

    counted: ClassVar[str] = ""
    writes: ClassVar[bool] = True
    looks_up: ClassVar[bool] = True
    is_statement: ClassVar[bool] = False
    serves_sharded: ClassVar[bool] = False

    def __init__(self, member: Member, known: RequestTemplate, routed: Routed | None) -> None:
        self.member = member
        self.is_unsharded = False
        self.ownership: Ownership | None = None
        self._routed = routed
        self._router = None if known.node is member else known.node
        self._nodes = (member,) if self._router is None else (member, self._router)
        self._now = member.world.clock.monotonic
        self.wall_ms = member.world.clock.now_ms
        self._era = -1
        self._sent = b""

    def execute(self, collection: Collection, known: RequestTemplate) -> bytes | None:
        """Return the elements of the reply. With None, or an error, nothing has changed."""
        raise NotImplementedError

    def answer(self, known: RequestTemplate, connection: Connection) -> Answer:
        """Answer a request; None when it has to take the road."""
        member = self.member
        engine, era, replica_set, lsid = member.engine, member.era, member.replica_set, known.lsid
        if (
            member.profiler.active
            or member.fail_points.active
            or member.sharding.sections.closed
            or not (replica_set is None or replica_set.admits(known.db))
            or not (lsid is None or lsid in member.sessions.last_use)
            or (self._router is not None and self._router.watches_requests)
        ):
            return None
        journal = engine.journal
        if journal.end is not era.end:
            era.begin(engine)
        if self._era != era.number and not self._admit(known):
            return None
        if known.after is not None and not (
            era.end and 0 < known.after <= engine.versions.committed_at
        ):
            return None
        if self.writes and not self._may_write(known):
            return None
        collection, started = engine.catalog.by_name[known.db][known.target], self._now()
        if self.writes:
            journal.hold(connection.id)
        try:
            elements = self.execute(collection, known)
        except MongoError as error:
            without_frames(error)
            return self._failure(known, error) if self.writes and journal.failure else None
        finally:
            if self.writes:
                journal.release()
        if elements is None:
            return None
        if self.writes:
            member.fsync_lock.entered += 1
            era.end = era.end and journal.end
            if replica_set is not None or journal.end.index > engine.versions.commit_index:
                return self._when_committed(known, connection, elements, engine.writer.term)
        reply, self._sent = self._sent, b""
        if not reply:
            reply = member.success(known.request_id, elements)
            if known.generic.autocommit is None:  # else a router may add to it
                known.send(reply)
        self._count(known, connection, collection, started, reply)
        return SENT if known.generic.autocommit is None else reply

    def acknowledge(self, known: RequestTemplate, elements: bytes, at: int) -> None:
        """Answer a write whose entry, of this time, is committed; it takes effect in this turn."""
        self._sent = success(known.request_id, elements, at, at, self.member.proofs.prove(at))
        known.send(self._sent)

    def _admit(self, known: RequestTemplate) -> bool:
        """Ask what holds for an era."""
        member, routed = self.member, self._routed
        collection = member.engine.collection(known.db, known.target)
        if routed is not None and member.versions.mismatch(known.ns, routed) is not None:
            known.lane = None  # the router may know better by the next time
            return False
        if collection is None or collection.options or collection.virtual:
            return False
        if member.settings.any_set:
            return False
        collection.usage = collection.usage or Usage()
        self.is_unsharded = self.writes and member.sharding.shard_key(collection) is None
        self.ownership = None if routed is None else member.sharding.ownership(known.ns)
        self._era = member.era.number
        return True

    def _may_write(self, known: RequestTemplate) -> bool:
        """Tell whether a write has nothing to wait for, and is not sent again."""
        member, lsid, number = self.member, known.lsid, known.txn_number
        engine = member.engine
        versions = engine.versions
        if member.fsync_lock.locks or versions.tail_bytes > engine.options.uncommitted_bytes:
            return False
        if engine.writer.refusal is not None or (versions.history_ms and versions.pause_seconds):
            return False
        if lsid is not None and number is not None:
            last = engine.sessions.get(lsid)
            ran = member.transactions.latest.get(lsid)
            if (
                (last is not None and last.txn_number >= number)
                or member.era.end is None
                or (ran is not None and (ran.number >= number or ran.is_open))
                or lsid in member.session_checkout
            ):
                return False
        return True

    def _count(
        self,
        known: RequestTemplate,
        connection: Connection,
        collection: Collection | None,
        started: float,
        reply: bytes,
    ) -> None:
        """Keep the books that `Node.finish` keeps, for the member and a router before it."""
        member, name = self.member, known.name
        micros = int((self._now() - started) * 1_000_000)
        for node in self._nodes:
            counters = node.operations.counters
            counters.begun[name] += 1
            counters.micros[name] += micros
            if self.is_statement:
                counters.statements[name] += 1
            if known.lsid is not None:
                node.sessions.last_use[known.lsid] = started
        counters = member.operations.counters
        if self.counted:
            counters.documents[self.counted] += 1
        if self.looks_up:
            counters.keys += 1
            counters.docs += 1
        if collection is not None and collection.usage is not None:
            collection.usage.add(name, micros)
        if micros >= member.slow_ms * 1000 or known.node.logs_all:
            op = Operation(0, member.world.clock, connection, name, known.db)
            op.ns, op.by_id, op.returned = known.ns, self.looks_up, 1 if name == "find" else None
            member.log_if_slow(op, micros, reply[BODY_AT:], None)

    async def _when_committed(
        self, known: RequestTemplate, connection: Connection, elements: bytes, term: int
    ) -> bytes | None:
        member = self.member
        op = member.operations.show(connection, known.name, known.db)
        op.ns, op.command, op.lsid = known.ns, known.body, known.lsid
        try:
            if member.replica_set is None:
                await member.engine.committed(member.engine.log_end)
            else:
                concern = known.generic.write_concern
                failure = await replicated_writes.settle(member.replica_set, concern, term, None)
                if failure is not None:
                    elements += document_elements({"writeConcernError": failure})
        except MongoError as error:
            reply = self._failure(known, error)
        else:
            reply = member.success(known.request_id, elements)
        finally:
            member.operations.end(op, 0)
        collection = member.engine.collection(known.db, known.target)
        self._count(known, connection, collection, op.started, reply or b"")
        return reply

    def _failure(self, known: RequestTemplate, error: MongoError) -> bytes | None:
        self.member.operations.counters.failed[known.name] += 1
        message = Message(b"", known.request_id, 0, OP_MSG, 0, b"")
        return self.member.error_message(labelled(error, known.body), message)
