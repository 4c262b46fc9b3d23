"""Log formatting: structlog processors for MongoDB's structured JSON and for readable text.

`FieldBuilder` converts an event to MongoDB's fields. `RecentLines` serializes them and retains the
line for `getLog`. Finally `as_json` or `TextRenderer` renders the output.
"""

from __future__ import annotations

import json
from collections import deque
from datetime import UTC, datetime
from typing import Any, Final

from structlog.typing import EventDict

from psdb_world.ports import Clock

LINES_KEPT: Final = 1024
STRING_BYTES_MAX: Final = 10 * 1024
"""Longer strings are truncated (MongoDB's `maxLogSizeKB`)."""

_COLORS: Final = {"D": "\033[2m", "E": "\033[31m", "F": "\033[31;1m", "W": "\033[33m"}
_COLOR_OFF: Final = "\033[0m"

type Entry = dict[str, Any]
"""A log line as a dictionary of MongoDB's fields."""


def _jsonable(value: Any) -> Any:
    """Convert a value that JSON cannot encode, using Extended JSON for ids and timestamps."""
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


def _truncate_strings(attr: EventDict) -> Entry:
    """Truncate long strings in place; return the line's `truncated` field."""
    truncated: Entry = {}
    for name, value in attr.items():
        if type(value) is str and len(value) > STRING_BYTES_MAX:
            truncated[name] = {"type": "string", "size": len(value)}
    for name in truncated:
        attr[name] = attr[name][:STRING_BYTES_MAX]
    return truncated


def _to_json(entry: EventDict) -> str:
    try:
        line = _JSON.encode(entry)
    except TypeError, ValueError, RecursionError:
        # A non-string key, a NaN or a cycle must not prevent the line from being logged.
        attr = {str(name): str(value) for name, value in entry["attr"].items()}
        line = _JSON.encode({**entry, "attr": attr})
    if line.isascii():
        return line
    # Lone surrogates, which occur in file names, have no UTF-8 form but do have JSON escapes.
    return line.encode("utf-8", "backslashreplace").decode()


def _detail(value: Any) -> str:
    if type(value) is str:
        return value
    try:
        return _DETAIL.encode(value)
    except TypeError, ValueError, RecursionError:
        return str(value)


class FieldBuilder:
    """A processor that builds MongoDB's log fields: `t s c id svc ctx msg attr`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._second = (-1, "")

    def __call__(self, _log: Any, _method: str, event: EventDict) -> Entry:
        """Extract the top-level fields from the event. The remaining ones become `attr`."""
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
            truncated = _truncate_strings(event)
            entry["attr"] = event
            if truncated:
                entry["truncated"] = truncated
        return entry

    def now(self) -> str:
        """Return the current wall time in the log's format."""
        seconds, milliseconds = divmod(self._clock.now_ms(), 1000)
        known, text = self._second
        if seconds != known:
            text = datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S")
            self._second = (seconds, text)
        return f"{text}.{milliseconds:03d}+00:00"


class RecentLines:
    """A processor that retains recent lines and warnings as JSON, and passes on both forms."""

    def __init__(self) -> None:
        self.recent: deque[str] = deque(maxlen=LINES_KEPT)
        self.warnings: deque[str] = deque(maxlen=LINES_KEPT)

    def __call__(self, _log: Any, _method: str, entry: EventDict) -> Entry:
        line = _to_json(entry)
        self.recent.append(line)
        if entry["s"] == "W":
            self.warnings.append(line)
        return {"entry": entry, "json": line}


def as_json(_log: Any, _method: str, forms: EventDict) -> str:
    """Render a line as JSON."""
    line: str = forms["json"]
    return line


class TextRenderer:
    """A processor that renders human-readable lines, optionally in color."""

    def __init__(self, *, colors: bool) -> None:
        self._colors = colors

    def __call__(self, _log: Any, _method: str, forms: EventDict) -> str:
        """Render the time, severity, component, message and `name=value` for each attribute."""
        entry: Entry = forms["entry"]
        text = f"{entry['t']['$date'][11:23]} {entry['s']:2} {entry['c']:8} {entry['msg']}"
        if "attr" in entry:
            details = " ".join(f"{name}={_detail(value)}" for name, value in entry["attr"].items())
            text = f"{text}  {details}"
        # Escape control characters, so that client input cannot control the terminal.
        text = "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)
        color = _COLORS.get(entry["s"][0]) if self._colors else None
        return f"{color}{text}{_COLOR_OFF}" if color else text
