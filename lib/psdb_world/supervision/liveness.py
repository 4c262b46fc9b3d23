"""Liveness heartbeats sent from a dedicated thread, independently of the event loop's load.

The thread keeps a connection to each peer and repeatedly sends it a fixed message. It does so
whether or not the loop is busy, for two reasons. A series of loop iterations of a few hundred
milliseconds each can starve the loop's own heartbeats without any single long stall. And those
heartbeats queue behind the large message that is keeping the loop busy.

The thread needs the interpreter lock, so it cannot run during a long call into a C library. A
standby process covers those periods; see `psdb_world.supervision.standby`.

A suspended process sends nothing, and neither does one whose loop hangs: it has been blocked for
`STALL_SECONDS_MAX`, or has used that much CPU time in one iteration. Time spent waiting for a core
does not count, because an election would not help an overloaded machine.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Final

from psdb_base.errors import MongoError
from psdb_world.network.keepalive import configure_outgoing
from psdb_world.network.resolver import Resolver
from psdb_world.platforms import system
from psdb_world.supervision.standby import Standby

if TYPE_CHECKING:
    from psdb_world.network.tls import Tls
    from psdb_world.supervision.standby import Supply

STALL_SECONDS_MAX: Final = 10.0
_INTERVAL_SECONDS: Final = 0.1
_CONNECT_SECONDS: Final = 0.3
_RECONNECT_SECONDS: Final = 2.0
_SEND_SECONDS: Final = 0.1
_SILENT_SECONDS_MAX: Final = 3.0
_COMPUTING_SECONDS: Final = 0.1
"""CPU time that shows that a stalled loop is computing, as opposed to being blocked."""

_READ_BYTES: Final = 65536

type Address = tuple[str, int]
type Exchange = Generator[bytes, bytes, object]


class _Peer:
    """A connection to a peer and the state of its handshake."""

    def __init__(self, address: Address, name: str, exchange: Exchange, tls: Tls | None) -> None:
        self._socket = socket.create_connection(address, _CONNECT_SECONDS)
        configure_outgoing(self._socket, _SILENT_SECONDS_MAX)
        if tls is not None and tls.outgoing is not None:
            self._socket = tls.outgoing.wrap_socket(self._socket, server_hostname=name)
        self._socket.settimeout(_SEND_SECONDS)
        self._exchange: Exchange | None = exchange
        self._received = b""

    def handshake(self, reply: bytes | None = None) -> None:
        """Start or continue the handshake."""
        assert self._exchange is not None
        try:
            # The first call sends None, which starts the generator.
            self._socket.sendall(self._exchange.send(reply))  # type: ignore[arg-type]
        except StopIteration:
            self._exchange = None

    @property
    def is_established(self) -> bool:
        return self._exchange is None

    def hand_over(self, standby: Standby, message: bytes) -> Supply:
        """Pass the established connection to the standby process."""
        return standby.adopt(self._socket, message)

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, message: bytes) -> None:
        """Send a message, unless the handshake is still in progress."""
        if self.is_established:
            self._socket.sendall(message)

    def receive(self) -> bool:
        """Read from the socket; return whether the connection is still open."""
        try:
            data = self._socket.recv(_READ_BYTES)
        except ssl.SSLWantReadError, TimeoutError:
            return True  # only TLS protocol data arrived
        if self._exchange is not None:
            self._received += data
            if len(self._received) >= 4 and len(self._received) >= int.from_bytes(
                self._received[:4], "little"
            ):
                reply, self._received = self._received, b""
                self.handshake(reply)
        return bool(data)

    def close(self) -> None:
        self._socket.close()


class _HangDetector:
    """Distinguishes a hung event loop from a slow one. Only the liveness thread may use it."""

    def __init__(self) -> None:
        self._alive = self._progress = self._cpu_when_alive = self._cpu_at_progress = 0.0

    def hangs(self, alive: float) -> bool:
        """Return whether the loop hangs, given the time of its last iteration."""
        now, cpu = time.monotonic(), time.process_time() - time.thread_time()
        if alive != self._alive:
            self._alive = self._progress = alive
            self._cpu_when_alive = self._cpu_at_progress = cpu
        elif cpu - self._cpu_at_progress > _COMPUTING_SECONDS:
            self._progress, self._cpu_at_progress = now, cpu
        return max(now - self._progress, cpu - self._cpu_when_alive) > STALL_SECONDS_MAX


class _StandbyLinks:
    """The standby process and its connections, one for each reachable peer."""

    def __init__(self, connect: Callable[[Address], _Peer]) -> None:
        self._connect = connect
        self._standby: Standby | None = None
        self._opening: dict[Address, _Peer] = {}
        self._supplies: dict[Address, Supply] = {}
        self._retry_at: dict[Address, float] = {}
        self._restart_at = 0.0

    def update(self, messages: dict[Address, bytes]) -> None:
        """Keep the process supplied with exactly these messages, and restart it if it failed."""
        try:
            if self._standby is None and messages and time.monotonic() >= self._restart_at:
                self._standby = Standby(STALL_SECONDS_MAX)
            if self._standby is not None:
                self._standby.pulse()
                self._refill(messages)
                self._open_missing(self._standby, messages)
        except ImportError, OSError:  # ImportError: its program was replaced
            self.close()
            self._restart_at = time.monotonic() + STALL_SECONDS_MAX

    def _refill(self, messages: dict[Address, bytes]) -> None:
        # Encrypted heartbeats cannot be withdrawn, so a new message needs a new connection.
        for address, supply in list(self._supplies.items()):
            if messages.get(address) != supply.message:
                self._retry_at.pop(address, None)
            elif supply.refill():
                continue
            self._supplies.pop(address).close()

    def _open_missing(self, standby: Standby, messages: dict[Address, bytes]) -> None:
        _poll_peers(self._opening)
        for address, peer in list(self._opening.items()):
            if address not in messages:
                self._opening.pop(address).close()
            elif peer.is_established:
                self._supplies[address] = peer.hand_over(standby, messages[address])
                del self._opening[address]
        known = self._opening.keys() | self._supplies.keys()
        missing = [address for address in messages if address not in known]
        _connect_one(self._opening, missing, self._retry_at, self._connect)

    def close(self) -> None:
        for links in (self._opening, self._supplies):
            while links:
                links.popitem()[1].close()
        if self._standby is not None:
            self._standby.close()
            self._standby = None


class RealLiveness:
    """The threaded implementation of `psdb_world.ports.Liveness`.

    With `standby`, it also runs a standby process while it has peers.
    """

    def __init__(
        self, tls: Tls | None = None, resolver: Resolver | None = None, *, standby: bool = False
    ) -> None:
        self._resolver = resolver or Resolver()
        self._tls = tls
        self._has_standby = standby
        self._messages: dict[Address, bytes] = {}
        self._greeting: Callable[[], Exchange]
        self._alive = time.monotonic()
        self._ended = threading.Event()
        self._thread: threading.Thread | None = None

    def send(self, messages: dict[Address, bytes], greeting: Callable[[], Exchange]) -> None:
        """Set the message to send to each address from now on."""
        self._greeting = greeting
        self._messages = messages  # replaced atomically, so the thread needs no lock
        if messages and self._thread is None and not self._ended.is_set():
            self._thread = threading.Thread(target=self._run, name="liveness", daemon=True)
            self._thread.start()

    def alive(self) -> None:
        """Record that the event loop is making progress."""
        self._alive = time.monotonic()

    def close(self) -> None:
        """Stop sending."""
        self._ended.set()
        self._messages = {}

    def _run(self) -> None:
        peers: dict[Address, _Peer] = {}
        retry_at: dict[Address, float] = {}
        detector, standby = _HangDetector(), _StandbyLinks(self._connect)
        while not self._ended.wait(_INTERVAL_SECONDS):
            _poll_peers(peers)
            messages = self._messages
            for address in [address for address in peers if address not in messages]:
                peers.pop(address).close()
                retry_at.pop(address, None)
            hangs = detector.hangs(self._alive)
            if not hangs:
                _send(peers, messages)
            if self._has_standby:
                standby.update({} if hangs else {address: messages[address] for address in peers})
            missing = [address for address in messages if address not in peers]
            _connect_one(peers, missing, retry_at, self._connect)
        standby.close()
        for peer in peers.values():
            peer.close()

    def _connect(self, address: Address) -> _Peer:
        """Connect where the event loop last did. A lookup here would delay every heartbeat."""
        name, port = address
        if not (known := self._resolver.known(name)):
            raise socket.gaierror(f"{name} has not been resolved")
        return _Peer((known[0], port), name, self._greeting(), self._tls)


def _send(peers: dict[Address, _Peer], messages: dict[Address, bytes]) -> None:
    """Send each connected peer its message, and drop the connections that fail."""
    for address, message in messages.items():
        if address in peers:
            try:
                peers[address].send(message)
            except OSError:
                peers.pop(address).close()


def _connect_one(
    peers: dict[Address, _Peer],
    missing: list[Address],
    retry_at: dict[Address, float],
    connect: Callable[[Address], _Peer],
) -> None:
    """Try at most one connection, so that unreachable peers do not delay the others' messages."""
    now = time.monotonic()
    for address in missing:
        if now >= retry_at.get(address, 0.0):
            retry_at[address] = now + _RECONNECT_SECONDS
            with contextlib.suppress(OSError):
                peers[address] = peer = connect(address)
                peer.handshake()
            return


def _poll_peers(peers: dict[Address, _Peer]) -> None:
    """Continue pending handshakes, and drop the connections that were closed or rejected."""
    ready = system.readable_sockets([peer.fileno() for peer in peers.values()], 0)
    for address in [address for address, peer in peers.items() if peer.fileno() in ready]:
        # The messages get no replies, so any input is a handshake reply, an error or EOF.
        with contextlib.suppress(OSError, MongoError):
            if peers[address].receive():
                continue
        peers.pop(address).close()
