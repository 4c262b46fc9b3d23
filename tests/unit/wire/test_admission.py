"""Admission control at the connection: flows, the spool, exemptions, and clients that stall."""

from __future__ import annotations

import asyncio
import random

import bson
import pytest

from psdb_server.node import Node
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_wire.admission import AdmissionControl
from psdb_wire.budget import Budget, Flow
from psdb_wire.compression import compress, decompress
from psdb_wire.connection import Connection
from psdb_wire.frames import MORE_TO_COME, FrameReader, build_op_msg, parse
from psdb_wire.server import Server
from psdb_wire.states import PeerKind
from sim.loop import SimLoop, run
from sim.network import Fabric
from sim.world import SimMachine
from support.gated_handlers import Gated, answer, ids

BUDGET = 4_000_000
SPOOL = 1_000_000
PIECE = 50_000


def message(number, name="insert", size=400_000, flags=0, on="c", **fields):
    documents = [("documents", [bson.encode({"text": "x" * size})])]
    return build_op_msg(
        number, 0, bson.encode({name: on, **fields}), flags=flags, sequences=documents
    )


class Rig:
    """A server with a budget for two like requests. Its clients send only while it reads."""

    def __init__(self, world, attach, handler):
        self.node, self.disk = Node(world, MEMBER_COMMANDS, {}), world.disk
        admission = AdmissionControl(
            self.disk, BUDGET, self.node.queued_requests, spool_bytes=SPOOL
        )
        self.server = Server(world, handler, admission=admission)
        self.status = self.server.admission.statistics
        self.received = 0
        self._attach, self._tasks = attach, []

    async def connect(self, data, kind=PeerKind.CLIENT, *, closes=False):
        connection, transport = self._attach(self.server, 1000)
        connection.set_peer_kind(kind)
        connection.compressors = ["zlib"]
        self.send(transport, data, closes=closes)
        await asyncio.sleep(0.2)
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
def play(attach):
    def start(script, handler):
        async def main():
            await script(Rig(SimMachine(loop, Fabric(loop, 1), "a", 1).world(), attach, handler))

        run(loop := SimLoop(1), main())

    return start


def holds_nothing(rig):
    names = "requestBytes", "replyBytes", "parkedBytes", "temporaryFileBytes", "queueLength"
    return not any(map(rig.status().get, names)) and not rig.server.admission.arriving.held


@pytest.mark.parametrize("disk_bytes", [None, 0])
def test_like_requests_wait_outside_memory_and_start_in_order(play, disk_bytes):
    async def script(rig):
        rig.disk.capacity_bytes = disk_bytes
        for number in range(10):
            await rig.connect(message(number))
        assert (handler.started, rig.status()["queueLength"]) == ([0, 1], 8)
        assert rig.status()["parkedBytes"] <= SPOOL + (disk_bytes == 0) * 8 * 2 * PIECE
        assert (rig.status()["temporaryFileBytes"] > 0) == (disk_bytes is None)
        for number in range(10):
            handler.open(number)
            await asyncio.sleep(0.2)
        assert handler.started == list(range(10))
        assert holds_nothing(rig)

    play(script, handler := Gated())


def test_blocked_writes_hold_up_only_their_own_flow(play):
    async def script(rig):
        for number in range(3):
            await rig.connect(message(number))
        await rig.connect(compress(message(3), "zlib"))
        await rig.connect(message(10, "_replSetRaft"), PeerKind.SERVER)
        await rig.connect(message(11, autocommit=False))
        await rig.connect(message(12, "find"))
        await rig.connect(message(13, on="other"))
        await rig.connect(message(14, size=100_000))
        await rig.connect(message(15, size=2 * BUDGET))
        for number, name in enumerate(("hello", "killOp", "commitTransaction"), 16):
            await rig.connect(message(number, name, 0))
        await rig.connect(message(4, "_replSetRaft"))
        await asyncio.sleep(2)
        assert sorted(handler.started) == [0, 1, *range(10, 19)]

    play(script, handler := Gated())


@pytest.mark.parametrize("seed", range(5))
def test_a_budget_is_bounded_and_grants_every_ticket(seed):
    async def main():
        rng, budget, tickets = random.Random(seed), Budget(1000), []
        for _ in range(500):
            size = 1 + int(1000 * rng.random() ** 4)
            tickets.append(budget.request(Flow.of("writes", size, rng.choice("abc")), size))
            if rng.random() < 0.8:
                tickets.pop(rng.randrange(len(tickets))).release()
            assert sum(budget.held.values()) <= 1000 + 500 + 256 + 64 + 16 + 4
        while tickets:
            tickets.remove(first := next(one for one in tickets if one.granted.done()))
            first.release()
        assert budget.held == budget.queues == {}

    asyncio.run(main())


def test_each_domain_adds_one_overdraft():
    async def main():
        def is_granted(*domains, size=200):
            return budget.request(Flow.of("writes", 200, domains=domains), size).granted.done()

        budget = Budget(1000)
        assert sum(is_granted("silent", f"db{number}") for number in range(20)) == 4 + 2
        assert not is_granted("healthy", "large", size=251)
        assert [is_granted(shard, "db") for shard in ("healthy", "third")] == [True, False]

    asyncio.run(main())


@pytest.mark.parametrize("seed", range(3))
def test_any_damaged_start_of_a_message_has_a_summary(play, seed):
    async def script(rig):
        rng, policy = random.Random(seed), rig.node.queued_requests
        policy._expected_shard = lambda _, selector: str(selector())
        for _ in range(400):
            data = bytearray(rng.choice([message, embedded])(1, size=10))
            data[rng.randrange(20, len(data))] = rng.choice([0, 1, 5, rng.randrange(256)])
            assert policy.summarize(Connection(1), bytes(data[: rng.randrange(30, 200)]))

    play(script, Gated())


