"""The path of one large request, from its first bytes to its start; see `psdb_wire.admission`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from psdb_base.scheduling.pausing import hosted, pausable, uninterrupted
from psdb_wire import compression
from psdb_wire.admission import SMALL_BYTES_MAX, AdmissionControl, Summary
from psdb_wire.budget import Flow, Ticket
from psdb_wire.connection import Connection
from psdb_wire.frames import HEADER_BYTES, OP_MSG, Message, opening_of, replace_ids
from psdb_wire.spool import Buffer

_COPIES: Final = 3
"""A running request is in memory as a message, as its documents, and in decoded form."""
_TURN_BYTES: Final = 1024 * 1024
_STALL_SECONDS: Final = 10.0


class RefusedError(Exception):
    """A request will not run. Without a `reply`, its connection must be closed."""

    def __init__(self, reply: bytes | None = None) -> None:
        self.reply = reply


class LargeRequest:
    """A request that is arriving or waiting.

    Args:
        head: The part of the message that has arrived.
        read_on: Makes the connection act on a change of `wants_data`.

    Attributes:
        opening: The ids and flags of the message, without its content.
        size, missing: Its bytes on the wire, and those that have yet to arrive.
    """

    def __init__(
        self,
        admission: AdmissionControl,
        connection: Connection,
        head: bytes,
        summary: Summary,
        read_on: Callable[[], None],
    ) -> None:
        self.header, self.opening = head[:HEADER_BYTES], opening_of(head)
        self.size = self.missing = int.from_bytes(head[:4], "little")
        self._expanded_size = compression.expanded_size(head)
        self._admission, self._connection = admission, connection
        self._summary, self._read_on = summary, read_on
        self.buffer = Buffer(admission.spool)
        self._space = admission.request_space(self._flow(), self.size)
        self._is_discarded = False
        self._allowance = 0
        self._arrived = asyncio.Event()
        self.feed(head)

    @property
    def wants_data(self) -> bool:
        return self.missing > 0 and self._allowance > 0

    def feed(self, data: bytes) -> bytes:
        """Consume bytes from the socket, and return those that belong to later messages."""
        own = data[: self.missing]
        self.missing -= len(own)
        self._allowance -= len(own)
        if not self._is_discarded:
            self.buffer.append(own)
        if not self.wants_data:
            self._arrived.set()
        return data[len(own) :]

    async def admit(self, parse: Callable[[bytes], Message]) -> Message:
        """Receive the message, and return it once the connection has a ticket to run it.

        Raises RefusedError, or MongoError for a malformed message.
        """
        admission, message, read = self._admission, None, partial(self._read, parse)
        await self._wait(self._space)
        self.buffer.since += self._connection.queued_seconds
        await self._receive()
        if not self._summary.is_complete:
            # Without a ticket, nothing would limit the copies that paused requests hold.
            message = await self._load(lambda: uninterrupted(read))
            self.opening = opening_of(message.raw)
            self.opening.compressor = message.compressor
            self._summary = (
                admission.policy.summarize(self._connection, message.raw) or self._summary
            )
        ticket = admission.running.request(self._flow(), _COPIES * self._expanded_size)
        self._connection.ticket = ticket
        if not ticket.granted.done():
            message = None  # only the spool may hold a request that waits
            await self._wait(ticket)
        if message is not None:
            return message
        return await hosted(self._load(read))

    def close(self) -> None:
        """Free the space in the spool."""
        self._is_discarded = True
        self.buffer.close()
        self._space.release()

    def _flow(self) -> Flow:
        return self._summary.flow(self._expanded_size)

    @pausable
    async def _load(self, read: Callable[[], Message]) -> Message:
        await self._admission.pacer.turn(self._flow(), self._expanded_size)
        return read()

    @pausable
    def _read(self, parse: Callable[[bytes], Message]) -> Message:
        return parse(self.buffer.read())

    async def _wait(self, ticket: Ticket) -> None:
        if ticket.granted.done():
            return
        admission = self._admission
        admission.total_queued += 1
        error = await admission.policy.wait(self._connection, self._summary, ticket)
        seconds = asyncio.get_running_loop().time() - ticket.since
        admission.queued_seconds += seconds
        self._connection.queued_seconds += seconds
        if error is None:
            return
        if self.opening.opcode != OP_MSG:  # compression hides whether a reply is expected
            raise RefusedError
        self.close()
        await self._receive()  # a client reads its reply only after it has sent everything
        raise RefusedError(replace_ids(error, self.opening.request_id, self.opening.request_id))

    async def _receive(self) -> None:
        """Read the rest of the message. A client that stalls keeps its space until it is needed."""
        while self.missing:
            await self._admission.pacer.turn(self._flow(), min(self.missing, _TURN_BYTES))
            if not (before := self.missing):
                return
            self._allowance = _TURN_BYTES
            self._arrived.clear()
            self._read_on()
            try:
                async with asyncio.timeout(_STALL_SECONDS):
                    await self._arrived.wait()
            except TimeoutError:
                has_stalled = self.missing and before - self.missing < SMALL_BYTES_MAX
                if has_stalled and self._space.delays_others:
                    self._admission.closed_connections += 1
                    raise RefusedError from None
