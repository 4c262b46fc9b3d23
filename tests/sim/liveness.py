"""Simulated liveness signals, which a machine keeps sending while its event loop is blocked."""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError
from psdb_wire.client_connection import ClientConnection, open_connection
from psdb_wire.handshake import Handshake
from psdb_world.supervision.liveness import STALL_SECONDS_MAX
from sim.loop import OWNER, Owner, SimLoop
from sim.network import SimNetwork

PULSE_SECONDS = 0.1


class SimLiveness:
    """A machine's `psdb_world.ports.Liveness`. Create it within the incarnation that it serves.

    Attributes:
        thread: The owner that it runs as. Pausing the whole machine pauses this owner too.
    """

    def __init__(self, loop: SimLoop, network: SimNetwork) -> None:
        life = OWNER.get()
        self.thread: Owner = loop.owner(life.name)
        life.at_death(self.thread.power_off)
        self._loop = loop
        self._network = network
        self._alive = loop.time()
        self._messages: dict[tuple[str, int], bytes] = {}
        self._ways: dict[tuple[str, int], ClientConnection | None] = {}
        self._greeting: Handshake
        self._started = False

    def send(self, messages: dict[tuple[str, int], bytes], greeting: Handshake) -> None:
        self._greeting = greeting
        self._messages = messages
        if messages and not self._started:
            self._started = True
            self._loop.start_for(self.thread, self._run())

    def alive(self) -> None:
        self._alive = self._loop.time()

    def close(self) -> None:
        self._messages = {}

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(PULSE_SECONDS)
            for address, message in list(self._messages.items()):
                if address not in self._ways:
                    self._ways[address] = None  # is being opened
                    self._loop.start_for(self.thread, self._connect(address))
                way = self._ways[address]
                if way is not None and self._loop.time() - self._alive <= STALL_SECONDS_MAX:
                    way.push(message)

    async def _connect(self, address: tuple[str, int]) -> None:
        """Connect to a peer. Signals to the other peers continue during the handshake."""

        def lost(way: ClientConnection) -> None:
            if self._ways.get(address) is way:
                del self._ways[address]

        host, port = address
        try:
            self._ways[address] = await open_connection(
                self._network, f"{host}:{port}", self._greeting, lost
            )
        except OSError, MongoError:
            del self._ways[address]
