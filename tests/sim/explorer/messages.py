"""A simulated network that numbers its messages, and can hold one of them.

Only one activity runs until the hold, so every message except the periodic ones belongs to it.
Requests and replies both count, because a server acts between a reply and its next request.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from psdb_base.encoding.bson_codec import decode
from psdb_wire.frames import FrameReader, parse
from sim.network import Conditions, Fabric, Pipe

PERIODIC = ("hello", "ping", "_replSet", "_configsvrReportRouter", "_configsvrGetTimeKey")
BYSTANDER = "bystander"
"""The name of a client, and the field that it writes. Its messages are not counted."""
CLIENTS = "client", "operator"
LOG_ENTRY = "log entry"


@dataclass
class Message:
    pipe: TappedPipe
    command: str
    is_reply: bool
    number: int

    @property
    def replies(self):
        """The direction of the connection that carries replies."""
        return self.pipe if self.is_reply else self.pipe.target.out

    @property
    def caller(self):
        return self.replies.target.name[0]

    @property
    def callee(self):
        return self.replies.source.name[0]

    def __str__(self):
        return f"{self.caller} {'<-' if self.is_reply else '->'} {self.callee} {self.command}"


class TappedPipe(Pipe):
    """One direction of a connection, which reports each message before it is delivered."""

    def __init__(self, fabric, source, target, *, is_reply):
        super().__init__(fabric, source, target)
        self.is_held = self.loses_next = False
        self.command = None
        self._is_reply = is_reply
        self._reader = FrameReader()

    def push(self, data):
        for raw in self._reader.feed(bytes(data)):
            if not self._is_reply:
                self.command = self._command_of(raw)
            if command := self.target.out.command if self._is_reply else self.command:
                self.fabric.observe(
                    Message(self, command, self._is_reply, len(self.fabric.messages)), raw
                )
        super().push(data)

    def _command_of(self, raw):
        body = bytes(parse(raw).body)
        name = body[5 : body.index(0, 5)].decode()
        if name == "_replSetRaft" and self.fabric.counts_log_entries:
            machine = self.target.name[0]
            is_shard_secondary = machine.startswith("shard") and machine.endswith("-1")
            return LOG_ENTRY if is_shard_secondary and decode(body).get("e") else None
        is_bystander = name == "update" and BYSTANDER.encode() in raw and b"$mul" in raw
        return None if is_bystander or name.startswith(PERIODIC) else name

    def _arrive(self):
        if self.is_held:
            self._due = False
        elif self.loses_next:
            self.fabric._break(self.source)
        else:
            super()._arrive()


class TappedFabric(Fabric):
    """The network of the explorer.

    Attributes:
        messages: Those since `hold_at`.
        sent: Set by every message.
        counts_log_entries: Whether the replication of a shard's log entry counts as a message.
        is_traced: Whether messages are printed.
    """

    def __init__(self, loop):
        super().__init__(loop, 1, Conditions(delay_seconds=0.0002, split=0.0, silent=0.0))
        self.messages = []
        self.last_sent = 0.0
        self.sent = asyncio.Event()
        self.counts_log_entries = self.is_traced = False
        self._wanted = self._reached = None
        self._stopped = []

    def join(self, near, far):
        one, other = super().join(near, far)
        one.out = TappedPipe(self, one, other, is_reply=False)
        other.out = TappedPipe(self, other, one, is_reply=True)
        return one, other

    def hold_at(self, number):
        """Return a future of the message with that number from now, which waits for `release`."""
        self.messages, self._wanted, self._reached = [], number, self.loop.create_future()
        return self._reached

    def release(self):
        self.trace("released")
        self._wanted = None
        while self._stopped:
            pipe = self._stopped.pop()
            pipe.is_held = False
            pipe.wake()

    def observe(self, message, raw):
        if self.is_traced:
            self.trace(f"{message} {'' if message.command == LOG_ENTRY else _text_of(raw)}")
        if message.is_reply and message.caller in CLIENTS:
            return  # the same moment as the client's next request
        if message.number == self._wanted:
            self.trace("held")
            self._stopped = self._pipes_that_hold(message)
            for pipe in self._stopped:
                pipe.is_held = True
            self._reached.set_result(message)
        self.messages.append(message)
        self.last_sent = self.loop.time()
        self.sent.set()

    def trace(self, text):
        if self.is_traced:
            print(f"{self.loop.time():.4f} {text}", flush=True)

    def _pipes_that_hold(self, message):
        if message.command != LOG_ENTRY:
            return [message.pipe]
        # The secondaries receive the entry and apply its predecessor, but cannot acknowledge it.
        primary = message.caller
        return [
            end.out
            for end in self._ends.values()
            if end.peer.name[0] == primary and set_of(end.name[0]) == set_of(primary)
        ]


def set_of(machine):
    """Return the name of a machine's replica set."""
    return machine.partition("-")[0]


def _text_of(raw):
    body = decode(bytes(parse(raw).body))
    return {name: value for name, value in body.items() if name not in ("$clusterTime", "lsid")}
