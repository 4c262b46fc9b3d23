"""Raft messages, and their conversion to and from plain values for the wire.

Every message carries its group, sender, recipient and the sender's term; a `PreVote` carries the
term that the sender would campaign in. Log entries travel in the `payload` of an `Append`, which
belongs to the driver. The core neither reads nor serializes it.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Any

from msgspec import Struct


class Message(Struct, frozen=True, kw_only=True):
    """The fields common to all messages.

    Attributes:
        group: The replica set's id.
        sender, to: Member ids.
        term: The sender's term.
    """

    group: str
    sender: str
    to: str
    term: int


class PreVote(Message, frozen=True, kw_only=True):
    """Asks whether the recipient would vote for the sender in `term`, which has not started.

    With `standing` set it is instead an announcement that needs no response: the sender won the
    pre-vote, has started the term, and is waiting for votes to be persisted.
    """

    last_index: int
    last_term: int
    standing: bool = False


class PreVoteResponse(Message, frozen=True, kw_only=True):
    """`term` is the request's term if granted, otherwise the voter's current term."""

    granted: bool


class Vote(Message, frozen=True, kw_only=True):
    """RequestVote. `transfer` is set if the leader requested this election."""

    last_index: int
    last_term: int
    transfer: bool = False


class VoteResponse(Message, frozen=True, kw_only=True):
    """The response to `Vote`. A granted vote is sent only once it is durable."""

    granted: bool


class Append(Message, frozen=True, kw_only=True):
    """AppendEntries: the entries in (previous_index, last_index], possibly none.

    Attributes:
        previous_index, previous_term: The position before the entries.
        last_index: Index of the last entry.
        runs: The `(first index, term)` of each term among the entries, in ascending order and
            starting at `previous_index + 1`. Empty if there are no entries.
        configs: The `(index, fields)` of the configuration entries.
        commit: The leader's commit index.
        size_bytes: The estimated size of the entries. A driver may set the exact size.
        payload: The entries, passed on to the recipient's `Store`. The sending driver reads them
            from its log, which is append-only while the leader stays in the message's term.
    """

    previous_index: int
    previous_term: int
    last_index: int
    runs: tuple[tuple[int, int], ...] = ()
    configs: tuple[tuple[int, dict[str, Any]], ...] = ()
    commit: int
    size_bytes: int = 0
    payload: Any = None


class AppendResponse(Message, frozen=True, kw_only=True):
    """The response to `Append` and `InstallSnapshot`; also reports a new applied index.

    Attributes:
        match: The sender's durable log matches the leader's up to this index. In a rejection, the
            `previous_index` that did not match.
        rejected: The consistency check failed, or the sender has a higher term.
        hint_index, hint_term: In a rejection, the last position that may match.
        applied: The sender's applied index.
    """

    match: int
    rejected: bool = False
    hint_index: int = 0
    hint_term: int = 0
    applied: int = 0


class Heartbeat(Message, frozen=True, kw_only=True):
    """The leader's periodic heartbeat, which also carries the commit index.

    Attributes:
        commit: Never greater than the recipient's match index.
        round: Echoed in the response to confirm leadership for reads. 0 requests no response.
        wanted: The leader is waiting for the recipient to apply the log up to this index.
    """

    commit: int
    round: int
    wanted: int = 0


class HeartbeatResponse(Message, frozen=True, kw_only=True):
    round: int
    applied: int = 0


class InstallSnapshot(Message, frozen=True, kw_only=True):
    """Announces to `Raft.step` a complete snapshot, which the drivers transferred in chunks.

    Attributes:
        index, index_term: The last entry that the snapshot includes.
        config_index, config: The configuration in effect at that entry.
        payload: Opaque driver data, passed on to `Install`.
    """

    index: int
    index_term: int
    config_index: int
    config: dict[str, Any]
    payload: Any = None


class TimeoutNow(Message, frozen=True, kw_only=True):
    """A request that the target of a leadership transfer start an election immediately."""


KINDS: dict[str, type[Message]] = {
    "append": Append,
    "appendResponse": AppendResponse,
    "heartbeat": Heartbeat,
    "heartbeatResponse": HeartbeatResponse,
    "installSnapshot": InstallSnapshot,
    "preVote": PreVote,
    "preVoteResponse": PreVoteResponse,
    "timeoutNow": TimeoutNow,
    "vote": Vote,
    "voteResponse": VoteResponse,
}
_NAMES = {type_: name for name, type_ in KINDS.items()}
_FIELDS = {
    type_: [name for name in type_.__struct_fields__ if name != "payload"]
    for type_ in KINDS.values()
}
_READ = {type_: attrgetter(*names) for type_, names in _FIELDS.items()}


def to_fields(message: Message) -> dict[str, Any]:
    """Serialize a message to numbers, strings and lists. `kind` names its type."""
    type_ = type(message)
    plain: dict[str, Any] = {"kind": _NAMES[type_]}
    plain.update(zip(_FIELDS[type_], _READ[type_](message), strict=True))
    if type_ is Append:
        for name in ("runs", "configs"):
            plain[name] = [list(pair) for pair in plain[name]]
    return plain


def from_fields(plain: dict[str, Any], payload: Any = None) -> Message:
    """The inverse of `to_fields`. `payload` is for the message types that have one.

    Raises KeyError, TypeError or ValueError for malformed input.
    """
    type_ = KINDS[plain["kind"]]
    values = {name: plain[name] for name in _FIELDS[type_]}
    if type_ is Append:
        for name in ("runs", "configs"):
            values[name] = tuple((int(first), second) for first, second in values[name])
    if payload is not None:
        values["payload"] = payload
    return type_(**values)
