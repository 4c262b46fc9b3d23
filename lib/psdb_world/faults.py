"""A world with faults that a test orders: packets lost or late, a disk that is full or slow.

They are made where bytes leave this process, so they need no rights and no proxy. A connection that
another server has opened is that server's to cut: a network is parted by telling both sides.
"""

from __future__ import annotations

import asyncio
import errno
import time
from collections import deque
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, cast

from msgspec.structs import replace

from psdb_world.keepalive import SILENT_SECONDS_MAX
from psdb_world.ports import DiskFile, Listener, Liveness, Network, World
from psdb_world.real import RealDisk

Address: TypeAlias = tuple[str, int]


@dataclass(slots=True)
class Faults:
    """What is wrong with the world now.

    Attributes:
        cut_off: The servers that nothing goes to and nothing comes from.
        delay_seconds: How long everything takes to and from other servers, each way.
        disk_full: Whether writes to files fail.
        sync_seconds: How much longer a sync takes.
        listeners: Called after a change.

    """

    cut_off: frozenset[Address] = frozenset()
    delay_seconds: float = 0.0
    disk_full: bool = False
    sync_seconds: float = 0.0
    listeners: dict[object, Callable[[], None]] = field(default_factory=dict)

    def change(self, **changes: Any) -> None:
        """Set attributes, and let what was held up go on."""
        for name, value in changes.items():
            setattr(self, name, value)
        for listener in list(self.listeners.values()):
            listener()


def with_faults(world: World) -> World:
    """Return a real world in which faults can be ordered; `World.faults` takes the orders."""
    faults = Faults()
    liveness = world.liveness
    return replace(
        world,
        faults=faults,
        network=FaultyNetwork(world.network, faults),
        disk=FaultyDisk(faults, durable=cast("RealDisk", world.disk).durable),
        liveness=None if liveness is None else _FaultyLiveness(liveness, faults),
    )


# -- the network -----------------------------------------------------------------------------------


class _Way:
    """One direction of a connection: passes things on in their order, at once, late, or not yet."""

    def __init__(self, faults: Faults, address: Address) -> None:
        self._faults = faults
        self._address = address
        self._held: deque[tuple[float, Callable[[Any], object], Any]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def carry(self, deliver: Callable[[Any], object], what: Any) -> None:
        """Have `deliver(what)` called when it arrives."""
        faults = self._faults
        if not self._held and not faults.delay_seconds and self._address not in faults.cut_off:
            deliver(what)
            return
        due = asyncio.get_running_loop().time() + faults.delay_seconds
        self._held.append((due, deliver, what))
        self.go_on()

    def go_on(self) -> None:
        """Deliver what is due, and come back for the rest."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        loop = asyncio.get_running_loop()
        while self._held and self._address not in self._faults.cut_off:
            due, deliver, what = self._held[0]
            if due > loop.time():
                self._timer = loop.call_at(due, self.go_on)
                return
            self._held.popleft()
            deliver(what)

    def silent_since(self) -> float | None:
        """Return when the oldest thing that is held was due."""
        return self._held[0][0] if self._held else None

    def close(self) -> None:
        """Lose what is held."""
        self._held.clear()
        if self._timer is not None:
            self._timer.cancel()


class _Line(asyncio.Protocol):
    """Stands between a connection's transport and its protocol, and is the transport to it."""

    def __init__(
        self, protocol: asyncio.Protocol, faults: Faults, address: Address, silent_seconds: float
    ) -> None:
        self._protocol = protocol
        self._silent_seconds = silent_seconds
        self._faults = faults
        self._address = address
        self._out, self._in = _Way(faults, address), _Way(faults, address)
        self._transport: asyncio.Transport = cast("asyncio.Transport", None)
        self._silence: asyncio.TimerHandle | None = None
        self._ended = False

    # What the transport calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._faults.listeners[self] = self._changed
        self._protocol.connection_made(cast("asyncio.Transport", self))

    def data_received(self, data: bytes) -> None:
        self._in.carry(self._protocol.data_received, data)

    def eof_received(self) -> None:
        self._in.carry(lambda _: self._protocol.eof_received(), None)

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell it as late as all else, unless this side has ended the connection."""
        if self._ended:
            self._lost(exc)
        else:
            self._in.carry(self._lost, exc)

    # What the protocol calls.

    def write(self, data: bytes) -> None:
        """Send bytes; without an acknowledgement the connection ends, as TCP's would."""
        self._out.carry(self._transport.write, data)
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

    close = abort

    # The faults.

    def _changed(self) -> None:
        self._out.go_on()
        self._in.go_on()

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
        protocol, self._protocol = self._protocol, asyncio.Protocol()  # they refer to each other
        protocol.connection_lost(exc)


class FaultyNetwork:
    """A network that loses or delays what goes between this server and others."""

    def __init__(self, network: Network, faults: Faults) -> None:
        self._network = network
        self._faults = faults

    async def listen(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], *, shared: bool = False
    ) -> Listener:
        """Accept connections: whoever opens them has the faults."""
        return await self._network.listen(host, port, factory, shared=shared)

    async def connect(
        self,
        host: str,
        port: int,
        factory: Callable[[], asyncio.Protocol],
        *,
        silent_seconds: float = SILENT_SECONDS_MAX,
    ) -> asyncio.Protocol:
        """Open a connection; while the other side is cut off, wait for as long as that takes."""
        address = host, port
        await self._until_reachable(address)
        await asyncio.sleep(2 * self._faults.delay_seconds)
        protocol = factory()
        await self._network.connect(
            host,
            port,
            lambda: _Line(protocol, self._faults, address, silent_seconds),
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
    """Signs of life that the faults of the network concern as well."""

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
        """Take what is to be sent from now on, to those who can be reached."""
        self._messages, self._greeting = messages, greeting
        self._forward()

    def _forward(self) -> None:
        if self._greeting is not None:
            reached = {
                address: message
                for address, message in self._messages.items()
                if address not in self._faults.cut_off
            }
            self._liveness.send(reached, self._greeting)


# -- the disk --------------------------------------------------------------------------------------

_FULL: Final = errno.ENOSPC, "No space left on device"


class _FaultyFile:
    """A file that takes nothing while the disk is full, and is late while it is slow."""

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
        """Append all of `data`."""
        if self._faults.disk_full:
            raise OSError(*_FULL, self._path)
        self._append(data)

    def fdatasync(self) -> None:
        """Make what was written durable."""
        if self._faults.sync_seconds:
            time.sleep(self._faults.sync_seconds)
        self._sync()


class FaultyDisk(RealDisk):
    """The file system, which may be full or slow."""

    def __init__(self, faults: Faults, *, durable: bool) -> None:
        super().__init__(durable=durable)
        self._faults = faults

    def open(self, path: str) -> DiskFile:
        """Open for reading and appending."""
        return _FaultyFile(super().open(path), self._faults, path)

    def open_nameless(self) -> DiskFile:
        """Open a temporary file without a name."""
        return _FaultyFile(super().open_nameless(), self._faults, "a temporary file")

    def space(self, path: str) -> tuple[int, int]:
        """Bytes used and bytes in all."""
        used, total = super().space(path)
        return (total if self._faults.disk_full else used), total
