"""The standby process sends heartbeats while a server computes with the interpreter lock held."""

from __future__ import annotations

import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from psdb_world.supervision.standby import is_available
from support.certificates import Authority

pytestmark = [pytest.mark.long, pytest.mark.skipif(not is_available(), reason="needs Linux")]

WAIT_SECONDS_MAX = 30.0
SERVER = """
import itertools, ssl, sys, time, types
from psdb_world.supervision import liveness, standby

refill, refills = standby.Supply.refill, []
standby.Supply.refill = lambda supply: (refill(supply), refills.append(1))[0]
context = ssl.create_default_context(cafile=sys.argv[2]) if sys.argv[2] else None
liveness.STALL_SECONDS_MAX = float(sys.argv[3])
liveness._CONNECT_SECONDS = 30  # the peer may be slow to accept on a busy machine
sender = liveness.RealLiveness(types.SimpleNamespace(outgoing=context), standby=True)
sender.send({("127.0.0.1", int(sys.argv[1])): b"beat"}, lambda: (step for step in ()))
while not refills:
    sender.alive()
    time.sleep(0.01)
print(flush=True)
sum(itertools.repeat(0))  # never returns, and never releases the lock
"""


@contextmanager
def computing_server(
    directory: Path | None = None, stall_seconds_max: float = 60
) -> Iterator[tuple[subprocess.Popen[bytes], socket.socket]]:
    """Yield a process that is stuck in a C call, and its standby's connection to a peer.

    With a directory for certificates, the connections use TLS.
    """
    context, authority = None, ""
    if directory is not None:
        issuer = Authority.new(directory)
        context, authority = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), issuer.file
        context.load_cert_chain(issuer.issue("peer", unit="tests"))
    with ExitStack() as stack:
        peer = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        peer.settimeout(WAIT_SECONDS_MAX)
        arguments = [str(peer.getsockname()[1]), authority, str(stall_seconds_max)]
        process = subprocess.Popen(
            [sys.executable, "-c", SERVER, *arguments], stdout=subprocess.PIPE
        )
        stack.enter_context(process)
        stack.callback(process.kill)

        def accept() -> socket.socket:
            connection = peer.accept()[0]
            connection.settimeout(WAIT_SECONDS_MAX)
            if context is not None:
                connection = context.wrap_socket(connection, server_side=True)
            return stack.enter_context(connection)

        accept()  # the thread's own connection
        connection = accept()
        assert process.stdout is not None
        process.stdout.readline()
        yield process, connection


def falls_silent(connection: socket.socket, beats_max: int) -> bool:
    connection.settimeout(1.0)
    try:
        for _ in range(beats_max + 1):
            assert connection.recv(4) == b"beat"
    except TimeoutError:
        return True
    finally:
        connection.settimeout(WAIT_SECONDS_MAX)
    return False


def test_heartbeats_continue_until_the_server_exits() -> None:
    with computing_server() as (process, connection):
        assert [connection.recv(4) for _ in range(2)] == [b"beat"] * 2
        process.kill()
        while connection.recv(4):
            pass


@pytest.mark.long
def test_heartbeats_are_encrypted_and_pause_while_the_server_is_suspended(tmp_path: Path) -> None:
    with computing_server(tmp_path) as (process, connection):
        assert connection.recv(4) == b"beat"
        process.send_signal(signal.SIGSTOP)
        assert falls_silent(connection, beats_max=10)
        process.send_signal(signal.SIGCONT)
        assert connection.recv(4) == b"beat"


@pytest.mark.long
def test_heartbeats_stop_when_one_call_exceeds_the_limit() -> None:
    with computing_server(stall_seconds_max=0.2) as (_, connection):  # of CPU time
        assert falls_silent(connection, beats_max=19), "before the first refill is used up"
