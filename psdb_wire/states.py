"""The state machines of a server connection: the peer's kind and the connection's phase.

`PeerKind` determines what the peer may send. It is never downgraded:

| kind | after | maximum message size | internal commands |
|---|---|---|---|
| `UNKNOWN` | connecting | 64 KiB | no |
| `CLIENT` | a `hello` or another small command | 48 MB | no |
| `SERVER` | internal authentication (`psdb_wire.handshake`) | 48 MB plus router metadata | yes |

`Phase` determines what happens to incoming data. Backpressure is independent of it: in any phase,
reading pauses while the queue is full, and no message starts while the client is not reading its
replies.

| phase | meaning | incoming data | may start |
|---|---|---|---|
| `WAITING` | the limit on the rate of new connections delays it | queued | nothing |
| `IDLE` | no message is running | accepted | any message |
| `ANSWERING` | a message is running | queued | nothing |
| `STREAMING` | an exhaust stream is running | queued | nothing |
| `DRAINING` | a message is running after the client has left | none | nothing |
| `DRAINED` | the client has left | none | messages that outlive it; otherwise it closes |
| `FINISHING` | the last message is running during shutdown | dropped | nothing |
| `CLOSING` | buffered replies are being flushed | dropped | nothing |
| `CLOSED` | the connection is closed | none | nothing |
"""

from __future__ import annotations

import enum
from typing import Final

from msgspec import Struct, field

from psdb_base.limits import (
    MESSAGE_BYTES_MAX,
    MESSAGE_INTERNAL_BYTES_MAX,
    PRE_HELLO_MESSAGE_BYTES_MAX,
)


class PeerKind(enum.IntEnum):
    """The kind of peer at the other end of a connection."""

    UNKNOWN = 0
    CLIENT = 1
    SERVER = 2


MESSAGE_BYTES: Final = {
    PeerKind.UNKNOWN: PRE_HELLO_MESSAGE_BYTES_MAX,
    PeerKind.CLIENT: MESSAGE_BYTES_MAX,
    PeerKind.SERVER: MESSAGE_INTERNAL_BYTES_MAX,
}
"""The maximum message size for each kind of peer."""

START: Final = "start"
"""Event: a message started and did not complete synchronously."""
STREAM: Final = "stream"
"""Event: the handler returned an exhaust stream."""
DONE: Final = "done"
"""Event: the message was answered, or the delay of a new connection has passed."""
CLIENT_EOF: Final = "client_eof"
"""Event: the client has left, and some of its messages must still finish."""
FINISH: Final = "finish"
"""Event: the server is shutting down."""
CLOSE: Final = "close"
"""Event: this side closes the connection."""
DISCONNECT: Final = "disconnect"
"""Event: the socket is closed, and no message remains to be finished."""


class Phase(Struct, eq=False):
    """A state of a connection's lifecycle.

    Attributes:
        accepts_data: Whether incoming data is accepted.
        starts_messages: Whether a message may be started.
        after: The next phase for each possible event.
    """

    name: str
    accepts_data: bool = False
    starts_messages: bool = False
    after: dict[str, Phase] = field(default_factory=dict)

    def __repr__(self) -> str:
        return f"Phase({self.name!r})"


WAITING: Final = Phase("waiting", accepts_data=True)
IDLE: Final = Phase("idle", accepts_data=True, starts_messages=True)
ANSWERING: Final = Phase("answering", accepts_data=True)
STREAMING: Final = Phase("streaming", accepts_data=True)
DRAINING: Final = Phase("draining", accepts_data=True)
DRAINED: Final = Phase("drained", accepts_data=True, starts_messages=True)
FINISHING: Final = Phase("finishing")
CLOSING: Final = Phase("closing")
CLOSED: Final = Phase("closed")
PHASES: Final = (WAITING, IDLE, ANSWERING, STREAMING, DRAINING, DRAINED, FINISHING, CLOSING, CLOSED)

WAITING.after |= {DONE: IDLE, CLIENT_EOF: DRAINING, FINISH: CLOSING}
IDLE.after |= {START: ANSWERING, CLIENT_EOF: DRAINED, FINISH: CLOSING}
ANSWERING.after |= {STREAM: STREAMING, DONE: IDLE, CLIENT_EOF: DRAINING, FINISH: FINISHING}
STREAMING.after |= {DONE: IDLE, FINISH: FINISHING}
DRAINING.after |= {STREAM: CLOSING, DONE: DRAINED, CLIENT_EOF: DRAINING, FINISH: FINISHING}
DRAINED.after |= {START: DRAINING, CLIENT_EOF: DRAINED, FINISH: CLOSING}
FINISHING.after |= {STREAM: FINISHING, DONE: CLOSING, CLIENT_EOF: FINISHING, FINISH: FINISHING}
# A handler may keep running after its connection is closed or lost.
CLOSING.after |= dict.fromkeys((START, STREAM, DONE, FINISH), CLOSING)
CLOSED.after |= dict.fromkeys((START, STREAM, DONE, FINISH, CLOSE), CLOSED)
for _phase in PHASES:
    _phase.after.setdefault(CLOSE, CLOSING)
    _phase.after[DISCONNECT] = CLOSED
