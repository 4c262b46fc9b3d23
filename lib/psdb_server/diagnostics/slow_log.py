"""The slow-query log: a "Slow query" line for each operation that takes `slowms` or longer."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics.slow_queries import SlowQueries
from psdb_server.dispatch.replies import cursor_id_of
from psdb_wire.frames import BODY_AT
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation


class SlowLog:
    """The slow-query log of one node.

    Attributes:
        slow_ms: Operations that take at least this many milliseconds are logged.
        sample_rate: The fraction of slow operations that is logged.
        logs_all: The log verbosity is high enough to log every operation.
        queries: The latest entries, with their filters.
    """

    def __init__(
        self,
        world: World,
        slow_ms: int,
        sample_rate: float,
        plan_fields: Callable[[Operation], Document],
    ) -> None:
        self._world = world
        self._log = world.log.bind(component="COMMAND")
        self._plan_fields = plan_fields
        self.slow_ms = slow_ms
        self.sample_rate = sample_rate
        self.logs_all = self._log.wants(1)
        self.queries = SlowQueries()

    def is_slow(self, micros: int) -> bool:
        """Return whether an operation of this duration is a candidate for the log."""
        return micros >= self.slow_ms * 1000 or self.logs_all

    def log_if_slow(
        self,
        op: Operation,
        micros: int,
        reply: bytes | None,
        error: Exception | None,
        sequences: Iterable[tuple[str, list[bytes]]] = (),
    ) -> None:
        """Log an operation if it was slow and is sampled. A verbose log records every operation.

        `sequences` are the request's document sequences, which a router leaves out of the command.
        """
        if self.is_slow(micros):
            if (
                self.logs_all
                or self.sample_rate >= 1
                or self._world.random.random() < self.sample_rate
            ):
                attr = self._write(op, micros, reply, error)
                command = op.origin or op.command
                missing = {name: raws for name, raws in sequences if name not in command}
                self.queries.add(self._world.clock.now_ms(), attr, command | missing)

    def _write(
        self, op: Operation, micros: int, reply: bytes | None, error: Exception | None
    ) -> Document:
        """Write the log line, and return its attributes: names and metrics, never user data."""
        log = self._log
        attr: Document = {
            "type": "command",
            "ns": op.ns,
            "command": op.name,
            **self._plan_fields(op),
            "numYields": op.yields,
        }
        if op.connection is not None:
            log = log.bind(ctx=op.connection.context)
            attr["remote"] = op.connection.peer_name
        if op.returned is not None:
            attr["nreturned"] = op.returned
        if isinstance(error, MongoError):
            attr |= {"ok": 0, "errName": error.code_name, "errCode": error.code}
        cursor_id = op.command.get("getMore") or cursor_id_of(reply or b"")
        if cursor_id and isinstance(cursor_id, int):
            attr["cursorid"] = int(cursor_id)
        attr |= {"reslen": len(reply) - BODY_AT if reply else 0, "durationMillis": micros // 1000}
        log.info(51803, "Slow query", **attr)
        return attr
