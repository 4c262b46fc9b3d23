"""The states of a connection, and what is allowed in each.

Two things are known of it. **Who is at the other end** (`PeerKind`) decides what it may send, and only
ever rises:

| peer | since | largest message | commands between servers |
|---|---|---|---|
| `UNKNOWN` | it connected | 64 KiB | no |
| `CLIENT` | it greeted, or sent a small command | 48 MB | no |
| `SERVER` | it showed that it is one (`psdb_wire.handshake`) | 48 MB and what a router adds | yes |

**What it is doing** (`Phase`) decides what happens with what comes. Back-pressure is beside this:
in any phase the socket may be left unread while too much is queued, and no message is started while
the client does not take its replies.

| phase | | bytes that come | starts |
|---|---|---|---|
| `IDLE` | nothing is in work | are taken | any message |
| `ANSWERING` | a message is | wait in the queue | nothing |
| `STREAMING` | an exhaust reply is | wait in the queue | nothing |
| `DRAINING` | a write without reply is, and the client has closed its side | none come | nothing |
| `DRAINED` | that has ended | none come | writes without reply; without one it closes |
| `FINISHING` | the last message is in work: the server stops | are dropped | nothing |
| `CLOSING` | it closes when what was written is sent | are dropped | nothing |
| `CLOSED` | it is gone | none come | nothing |
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Final

from psdb_base.limits import (
    MESSAGE_BYTES_MAX,
    MESSAGE_INTERNAL_BYTES_MAX,
    PRE_HELLO_MESSAGE_BYTES_MAX,
)


class PeerKind(enum.IntEnum):
    """Who is at the other end."""

    UNKNOWN = 0
    CLIENT = 1
    SERVER = 2


MESSAGE_BYTES: Final = {
    PeerKind.UNKNOWN: PRE_HELLO_MESSAGE_BYTES_MAX,
    PeerKind.CLIENT: MESSAGE_BYTES_MAX,
    PeerKind.SERVER: MESSAGE_INTERNAL_BYTES_MAX,
}
"""The largest message that each may send."""

START: Final = "start"
"""A message is in work that was not answered at once."""
STREAM: Final = "stream"
"""It is answered by several replies."""
DONE: Final = "done"
"""It has been answered."""
LEAVE: Final = "leave"
"""The client has closed its side after a write without reply."""
FINISH: Final = "finish"
"""The server stops."""
CLOSE: Final = "close"
"""This side closes."""
LOSE: Final = "lose"
"""The connection is gone, whoever closed it."""


@dataclass(eq=False, slots=True)
class Phase:
    """What a connection is doing.

    Attributes:
        name: For people.
        takes: Bytes that come are taken.
        starts: A message may be started.
        after: The phase that each event leads to; others cannot happen.

    """

    name: str
    takes: bool = False
    starts: bool = False
    after: dict[str, Phase] = field(default_factory=dict, repr=False)


IDLE: Final = Phase("idle", takes=True, starts=True)
ANSWERING: Final = Phase("answering", takes=True)
STREAMING: Final = Phase("streaming", takes=True)
DRAINING: Final = Phase("draining", takes=True)
DRAINED: Final = Phase("drained", takes=True, starts=True)
FINISHING: Final = Phase("finishing")
CLOSING: Final = Phase("closing")
CLOSED: Final = Phase("closed")
PHASES: Final = (IDLE, ANSWERING, STREAMING, DRAINING, DRAINED, FINISHING, CLOSING, CLOSED)

IDLE.after |= {START: ANSWERING, FINISH: CLOSING}
ANSWERING.after |= {STREAM: STREAMING, DONE: IDLE, LEAVE: DRAINING, FINISH: FINISHING}
STREAMING.after |= {DONE: IDLE, FINISH: FINISHING}
DRAINING.after |= {STREAM: CLOSING, DONE: DRAINED, FINISH: FINISHING}
DRAINED.after |= {START: DRAINING, FINISH: CLOSING}
FINISHING.after |= {STREAM: FINISHING, DONE: CLOSING, FINISH: FINISHING}
# A handler may close its connection, or lose it, and go on.
CLOSING.after |= dict.fromkeys((START, STREAM, DONE, FINISH), CLOSING)
CLOSED.after |= dict.fromkeys((START, STREAM, DONE, FINISH, CLOSE), CLOSED)
for _phase in PHASES:
    _phase.after.setdefault(CLOSE, CLOSING)
    _phase.after[LOSE] = CLOSED
