"""Protocol versions, which decide whether the servers of two releases can work together.

A server states the number of its protocol in the handshake, and refuses a peer whose number is
below `OLDEST_ACCEPTED`. Each side checks the other, so the newer of two releases decides. All other
code may therefore assume that a peer has every command and field of that protocol.

Testing for each feature would accept more peers, but every correction of a protocol would then
leave a fallback, which keeps the fault that was corrected. The promise is instead that a deployment
upgrades one server at a time from the previous release. From an older one, all servers are stopped
and then started on the new version, which reads the stored data of every release.

An external shard is no peer: it is reached with the handshake of a client.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.version import PSDB_VERSION


class Protocol(NamedTuple):
    """A protocol's number, and the first release that speaks it."""

    number: int
    release: str


CURRENT: Final = Protocol(3, "0.11.0")
OLDEST_ACCEPTED: Final = Protocol(2, "0.10.0")
"""The previous release's protocol."""
FIELD: Final = "psdbProtocol"
"""The field of `internalClient`, and of the reply to that `hello`, which has the number."""
STATEMENT: Final[Document] = {FIELD: CURRENT.number}
UPGRADE_PATH: Final = (
    "Stop all servers of the replica set or cluster, including its routers, and start them on the "
    "new version"
)


def check(statement: Document) -> None:
    """Raise IncompatibleServerVersion (188) unless an accepted protocol is stated."""
    number = statement.get(FIELD)
    if not isinstance(number, int) or number < OLDEST_ACCEPTED.number:
        raise MongoError(
            Code.INCOMPATIBLE_SERVER_VERSION,
            f"a server of an older version cannot work with one of version {PSDB_VERSION}, which "
            f"upgrades one server at a time only from {OLDEST_ACCEPTED.release}. {UPGRADE_PATH}",
        )
