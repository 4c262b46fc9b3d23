"""Name resolution, and connections to names with several addresses."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from unittest.mock import Mock

import pytest

from psdb_world.network.happy_eyeballs import connect_to_any
from psdb_world.network.resolver import Resolver
from psdb_world.real import RealNetwork
from support.simdisk import SimDisk
from support.store_kit import run


def test_a_name_has_one_pending_lookup_whose_late_answer_is_used():
    asked = []

    async def lookup(name):
        asked.append(name)
        await asyncio.sleep(20 if name == "slow" else 0)
        return [f"127.0.0.{len(asked)}"]

    async def main(_world):
        resolver = Resolver(lookup)
        for _ in range(5):
            with pytest.raises(socket.gaierror, match="does not answer"):
                await resolver.resolve("slow")
        assert await resolver.resolve("quick") == ("127.0.0.2",)
        await asyncio.sleep(15)
        async with asyncio.timeout(0.2):
            assert await resolver.resolve("slow") == ("127.0.0.2",)
        await asyncio.sleep(21)
        assert (resolver.known("slow"), asked) == (("127.0.0.3",), ["slow", "quick", "slow"])

    run(main, SimDisk())


@pytest.mark.parametrize(("code", "kept"), [(socket.EAI_AGAIN, 1), (socket.EAI_NONAME, 0)])
def test_an_answer_outlasts_a_failing_name_server_but_not_a_denial(code, kept):
    answers = [["127.0.0.1"]]

    async def lookup(_name):
        if not answers:
            raise socket.gaierror(code, "no")
        return answers.pop()

    async def main(_world):
        resolver = Resolver(lookup)
        for _ in range(2):
            await asyncio.gather(resolver.resolve("a"), asyncio.sleep(1), return_exceptions=True)
        assert (len(resolver.known("a")), resolver.problem("a")) == (kept, "cannot resolve a: no")

    run(main, SimDisk())


def test_a_silent_address_delays_the_next_by_a_quarter_second():
    class Open:
        def is_closing(self):
            return False

    async def connect(address):
        await asyncio.sleep(100 * (address == "silent"))
        return Open()

    async def main(_world):
        async with asyncio.timeout(0.3):
            assert (await connect_to_any(["silent", "open"], connect))[0] == "open"

    run(main, SimDisk())


def test_a_refusal_starts_the_next_attempt_and_a_late_connection_is_closed():
    transports = {name: Mock(is_closing=bool) for name in ("late", "open")}

    async def connect(address):
        if address == "refused":
            raise ConnectionRefusedError
        with suppress(asyncio.CancelledError):  # it succeeds just as it is canceled
            await asyncio.sleep(100 * (address == "late"))
        return transports[address]

    async def main(_world):
        async with asyncio.timeout(0.3):
            assert (await connect_to_any(["refused", "late", "open"], connect))[0] == "open"
        with pytest.raises(ConnectionRefusedError):
            await connect_to_any(["refused"] * 2, connect)
        assert [one.abort.called for one in transports.values()] == [True, False]

    run(main, SimDisk())


def test_the_address_that_answers_is_tried_first_from_then_on():
    class Greeter(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport, self.received = transport, asyncio.get_running_loop().create_future()

        def data_received(self, data):
            self.received.set_result(data)
            self.transport.write(data)
            self.transport.close()

    async def lookup(_name):
        return ["::1", "127.0.0.1"]

    async def main():
        network = RealNetwork()
        network.resolver = Resolver(lookup)
        listener = await network.listen("127.0.0.1", 0, Greeter)
        client = await network.connect("both", listener.port, Greeter)
        client.transport.write(b"x")
        assert await client.received == b"x"
        assert network.resolver.known("both") == ("127.0.0.1", "::1")
        listener.close()

    asyncio.run(main())
