"""Liveness heartbeats from a thread: they continue while the event loop stalls, up to a limit."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Generator, Iterator
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from psdb_world.supervision import liveness
from psdb_world.supervision.liveness import RealLiveness

WAIT_SECONDS_MAX = 20.0


def nothing() -> Generator[bytes, bytes]:
    yield from ()


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(WAIT_SECONDS_MAX)
        yield server


def _connected(server: socket.socket) -> socket.socket:
    connection, _ = server.accept()
    connection.settimeout(WAIT_SECONDS_MAX)
    return connection


def test_heartbeats_continue_while_the_loop_stalls(peer: socket.socket) -> None:
    sender = RealLiveness()
    sender.send({peer.getsockname(): b"one"}, nothing)
    with _connected(peer) as connection:
        assert connection.recv(3) == b"one"
        sender.send({peer.getsockname(): b"two"}, nothing)
        while connection.recv(3) != b"two":
            pass
    with _connected(peer) as connection:
        assert connection.recv(3) == b"two", "it connects again"
        sender.close()
        while connection.recv(3):
            pass


def test_heartbeats_continue_while_the_loop_is_slow(peer: socket.socket) -> None:
    """Loop iterations may be too long for timely heartbeats, yet too short to count as a stall."""
    sender = RealLiveness()
    sender.alive()
    sender.send({peer.getsockname(): b"x"}, nothing)
    with _connected(peer) as connection:
        connection.settimeout(0.01)
        end = time.monotonic() + WAIT_SECONDS_MAX
        heard = b""
        while len(heard) < 3 and time.monotonic() < end:
            sender.alive()
            with contextlib.suppress(TimeoutError):
                heard += connection.recv(1)
        assert heard == b"xxx"
    sender.close()


@pytest.mark.long
def test_unreachable_peers_do_not_block_heartbeats_to_others(
    peer: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each connection attempt takes time, and reachable peers get heartbeats between attempts."""
    done: list[str] = []
    connect = socket.create_connection

    def try_to_connect(address: tuple[str, int], timeout: float) -> socket.socket:
        if address[0] != "127.0.0.2":
            return connect(address, timeout)
        done.append("attempt")
        raise TimeoutError

    send = liveness._send

    def note_and_send(*arguments: Any) -> None:
        done.append("sent")
        send(*arguments)

    monkeypatch.setattr(liveness.socket, "create_connection", try_to_connect)
    monkeypatch.setattr(liveness, "_send", note_and_send)
    sender = RealLiveness()
    gone = {("127.0.0.2", port): b"x" for port in range(1, 6)}
    sender.send({peer.getsockname(): b"x", **gone}, nothing)
    with _connected(peer) as connection:
        while done.count("attempt") < 5:
            assert connection.recv(1) == b"x"
    sender.close()
    assert ("attempt", "attempt") not in pairwise(done)


@pytest.mark.long
def test_heartbeats_stop_after_a_long_stall(
    peer: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liveness, "STALL_SECONDS_MAX", 0.0)
    sender = RealLiveness()
    sender.send({peer.getsockname(): b"x"}, nothing)
    with _connected(peer) as connection:
        connection.settimeout(1.0)
        with pytest.raises(TimeoutError):
            connection.recv(1)
    sender.close()


@pytest.mark.long
def test_a_connection_begins_with_the_greeting(peer: socket.socket) -> None:
    heard = []

    def greeting() -> Generator[bytes, bytes]:
        heard.append((yield b"hello"))
        heard.append((yield b"again"))

    def reply(text: bytes) -> bytes:
        return (4 + len(text)).to_bytes(4, "little") + text

    sender = RealLiveness()
    sender.send({peer.getsockname(): b"pulse"}, greeting)
    with _connected(peer) as connection:
        assert connection.recv(5) == b"hello"
        connection.sendall(reply(b"one")[:5])
        connection.sendall(reply(b"one")[5:])
        assert connection.recv(5) == b"again"
        connection.sendall(reply(b"two"))
        assert connection.recv(5) == b"pulse"
    sender.close()
    assert heard == [reply(b"one"), reply(b"two")]


def test_a_loop_that_waits_for_a_core_does_not_count_as_hung(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clocks = SimpleNamespace(wall=1.0, cpu=0.0)
    fake = SimpleNamespace(
        monotonic=lambda: clocks.wall, process_time=lambda: clocks.cpu, thread_time=lambda: 0.0
    )
    monkeypatch.setattr(liveness, "time", fake)

    def seconds_until_hung(share: float) -> int:
        detector, alive = liveness._HangDetector(), clocks.wall
        while not detector.hangs(alive):
            clocks.wall += 1
            clocks.cpu += share
        return round(clocks.wall - alive)

    assert [seconds_until_hung(share) for share in (0, 1, 1 / 8)] == [11, 11, 81]
