"""The process behind `psdb.mock`, which runs many replica sets of one member on one event loop.

A process for each would take 20 MB, and resetting a used one could miss a user or a setting. Each
deployment is therefore new, and is made cheap instead: its disk is in memory, and it has no port.

1. The host listens on one port. It writes `READY`, that port and a secret to stderr, and then
   closes stdout. Unlike a line in a pipe, both can be read by every fork of the test process.
2. A client puts a `Ticket` in the metadata of each handshake. The first one creates the deployment,
   so a client that is never used costs the host nothing.
3. An idle member still costs timers and memory, and pytest keeps the clients of finished tests.
   Beyond the most recently used ones, a member without connections stops. The next connection
   starts it again from its files.
4. A line on stdin names a deployment whose last client has been collected, which is removed.
5. The host exits when stdin closes, which is after the `atexit` handlers of the test process and of
   all its forks. It has no named files, so it needs no cleanup, and nobody waits for it.

Clients connect in load-balanced mode, in which a driver needs no monitoring thread or connection.
"""

from typing import Final, NamedTuple

ADDRESS: Final = "127.0.0.1"
READY: Final = "ready"
TICKET: Final = "psdbTicket"
"""The field of the client's metadata. The host removes it before a member sees the handshake."""


class Ticket(NamedTuple):
    """The description of a deployment.

    Attributes:
        secret: The host's secret, since other users of the machine can reach its port.
        name: Unique among the deployments of all forks.
        version: The version of MongoDB to behave as.
        scan_report: The file in which the member lists its collection scans, or "".
    """

    secret: str
    name: str
    version: str
    scan_report: str
