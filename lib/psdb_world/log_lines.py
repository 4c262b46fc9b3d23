"""How lines of the log look: structlog processors for MongoDB's structured JSON and for people.

`Entries` gives a line MongoDB's fields, `KeptLines` makes JSON of them and keeps it for `getLog`;
then comes what is written: `as_json` or `Readable`.
"""

from __future__ import annotations

import json
from collections import deque
from datetime import UTC, datetime
from typing import Any, Final, TypeAlias

from structlog.typing import EventDict

from psdb_world.ports import Clock

LINES_KEPT: Final = 1024
STRING_BYTES_MAX: Final = 10 * 1024
"""Longer strings are cut (MongoDB's maxLogSizeKB)."""

_COLOURS: Final = {"D": "\033[2m", "E": "\033[31m", "F": "\033[31;1m", "W": "\033[33m"}
_COLOUR_OFF: Final = "\033[0m"

Entry: TypeAlias = dict[str, Any]
"""A line in MongoDB's fields."""


def _jsonable(value: Any) -> Any:
    """Return what JSON can hold for a value it cannot: ids and times as in Extended JSON."""
    kind = type(value).__name__
    if kind == "ObjectId":
        return {"$oid": str(value)}
    if kind == "UUID":
        return {"uuid": {"$uuid": str(value)}}
    if kind == "Timestamp":
        return {"$timestamp": {"t": value.time, "i": value.inc}}
    return str(value)


_JSON: Final = json.JSONEncoder(
    default=_jsonable, ensure_ascii=False, separators=(",", ":"), allow_nan=False
)
_DETAIL: Final = json.JSONEncoder(default=_jsonable, ensure_ascii=False)


def _cut_strings(attr: EventDict) -> Entry:
    """Cut overlong strings; return what was cut from which."""
    cut: Entry = {}
    for name, value in attr.items():
        if type(value) is str and len(value) > STRING_BYTES_MAX:
            cut[name] = {"type": "string", "size": len(value)}
    for name in cut:
        attr[name] = attr[name][:STRING_BYTES_MAX]
    return cut


def _to_json(entry: EventDict) -> str:
    try:
        line = _JSON.encode(entry)
    except (TypeError, ValueError, RecursionError):
        # A key that is no string, a NaN, a cycle: the line must come out all the same.
        attr = {str(name): str(value) for name, value in entry["attr"].items()}
        line = _JSON.encode({**entry, "attr": attr})
    if line.isascii():
        return line
    # Halves of surrogate pairs (from file names) have no UTF-8, but JSON has an escape for them.
    return line.encode("utf-8", "backslashreplace").decode()


def _detail(value: Any) -> str:
    if type(value) is str:
        return value
    try:
        return _DETAIL.encode(value)
    except (TypeError, ValueError, RecursionError):
        return str(value)


class Entries:
    """Makes MongoDB's fields of what was bound and what was said: `t s c id svc ctx msg attr`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._second = (-1, "")

    def __call__(self, _log: Any, _method: str, event: EventDict) -> Entry:
        """Take a line's fields out of the event; the rest are its attributes."""
        entry: Entry = {
            "t": {"$date": self.now()},
            "s": event.pop("severity"),
            "c": str(event.pop("component", "-")),
            "id": event.pop("id"),
            "svc": event.pop("service", "-"),
            "ctx": str(event.pop("ctx", "main")),
            "msg": event.pop("event"),
        }
        if event:
            cut = _cut_strings(event)
            entry["attr"] = event
            if cut:
                entry["truncated"] = cut
        return entry

    def now(self) -> str:
        """Return the wall time as lines have it."""
        seconds, milliseconds = divmod(self._clock.now_ms(), 1000)
        known, text = self._second
        if seconds != known:
            text = datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S")
            self._second = (seconds, text)
        return f"{text}.{milliseconds:03d}+00:00"


class KeptLines:
    """Keeps the last lines as JSON, and the warnings longer; both forms go on."""

    def __init__(self) -> None:
        self.recent: deque[str] = deque(maxlen=LINES_KEPT)
        self.warnings: deque[str] = deque(maxlen=LINES_KEPT)

    def __call__(self, _log: Any, _method: str, entry: EventDict) -> Entry:
        """Keep a line."""
        line = _to_json(entry)
        self.recent.append(line)
        if entry["s"] == "W":
            self.warnings.append(line)
        return {"entry": entry, "json": line}


def as_json(_log: Any, _method: str, forms: EventDict) -> str:
    """Write the line as it is kept."""
    line: str = forms["json"]
    return line


class Readable:
    """Writes lines for people, on a terminal with colours."""

    def __init__(self, *, colours: bool) -> None:
        self._colours = colours

    def __call__(self, _log: Any, _method: str, forms: EventDict) -> str:
        """Write time, severity, component, message and `name=value` of each attribute."""
        entry: Entry = forms["entry"]
        text = f"{entry['t']['$date'][11:23]} {entry['s']:2} {entry['c']:8} {entry['msg']}"
        if "attr" in entry:
            details = " ".join(f"{name}={_detail(value)}" for name, value in entry["attr"].items())
            text = f"{text}  {details}"
        # What comes from a client must not steer the terminal.
        text = "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)
        colour = _COLOURS.get(entry["s"][0]) if self._colours else None
        return f"{colour}{text}{_COLOUR_OFF}" if colour else text
