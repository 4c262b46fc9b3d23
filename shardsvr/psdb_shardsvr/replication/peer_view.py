"""What a member knows of another member from its heartbeats."""

from __future__ import annotations

from dataclasses import dataclass

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.values import Document


@dataclass(slots=True)
class PeerView:
    """What a member last said of itself.

    Attributes:
        member_id: The id of the dbpath behind the address.
        life: That of the process; "" for members of earlier releases.
        healthy: Its last answer came.
        state: By MongoDB's numbers.
        applied, durable: Its log positions: `{ts, t}`.
        applied_wall, durable_wall: Their wall times, ms.
        last_sent, last_received: Wall times of the last answer from it and request of it, ms.
        ping_ms: Time that an answer took, averaged.
        up_since: Wall time since when it answers, ms.
        frozen: It does not stand for election for now.
        entry_format: The newest format of log entries that it reads, 0 before it was heard.
        is_too_old: It cannot take part, and the log says so.
        error: Why it does not answer.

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
    election_time: Timestamp = Timestamp(0, 0)  # noqa: RUF009 -- immutable
    election_wall: int = 0
    sync_source: str = ""
    has_data: bool = False
    frozen: bool = False
    entry_format: int = 0
    is_too_old: bool = False
    set_name: str = ""
    set_id: str = ""
    error: str = ""


def op_time(time: Timestamp, term: int) -> Document:
    """Return a log position as MongoDB shows it."""
    return {"ts": time, "t": Int64(term)}
