"""Fast paths that end transactions: the commit, and the two steps of a two-phase commit.

A transaction may have written to any collection, so its log entries end the metadata epoch.
"""

from __future__ import annotations

from typing import Final

from psdb_base.identifiers.session_id import SessionId
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand
from psdb_shardsvr.transactions.two_phase_commit import vote_of
from psdb_store.engine import Engine
from psdb_store.transactions.transaction import Transaction
from psdb_world.hybrid_clock import int_to_timestamp

_BY: Final = "commitTransaction"
_COMMIT_TIME: Final = b"\x11commitTimestamp\0"


def _session_of(template: RequestTemplate) -> tuple[SessionId, int]:
    assert template.lsid is not None, "checked with the generic arguments"
    assert template.txn_number is not None, "checked with the generic arguments"
    return template.lsid, template.txn_number


class Commit(FastPathCommand):
    """`commitTransaction`, for a transaction that is small and has created no collection."""

    def append(self, template: RequestTemplate, engine: Engine) -> bytes | None:  # noqa: ARG002
        transactions, (lsid, number) = self.context.transactions, _session_of(template)
        found = transactions.latest.get(lsid)
        if found is None or not (found.number == number == transactions.active(lsid)):
            return None
        if not found.is_open or found.work.made or found.work.is_large:
            return None
        if found.work.steps and "$client" in template.body:  # it may be `AS_READER`
            return None
        return self.end(found.work, lsid, number)

    def end(self, work: Transaction, lsid: SessionId, number: int) -> bytes:
        work.commit(_BY, lsid, number)
        return b""


class Prepare(Commit):
    """A participant's vote in a two-phase commit."""

    def end(self, work: Transaction, lsid: SessionId, number: int) -> bytes:
        return document_elements(vote_of(work.prepare_now(_BY, lsid, number)))


class Decide(FastPathCommand):
    """A coordinator's decision to commit."""

    def append(self, template: RequestTemplate, engine: Engine) -> bytes | None:
        prepared = engine.state.prepared.get(*_session_of(template))
        if prepared is None or template.elements[:-8] != _COMMIT_TIME:
            return None
        time = int_to_timestamp(int.from_bytes(template.elements[-8:], "little"))
        engine.transactions.commit_prepared(prepared, time, _BY)
        return b""
