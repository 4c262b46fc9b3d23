"""Helpers for command handlers whose work must outlive the client's connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Final, TypeAlias, TypeVar

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Reply, Request
from psdb_shardsvr.coordination.coordinator import Kind
from psdb_shardsvr.member import Member

_CLIENT_SECONDS: Final = 20.0
"""How long a client waits for an operation whose participants may be unreachable."""

MemberT = TypeVar("MemberT", bound=Member)
Handler: TypeAlias = Callable[[Request[MemberT]], Coroutine[Any, Any, Reply]]


async def run_coordinator(
    request: Request[Member], kind: Kind, context: object, document: Document
) -> Document:
    """Start a coordinator for a command, or join an identical one, and return its reply."""
    service = request.node.coordinators
    change = service.joinable(kind, document) or service.start(kind, context, document)
    try:
        async with asyncio.timeout(_CLIENT_SECONDS if kind.late else None):
            answer: Document = await request.op.watch(change.answer)
    except TimeoutError as error:
        raise MongoError(Code.HOST_UNREACHABLE, f"{change.ns} {kind.late}") from error
    return {**answer}  # a copy, since other clients share the reply


def detached(handler: Handler[MemberT]) -> Handler[MemberT]:
    """Wrap a handler so that its work continues after a disconnect, `maxTimeMS` or `killOp`.

    This is for operations without a coordinator document, which other servers complete if they are
    interrupted.
    """

    @wraps(handler)
    async def answer(request: Request[MemberT]) -> Reply:
        async def work() -> Reply:
            return await handler(request)

        member = request.node
        task: asyncio.Task[Reply] = member.tasks.keep(work())
        return await request.op.watch(task)

    return answer
