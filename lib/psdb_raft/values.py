"""Raft's value types: log positions, configurations, settings, and the `Ready` output batch."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from functools import cached_property
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import astuple, replace

from psdb_raft.messages import Append, InstallSnapshot, Message


class Role(enum.Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Position(Struct, frozen=True, order=True):
    """A log position: an entry's index and term. `(0, 0)` precedes the first entry."""

    index: int
    term: int


START = Position(0, 0)


class HardState(Struct, frozen=True):
    """The state that a member must persist before it responds to messages.

    Attributes:
        term: The latest term seen.
        vote: Id of the member voted for in this term, if any.
    """

    term: int
    vote: str | None = None


class Member(Struct, frozen=True):
    """A member of a configuration.

    Attributes:
        id: The random id stored in its data directory.
        voter: Whether it counts toward quorums. A non-voting member is a learner.
        priority: Leadership moves to the electable member with the highest priority. A member with
            priority 0 never serves as primary.
        is_delayed: Whether it leaves committed entries unapplied on purpose.
    """

    id: str
    voter: bool = True
    priority: float = 1
    is_delayed: bool = False


class Config(Struct, frozen=True, dict=True):
    """The membership of a Raft group.

    Attributes:
        members: All members, in no particular order.
        data: Opaque, serializable driver data that is stored with the configuration.
    """

    members: tuple[Member, ...]
    data: Any = None

    @cached_property
    def voters(self) -> list[str]:
        """The ids of the voting members."""
        return [member.id for member in self.members if member.voter]

    def find(self, id_: str) -> Member | None:
        """Return the member with this id, if any."""
        return next((member for member in self.members if member.id == id_), None)

    def without_voters(self) -> Config:
        """Return the configuration with every member as a learner, so that none can campaign."""
        return Config(tuple(replace(m, voter=False) for m in self.members), self.data)

    def to_fields(self) -> dict[str, Any]:
        """Serialize to plain values for a message, manifest or log entry."""
        rows = [list(astuple(member)) for member in self.members]
        return {"members": rows, "data": self.data}

    @classmethod
    def from_fields(cls, fields: dict[str, Any]) -> Config:
        """The inverse of `to_fields`."""
        members = tuple(Member(*row) for row in fields["members"])
        return cls(members, fields.get("data"))


class Settings(Struct, frozen=True):
    """Timeouts, in ticks of 50 ms, and flow control limits.

    Attributes:
        election_ticks: A follower campaigns after a random 1 to 1.5 times this many ticks without
            contact. A leader steps down after this long without hearing from a majority.
        heartbeat_ticks: The heartbeat interval.
        disk_ticks: A leader steps down if its disk, unlike others, stalls for this long.
        takeover_ticks: How often a leader looks for a higher-priority member to transfer to.
        campaign_jitter_ticks: The limit of the random delay in `campaign_now`, which keeps two
            members that lose their leader at the same time from splitting the vote.
        append_entries, append_bytes: Limits of one AppendEntries. A single entry may be larger.
        window_messages, window_bytes: Limits of the unacknowledged data in flight to one peer.
            `window_bytes` also limits the entries that the peer has not applied.
    """

    election_ticks: int = 20
    heartbeat_ticks: int = 3
    disk_ticks: int = 60
    takeover_ticks: int = 40
    campaign_jitter_ticks: int = 3
    append_entries: int = 4096
    append_bytes: int = 4 << 20
    window_messages: int = 64
    window_bytes: int = 32 << 20


class Truncate(Struct, frozen=True):
    """Storage operation: remove the entries after `to_index`, none of which is committed."""

    to_index: int
    generation: int


class Store(Struct, frozen=True):
    """Storage operation: append entries from a received AppendEntries.

    Attributes:
        first, last: The range of indexes, inclusive.
        skip: The number of leading entries in the message that the log already has.
        message: The message, including the driver's `payload`.
        generation: See `Raft.durable_to`.
    """

    first: int
    last: int
    skip: int
    message: Append
    generation: int


class Install(Struct, frozen=True):
    """Storage operation: atomically replace the state and the log with a received snapshot.

    When it is durable, call `Raft.durable_to(message.index, generation)`.
    """

    message: InstallSnapshot
    generation: int


type StorageOperation = Truncate | Store | Install


class Cause:
    """Human-readable reasons for a step-down. A driver may supply others."""

    DISK_HANGS: Final = "the disk hangs"
    HANDED_OVER: Final = "handed over"
    HIGHER_TERM: Final = "a higher term was seen"
    NO_QUORUM: Final = "no majority was heard from"
    NO_VOTER: Final = "removed from the voters"
    SUPERSEDED: Final = "a reconfiguration was forced"


class StepDown(Struct, frozen=True):
    """The reason for a step-down, and the id of the member that caused it, if any."""

    cause: str
    member: str | None = None


class RoleChange(Struct, frozen=True):
    """The member's new role. A leader in a new term has lost its previous leadership first.

    Attributes:
        role, term, leader: The current values.
        resigned: The reason for the preceding step-down, if there was one.
    """

    role: Role
    term: int
    leader: str | None
    resigned: StepDown | None = None


class ConfigChange(Struct, frozen=True):
    """The configuration now in effect and its log index, which is 0 if it is not in the log."""

    index: int
    config: Config


class ReadState(Struct, frozen=True):
    """The result of `Raft.read_index`.

    Attributes:
        context: The value passed to `read_index`.
        index: Leadership was confirmed after the request, so a read at or after this index is
            linearizable. None if the member is not, or no longer, the leader.
    """

    context: Any
    index: int | None


class SendSnapshot(Struct, frozen=True):
    """A request to send a snapshot to a peer that needs entries the log no longer has.

    The driver sends it in chunks and then calls `Raft.snapshot_finished`.
    """

    to: str
    term: int


class Ready(Struct):
    """A batch of work for the driver. `Raft.ready` describes how to process it.

    Attributes:
        messages: To be sent now, in order for each peer. Their prerequisites are durable.
        hard_state: To be persisted and then passed to `Raft.saved_hard_state`.
        storage: Log operations, to be executed in order, also across batches.
        committed: Apply up to this index, which is committed and durable on this member.
        role: Set if the role, term or leader changed.
        config: Set if a different configuration is now in effect.
        reads: The results of `read_index`.
        snapshots: The peers that need a snapshot.
        set_back: The peers that have lost entries, with the index that each had acknowledged.
        progressed: Whether a peer's match or applied index advanced, which may unblock waiters.
    """

    messages: list[Message] = field(default_factory=list)
    hard_state: HardState | None = None
    storage: list[StorageOperation] = field(default_factory=list)
    committed: int | None = None
    role: RoleChange | None = None
    config: ConfigChange | None = None
    reads: list[ReadState] = field(default_factory=list)
    snapshots: list[SendSnapshot] = field(default_factory=list)
    set_back: Sequence[tuple[str, int]] = ()
    progressed: bool = False

    def __bool__(self) -> bool:
        return bool(
            self.messages or self.hard_state or self.storage or self.committed is not None
            or self.role or self.config or self.reads or self.snapshots or self.progressed
            or self.set_back
        )  # fmt: skip
