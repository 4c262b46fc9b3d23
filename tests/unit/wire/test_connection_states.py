"""The connection state machine: its transition table, and that connections always follow it."""

from __future__ import annotations

import asyncio
import random
import re
from types import SimpleNamespace
from typing import Any

import bson
import pytest

from psdb_wire import states
from psdb_wire.connection import Connection
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.server import Server, ServerConnection
from psdb_wire.states import CLOSE, CLOSED, CLOSING, DISCONNECT, PHASES, WAITING, PeerKind
from support.logs import ListLog

EMPTY = bson.encode({})


def test_the_table_is_described() -> None:
    """The table in the docstring has the same rows and contents as the table in the code."""
    row = re.compile(r"^\| `([A-Z]+)` \| ([^|]*) \| ([^|]*) \| ([^|]*) \|$", re.MULTILINE)
    rows = row.findall(states.__doc__)
    assert [name for name, *_ in rows] == [*PeerKind.__members__, *(p.name.upper() for p in PHASES)]
    for (_name, _meaning, incoming, may_start), phase in zip(rows[3:], PHASES, strict=True):
        assert phase.starts_messages == (may_start != "nothing")
        if incoming != "none":
            assert phase.accepts_data == (incoming != "dropped")


def test_each_phase_can_be_reached_and_left() -> None:
    reached = {WAITING.name}
    for _ in PHASES:
        reached |= {
            after.name
            for phase in PHASES
            if phase.name in reached
            for after in phase.after.values()
        }
    assert reached == {phase.name for phase in PHASES}
    for phase in PHASES:
        assert phase.after[DISCONNECT] is CLOSED
        assert phase.after[CLOSE] is (CLOSED if phase is CLOSED else CLOSING)


def test_a_peer_identified_as_a_server_stays_a_server() -> None:
    connection = Connection(1)
    for kind in (PeerKind.CLIENT, PeerKind.SERVER, PeerKind.CLIENT):
        connection.set_peer_kind(kind)
    assert connection.kind is PeerKind.SERVER


class Handler:
    """Replies now, later, repeatedly, never, or by closing, as the message number selects."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.gates: list[asyncio.Event] = []
        self.seen: set[str] = set()

    def __call__(self, connection: ServerConnection, message: Any) -> Any:
        self.seen.add(connection._phase.name)
        reply = build_op_msg(0, message.request_id, EMPTY)
        way = message.request_id % 5
        if way == 0:
            return reply
        if way == 1:
            connection.close()
            return self.later(reply)
        return self.stream(reply) if way == 2 else self.later(reply, streams=way == 3)

    async def wait(self) -> None:
        gate = asyncio.Event()
        self.gates.append(gate)
        await gate.wait()

    async def later(self, reply: bytes, *, streams: bool = False) -> Any:
        await self.wait()
        return self.stream(reply) if streams else reply

    async def stream(self, reply: bytes) -> Any:
        for _ in range(self.rng.randrange(4)):
            yield reply
            await self.wait()

    def open(self) -> None:
        """Resume one of the waiting handlers."""
        if self.gates:
            self.gates.pop(self.rng.randrange(len(self.gates))).set()


class Life:
    """One connection and a seeded random sequence of events on it."""

    def __init__(self, seed: int, server: Server, handler: Handler, attach: Any) -> None:
        self.rng = random.Random(seed)
        self.handler = handler
        self.connection, self.transport = attach(server, high_water=60)
        self.seen: set[str] = set()
        self.left = False

    async def run(self) -> None:
        """Live, and end as the server does."""
        for number in range(60):
            await self.happen(number)
            self.seen.add(self.connection._phase.name)
        self.connection.finish()
        while not self.connection.closed:
            self.handler.open()
            if not self.transport.closing:
                self.transport.take()
            await asyncio.sleep(0)

    async def happen(self, number: int) -> None:
        """Let one thing happen that may happen now."""
        there = not self.transport.closing
        event = self.rng.choices(
            ("message", "open", "take", "turn", "leave", "finish", "lose"),
            (8, 8, 3, 3, 0.5, 0.2, 0.2),
        )[0]
        if event == "message" and there and not self.left:
            flags = self.rng.choice((0, MORE_TO_COME))
            self.connection.data_received(build_op_msg(number, 0, EMPTY, flags=flags))
        elif event == "open":
            self.handler.open()
        elif event == "take" and there:
            self.transport.take()
        elif event == "leave" and there and not self.left:
            self.left = True
            if not self.connection.eof_received():
                self.lose()
        elif event == "finish" and there:
            self.connection.finish()
        elif event == "lose" and there:
            self.lose()
        else:
            await asyncio.sleep(0)

    def lose(self) -> None:
        """End the connection as the loop does when it notices the other side's end."""
        self.transport.closing = True
        self.connection.connection_lost(None)


@pytest.mark.long
def test_every_transition_is_in_the_table(world: Any, attach: Any, log: ListLog) -> None:
    seen: set[str] = set()

    async def live(seed: int) -> None:
        handler = Handler(random.Random(seed))
        server = Server(
            world, handler, rate_limiter=SimpleNamespace(reserve=lambda: seed % 2 * 1e-6)
        )
        life = Life(seed, server, handler, attach)
        async with asyncio.timeout(10):
            await life.run()
        assert server.current == 0, seed
        assert not [line for line in log.lines if line[0] == "E"], seed
        seen.update(life.seen, handler.seen)

    for seed in range(200):
        asyncio.run(live(seed))
    assert seen == {phase.name for phase in PHASES}
