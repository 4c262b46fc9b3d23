"""The latest slow operations with their filters, which `getLog: "slowQueries"` returns.

PSDB's log never contains user data, so its "Slow query" lines have only the command's name. These
copies stay in memory, and have the command's filter and sort as MongoDB's log lines do.
"""

from __future__ import annotations

import json
from collections import deque
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec, extjson
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_server.declarations.table import declaration_of

ENTRIES_MAX: Final = 200
COMMAND_BYTES_MAX: Final = 4096
_TRUNCATED: Final = bson_codec.encode({"truncated": True})


class SlowQueries:
    """A ring buffer of "Slow query" entries."""

    def __init__(self) -> None:
        self._entries: deque[tuple[int, Document, bytes]] = deque(maxlen=ENTRIES_MAX)

    def add(self, now_ms: int, attr: Document, command: Document) -> None:
        """Record a log line's attributes. For a `getMore`, `command` is the originating one."""
        self._entries.append((now_ms, attr, _query_of(command)))

    def lines(self) -> list[str]:
        """Return the entries as JSON lines, oldest first. The query is in `attr.query`."""
        lines = []
        for now_ms, attr, raw in self._entries:
            time = datetime.fromtimestamp(now_ms / 1000, UTC).isoformat(timespec="milliseconds")
            line = {"t": {"$date": time}, "id": 51803, "msg": "Slow query"}
            query = json.loads(extjson.document_line(raw, bson_codec.decode(raw)))
            lines.append(
                json.dumps({**line, "attr": {**attr, "query": query}}, separators=(",", ":"))
            )
        return lines


def selecting_fields(command: Document) -> Document:
    """Return the short part of a command from which its entry can still be made."""
    query, row = bson_codec.decode(_query_of(command)), declaration_of(command)
    return {row.statements: [query]} if row.statements and row.query_fields else query


def _query_of(command: Document) -> bytes:
    """Return the selecting fields as BSON. A batch of writes is represented by its first one."""
    row = declaration_of(command)
    source: Any = command
    if row.statements and row.query_fields:
        statements = command.get(row.statements)
        source = statements[0] if isinstance(statements, list) and statements else None
    if isinstance(source, bytes):
        if len(source) >= LARGE_BYTES:
            return _TRUNCATED
        with suppress(MongoError):  # a router leaves the validation of statements to the shards
            source = bson_codec.decode(source)
    source, fields = source if isinstance(source, dict) else {}, row.query_fields
    query = {field: source[field] for field in (*fields, "truncated") if field in source}
    raw = _TRUNCATED if _has_too_many_values(query) else bson_codec.encode(query)
    return raw if len(raw) <= COMMAND_BYTES_MAX else _TRUNCATED


def _has_too_many_values(query: Document) -> bool:
    """Return True if a query is certain to be too large, without visiting all of it."""
    containers: list[Any] = [query]
    count = 0
    for container in containers:
        count += len(container)
        if count > COMMAND_BYTES_MAX:
            return True
        values = container.values() if isinstance(container, dict) else container
        containers += [value for value in values if isinstance(value, dict | list)]
    return False
