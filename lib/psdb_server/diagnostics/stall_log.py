"""The stall log: one line for each event-loop stall, with the operation that caused it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import CHECK
from psdb_server.dispatch.operations import Operation, Operations

if TYPE_CHECKING:
    from psdb_world.log import Logger
    from psdb_world.ports import Stall, World


def logging_stalls(
    world: World, registries: Sequence[Operations], millis: int
) -> AbstractContextManager[None]:
    """Log the stalls of the event loop that some nodes share, for the duration of a block."""
    if world.stalls is None:
        return nullcontext()
    log = world.log.bind(component="COMMAND")
    current = partial(_current_operation, registries)
    return world.stalls.watching(millis / 1000, current, partial(_log, log))


def _current_operation(registries: Sequence[Operations]) -> Operation | None:
    """Return the operation of the running task, or None for other work.

    The dispatcher already stores the operation's `on_steps` in the task's context. A background
    task inherits that context and may outlive the operation, so it must still be registered.
    """
    op = getattr(CHECK.get(), "__self__", None)
    if isinstance(op, Operation) and any(each.running.get(op.opid) is op for each in registries):
        return op
    return None


def _log(log: Logger, stall: Stall) -> None:
    """Write the log line. It contains names and metrics, never user data."""
    attr: Document = {"cpuMillis": stall.cpu_ms}
    op = stall.cause
    if isinstance(op, Operation):
        attr |= {"command": op.name, "ns": op.ns, "opid": op.opid}
        if op.connection is not None:
            log = log.bind(ctx=op.connection.context)
            attr["remote"] = op.connection.peer_name
    log.info(7100050, "Event loop stalled", **attr, stack=stall.stack)
