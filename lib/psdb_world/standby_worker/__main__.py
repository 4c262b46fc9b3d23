"""The standby sender: forwards a server's prepared heartbeats while its liveness thread is late.

Standard input is a packet socket. The thread sends one packet per round. A packet may carry two
descriptors: an established connection to a peer, and a packet socket that supplies heartbeats for
it, already encrypted if need be. Closing the supply ends the connection, and the reverse.

Heartbeats are forwarded only while the server consumes CPU time, so a suspended server stays
silent, and only up to a limit on that time. The process exits when the server does.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
from typing import Final

_LATE_MS: Final = 150
_PACKET_BYTES: Final = 65536


def _cpu_seconds(pid: int) -> float:
    """Return the user and system time of a process; see proc_pid_stat(5)."""
    with open(f"/proc/{pid}/stat", "rb") as file:  # noqa: PTH123 -- pathlib is slow to import
        fields = file.read().rpartition(b")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class _Relays:
    """The supplies of heartbeats, and the connection that each one feeds."""

    def __init__(self) -> None:
        self._connections: dict[socket.socket, socket.socket] = {}

    def add(self, connection: int, supply: int) -> None:
        self._connections[socket.socket(fileno=supply)] = socket.socket(fileno=connection)

    def drop_closed(self) -> None:
        """Drop the relays that the server or the peer has closed."""
        for supply, connection in list(self._connections.items()):
            poll = select.poll()
            poll.register(supply, select.POLLRDHUP)
            poll.register(connection, select.POLLIN | select.POLLRDHUP)
            if poll.poll(0):  # heartbeats get no replies, so any input means rejection
                self._drop(supply)

    def forward(self) -> None:
        """Send one heartbeat on each connection whose supply is not exhausted."""
        for supply, connection in list(self._connections.items()):
            try:
                packet = supply.recv(_PACKET_BYTES, socket.MSG_DONTWAIT)
            except BlockingIOError:
                continue
            with contextlib.suppress(OSError):
                if connection.send(packet, socket.MSG_DONTWAIT) == len(packet):
                    continue
            self._drop(supply)

    def _drop(self, supply: socket.socket) -> None:
        self._connections.pop(supply).close()
        supply.close()


def main(server: int, stall_seconds_max: float) -> None:
    # A terminal signals the whole process group, and the server may still be shutting down.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    control, relays = socket.socket(fileno=sys.stdin.fileno()), _Relays()
    poll = select.poll()
    poll.register(control, select.POLLIN)
    samples: list[float] = []  # the server's CPU time, since the thread's last packet
    while os.getppid() == server:
        is_late = not poll.poll(_LATE_MS)
        relays.drop_closed()
        if is_late:
            used = _cpu_seconds(server)
            if samples and samples[-1] < used <= samples[0] + stall_seconds_max:
                relays.forward()
            samples[1:] = [used]
            continue
        packet, descriptors, _, _ = socket.recv_fds(control, 1, 2)
        if not packet:
            return
        samples.clear()
        if descriptors:
            relays.add(*descriptors)


if __name__ == "__main__":
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the server has exited
        main(int(sys.argv[1]), float(sys.argv[2]))
