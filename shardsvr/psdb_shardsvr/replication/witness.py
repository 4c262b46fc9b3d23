"""The arbiter as a witness: a voter that stores the log, but no collections.

A witness acknowledges entries like any follower, so it counts toward the majority. Its store skips
their effects (`Engine.become_witness`). Its life cycle:

1. Each Raft message for an arbiter says so. The first one makes an empty member a witness, before
   it has any entry. A data directory never changes its kind: a member that is added as the other
   kind starts over, empty and with a new id.
2. The leader's messages also say how far each voting data member has flushed. The witness retains
   the entries after the lowest of these positions. The others hold documents and password hashes,
   so it ends their segment and removes it within seconds, however small it is.
3. If its log is the longest, it is elected like any member with priority 0. It sends its entries to
   a data member, and hands over. By step 2, that member needs no snapshot.
4. Once the retained entries fill the oplog size, it takes no more writes, so a majority that needs
   it stops. It still takes the entries with which a leader begins its term or changes the set.
"""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_store.engine import Engine
from psdb_store.log.segments import entry_term, is_membership, is_noop

FIELD: Final = "witness"
_TRIM_SECONDS: Final = 1.0
"""The least time between the checkpoints that remove entries. Each costs several syncs."""
FULL: Final = (
    "The arbiter's journal is full of entries that a voting member lacks, so it acknowledges no "
    "more writes. Start that member, or remove it from the replica set"
)


def envelope_fields(replica_set: ReplicaSetState, to: str) -> Document:
    """Return the additional fields of a Raft message, which are none for a data member."""
    config, driver = replica_set.config, replica_set.driver
    row = None if config is None else config.by_member_id(to)
    if config is None or driver is None or row is None or not row.is_arbiter:
        return {}
    core, flushed = driver.core, {}
    for voter in config.voters if core.is_leader else ():
        if not voter.is_arbiter:
            peer = core.progress.get(voter.member_id)
            own = core.durable if voter.member_id == core.id else 0
            flushed[voter.member_id] = Int64(min(core.commit, own if peer is None else peer.match))
    return {FIELD: flushed}


def retained_bytes(engine: Engine) -> int:
    """Return the size of the entries that a witness keeps for a member that lacks them."""
    after = engine.log_reader.witnessed_after or 0
    segments = engine.journal.segments[:-1] if engine.is_witness else ()
    return sum(one.size for one in segments if one.before.index >= after)


class Retention:
    """Decides which entries a witness keeps, and whether it has room for more."""

    def __init__(self, replica_set: ReplicaSetState) -> None:
        self._set = replica_set
        self._flushed: dict[str, int] = {}
        self._next_trim = 0.0

    def admits(self, flushed: Document, term: int, lines: list[bytes]) -> bool:
        """Take note of a leader's message, and return whether its entries may be stored."""
        replica_set, engine = self._set, self._set.storage.engine
        if flushed and term >= replica_set.term:
            # A new leader knows nothing about a member that is down, but its predecessor did.
            self._flushed = {id_: max(at, self._flushed.get(id_, 0)) for id_, at in flushed.items()}
            engine.log_reader.witnessed_after = min(self._flushed.values())
        now = engine.world.clock.monotonic()
        if now >= self._next_trim and engine.log_reader.has_surplus:
            self._next_trim = now + _TRIM_SECONDS
            engine.schedule.start()
        needed = retained_bytes(engine)
        is_full = needed > engine.options.oplog_bytes
        if is_full and not replica_set.is_full:
            replica_set.log.warning(7200080, FULL, bytes=needed)
        elif replica_set.is_full and not is_full:
            replica_set.log.info(7200081, "The arbiter acknowledges writes again")
        replica_set.is_full = is_full
        if not is_full or any(map(is_membership, lines)):
            return True
        return all(entry_term(line) < term or is_noop(line) for line in lines)
