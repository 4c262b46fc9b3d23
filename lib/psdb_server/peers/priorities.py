"""Connection pool priorities of the router's requests.

When a server blocks ordinary requests they can fill the pool, yet the commands that unblock it
(`fsyncUnlock`, `killOp`, a commit or abort) must still get a connection. Long-polling cursors form
a class of their own, because there can be one per client.
"""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.declarations.table import declared
from psdb_server.dispatch.replies import cursor_id_of
from psdb_wire.pool import Priority

_CURSORS_MAX: Final = 100_000


class RequestPriorities:
    """Assigns a priority to each request to a server, and tracks the long-polling cursors."""

    def __init__(self) -> None:
        self._long_polls: dict[int, None] = {}

    def of(self, body: Document) -> Priority:
        name = next(iter(body), "")
        if name == "getMore" and type(body[name]) is Int64:
            return Priority.LONG_POLL if body[name] in self._long_polls else Priority.ORDINARY
        is_control = declared(name).urgent or name.startswith("_")
        return Priority.CONTROL if is_control else Priority.ORDINARY

    def note(self, body: Document, reply: bytes) -> None:
        """Record a long-polling cursor that a reply opens or closes."""
        name = next(iter(body), "")
        if name == "getMore" and type(body[name]) is Int64:
            if body[name] in self._long_polls:
                cursor = cursor_id_of(reply)
                if not cursor:
                    del self._long_polls[body[name]]
        elif _opens_long_poll(name, body):
            cursor = cursor_id_of(reply)
            if cursor:
                if len(self._long_polls) >= _CURSORS_MAX:
                    del self._long_polls[next(iter(self._long_polls))]
                self._long_polls[Int64(cursor)] = None


def _opens_long_poll(name: str, body: Document) -> bool:
    """Return whether a command opens an `awaitData` cursor or a change stream."""
    if name == "find":
        return bool(body.get("awaitData"))
    pipeline: Any = body.get("pipeline") if name == "aggregate" else None
    return (
        type(pipeline) is list
        and bool(pipeline)
        and type(pipeline[0]) is dict
        and "$changeStream" in pipeline[0]
    )
