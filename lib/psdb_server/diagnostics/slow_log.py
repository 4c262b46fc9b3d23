"""The slow-query log: a "Slow query" line for each operation that takes `slowms` or longer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.dispatch.command_node import CommandNode

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation


def is_slow(node: CommandNode, micros: int) -> bool:
    """Return whether an operation of this duration is a candidate for the log."""
    return micros >= node.slow_ms * 1000 or node.logs_all


def log_if_slow(
    node: CommandNode, op: Operation, micros: int, raw: bytes | None, error: Exception | None
) -> None:
    """Log an operation if it was slow and is sampled. A verbose log records every operation."""
    if is_slow(node, micros) and not node.table[op.name].quiet:
        if node.logs_all or node.sample_rate >= 1 or node.world.random.random() < node.sample_rate:
            _log(node, op, micros, raw, error)


def _log(
    node: CommandNode, op: Operation, micros: int, raw: bytes | None, error: Exception | None
) -> None:
    """Write the log line. It contains names and metrics, never user data."""
    log = node.log
    attr: Document = {
        "type": "command",
        "ns": op.ns,
        "command": op.name,
        **node.slow_fields(op),
        "numYields": op.yields,
    }
    if op.connection is not None:
        log = log.bind(ctx=op.connection.context)
        attr["remote"] = op.connection.peer_name
    if op.returned is not None:
        attr["nreturned"] = op.returned
    if isinstance(error, MongoError):
        attr |= {"ok": 0, "errName": error.code_name, "errCode": error.code}
    attr |= {"reslen": len(raw or b""), "durationMillis": micros // 1000}
    log.info(51803, "Slow query", **attr)
    node.slow_queries.add(node.world.clock.now_ms(), attr, op.origin or op.command)
