"""A client for simulated replica sets that discovers the primary and retries, as drivers do."""

from __future__ import annotations

import asyncio
import random
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from sim.client import ConnectionLost, SimClient, statement_errors
from sim.network import Fabric

NOT_PRIMARY = {
    int(Code.NOT_WRITABLE_PRIMARY),
    int(Code.NOT_PRIMARY_NO_SECONDARY_OK),
    int(Code.NOT_PRIMARY_OR_SECONDARY),
}
UNKNOWN = NOT_PRIMARY | {
    int(Code.PRIMARY_STEPPED_DOWN),
    int(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE),
    int(Code.SHUTDOWN_IN_PROGRESS),
    int(Code.INTERRUPTED_AT_SHUTDOWN),
    int(Code.HOST_UNREACHABLE),
    int(Code.NETWORK_TIMEOUT),
    int(Code.LOG_WRITE_FAILED),
    int(Code.OUT_OF_DISK_SPACE),
}
"""Errors that leave the outcome of a write unknown."""
PAUSE_SECONDS = 0.1
FIND_SECONDS = 0.5
"""The maximum pause between two rounds of primary discovery. Drivers poll no more often."""


class SetClient:
    """A client with a connection to each member.

    Args:
        fabric: The network.
        name: The name of the client machine.
        hosts: The members' addresses.
        seed: Determines its session id and its random choices.
        timeout_seconds: A slower reply counts as a lost connection.
    """

    def __init__(
        self,
        fabric: Fabric,
        name: str,
        hosts: list[tuple[str, int]],
        seed: int,
        timeout_seconds: float,
    ) -> None:
        self._rng = random.Random(f"set client {name} {seed}")
        network = fabric.network(name)
        self.members = {
            host: SimClient(network, host, seed, timeout_seconds=timeout_seconds) for host in hosts
        }
        self.primary: SimClient | None = None
        self.lsid = next(iter(self.members.values())).lsid
        self._txn_number = 0
        self.retries = 0

    async def close(self) -> None:
        for member in self.members.values():
            await member.close()

    def any_member(self) -> SimClient:
        """Return some member, primary or not."""
        return self._rng.choice(list(self.members.values()))

    async def find_primary(self) -> SimClient:
        """Poll all members until one reports that it is primary."""
        while self.primary is None:
            members = list(self.members.values())
            self._rng.shuffle(members)
            for member in members:
                try:
                    reply = await member.command("admin", {"hello": 1})
                except ConnectionLost, MongoError:
                    continue
                if reply["isWritablePrimary"]:
                    self.primary = member
                    return member
            await asyncio.sleep(FIND_SECONDS * self._rng.random())
        return self.primary

    async def command(self, db: str, body: Document) -> Document:
        """Run a command on the primary once.

        Raises ConnectionLost if the outcome is unknown, and MongoError for any other failure.
        """
        primary = await self.find_primary()
        try:
            reply = await primary.command(db, body)
        except ConnectionLost:
            self.primary = None
            raise
        except MongoError as error:
            if error.code not in UNKNOWN:
                raise
            self.primary = None
            raise ConnectionLost(f"{error.code}") from error
        if any(code in UNKNOWN for code in statement_errors(reply)):
            self.primary = None
            raise ConnectionLost("a statement's error")
        return reply

    async def write(self, db: str, body: Document) -> Document:
        """Retry a retryable write until it gets a reply."""
        self._txn_number += 1
        return await self.sure(
            db, {**body, "lsid": self.lsid, "txnNumber": Int64(self._txn_number)}
        )

    async def sure(self, db: str, body: Document) -> Document:
        """Retry until there is a reply."""
        while True:
            try:
                return await self.command(db, body)
            except ConnectionLost:
                self.retries += 1
                await asyncio.sleep(PAUSE_SECONDS * self._rng.random() ** 2)

    async def on_secondary(self, db: str, body: Document) -> tuple[SimClient, Any]:
        """Run a read on any member."""
        member = self.any_member()
        preference: Document = {"$readPreference": {"mode": "secondaryPreferred"}}
        return member, await member.command(db, {**body, **preference})
