"""Variants of asyncio's helpers that log no exception of an abandoned future, or save a task."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from typing import Any


def retrieve_error(done: asyncio.Future[Any]) -> None:
    """Mark a finished future's exception as retrieved, so that asyncio does not log it."""
    if not done.cancelled():
        done.exception()


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Like `asyncio.shield`, but never log the exception of `work`.

    `asyncio.shield` logs a traceback if the work fails after one waiter has been cancelled.
    Here that is routine: waiters poll with timeouts, and killed work fails.
    """
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def on_inner_done(done: asyncio.Future[T]) -> None:
        error = None if done.cancelled() else done.exception()
        if outer.cancelled():
            return
        if done.cancelled():
            outer.cancel()
        elif error is not None:
            outer.set_exception(error)
        else:
            outer.set_result(done.result())

    def on_outer_done(_outer: asyncio.Future[T]) -> None:
        if not inner.done():
            inner.remove_done_callback(on_inner_done)

    inner.add_done_callback(on_inner_done)
    outer.add_done_callback(on_outer_done)
    return outer


async def first_done(*futures: asyncio.Future[Any]) -> None:
    """Wait until one of some futures is done. Unlike `asyncio.wait`, this iterates over no set."""
    done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def finish(finished: asyncio.Future[Any]) -> None:
        retrieve_error(finished)  # the caller may stop before it reads the result
        if not done.done():
            done.set_result(None)

    for future in futures:
        future.add_done_callback(finish)
    await done


async def gather[T](works: Sequence[Awaitable[T]]) -> list[T]:
    """Like `asyncio.gather`, but a single awaitable runs in the caller's task."""
    return [await works[0]] if len(works) == 1 else await asyncio.gather(*works)
