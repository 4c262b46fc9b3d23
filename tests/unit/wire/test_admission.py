"""Admission control at the connection: turns, exemptions, and clients that stall."""

from __future__ import annotations

import asyncio
import random

import bson
import pytest

from psdb_server.dispatch.classification import classify
from psdb_wire.admission import AdmissionControl
from psdb_wire.compression import compress
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.server import Server
from psdb_wire.states import PeerKind
from sim.loop import SimLoop, run
from unit.wire.test_server_connection import Gated, answer, ids

BUDGET = 1_000_000
PIECE = 50_000


def message(number, name="insert", size=400_000, flags=0, **fields):
    documents = [("documents", [bson.encode({"text": "x" * size})])]
    return build_op_msg(
        number, 0, bson.encode({name: "c", **fields}), flags=flags, sequences=documents
    )


class Rig:
    """A server with a budget for two large requests, whose clients send only while it reads."""

    def __init__(self, world, attach, handler):
        self.server = Server(world, handler, admission=AdmissionControl(BUDGET, classify))
        self.status = self.server.admission.statistics
        self.received = 0
        self._attach, self._tasks = attach, []

    async def connect(self, data, kind=PeerKind.CLIENT, *, closes=False):
        connection, transport = self._attach(self.server, 1000)
        connection.set_peer_kind(kind)
        connection.compressors = ["zlib"]
        self.send(transport, data, closes=closes)
        await asyncio.sleep(0.01)
        return transport

    def send(self, transport, data, *, closes=False):
        async def feed():
            for at in range(0, len(data) + PIECE, PIECE):
                while not transport.reading:
                    await asyncio.sleep(0.05)
                if piece := data[at : at + PIECE]:
                    self.received += len(piece)
                    transport.protocol.data_received(piece)
            if closes and not transport.protocol.eof_received():
                transport.close()

        self._tasks.append(asyncio.ensure_future(feed()))


@pytest.fixture
def play(world, attach):
    def start(script, handler):
        async def main():
            await script(Rig(world, attach, handler))

        run(SimLoop(1), main())

    return start


def test_requests_wait_unread_and_start_in_order(play):
    async def script(rig):
        for number in range(10):
            await rig.connect(message(number, size=3 * BUDGET if number == 4 else 400_000))
        assert (handler.started, rig.status()["queueLength"]) == ([0, 1], 8)
        assert rig.received < 2 * 401_000 + 8 * 2 * PIECE
        for number in range(10):
            handler.open(number)
            await asyncio.sleep(0.1)
        assert handler.started == list(range(10))
        assert rig.status()["requestBytes"] == 0

    play(script, handler := Gated())


def test_blocked_writes_hold_up_only_large_writes(play):
    async def script(rig):
        for number in range(3):
            await rig.connect(message(number))
        await rig.connect(compress(message(3), "zlib"))
        await rig.connect(message(4, "_replSetRaft"))
        await rig.connect(message(10, "_replSetRaft"), PeerKind.SERVER)
        await rig.connect(message(11, autocommit=False))
        await rig.connect(message(12, "find"))
        for number, name in enumerate(("hello", "killOp", "commitTransaction"), 13):
            await rig.connect(message(number, name, 0))
        assert handler.started == [0, 1, *range(10, 16)]

    play(script, handler := Gated())


def embedded(number, size, flags=0, **fields):
    """Return a message as the Node.js driver builds it: the options follow the documents."""
    body = {"insert": "c", "documents": [{"text": "x" * size}], **fields}
    return build_op_msg(number, 0, bson.encode(body), flags=flags)


def compressed(number, size, **fields):
    return compress(message(number, size=size, **fields), "zlib")


@pytest.mark.parametrize("build", [embedded, compressed])
def test_options_that_the_start_of_a_message_hides_take_effect(play, build):
    async def script(rig):
        for number in range(8):
            await rig.connect(build(number, 400_000))
        await rig.connect(build(8, 200_000, autocommit=False))
        await rig.connect(build(9, 150_000, maxTimeMS=500))
        await asyncio.sleep(2)
        assert handler.started == [0, 1, 8, 9]
        assert rig.status()["parkedBytes"] < BUDGET
        for number in (8, 9, *range(8)):
            handler.open(number)
            await asyncio.sleep(0.1)
        assert handler.started[4:] == list(range(2, 8))
        assert rig.status()["parkedBytes"] == rig.status()["requestBytes"] == 0

    play(script, handler := Gated())


def test_a_stalled_sender_loses_its_turn_and_may_continue(play):
    async def script(rig):
        stalled = [await rig.connect(message(1)[:150_000]) for _ in range(4)]
        other = await rig.connect(message(2))
        await asyncio.sleep(2)
        assert ids(other) == [2]
        for transport in stalled:
            rig.send(transport, message(1)[150_000:])
        await asyncio.sleep(1)
        assert [ids(transport) for transport in stalled] == [[1]] * 4
        assert rig.status()["parkedBytes"] == 0

    play(script, lambda _, request: answer(request))


def test_unread_replies_are_bounded(play):
    async def script(rig):
        stalled = [await rig.connect(message(1, "find", 0)) for _ in range(8)]
        assert sum(bool(transport.written) for transport in stalled) == 3
        assert ids(await rig.connect(message(2, "hello", 0))) == [2]
        other = await rig.connect(message(2, "find", 0))
        await asyncio.sleep(30)
        assert ids(other) == [2]
        assert rig.status()["replyBytes"] + rig.status()["parkedBytes"] < 2 * BUDGET
        stalled[0].take()
        assert ids(stalled[0]) == [1]

    large = build_op_msg(0, 1, bson.encode({"text": "x" * 400_000}))
    play(script, lambda _, request: large if request.request_id == 1 else answer(request))


@pytest.mark.parametrize("seed", range(4))
def test_unacknowledged_writes_all_run_in_order(play, seed):
    rng, done = random.Random(seed), []

    async def handler(_, request):
        await asyncio.sleep(rng.random())
        done.append(request.request_id)

    async def script(rig):
        for client in range(6):
            sizes = enumerate(rng.choices([10, 60_000, 70_000, 400_000], k=8), 10 * client)
            build = embedded if client % 2 else message
            sent = [build(number, size=size, flags=MORE_TO_COME) for number, size in sizes]
            sent = [compress(one, "zlib") if rng.random() < 0.3 else one for one in sent]
            await rig.connect(b"".join(sent), closes=True)
        await asyncio.sleep(60)
        assert sorted(done, key=lambda n: n // 10) == [n for n in range(60) if n % 10 < 8]
        assert rig.status()["requestBytes"] == rig.server.current == 0

    play(script, handler)
