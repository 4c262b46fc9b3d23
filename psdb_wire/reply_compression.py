"""Compression of large replies in slices, because zlib takes most of a second for a full batch.

Replies of similar size are compressed one after another, since a compressor's state can take
megabytes. The others wait in the spool.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from typing import Final

from psdb_wire.admission import REPLIES, AdmissionControl
from psdb_wire.budget import Flow
from psdb_wire.compression import COMPRESSORS, header_for
from psdb_wire.frames import HEADER_BYTES
from psdb_wire.spool import Buffer

_PIECE_BYTES: Final = 128 * 1024
_COST: Final = 16
"""Compression counts as this many copies."""


def is_slow(name: str, size: int) -> bool:
    """Return whether a reply needs the `ReplyCompressor`."""
    return size > 2 * _PIECE_BYTES and COMPRESSORS[name].stream is not None


class ReplyCompressor:
    def __init__(self, admission: AdmissionControl) -> None:
        self._admission = admission
        self._turns: defaultdict[Flow, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def compress(self, reply: bytes, name: str, disconnect: Callable[[], None]) -> bytes:
        """Like `compression.compress`. The result is empty if it has had to `disconnect`."""

        def abandon() -> None:
            plain.close()
            disconnect()

        header, flow = reply[:HEADER_BYTES], Flow.of(REPLIES, len(reply), name)
        begin, pieces = COMPRESSORS[name].stream, []
        assert begin is not None
        with closing(Buffer(self._admission.spool, abandon)) as plain:
            plain.append(memoryview(reply)[HEADER_BYTES:])
            del reply  # only the spool may hold it during the wait
            async with self._turns[flow]:
                stream = begin(plain.size)
                while plain.size:
                    pieces.append(stream.compress(plain.take(_PIECE_BYTES)))
                    await self._admission.pacer.turn(flow, _COST * _PIECE_BYTES)
            if plain.abandon is None:
                return b""
        pieces.append(stream.flush())
        return b"".join([header_for(header, name, sum(map(len, pieces))), *pieces])