def test_a_stream_of_small_tickets_does_not_starve_a_large_one():
    async def main():
        budget = Budget(1000)
        small = [budget.request(Flow.of("writes", 100), 100) for _ in range(20)]
        large = [budget.request(Flow.of("writes", 900, name), 900) for name in "aab"]
        for ticket in large:
            small.pop(0).release()
            assert ticket.granted.done()
            ticket.release()

    asyncio.run(main())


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
        await rig.connect(build(8, 400_000, autocommit=False))
        late = await rig.connect(build(9, 400_000, maxTimeMS=500))
        await asyncio.sleep(2)
        assert handler.started == [0, 1, 8]
        raw = bytes(late.written)
        reply = parse(decompress(raw, ["zlib"])[0] if build is compressed else raw)
        assert (reply.response_to, bson.decode(reply.body)["code"]) == (9, 50)
        for number in range(9):
            handler.open(number)
            await asyncio.sleep(0.1)
        assert handler.started[3:] == list(range(2, 8))
        assert holds_nothing(rig)

    play(script, handler := Gated())


@pytest.mark.parametrize("disk_bytes", [None, 0])
def test_a_killed_request_is_answered_and_its_connection_continues(play, disk_bytes):
    async def script(rig):
        rig.disk.capacity_bytes = disk_bytes
        for number in range(4):
            await rig.connect(message(number))
        killed = await rig.connect(embedded(4, 400_000) + message(5, "hello", 0))
        await asyncio.sleep(1)
        *_, op = rig.node.operations.running.values()
        assert (op.name, op.ns) == ("insert", "c")
        rig.node.operations.kill(op.opid)
        await asyncio.sleep(1)
        assert bson.decode(killed.replies()[0].body)["code"] == 11601
        assert handler.started == [0, 1, 5]

    play(script, handler := Gated())


def test_stalled_senders_delay_no_request_and_may_continue(play):
    async def script(rig):
        stalled = [await rig.connect(message(1)[:150_000]) for _ in range(20)]
        other = await rig.connect(message(2))
        await asyncio.sleep(0.1)
        assert ids(other) == [2]
        await asyncio.sleep(60)
        for transport in stalled:
            rig.send(transport, message(1)[150_000:])
        await asyncio.sleep(1)
        assert [ids(transport) for transport in stalled] == [[1]] * 20
        assert holds_nothing(rig)

    play(script, lambda _, request: answer(request))


def test_without_a_disk_a_stalled_sender_gives_way(play):
    async def script(rig):
        rig.disk.capacity_bytes = 0
        stalled, other = await rig.connect(message(1)[:150_000]), await rig.connect(message(2))
        await asyncio.sleep(11)
        assert (stalled.closing, ids(other)) == (True, [2])

    play(script, lambda _, request: answer(request))


@pytest.mark.parametrize(("disk_bytes", "closed"), [(None, 0), (0, 5)])
def test_unread_replies_are_bounded_and_delay_no_query(play, disk_bytes, closed):
    async def script(rig):
        rig.disk.capacity_bytes = disk_bytes
        stalled = [await rig.connect(message(1, "find", 0)) for _ in range(16)]
        assert ids(await rig.connect(message(2, "find", 0))) == [2]
        assert rig.status()["parkedBytes"] <= (2 * (SPOOL + BUDGET) if closed else SPOOL)
        assert rig.status()["stalledConnectionsClosed"] == closed
        for transport in stalled[closed:]:
            for _ in range(4):
                transport.take()
            assert transport.written == large
        assert holds_nothing(rig)

    large = build_op_msg(0, 1, bson.encode({"data": random.Random(1).randbytes(900_000)}))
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


@pytest.mark.parametrize("name", ["zlib", "zstd"])
@pytest.mark.parametrize("form", ["immediate", "awaited", "stream", "no disk"])
def test_the_compression_of_large_replies_delays_no_query(play, attach, name, form):
    async def stream():
        yield large

    def handler(_, request):
        if request.request_id != 1:
            return answer(request)
        return (
            stream()
            if form == "stream"
            else asyncio.sleep(0, large)
            if form == "awaited"
            else large
        )

    async def script(rig):
        rig.disk.capacity_bytes, clients = 0 if form == "no disk" else None, []
        for _ in range(16 if form == "no disk" else 4):
            connection, transport = attach(rig.server, 10**6)
            connection.compressors = [name]
            connection.data_received(compress(message(1, "find", 0), name) + message(2, "find", 0))
            clients.append(transport)
        for _ in range(3):
            await asyncio.sleep(0)
        assert not clients[-1].written  # the event loop has run meanwhile
        clients.pop().abort()
        await asyncio.sleep(1)
        served = [transport for transport in clients if not transport.closing]
        assert len(served) in ((10, 11) if form == "no disk" else (3,))  # 11 fit in memory
        for transport in served:
            first, second = FrameReader().feed(bytes(transport.written))
            assert (decompress(first, [name])[0][8:], parse(second).response_to) == (large[8:], 2)
        assert holds_nothing(rig)

    large = build_op_msg(0, 1, bson.encode({"data": bytes(range(250)) * 3600}))
    play(script, handler)


def test_an_unreadable_reply_ends_its_connection(play):
    def fail(*_):
        raise OSError

    async def script(rig):
        transport = await rig.connect(message(1, "find", 0))
        transport.protocol._unsent._file.read_at = fail
        transport.take()
        assert transport.closing
        assert holds_nothing(rig)

    play(script, lambda *_: message(1, size=2 * SPOOL))
