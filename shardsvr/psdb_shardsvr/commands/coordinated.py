"""What only a primary does: coordinators, and other work that ends with its term as primary.

See `psdb_shardsvr.coordination.coordinator` for what holds for coordinators.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.command import Reply, Request
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, stepped_down_meanwhile
from psdb_shardsvr.core.tasks import retrieve_error

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member

_CLIENT_SECONDS: Final = 20.0
"""How long a client waits for servers that may be away."""

Handler: TypeAlias = Callable[["Request[Member]"], Coroutine[Any, Any, Reply]]


class PrimaryOnlyService:
    """The work of one member's term as primary.

    Attributes:
        running: The coordinators under way, oldest first.

    """

    def __init__(self, member: Member) -> None:
        self.running: list[Coordinator] = []
        self._member = member
        self._tasks: list[asyncio.Task[Any]] = []

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run something in the background that ends with this term as primary."""
        task = self._member.tasks.keep(work)
        self._tasks.append(task)
        task.add_done_callback(self._note_end)
        return task

    def _note_end(self, task: asyncio.Task[None]) -> None:
        if task in self._tasks:
            self._tasks.remove(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            log = self._member.sharding.log
            say = log.warning if isinstance(error, MongoError) else log.error
            say(7200010, "Work of a shard's primary has failed", error=repr(error))

    def end(self) -> None:
        """End everything: a later primary recovers it from the log."""
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        for change in list(self.running):  # some have not even begun
            self.forget(change)

    def start(self, kind: Kind, document: Document, *, is_new: bool = True) -> Coordinator:
        """Begin a change, or go on with one that another primary began."""
        change = kind.make(self._member, kind, document, is_new=is_new)
        self.running.append(change)

        self.spawn(change.run())
        return change

    def forget(self, change: Coordinator) -> None:
        """Take note that a change has ended here; those who wait still have been told already."""
        change.fail(stepped_down_meanwhile())
        self._member.operations.end(change.op)
        if change in self.running:
            self.running.remove(change)

    def joinable(self, kind: Kind, document: Document) -> Coordinator | None:
        """Return the same change where it is under way, with all that was asked for.

        Only as long as its document is there: after that somebody may have undone its effect.
        """
        for change in self.running:
            known = {name: change.document.get(name) for name in document}
            if (
                change.kind is kind
                and change.stored() is not None
                and (bson_codec.encode(known) == bson_codec.encode(document))
            ):
                return change
        return None

    async def carry_out(self, kind: Kind, document: Document) -> Document:
        """Have a change made as a part of another one; return its answer."""
        change = self.joinable(kind, document) or self.start(kind, document)
        return await asyncio.shield(change.answer)

    def resume(self, kinds: tuple[Kind, ...]) -> None:
        """Go on with all changes of these kinds that the log tells of."""
        for name in dict.fromkeys(kind.collection for kind in kinds):
            for document in self._member.sharding.records.all(name):
                kind = next(kind for kind in kinds if kind.has(document))
                self.start(kind, document, is_new=False)


async def carry_out(request: Request[Member], kind: Kind, document: Document) -> Document:
    """Have a change made for a command: begin it, or join the same one; return its answer."""
    member = request.node
    service: PrimaryOnlyService = member.sharding.service
    change = service.joinable(kind, document) or service.start(kind, document)
    try:
        async with asyncio.timeout(_CLIENT_SECONDS if kind.late else None):
            answer: Document = await request.op.watch(change.answer)
    except TimeoutError as error:
        raise MongoError(Code.HOST_UNREACHABLE, f"{change.ns} {kind.late}") from error
    return {**answer}  # others may get it too


def detached(handler: Handler) -> Handler:
    """Return the handler of a command whose work outlives its sender, `maxTimeMS` and `killOp`.

    It is for what has no document of its own here: half of it is brought to its end by others.
    """

    @wraps(handler)
    async def answer(request: Request[Member]) -> Reply:
        async def work() -> Reply:
            return await handler(request)

        member = request.node
        task: asyncio.Task[Reply] = member.tasks.keep(work())
        task.add_done_callback(retrieve_error)
        return await request.op.watch(task)

    return answer
