"""Helpers for command handlers whose work must outlive the client's connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import wraps
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Reply, Request
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind
from psdb_shardsvr.member import Member

_CLIENT_SECONDS: Final = 20.0
"""How long a client waits for the progress of an operation whose participants may be down."""

type Handler[MemberT: Member] = Callable[[Request[MemberT]], Coroutine[Any, Any, Reply]]


async def run_coordinator(
    request: Request[Member], kind: Kind, context: object, document: Document
) -> Document:
    """Start a coordinator for a command, or join an identical one, and return its reply."""
    service = request.node.coordinators
    change = service.joinable(kind, document) or service.start(kind, context, document)
    change.clients += 1
    try:
        return {**await _answer(request, change)}  # a copy, since other clients share the reply
    finally:
        change.clients -= 1
        if kind.destroys:
            service.abandon(change)


async def _answer(request: Request[Member], change: Coordinator[Any]) -> Document:
    kind, now = change.kind, request.node.world.clock.monotonic
    seconds = _CLIENT_SECONDS if kind.late else None
    while seconds is None or seconds > 0:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await request.op.watch(change.answer)
        if not (kind.destroys and change.is_preparing):
            seconds = change.advanced_at + _CLIENT_SECONDS - now()
    raise MongoError(Code.HOST_UNREACHABLE, f"{change.ns} {kind.late}")


def detached[MemberT: Member](handler: Handler[MemberT]) -> Handler[MemberT]:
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
