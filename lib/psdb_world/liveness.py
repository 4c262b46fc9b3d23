"""Signs of life of a process, sent by a thread of its own whatever its event loop is doing.

The thread has a connection to each peer and sends it the message it was given, again and again. It
does not ask whether the loop is busy: turns of a few tenths of a second, one after the other, leave
the loop too little room for its own heartbeats without ever standing still for long, and what the
loop does send waits behind the large message that keeps it busy. A process that is stopped sends
nothing, and a loop that stands still for longer than `STALL_SECONDS_MAX` counts as dead.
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
    """A connection, and how far its greeting has come."""

    def __init__(self, address: Address, exchange: Exchange, tls: Tls | None) -> None:
        self._socket = socket.create_connection(address, _CONNECT_SECONDS)
        watch_server(self._socket, _SILENT_SECONDS_MAX)
        if tls is not None and tls.outgoing is not None:
            self._socket = tls.outgoing.wrap_socket(self._socket, server_hostname=address[0])
        self._socket.settimeout(_SEND_SECONDS)
        self._exchange: Exchange | None = exchange
        self._heard = b""

    def greet(self, reply: bytes | None = None) -> None:
        """Begin the greeting, or go on with it."""
        assert self._exchange is not None
        try:
            # A generator that has not begun takes nothing but None.
            self._socket.sendall(self._exchange.send(reply))  # type: ignore[arg-type]
        except StopIteration:
            self._exchange = None

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def send(self, message: bytes) -> None:
        """Send a message, once the greeting is over."""
        if self._exchange is None:
            self._socket.sendall(message)

    def hear(self) -> bool:
        """Take what the other side says; return whether it is still there."""
        try:
            data = self._socket.recv(_SAID_BYTES_MAX)
        except (ssl.SSLWantReadError, TimeoutError):
            return True  # what came was the encryption's own
        if self._exchange is not None:
            self._heard += data
            if len(self._heard) >= 4 and len(self._heard) >= int.from_bytes(
                self._heard[:4], "little"
            ):
                reply, self._heard = self._heard, b""
                self.greet(reply)
        return bool(data)

    def close(self) -> None:
        """End the connection."""
        self._socket.close()


class RealLiveness:
    """`psdb_world.ports.Liveness` of a process."""

    def __init__(self, tls: Tls | None = None) -> None:
        self._tls = tls
        self._messages: dict[Address, bytes] = {}
        self._greeting: Callable[[], Exchange]
        self._alive = time.monotonic()
        self._ended = threading.Event()
        self._thread: threading.Thread | None = None

    def send(self, messages: dict[Address, bytes], greeting: Callable[[], Exchange]) -> None:
        """Take what is to be sent from now on, by address."""
        self._greeting = greeting
        self._messages = messages  # replaced as a whole: the thread sees one or the other
        if messages and self._thread is None and not self._ended.is_set():
            self._thread = threading.Thread(target=self._run, name="liveness", daemon=True)
            self._thread.start()

    def alive(self) -> None:
        """Note that the loop goes on."""
        self._alive = time.monotonic()

    def close(self) -> None:
        """Send nothing more."""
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
    """Send each connected peer its message; drop the connections that take none."""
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
    """Try to connect to one peer: several that are out of reach must not silence the others."""
    now = time.monotonic()
    for address in missing:
        if now >= again.get(address, 0.0):
            again[address] = now + _AGAIN_SECONDS
            with contextlib.suppress(OSError):
                peers[address] = peer = connect(address)
                peer.greet()
            return


def _forget_ended(peers: dict[Address, _Peer]) -> None:
    """Go on with greetings; drop the connections that the other side ended or refused."""
    ready = readable(peers.values(), 0)
    for address in [address for address, peer in peers.items() if peer.fileno() in ready]:
        # Nobody answers the messages: it is the greeting, the end, or an error's text before it.
        with contextlib.suppress(OSError, MongoError):
            if peers[address].hear():
                continue
        peers.pop(address).close()
