"""Reading the committed logs of a deployment, and cutting them at one cluster time.

No entry precedes its causes, so the entries up to one time are a state that the cluster could have
had after a power failure. A log is known up to the time of its last entry. One that lags behind the
others is therefore asked to commit a no-op, after which no member can log an earlier time.
"""

from __future__ import annotations

import asyncio
import re
from bisect import bisect_right
from collections.abc import Awaitable, Iterable
from typing import Final

import msgspec
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb.archive.objects import Piece
from psdb.archive.pinned import RunCommand
from psdb_base.documents.values import Document
from psdb_base.sharding.shard_versions import CONFIG_SHARD
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import entry_times, position_at
from psdb_store.log.segments import Position, is_noop

_BUFFER_BYTES: Final = 4 * 1024 * 1024
_NAMESPACE: Final = re.compile(rb'"ns":"([^"]*)"')
_ROUTINE: Final = (b"config.mongos", b"config.psdbBackups", b"config.system.sessions")
"""An idle deployment writes to these. Their entries are stored with the next real write."""


class GapError(Exception):
    """The stored entries cannot be continued. The message says why."""


class ForeignLogError(Exception):
    """A log is behind the stored one, or differs from it."""


def _is_write(line: bytes) -> bool:
    if is_noop(line):
        return False
    first = _NAMESPACE.search(line)
    return not first or any(one[1] not in _ROUTINE for one in _NAMESPACE.finditer(line))


def _removes_shard(line: bytes) -> bool:
    effects = LogEntry.parse(line).effects if b'"ns":"config.shards"' in line else ()
    return any((effect.op, effect.ns) == ("d", "config.shards") for effect in effects)


def _time_of(line: bytes) -> int:
    return entry_times(line)[0]


class Tail:
    """The entries of one log that follow the stored position `before`, as far as they were read."""

    def __init__(self, run: RunCommand, name: str, before: Position, *, is_routed: bool) -> None:
        self._run, self.name, self.before = run, name, before
        self._address = {"member": name} if is_routed else {}
        self.lines: list[bytes] = []
        self._size = 0
        self.has_writes = False

    @property
    def is_full(self) -> bool:
        return self._size >= _BUFFER_BYTES

    @property
    def time(self) -> int:
        """The time up to which the log is known, or 0 if nothing has been read."""
        return _time_of(self.lines[-1]) if self.lines else 0

    async def begin_at_end(self) -> None:
        reply = await self._run({"_psdbBackupLog": 1, **self._address})
        self.before = msgspec.convert(reply["end"], Position)

    async def read(self, time: int = 0) -> None:
        """Read until the buffer is full or the log ends, which is then not before `time`."""
        has_more = True
        while has_more and not self.is_full:
            end = position_at(self.lines[-1]) if self.lines else self.before
            command = {"_psdbBackupLog": 1, "after": Int64(end.index), "hash": end.hash}
            command |= {"time": Timestamp(*divmod(time, 1 << 32))} if time else {}
            data, has_more = await self._whole(command | self._address)
            lines = data.split(b"\n")[:-1]
            # The list of shards does not show one that was also added since, or whose name was.
            if self.name == CONFIG_SHARD and any(map(_removes_shard, lines)):
                raise GapError("a shard was removed, so its last entries cannot be read")
            self.lines += lines
            self._size += len(data)
            self.has_writes = self.has_writes or any(map(_is_write, lines))

    async def _whole(self, command: Document) -> tuple[bytes, bool]:
        """Return the next entries, which may take several replies, and whether more follow."""
        data = bytearray()
        while True:
            reply = await self._run(command | {"offset": len(data)})
            if reply.get("isForeign"):
                raise ForeignLogError(f"the log of {self.name} is not the stored one")
            if "gap" in reply:
                raise GapError(f"{self.name}: {reply['gap']}")
            data += reply["data"]
            if len(data) >= reply["size"]:
                return bytes(data), reply["hasMore"]

    def until(self, time: int) -> list[bytes]:
        return self.lines[: bisect_right(self.lines, time, key=_time_of)]

    def piece(self, lines: list[bytes]) -> tuple[Piece, bytes]:
        data = b"\n".join([*lines, b""])
        return Piece(self.name, len(data), self.before), data

    def discard(self, lines: list[bytes]) -> None:
        """Forget the first entries, which have been stored."""
        if lines:
            self.before, self.lines = position_at(lines[-1]), self.lines[len(lines) :]
            self._size = sum(map(len, self.lines))
            self.has_writes = any(map(_is_write, self.lines))


async def each(steps: Iterable[Awaitable[None]]) -> None:
    """Run steps concurrently, and raise an error only after all have ended.

    A gap comes last, because a trimmed log may be a foreign one, which only the others can show.
    """
    results = await asyncio.gather(*steps, return_exceptions=True)
    if errors := [one for one in results if isinstance(one, BaseException)]:
        raise min(errors, key=lambda one: isinstance(one, GapError))


async def next_cut(tails: list[Tail]) -> int | None:
    """Read the logs, and return a time up to which all are known; None if they have no writes."""
    await each(tail.read() for tail in tails)
    if not any(tail.has_writes or tail.is_full for tail in tails):
        return None
    time = max(tail.time for tail in tails)
    time = min((tail.time for tail in tails if tail.is_full), default=time)
    await each(tail.read(time) for tail in tails if tail.time < time)
    return min(time, *(tail.time for tail in tails))
