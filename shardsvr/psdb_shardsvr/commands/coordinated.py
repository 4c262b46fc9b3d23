"""Helpers for command handlers whose work must outlive the client's connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Final, TypeAlias, TypeVar

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.command import Reply, Request
from psdb_shardsvr.coordination.coordinator import Kind
from psdb_shardsvr.core.tasks import retrieve_error
from psdb_shardsvr.member import Member

_CLIENT_SECONDS: Final = 20.0
"""How long a client waits for servers that may be away."""

MemberT = TypeVar("MemberT", bound=Member)
Handler: TypeAlias = Callable[[Request[MemberT]], Coroutine[Any, Any, Reply]]


async def carry_out(
    request: Request[Member], kind: Kind, context: object, document: Document
) -> Document:
    """Have a change made for a command: begin it, or join the same one; return its answer."""
    service = request.node.coordinators
    change = service.joinable(kind, document) or service.start(kind, context, document)
    try:
        async with asyncio.timeout(_CLIENT_SECONDS if kind.late else None):
            answer: Document = await request.op.watch(change.answer)
    except TimeoutError as error:
        raise MongoError(Code.HOST_UNREACHABLE, f"{change.ns} {kind.late}") from error
    return {**answer}  # others may get it too


def detached(handler: Handler[MemberT]) -> Handler[MemberT]:
    """Return the handler of a command whose work outlives its sender, `maxTimeMS` and `killOp`.

    It is for what has no document of its own here: half of it is brought to its end by others.
    """

    @wraps(handler)
    async def answer(request: Request[MemberT]) -> Reply:
        async def work() -> Reply:
            return await handler(request)

        member = request.node
        task: asyncio.Task[Reply] = member.tasks.keep(work())
        task.add_done_callback(retrieve_error)
        return await request.op.watch(task)

    return answer
