"""One set of connection tests for every transport: asyncio, uvloop, TLS and the simulator."""

from __future__ import annotations

import asyncio
import socket
import struct

import bson
import pytest
import uvloop
from msgspec.structs import replace

from psdb_wire.client_connection import ClientConnection
from psdb_wire.frames import MORE_TO_COME, OP_MSG, FrameReader, build_op_msg, parse
from psdb_wire.rate_limit import RateLimit, RateLimiter
from psdb_wire.server import Server
from psdb_world.network.tls import Tls, TlsOptions
from psdb_world.real import RealNetwork
from sim.loop import SimLoop, run
from sim.network import Fabric
from sim.simulator.recorder import Recorder
from support.certificates import Authority

READ, WRITE = 1001, 1002
"""Request ids. Only a `READ` ends with its client."""


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


def replies(client):
    return [parse(raw) for raw in FrameReader().feed(bytes(client.data))]


class Rig:
    """A server that echoes each message once `gate` is open, and its clients."""

    def __init__(self, world):
        self.world, self.gate = world, asyncio.Event()
        self.server = Server(
            world, self._echo, ends_on_disconnect=lambda _, message: message.request_id == READ
        )
        self.started, self.finished, self.clients, self.port = [], [], [], 0

    async def _echo(self, connection, message):
        connection.set_peer_kind()
        if message.request_id:
            self.started.append(message.request_id)
            await self.gate.wait()
            await asyncio.sleep(0)
            self.finished.append(message.request_id)
        head = struct.pack("<iiii", len(message.raw), 0, message.request_id, OP_MSG)
        return head + message.raw[16:]

    async def connect(self):
        """Return a client that has had its first reply, or has been rejected."""
        client = await self.world.network.connect("127.0.0.1", self.port, Recorder)
        self.clients.append(client)
        client.transport.write(build_op_msg(0, 0, bson.encode({})))
        await until(lambda: replies(client) or client.calls[1:])
        client.data.clear()
        return client

    async def hang_up(self, client):
        """End the stream as drivers do, which is without TLS's closing alert."""
        if (sock := client.transport.get_extra_info("socket")) is None:
            client.transport.close()
            return
        await asyncio.sleep(0.01)  # uvloop writes at the end of the iteration
        with socket.fromfd(sock.fileno(), sock.family, sock.type) as duplicate:
            duplicate.shutdown(socket.SHUT_WR)


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    authority = Authority.new(tmp_path_factory.mktemp("certificates"))
    return Tls(TlsOptions("requireTLS", authority.issue("server", unit="s"), None, authority.file))


@pytest.fixture(params=["asyncio", "asyncio-tls", "uvloop", "uvloop-tls", "simulator"])
def play(request, world, tls):
    async def main(script, **ports):
        rig = Rig(replace(world, **ports))
        rig.port = await rig.server.listen("127.0.0.1", 0)
        await script(rig)
        for client in rig.clients:
            client.transport.abort()
        await until(lambda: not rig.server.current)
        await rig.server.close()

    def start(script):
        name, _, secure = request.param.partition("-")
        if name == "simulator":
            run(loop := SimLoop(1), main(script, network=Fabric(loop, 1).network("a")))
        else:
            ports = {"tls": tls, "network": RealNetwork(tls, world.log)} if secure else {}
            (uvloop if name == "uvloop" else asyncio).run(main(script, **ports))

    return start


@pytest.mark.sweep
@pytest.mark.parametrize("size", [5, 70_000])
def test_unacknowledged_writes_survive_a_close_while_reading_is_paused(play, ping, size):
    async def script(rig):
        client = await rig.connect()
        client.transport.write(b"".join(ping(i, MORE_TO_COME) for i in range(1, 40)))
        await until(lambda: rig.started and rig.server.connections[0]._read_paused)
        client.transport.write(ping(40, MORE_TO_COME, size) + ping(41, MORE_TO_COME))
        await rig.hang_up(client)
        await rig.connect()  # a round trip, in which the end of the stream arrives
        rig.gate.set()
        await until(lambda: rig.server.current == 1)
        assert rig.finished == list(range(1, 42))

    play(script)


