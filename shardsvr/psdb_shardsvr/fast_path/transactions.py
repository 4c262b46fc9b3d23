"""Fast paths that end transactions: the commit, and the two steps of a two-phase commit.

A transaction may have written to any collection, so its log entries end the metadata epoch.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import Answer, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand
from psdb_shardsvr.transactions.two_phase_commit import vote_of
from psdb_wire.connection import Connection
from psdb_world.hybrid_clock import int_to_timestamp

_BY = "commitTransaction"
_COMMIT_TIME = b"\x11commitTimestamp\0"


class Ending(FastPathCommand):
    """A command that ends a transaction or one of its phases, when it need not wait first."""

    def end(self, template: RequestTemplate, lsid: SessionId, number: int) -> bytes | None:
        """Return the reply's elements. None means that nothing changed; an error is final."""
        raise NotImplementedError

    def answer(self, template: RequestTemplate, connection: Connection) -> Answer:
        """Execute a request, or return None if it must take the general path."""
        context, lsid, number = self.context, template.lsid, template.txn_number
        node, engine = context.node, context.storage.engine
        if lsid is None or number is None or node.fail_points.active:
            return None
        for is_no_op in self._per_request:
            if not is_no_op(template):
                return None
        for _step, holds in self._per_epoch:  # not cached: each transaction ends the epoch
            if not holds(template, None):
                return None
        started, journal, log_end = self._now(), engine.journal, engine.log_end
        journal.hold(connection.id)
        try:
            elements = self.end(template, lsid, number)
        except MongoError as error:
            return self._failure(template, error)
        finally:
            lone = journal.release()
        if elements is None:
            return None
        context.fsync_lock.entered += 1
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
        self._publish_commit(engine)
        reply = node.success(template.request_id, elements)
        self._count(template, connection, None, started, reply)
        return reply


class Commit(Ending):
    """`commitTransaction`."""

    def end(self, template: RequestTemplate, lsid: SessionId, number: int) -> bytes | None:  # noqa: ARG002
        transaction = self.context.transactions.open_and_plain(lsid, number)
        if transaction is None or self.context.transactions.active(lsid) != number:
            return None
        if transaction.work.is_large:
            return None
        transaction.work.commit(_BY, lsid, number)
        return b""


class Prepare(Ending):
    """A participant's vote in a two-phase commit."""

    def end(self, template: RequestTemplate, lsid: SessionId, number: int) -> bytes | None:  # noqa: ARG002
        transaction = self.context.transactions.open_and_plain(lsid, number)
        if transaction is None or self.context.transactions.active(lsid) != number:
            return None
        if transaction.work.is_large:
            return None
        return document_elements(vote_of(transaction.work.prepare_now(_BY, lsid, number)))


class Decide(Ending):
    """A coordinator's decision to commit."""

    def end(self, template: RequestTemplate, lsid: SessionId, number: int) -> bytes | None:
        """Commit the prepared transaction."""
        engine = self.context.storage.engine
        prepared = engine.state.prepared.get(lsid, number)
        if prepared is None or template.elements[:-8] != _COMMIT_TIME:
            return None
        time = int_to_timestamp(int.from_bytes(template.elements[-8:], "little"))
        engine.transactions.commit_prepared(prepared, time, _BY)
        return b""
