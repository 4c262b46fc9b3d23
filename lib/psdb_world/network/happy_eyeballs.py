"""Staggered connection attempts to all addresses of a name (RFC 8305).

uvloop lacks asyncio's `happy_eyeballs_delay`, so the race behind that option is used directly.
"""

from __future__ import annotations

import asyncio
import ssl
from asyncio.staggered import staggered_race
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

ATTEMPT_DELAY_SECONDS: Final = 0.25


async def connect_to_any(
    addresses: Sequence[str], connect: Callable[[str], Awaitable[asyncio.Transport]]
) -> tuple[str, asyncio.Transport]:
    """Return the first address that accepts a connection, and its transport. Raises OSError."""
    opened: list[asyncio.Transport] = []

    async def attempt(address: str) -> asyncio.Transport:
        opened.append(await connect(address))
        return opened[-1]

    winner = None
    try:
        attempts = [partial(attempt, address) for address in addresses]
        winner, place, errors = await staggered_race(attempts, ATTEMPT_DELAY_SECONDS)
    finally:
        for transport in opened:
            if transport is not winner:
                transport.abort()
    if winner is None or place is None:
        raise max(filter(None, errors), key=_significance)
    if winner.is_closing():
        raise ConnectionResetError("the server closed the connection")
    return addresses[place], winner


def _significance(error: BaseException) -> tuple[bool, bool]:
    """Prefer the error of a server that was reached to that of an address without a route."""
    return isinstance(error, ssl.SSLError), isinstance(error, ConnectionError)
