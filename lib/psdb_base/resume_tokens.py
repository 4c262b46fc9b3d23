"""Resume tokens: where in a change stream an event stands.

A token is `{_data: text}`, in MongoDB's own form: a key string in hexadecimal digits. So tokens
order as their texts do, programs that read the time out of one find it, and shards' streams are
merged by comparing texts. Its parts, the first the most significant:

| part | |
|---|---|
| time | cluster time |
| version | 2 |
| kind | 0: a high-water mark, which stands before all events of its time; 128: an event |
| place | number of the operation in its transaction, and of the effect in its log entry |
| invalidate | it follows the event at this place, which ended the stream |
| uuid | the collection's |
| identity | digest of what is concerned: it parts events of two shards at one time and place |
| fragment | number of a part of a split event |
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final, NamedTuple

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document

_VERSION: Final = "2B04"
_MARK: Final = "29"
_EVENT: Final = "2C0100"
_END: Final = "04"
_NULL: Final = "14"
_TIME_DIGITS: Final = 18
_HIGH_ENDING: Final = f"{_VERSION}{_MARK}{_MARK}6E{_NULL}{_END}"


class ResumeToken(NamedTuple):
    """What a token tells; its text without the fragment's number is `data`."""

    data: str
    time: int
    is_event: bool
    is_invalidate: bool
    fragment: int | None


def high_water_mark(time: int) -> str:
    """Return the token of a stream that has given all there was before a time."""
    return f"82{time:016X}{_HIGH_ENDING}"


def event_token(
    time: int, place: int, uuid: bytes | None, identity: bytes, *, invalidate: bool = False
) -> str:
    """Return the token of an event.

    Args:
        time: Cluster time as a number.
        place: See above.
        uuid: The collection's, None where there is none.
        identity: Names what is concerned, with any bytes.
        invalidate: See above.

    """
    digest = blake2b(identity, digest_size=8).hexdigest().upper()
    named = _NULL if uuid is None else f"5A1004{uuid.hex().upper()}"
    flag = "6F" if invalidate else "6E"
    return f"82{time:016X}{_VERSION}{_EVENT}{_number(place)}{flag}{named}5A0800{digest}{_END}"


def invalidate_token(data: str) -> str:
    """Return the token of the invalidation that follows the event of a token."""
    at = _flag_at(data)
    return f"{data[:at]}6F{data[at + 2 :]}"


def fragment_token(data: str, fragment: int) -> str:
    """Return the token of a part of a split event, counted from 0."""
    return f"{data[: -len(_END)]}{_number(fragment)}{_END}"


def _number(value: int) -> str:
    """Write a number as key strings do: its size, then the number and a bit for a fraction."""
    if not value:
        return "29"
    shifted = value << 1
    size = (shifted.bit_length() + 7) // 8
    return f"{0x2A + size:02X}{shifted.to_bytes(size, 'big').hex().upper()}"


def _number_end(data: str, at: int) -> int:
    """Return where a number ends that begins at a place."""
    kind = int(data[at : at + 2], 16)
    if not 0x29 <= kind <= 0x32:
        raise ValueError(data)
    return at + 2 + 2 * max(0, kind - 0x2A)


def _flag_at(data: str) -> int:
    at = _TIME_DIGITS
    for _ in range(3):
        at = _number_end(data, at)
    return at


def parse(token: Any) -> ResumeToken:
    """Read a token that a client gives.

    Raises:
        MongoError: 40647, 40649, 9 or 260 for what is none.

    """
    data = token.get("_data") if type(token) is dict else None
    if type(data) is not str:
        shown = ", ".join(f"{name}: {value!r}" for name, value in token.items())
        raise MongoError(
            40647,
            "Bad resume token: _data of missing or of wrong type. Expected string, got "
            f"{{{shown}}}",
        )
    if not data:
        raise MongoError(40649, "invalid empty resume token")
    try:
        bytes.fromhex(data)
    except ValueError:
        raise MongoError(
            Code.FAILED_TO_PARSE, "resume token string was not a valid hex string"
        ) from None
    try:
        return _read(data.upper())
    except ValueError:
        raise MongoError(
            Code.INVALID_RESUME_TOKEN, "Invalid resume token: it is none of this server's"
        ) from None


def _read(data: str) -> ResumeToken:
    """Take a token apart; ValueError for one of another make."""
    if not data.startswith("82") or data[_TIME_DIGITS : _TIME_DIGITS + 4] != _VERSION:
        raise ValueError(data)
    time = int(data[2:_TIME_DIGITS], 16)
    if data[_TIME_DIGITS:] == _HIGH_ENDING:
        return ResumeToken(data, time, is_event=False, is_invalidate=False, fragment=None)
    at = _flag_at(data)
    flag = data[at : at + 2]
    at += 2
    at += 2 if data[at : at + 2] == _NULL else 38
    at += 22
    if flag not in ("6E", "6F") or not data.endswith(_END) or at > len(data) - len(_END):
        raise ValueError(data)
    fragment = None
    if at < len(data) - len(_END):
        if _number_end(data, at) != len(data) - len(_END):
            raise ValueError(data)
        fragment = int(data[at + 2 : -len(_END)] or "0", 16) >> 1
        data = data[:at] + _END
    return ResumeToken(data, time, is_event=True, is_invalidate=flag == "6F", fragment=fragment)


def document(data: str) -> Document:
    """Return a token as clients see it."""
    return {"_data": data}


def history_lost() -> MongoError:
    """Return the error of a stream whose log is gone."""
    return MongoError(
        Code.CHANGE_STREAM_HISTORY_LOST,
        "Resume of change stream was not possible, as the resume point may no longer be in the "
        "oplog.",
    )
