"""The standby process, which sends liveness heartbeats when the liveness thread cannot run.

A call into a C library holds the interpreter lock until it returns. Decoding one large document
takes a third of a second, which exceeds the election timeout if the server gets only a fraction of
a core. No thread runs during that time, so another process has to send the heartbeats.

That process (`standby_worker`) holds no keys and does not know the protocol. It gets connections
whose handshake is complete, and a bounded supply of heartbeats for each. It needs Linux.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final

from psdb_world.installation import worker_program
from psdb_world.platforms import system

_PROGRAM: Final = str(Path(__file__).parents[1] / "standby_worker")
_SUPPLY_BUFFER_BYTES: Final = 512 * 1024
"""Room for heartbeats for 30 seconds, or for 12 if the kernel caps the size of socket buffers."""
_REFILL_HEARTBEATS: Final = 20
"""Each write releases the interpreter lock, and regaining it is slow on a busy server."""


def is_available() -> bool:
    """Return whether a standby process can read its server's CPU time."""
    return sys.platform == "linux" and os.access("/proc/self/stat", os.R_OK)


class Supply:
    """The heartbeats that are ready for one connection of the standby process."""

    def __init__(self, writer: socket.socket, message: bytes) -> None:
        self.message = message
        self._writer = writer
        self._poll = select.poll()
        self._poll.register(writer, select.POLLOUT)

    def refill(self) -> bool:
        """Replace the heartbeats that were sent; return whether the connection is still open."""
        try:
            for _ in range(_REFILL_HEARTBEATS):
                if not self._poll.poll(0):
                    break
                self._writer.sendall(self.message)
        except OSError:
            return False
        return True

    def close(self) -> None:
        self._writer.close()


class Standby:
    """The server's handle on its standby process. Raises OSError if that cannot start."""

    def __init__(self, stall_seconds_max: float) -> None:
        self._control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, contextlib.ExitStack() as files:
            program = files.enter_context(worker_program(_PROGRAM))
            self._process = subprocess.Popen(  # noqa: S603 -- our own program
                [sys.executable, "-I", "-S", program, str(os.getpid()), str(stall_seconds_max)],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env=system.minimal_environment(),
            )
            self._files = files.pop_all()  # the process has yet to read them
        self._control.setblocking(False)

    def pulse(self) -> None:
        """Report that the thread is on time. Raises OSError if the process has exited."""
        with contextlib.suppress(BlockingIOError):
            self._control.send(b".")

    def adopt(self, connection: socket.socket, message: bytes) -> Supply:
        """Hand over a connection on which `message` is to be repeated.

        The connection's descriptor is redirected to the supply. A TLS socket therefore keeps its
        session, and each write becomes one encrypted packet.
        """
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with ours, theirs:
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SUPPLY_BUFFER_BYTES)
            socket.send_fds(self._control, [b"+"], [connection.fileno(), theirs.fileno()])
            os.dup2(ours.fileno(), connection.fileno(), inheritable=False)
        return Supply(connection, message)

    def close(self) -> None:
        """Stop the process."""
        self._control.close()
        self._process.kill()
        self._process.wait()
        self._files.close()
