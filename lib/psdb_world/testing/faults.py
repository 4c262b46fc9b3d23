"""Fault injection for tests: network partitions and delays, and a full or slow disk.

Faults are injected where data leaves this process, so they need no privileges and no proxy. They
affect only outgoing connections, so a partition must be configured on both sides.
"""

from __future__ import annotations

import asyncio
import errno
import time
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, Final, cast

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_world.network.keepalive import SILENT_SECONDS_MAX
from psdb_world.ports import DiskFile, Listener, Liveness, Network, World
from psdb_world.real import RealDisk

type Address = tuple[str, int]


class Faults(Struct):
    """The faults that are currently active.

    Attributes:
        cut_off: The addresses to and from which all traffic is blocked.
        delay_seconds: The one-way delay to and from other servers.
        disk_full: Whether file writes fail.
        sync_seconds: The extra duration of each sync.
        listeners: Called after each change.
    """

    cut_off: frozenset[Address] = frozenset()
    delay_seconds: float = 0.0
    disk_full: bool = False
    sync_seconds: float = 0.0
    listeners: dict[object, Callable[[], None]] = field(default_factory=dict)

    def change(self, **changes: Any) -> None:
        """Set attributes and notify the listeners, which release traffic no longer blocked."""
        for name, value in changes.items():
            setattr(self, name, value)
        for listener in list(self.listeners.values()):
            listener()


def with_faults(world: World) -> World:
    """Wrap a real world so that faults can be injected through `World.faults`."""
    faults = Faults()
    liveness = world.liveness
    return replace(
        world,
        faults=faults,
        network=FaultyNetwork(world.network, faults),
        disk=FaultyDisk(faults, durable=cast("RealDisk", world.disk).durable),
        liveness=None if liveness is None else _FaultyLiveness(liveness, faults),
    )


# -- network ---------------------------------------------------------------------------------------


class _Direction:
    """One direction of a connection: delivers events in order, delayed or blocked as needed."""

    def __init__(self, faults: Faults, address: Address) -> None:
        self._faults = faults
        self._address = address
        self._queue: deque[tuple[float, Callable[[Any], object], Any]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def send(self, deliver: Callable[[Any], object], event: Any) -> None:
        """Call `deliver(event)` once the faults allow it."""
        faults = self._faults
        if not self._queue and not faults.delay_seconds and self._address not in faults.cut_off:
            deliver(event)
            return
        due = asyncio.get_running_loop().time() + faults.delay_seconds
        self._queue.append((due, deliver, event))
        self.deliver_due()

    def deliver_due(self) -> None:
        """Deliver the events that are due, and schedule the rest."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        loop = asyncio.get_running_loop()
        while self._queue and self._address not in self._faults.cut_off:
            due, deliver, event = self._queue[0]
            if due > loop.time():
                self._timer = loop.call_at(due, self.deliver_due)
                return
            self._queue.popleft()
            deliver(event)

    def silent_since(self) -> float | None:
        """Return the due time of the oldest undelivered event, if any."""
        return self._queue[0][0] if self._queue else None

    def close(self) -> None:
        """Discard the undelivered events."""
        self._queue.clear()
        if self._timer is not None:
            self._timer.cancel()


class _FaultyConnection(asyncio.Protocol):
    """A proxy between a transport and its protocol. To the protocol it acts as the transport."""

    def __init__(
        self, protocol: asyncio.Protocol, faults: Faults, address: Address, silent_seconds: float
    ) -> None:
        self._protocol = protocol
        self._silent_seconds = silent_seconds
        self._faults = faults
        self._address = address
        self._out, self._in = _Direction(faults, address), _Direction(faults, address)
        self._transport: asyncio.Transport = cast("asyncio.Transport", None)
        self._silence: asyncio.TimerHandle | None = None
        self._ended = False

    # Called by the real transport.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._faults.listeners[self] = self._changed
        self._protocol.connection_made(cast("asyncio.Transport", self))

    def data_received(self, data: bytes) -> None:
        self._in.send(self._protocol.data_received, data)

    def eof_received(self) -> None:
        self._in.send(lambda _: self._protocol.eof_received(), None)

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the loss with the usual delay, unless this side closed the connection."""
        if self._ended:
            self._lost(exc)
        else:
            self._in.send(self._lost, exc)

    # Called by the wrapped protocol.

    def write(self, data: bytes) -> None:
        """Send data. As with TCP, the connection fails if it stays unacknowledged too long."""
        self._out.send(self._transport.write, data)
        if self._silence is None and self._out.silent_since() is not None:
            loop = asyncio.get_running_loop()
            self._silence = loop.call_later(self._silent_seconds, self._check_silence)

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._transport.get_extra_info(name, default)

    def abort(self) -> None:
        self._ended = True
        self._transport.abort()

    def close(self) -> None:
        self._ended = True
        self._transport.close()

    def pause_reading(self) -> None:
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._transport.resume_reading()

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    # Fault handling.

    def _changed(self) -> None:
        self._out.deliver_due()
        self._in.deliver_due()

    def _check_silence(self) -> None:
        self._silence = None
        since = self._out.silent_since()
        if since is None or self._address not in self._faults.cut_off:
            return
        loop = asyncio.get_running_loop()
        rest = since + self._silent_seconds - loop.time()
        if rest > 0:
            self._silence = loop.call_later(rest, self._check_silence)
        else:
            self.abort()

    def _lost(self, exc: Exception | None) -> None:
        if self._faults.listeners.pop(self, None) is None:
            return
        self._out.close()
        self._in.close()
        if self._silence is not None:
            self._silence.cancel()
        protocol, self._protocol = self._protocol, asyncio.Protocol()  # break the reference cycle
        protocol.connection_lost(exc)


class FaultyNetwork:
    """A network that blocks or delays this server's outgoing connections."""

    def __init__(self, network: Network, faults: Faults) -> None:
        self._network = network
        self.resolver = network.resolver
        self._faults = faults

    async def listen(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], *, shared: bool = False
    ) -> Listener:
        """Accept connections unchanged. The connecting side injects the faults."""
        return await self._network.listen(host, port, factory, shared=shared)

    async def connect(
        self,
        host: str,
        port: int,
        factory: Callable[[], asyncio.Protocol],
        *,
        silent_seconds: float = SILENT_SECONDS_MAX,
    ) -> asyncio.Protocol:
        """Open a connection, waiting for as long as the address is blocked."""
        address = host, port
        await self._until_reachable(address)
        await asyncio.sleep(2 * self._faults.delay_seconds)
        protocol = factory()
        await self._network.connect(
            host,
            port,
            lambda: _FaultyConnection(protocol, self._faults, address, silent_seconds),
            silent_seconds=silent_seconds,
        )
        return protocol

    async def _until_reachable(self, address: Address) -> None:
        while address in self._faults.cut_off:
            changed = asyncio.Event()
            self._faults.listeners[changed] = changed.set
            try:
                await changed.wait()
            finally:
                del self._faults.listeners[changed]


