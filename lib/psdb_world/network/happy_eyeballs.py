"""Staggered connection attempts to all addresses of a name (RFC 8305).

uvloop lacks asyncio's `happy_eyeballs_delay`, and the race behind that option is not a public API.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

ATTEMPT_DELAY_SECONDS: Final = 0.25


async def connect_to_any(
    addresses: Sequence[str], connect: Callable[[str], Awaitable[asyncio.Transport]]
) -> tuple[str, asyncio.Transport]:
    """Return the first address that accepts a connection, and its transport. Raises OSError."""
    untried, attempts = list(addresses), dict[asyncio.Future[asyncio.Transport], str]()
    finished = asyncio.Queue[asyncio.Future[asyncio.Transport]]()
    attempt: asyncio.Future[asyncio.Transport]
    errors: list[BaseException] = []
    try:
        while untried or attempts:
            if untried:
                attempt = asyncio.ensure_future(connect(untried[0]))
                attempt.add_done_callback(finished.put_nowait)
                attempts[attempt] = untried.pop(0)
            try:
                async with asyncio.timeout(ATTEMPT_DELAY_SECONDS if untried else None):
                    attempt = await finished.get()
            except TimeoutError:
                continue
            address, error = attempts.pop(attempt), attempt.exception()
            if error is None and not attempt.result().is_closing():
                return address, attempt.result()
            errors.append(error or ConnectionResetError("the server closed the connection"))
    finally:
        for attempt in attempts:
            attempt.cancel()
            attempt.add_done_callback(_close_loser)
    raise max(errors, key=_significance)


def _close_loser(attempt: asyncio.Future[asyncio.Transport]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().abort()


def _significance(error: BaseException) -> tuple[bool, bool]:
    """Prefer the error of a server that was reached to that of an address without a route."""
    return isinstance(error, ssl.SSLError), isinstance(error, ConnectionError)
