"""The lane of `commitTransaction`, for an open transaction of one shard that made no collection.

A transaction may have written anywhere, so its entry ends the era.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_server.precedents import Answer, Precedent
from psdb_server.replies import success
from psdb_shardsvr.express.lane import ExpressLane
from psdb_wire.connection import Connection


class Commit(ExpressLane):
    """Commits what has nothing to wait for."""

    looks_up = False

    def answer(self, known: Precedent, connection: Connection) -> Answer:
        """Answer a request; None when it has to take the road."""
        member, lsid = self.member, known.lsid
        engine, replica_set = member.engine, member.replica_set
        transaction = None if lsid is None else member.transactions.latest.get(lsid)
        if (
            transaction is None or transaction.number != known.txn_number
            or not transaction.is_open or transaction.work.made
            or transaction.lsid in member.steps.turns or len(engine.state.prepared)
            or member.profiler.active or member.fail_points.active or member.settings.any_set
            or member.fsync_lock.locks or engine.writer.refusal is not None
            or not (replica_set is None or replica_set.admits(known.db))
        ):
            return None
        started, engine.journal.is_held = self._now(), True
        try:
            transaction.work.commit(known.name, transaction.lsid, transaction.number)
        except MongoError as error:
            return self._failure(known, error)
        finally:
            engine.journal.release(here=member.steps.writes_alone(connection))
        member.fsync_lock.entered += 1
        if replica_set is not None or engine.journal.end.index > engine.versions.commit_index:
            return self._when_committed(known, connection, b"", engine.writer.term)
        reply = success(known.request_id, b"", member.reply_times())
        self._count(known, connection, None, started, reply)
        return reply
