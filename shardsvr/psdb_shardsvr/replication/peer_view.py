"""The status of another member, as reported in its heartbeats."""

from __future__ import annotations

from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics.findings import Finding


class PeerView(Struct):
    """The last status that a member reported. Wall times are in milliseconds.

    Attributes:
        member_id: The id of the data directory behind the address.
        life: The id of the process.
        healthy: The last heartbeat was answered.
        state: MongoDB's numeric member state.
        applied, durable: The member's log positions, as `{ts, t}`.
        applied_wall, durable_wall: The wall times of those positions.
        last_sent, last_received: The wall times of its last reply and its last request.
        ping_ms: The round-trip time of a heartbeat.
        up_since: The wall time since which it has been responding.
        frozen: The member currently does not stand for election.
        entry_format: The newest log entry format that it reads, or 0 before the first contact.
        is_too_old: The member cannot read the log, and a warning has been logged.
        latest_incarnation, lineage, log_position, has_standalone_writes: See `ReplicaSetState`.
        is_witness: The data directory is an arbiter's.
        log_start: On a witness, the term and index before its oldest entry.
        is_damaged: The member knows of a damaged data file, so it is no source for a copy.
        findings: The problems that it reports about itself.
        host: The address that the member considers its own.
        member_since: The monotonic time since which this directory has been behind the address.
        resolved_at: The monotonic time at which the address's name was last checked.
        failure: The error of the last heartbeat, if it failed.
    """

    member_id: str = ""
    life: str = ""
    healthy: bool = False
    state: int = 6
    applied: Document | None = None
    durable: Document | None = None
    applied_wall: int = 0
    durable_wall: int = 0
    last_sent: int = 0
    last_received: int = 0
    ping_ms: float = 0.0
    up_since: int = 0
    config_version: int = -1
    config_term: int = -1
    election_time: Timestamp = Timestamp(0, 0)
    election_wall: int = 0
    sync_source: str = ""
    has_data: bool = False
    frozen: bool = False
    entry_format: int = 0
    is_too_old: bool = False
    set_name: str = ""
    set_id: str = ""
    term: int = 0
    latest_incarnation: int = 0
    lineage: int = 0
    log_position: tuple[int, int] = (0, 0)
    has_standalone_writes: bool = False
    is_witness: bool = False
    log_start: tuple[int, int] = (0, 0)
    is_damaged: bool = False
    findings: list[Finding] = []
    host: str = ""
    member_since: float = 0.0
    resolved_at: float = 0.0
    failure: MongoError | None = None

    @property
    def has_foreign_data(self) -> bool:
        """Whether the directory has writes that no primary of this set has made."""
        return self.has_standalone_writes or (self.has_data and not self.set_id)

    @property
    def error(self) -> str:
        return "" if self.failure is None else self.failure.message


def op_time(time: Timestamp, term: int) -> Document:
    """Return a log position as a MongoDB optime."""
    return {"ts": time, "t": Int64(term)}
