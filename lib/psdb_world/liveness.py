"""Liveness heartbeats sent from a dedicated thread, independently of the event loop's load.

The thread keeps a connection to each peer and repeatedly sends it a fixed message. It does so
whether or not the loop is busy, for two reasons. A series of loop iterations of a few hundred
milliseconds each can starve the loop's own heartbeats without any single long stall. And those
heartbeats queue behind the large message that is keeping the loop busy.

A suspended process sends nothing, and neither does one whose loop has stalled for longer than
`STALL_SECONDS_MAX`.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Final, TypeAlias

from psdb_base.errors import MongoError
from psdb_world.keepalive import watch_server
from psdb_world.polling import readable

if TYPE_CHECKING:
    from psdb_world.tls import Tls

STALL_SECONDS_MAX: Final = 10.0
_PULSE_SECONDS: Final = 0.1
_CONNECT_SECONDS: Final = 0.3
_AGAIN_SECONDS: Final = 2.0
_SEND_SECONDS: Final = 0.1
_SILENT_SECONDS_MAX: Final = 3.0

_SAID_BYTES_MAX: Final = 65536

Address: TypeAlias = tuple[str, int]
Exchange: TypeAlias = Generator[bytes, bytes, object]


class _Peer:
    """A connection to a peer and the state of its handshake."""

    def __init__(self, address: Address, exchange: Exchange, tls: Tls | None) -> None:
        self._socket = socket.create_connection(address, _CONNECT_SECONDS)
        watch_server(self._socket, _SILENT_SECONDS_MAX)
        if tls is not None and tls.outgoing is not None:
            self._socket = tls.outgoing.wrap_socket(self._socket, server_hostname=address[0])
        self._socket.settimeout(_SEND_SECONDS)
        self._exchange: Exchange | None = exchange
        self._heard = b""

    def greet(self, reply: bytes | None = None) -> None:
        """Start or continue the handshake."""
        assert self._exchange is not None
        try:
            # The first call sends None, which starts the generator.
            self._socket.sendall(self._exchange.send(reply))  # type: ignore[arg-type]
        except StopIteration:
            self._exchange = None

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, message: bytes) -> None:
        """Send a message, unless the handshake is still in progress."""
        if self._exchange is None:
            self._socket.sendall(message)

    def hear(self) -> bool:
        """Read from the socket; return whether the connection is still open."""
        try:
            data = self._socket.recv(_SAID_BYTES_MAX)
        except (ssl.SSLWantReadError, TimeoutError):
            return True  # only TLS protocol data arrived
        if self._exchange is not None:
            self._heard += data
            if len(self._heard) >= 4 and len(self._heard) >= int.from_bytes(
                self._heard[:4], "little"
            ):
                reply, self._heard = self._heard, b""
                self.greet(reply)
        return bool(data)

    def close(self) -> None:
        self._socket.close()


class RealLiveness:
    """The threaded implementation of `psdb_world.ports.Liveness`."""

    def __init__(self, tls: Tls | None = None) -> None:
        self._tls = tls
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
        again: dict[Address, float] = {}
        while not self._ended.wait(_PULSE_SECONDS):
            _forget_ended(peers)
            messages = self._messages
            for address in [address for address in peers if address not in messages]:
                peers.pop(address).close()
                again.pop(address, None)
            if time.monotonic() - self._alive <= STALL_SECONDS_MAX:
                _send(peers, messages)
            missing = [address for address in messages if address not in peers]
            _connect_one(
                peers, missing, again, lambda address: _Peer(address, self._greeting(), self._tls)
            )
        for peer in peers.values():
            peer.close()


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
    again: dict[Address, float],
    connect: Callable[[Address], _Peer],
) -> None:
    """Try at most one connection, so that unreachable peers do not delay the others' messages."""
    now = time.monotonic()
    for address in missing:
        if now >= again.get(address, 0.0):
            again[address] = now + _AGAIN_SECONDS
            with contextlib.suppress(OSError):
                peers[address] = peer = connect(address)
                peer.greet()
            return


def _forget_ended(peers: dict[Address, _Peer]) -> None:
    """Continue pending handshakes, and drop the connections that were closed or rejected."""
    ready = readable(peers.values(), 0)
    for address in [address for address, peer in peers.items() if peer.fileno() in ready]:
        # The messages get no replies, so any input is a handshake reply, an error or EOF.
        with contextlib.suppress(OSError, MongoError):
            if peers[address].hear():
                continue
        peers.pop(address).close()
