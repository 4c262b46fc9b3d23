"""Change stream resume tokens, which identify the position of an event in a stream.

A token is `{_data: text}` in MongoDB's format: a hex-encoded KeyString. Tokens therefore sort as
strings, tools that extract the time from a token work, and the streams of several shards can be
merged by string comparison. The components, most significant first, are:

| component | meaning |
|---|---|
| time | the cluster time |
| version | always 2 |
| kind | 0 for a high-water mark, which precedes all events at its time; 128 for an event |
| position | the index of the operation in its transaction, and of the effect in its log entry |
| invalidate | set on the invalidate event that follows the event that ended the stream |
| uuid | the collection's UUID |
| identity | a digest of the event's subject, to break ties between events of different shards |
| fragment | the fragment number of a split event |
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

_VERSION: Final = "2B04"
_MARK: Final = "29"
_EVENT: Final = "2C0100"
_END: Final = "04"
_NULL: Final = "14"
_OBJECT: Final = "46"
_FORMER_VERSION: Final = "2B02"
_PAST_FRAGMENTS: Final = 1 << 24
"""A fragment number that no event reaches."""
_TIME_DIGITS: Final = 18
_HIGH_WATER_MARK_SUFFIX: Final = f"{_VERSION}{_MARK}{_MARK}6E{_NULL}{_END}"
_FORMER_MARK_SUFFIX: Final = f"{_FORMER_VERSION}{_MARK}{_MARK}6E{_END}"


class ResumeToken(NamedTuple):
    """A parsed token. `data` is its text without the fragment number."""

    data: str
    time: int
    is_event: bool
    is_invalidate: bool
    fragment: int | None

    @property
    def is_fragment(self) -> bool:
        """Whether it names a fragment, as opposed to a whole event or a `skipped_token`."""
        return self.fragment not in (None, _PAST_FRAGMENTS)


def high_water_mark(time: int) -> str:
    """Return the token of a stream that has returned every event before `time`."""
    return f"82{time:016X}{_HIGH_WATER_MARK_SUFFIX}"


def event_token(
    time: int, position: int, uuid: bytes | None, identity: bytes, *, invalidate: bool = False
) -> str:
    """Return the token of an event.

    Args:
        time: The cluster time as an integer.
        position: The event's index within its transaction and log entry.
        uuid: The collection's UUID, or None if there is no collection.
        identity: Arbitrary bytes that identify the subject of the event.
        invalidate: Whether this is an invalidate event.
    """
    digest = blake2b(identity, digest_size=8).hexdigest().upper()
    uuid_hex = _NULL if uuid is None else f"5A1004{uuid.hex().upper()}"
    flag = "6F" if invalidate else "6E"
    return f"82{time:016X}{_VERSION}{_EVENT}{_number(position)}{flag}{uuid_hex}5A0800{digest}{_END}"


def invalidate_token(data: str) -> str:
    """Return the token of the invalidate event that follows the given event."""
    offset = _invalidate_flag_offset(data)
    return f"{data[:offset]}6F{data[offset + 2 :]}"


def origin_token(data: str) -> str:
    """Return the token of the event that caused an invalidate event, or any other as it is."""
    offset = _invalidate_flag_offset(data)
    return f"{data[:offset]}6E{data[offset + 2 :]}"


def fragment_token(data: str, fragment: int) -> str:
    """Return the token of a fragment of a split event. Fragments are numbered from 0."""
    return f"{data[: -len(_END)]}{_number(fragment)}{_END}"


def skipped_token(data: str) -> str:
    """Return the position after an event that a stream filtered out.

    The event's own token would not do, because a stream must contain the event that it resumes
    after.
    """
    return fragment_token(data, _PAST_FRAGMENTS)


def _number(value: int) -> str:
    """Encode an integer as in a KeyString: a size tag, then the value and a fraction bit."""
    if not value:
        return "29"
    shifted = value << 1
    size = (shifted.bit_length() + 7) // 8
    return f"{0x2A + size:02X}{shifted.to_bytes(size, 'big').hex().upper()}"


def _number_end(data: str, offset: int) -> int:
    """Return the offset after the encoded number that starts at `offset`."""
    kind = int(data[offset : offset + 2], 16)
    if not 0x29 <= kind <= 0x32:
        raise ValueError(data)
    return offset + 2 + 2 * max(0, kind - 0x2A)


def _invalidate_flag_offset(data: str) -> int:
    offset = _TIME_DIGITS
    for _ in range(3):
        offset = _number_end(data, offset)
    return offset


def parse(token: Any) -> ResumeToken:
    """Parse a resume token supplied by a client.

    Raises:
        MongoError: Location40647 if `_data` is not a string, Location40649 if it is empty,
            FailedToParse (9) if it is not hexadecimal, InvalidResumeToken (260) otherwise.
    """
    data = token.get("_data") if type(token) is dict else None
    if type(data) is not str:
        fields = ", ".join(f"{name}: {value!r}" for name, value in token.items())
        raise MongoError(
            40647,
            "Bad resume token: _data of missing or of wrong type. Expected string, got "
            f"{{{fields}}}",
        )
    if not data:
        raise MongoError(40649, "invalid empty resume token")
    try:
        bytes.fromhex(data)
    except ValueError:
        raise MongoError(
            Code.FAILED_TO_PARSE, "resume token string was not a valid hex string"
        ) from None
    if len(data) == _TIME_DIGITS:
        raise MongoError(50796, "Resume Token does not contain version")
    try:
        return _read(data.upper())
    except ValueError:
        raise MongoError(
            Code.INVALID_RESUME_TOKEN, "Invalid resume token: it was not issued by this server"
        ) from None


def _read(data: str) -> ResumeToken:
    """Decode the text of a token. Raises ValueError unless PSDB or MongoDB produced it."""
    version = data[_TIME_DIGITS : _number_end(data, _TIME_DIGITS)]
    if not data.startswith("82") or version not in (_VERSION, _FORMER_VERSION):
        raise ValueError(data)
    time = int(data[2:_TIME_DIGITS], 16)
    if data[_TIME_DIGITS:] in (_HIGH_WATER_MARK_SUFFIX, _FORMER_MARK_SUFFIX):
        return ResumeToken(
            high_water_mark(time), time, is_event=False, is_invalidate=False, fragment=None
        )
    offset = _invalidate_flag_offset(data)
    flag = data[offset : offset + 2]
    offset += 2
    offset += 2 if data[offset : offset + 2] == _NULL else 38
    if data.endswith(_END) and (version != _VERSION or data.startswith(_OBJECT, offset)):
        # MongoDB identifies an event by an object. The token is valid, but no stream has its event.
        return ResumeToken(data, time, is_event=True, is_invalidate=flag == "6F", fragment=None)
    offset += 22
    if flag not in ("6E", "6F") or not data.endswith(_END) or offset > len(data) - len(_END):
        raise ValueError(data)
    fragment = None
    if offset < len(data) - len(_END):
        if _number_end(data, offset) != len(data) - len(_END):
            raise ValueError(data)
        fragment = int(data[offset + 2 : -len(_END)] or "0", 16) >> 1
        data = data[:offset] + _END
    return ResumeToken(data, time, is_event=True, is_invalidate=flag == "6F", fragment=fragment)


def document(data: str) -> Document:
    """Return a token in the document form that clients see."""
    return {"_data": data}


def not_found(data: str) -> MongoError:
    """Return the error for a token whose event is not in the stream that is to be resumed."""
    return MongoError(
        Code.CHANGE_STREAM_FATAL_ERROR,
        f'cannot resume stream; the resume token was not found. {{_data: "{data}"}}',
    )


def history_lost() -> MongoError:
    """Return the error for a resume point that is no longer in the oplog."""
    return MongoError(
        Code.CHANGE_STREAM_HISTORY_LOST,
        "Resume of change stream was not possible, as the resume point may no longer be in the "
        "oplog.",
    )
