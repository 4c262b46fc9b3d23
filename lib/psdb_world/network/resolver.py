"""Name resolution that tolerates slow and absent name servers.

A lookup cannot be withdrawn, and may take many seconds. Each name therefore has at most one pending
lookup, which is independent of other names and outlives the callers that wait for it. While a name
server is late or failing, the previous answer is used, as in RFC 8767. That address may belong to
another server by now, which the handshake detects; see `psdb_wire.identity`.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache, partial
from itertools import zip_longest
from typing import Final

from msgspec import Struct

from psdb_world.futures import shield
from psdb_world.worker import Worker

FRESH_SECONDS: Final = 0.5
"""An outcome is reused for this long, so that a burst of connections needs one lookup."""
REFRESH_WAIT_SECONDS: Final = 0.1
"""How long a lookup is waited for if there is a previous answer."""
LOOKUP_SECONDS: Final = 8.0
"""How long it is waited for otherwise. glibc asks its second name server after five seconds."""


class _Name(Struct):
    """What is known about one name. `since` is the start of the pending lookup, or the last end."""

    addresses: tuple[str, ...] = ()
    error: str = ""
    pending: asyncio.Future[list[str]] | None = None
    since: float = float("-inf")


def system_lookup(name: str) -> Awaitable[list[str]]:
    """Ask the system's resolver on a thread of its own. libuv's pool runs only two at a time."""
    worker = Worker("resolver")
    answer = worker.submit(partial(_addresses_of, name))
    worker.stop(0)
    return answer


def _addresses_of(name: str) -> list[str]:
    """Return a name's addresses with the families alternating (RFC 8305, section 4)."""
    families: dict[int, dict[str, None]] = {}
    for family, _, _, _, address in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM):
        families.setdefault(family, {})[str(address[0])] = None
    return [address for row in zip_longest(*families.values()) for address in row if address]


@lru_cache(maxsize=256)
def is_ip_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


class Resolver:
    """The lookups and answers of one process."""

    def __init__(
        self,
        lookup: Callable[[str], Awaitable[list[str]]] = system_lookup,
        is_address: Callable[[str], bool] = is_ip_address,
    ) -> None:
        self._lookup = lookup
        self._is_address = is_address
        self._names: dict[str, _Name] = {}

    async def resolve(self, name: str) -> tuple[str, ...]:
        """Return a name's addresses, in the order in which to try them. Raises socket.gaierror."""
        if self._is_address(name):
            return (name,)
        entry, now = self._names.setdefault(name, _Name()), asyncio.get_running_loop().time()
        if entry.pending is None and now - entry.since > FRESH_SECONDS:
            entry.pending, entry.since = asyncio.ensure_future(self._lookup(name)), now
            entry.pending.add_done_callback(partial(_record, entry))
        seconds = entry.since + (REFRESH_WAIT_SECONDS if entry.addresses else LOOKUP_SECONDS) - now
        if entry.pending is not None and seconds > 0:
            with suppress(OSError, ValueError):  # a timeout, or an error that has been recorded
                async with asyncio.timeout(seconds):
                    await shield(entry.pending)
        if entry.pending is not None and entry.pending.done():  # before its callback has run
            _record(entry, entry.pending)
        if not entry.addresses:
            raise socket.gaierror(_unresolved(name, entry))
        return entry.addresses

    def known(self, name: str) -> tuple[str, ...]:
        """Return the latest answer without a lookup. Any thread may call this."""
        return (name,) if self._is_address(name) else self._names.get(name, _Name()).addresses

    def problem(self, name: str) -> str:
        """Return why a name does not resolve at present, or ""."""
        entry = self._names.get(name, _Name())
        waited = asyncio.get_running_loop().time() - entry.since if entry.pending else 0
        return _unresolved(name, entry) if entry.error or waited >= LOOKUP_SECONDS else ""

    def rank(self, name: str, address: str, *, first: bool) -> None:
        """Try an address first if it has answered, or last if a wrong server has."""
        if (entry := self._names.get(name)) is not None:
            ranked = sorted(entry.addresses, key=lambda other: (other == address) != first)
            entry.addresses = tuple(ranked)


def _record(entry: _Name, lookup: asyncio.Future[list[str]]) -> None:
    entry.pending, entry.since = None, lookup.get_loop().time()
    if lookup.cancelled():
        return
    if (error := lookup.exception()) is None:
        entry.error = ""
        if set(lookup.result()) != set(entry.addresses):  # otherwise their ranking stays
            entry.addresses = tuple(lookup.result())
        return
    entry.error = getattr(error, "strerror", None) or str(error)
    if isinstance(error, socket.gaierror) and error.errno != socket.EAI_AGAIN:
        entry.addresses = ()  # the name server has answered that there are none


def _unresolved(name: str, entry: _Name) -> str:
    return f"cannot resolve {name}: {entry.error or 'the name server does not answer'}"