class _FaultyLiveness:
    """A liveness sender that respects network partitions."""

    def __init__(self, liveness: Liveness, faults: Faults) -> None:
        self._liveness = liveness
        self._faults = faults
        self._messages: dict[Address, bytes] = {}
        self._greeting: Callable[[], Generator[bytes, bytes, object]] | None = None
        self.alive = liveness.alive
        self.close = liveness.close
        faults.listeners[self] = self._forward

    def send(
        self,
        messages: dict[Address, bytes],
        greeting: Callable[[], Generator[bytes, bytes, object]],
    ) -> None:
        """Set the messages to send, skipping the blocked addresses."""
        self._messages, self._greeting = messages, greeting
        self._forward()

    def _forward(self) -> None:
        if self._greeting is not None:
            reachable = {
                address: message
                for address, message in self._messages.items()
                if address not in self._faults.cut_off
            }
            self._liveness.send(reachable, self._greeting)


# -- disk ------------------------------------------------------------------------------------------

_FULL: Final = errno.ENOSPC, "No space left on device"


class _FaultyFile:
    """A file whose writes fail while the disk is full and whose syncs can be delayed."""

    def __init__(self, file: DiskFile, faults: Faults, path: str) -> None:
        self._append = file.write
        self._faults = faults
        self._path = path
        self._sync = file.fdatasync
        self.pad = file.pad
        self.truncate = file.truncate
        self.read_at = file.read_at
        self.size = file.size
        self.close = file.close

    def write(self, data: bytes) -> None:
        if self._faults.disk_full:
            raise OSError(*_FULL, self._path)
        self._append(data)

    def fdatasync(self) -> None:
        if self._faults.sync_seconds:
            time.sleep(self._faults.sync_seconds)
        self._sync()


class FaultyDisk(RealDisk):
    """A real file system that can be made to appear full or slow."""

    def __init__(self, faults: Faults, *, durable: bool) -> None:
        super().__init__(durable=durable)
        self._faults = faults

    def open(self, path: str) -> DiskFile:
        return _FaultyFile(super().open(path), self._faults, path)

    def open_temporary(self) -> DiskFile:
        return _FaultyFile(super().open_temporary(), self._faults, "a temporary file")

    def space(self, path: str) -> tuple[int, int]:
        used, total = super().space(path)
        return (total if self._faults.disk_full else used), total