@pytest.mark.sweep
@pytest.mark.parametrize("how", ["close", "abort"])
@pytest.mark.parametrize("size", [5, 300_000])
def test_a_disconnect_ends_a_read_but_not_a_write(play, ping, how, size):
    async def script(rig):
        for number in (WRITE, READ):
            client = await rig.connect()
            client.transport.write(ping(number, size=size))
            await until(lambda number=number: number in rig.started)
            getattr(client.transport, how)()
        await until(lambda: rig.server.current == 1)
        rig.gate.set()
        await until(lambda: not rig.server.current)
        assert rig.finished == [WRITE]

    play(script)


@pytest.mark.parametrize("size", [100, 100_000])
def test_an_incomplete_write_never_starts(play, ping, size):
    async def script(rig):
        client = await rig.connect()
        client.transport.write(ping(WRITE, size=size)[:-1])
        await rig.hang_up(client)
        await until(lambda: not rig.server.current)
        assert not rig.started
        assert rig.server.admission.statistics()["requestBytes"] == 0

    play(script)


def test_a_server_that_withdraws_its_write_interrupts_it(play, ping):
    async def script(rig):
        client = ClientConnection("", lambda _: None)
        await rig.world.network.connect("127.0.0.1", rig.port, lambda: client)
        request = asyncio.ensure_future(client.request(ping(WRITE)))
        await until(lambda: rig.started)
        request.cancel()
        await until(lambda: not rig.server.current)
        assert not rig.finished
        client.abort()

    play(script)


def test_a_shutdown_ends_a_write_whose_client_has_left(play, ping):
    async def script(rig):
        client = await rig.connect()
        client.transport.write(ping(WRITE))
        await until(lambda: rig.started)
        client.transport.abort()
        await rig.server.close(0.02)
        assert (rig.server.current, rig.finished) == (0, [])

    play(script)


def test_connections_beyond_the_rate_limit_wait(play):
    async def script(rig):
        now = asyncio.get_running_loop().time
        began, rig.server.rate_limiter = now(), RateLimiter(lambda: RateLimit(20, 0, 10), now)
        await asyncio.gather(*(rig.connect() for _ in range(4)))
        assert now() - began > 0.14
        assert rig.server.current == 4

    play(script)


@pytest.mark.long
def test_a_client_that_does_not_read_gets_backpressure(play, ping):
    """Replies of 1 MB stop when the socket buffers are full, and later all arrive in order."""

    async def script(rig):
        rig.gate.set()
        client, numbers, seen = await rig.connect(), list(range(1, 41)), -1
        client.transport.pause_reading()
        client.transport.write(stream := b"".join(ping(i, size=1_000_000) for i in numbers))
        while len(rig.finished) != seen:
            seen = len(rig.finished)
            await asyncio.sleep(0.05)
        assert seen < len(numbers)
        client.transport.resume_reading()
        await until(lambda: len(client.data) == len(stream))
        assert [reply.response_to for reply in replies(client)] == numbers

    play(script)


def test_an_error_reply_arrives_before_the_close(play, ping):
    async def script(rig):
        client = await rig.connect()
        client.transport.write(ping(7, flags=4))
        await until(lambda: "lost" in client.calls)
        (reply,) = replies(client)
        assert (reply.response_to, bson.decode(reply.body)["code"]) == (7, 223)

    play(script)


def test_the_connection_cap(play, ping):
    async def script(rig):
        rig.server.connections_max = 1
        first, late = await rig.connect(), await rig.connect()
        await until(lambda: late.calls[1:])
        first.transport.write(ping(0))
        await until(lambda: replies(first))
        assert (rig.server.current, rig.server.rejected) == (1, 1)

    play(script)
