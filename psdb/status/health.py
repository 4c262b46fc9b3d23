"""The requests of `psdb status` to single servers, which run concurrently.

PyMongo blocks, and a request to a router can wait long for a shard. Each request therefore runs on
a daemon thread, which the command can abandon when its time is up.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final

from pymongo import MongoClient
from pymongo.errors import NetworkTimeout, OperationFailure, PyMongoError

from psdb.client import relaying, topology
from psdb.client.target import Target
from psdb.terminal.messages import error_summary
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.findings import CHECK_SECONDS, Finding, Kind
from psdb_server.diagnostics.survey import HELLO_SECONDS, Answer

_REPLY_MS: Final = int(2000 * CHECK_SECONDS)
"""The socket timeout that a check through a router needs."""
_LOGIN_SECONDS: Final = 3.5
_CLOSE_SECONDS: Final = 0.2


async def in_thread[T](function: Callable[..., T], *arguments: Any) -> T:
    future: Future[T] = Future()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function(*arguments))
            except Exception as error:  # noqa: BLE001 -- the caller receives it
                future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return await asyncio.wrap_future(future)


class Servers:
    """The clients of one report.

    Attributes:
        errors: The failed greetings, by address.
        obstacles: For each member of a cluster that the router has not asked, the reason.
    """

    def __init__(self, target: Target) -> None:
        self._target = target
        self._clients: dict[tuple[str, bool], MongoClient[Document]] = {}
        self.errors: dict[str, PyMongoError] = {}
        self.obstacles: dict[str, str] = {}
        self._relays: dict[str, MongoClient[Document]] = {}

    def client(self, address: str, *, logs_in: bool = True) -> MongoClient[Document]:
        if (address, logs_in) not in self._clients:
            self._clients[address, logs_in] = self._target.direct_client(
                address, int(1000 * HELLO_SECONDS), logs_in=logs_in, socketTimeoutMS=_REPLY_MS
            )
        return self._clients[address, logs_in]

    async def run(self, address: str, command: Document, *, logs_in: bool = True) -> Document:
        if address in self._relays:
            return await in_thread(relaying.run, self._relays[address], address, command)
        return await in_thread(self.client(address, logs_in=logs_in).admin.command, command)

    async def has_unenforced_users(self, address: str) -> bool:
        if address in self._relays:
            return await in_thread(relaying.has_unenforced_users, self._relays[address], address)
        return await in_thread(topology.has_unenforced_users, self.client(address))

    async def greet_through(self, router: str, address: str) -> Answer:
        """Return the role of a cluster's member. Later requests take the same route."""
        try:
            hello = await in_thread(relaying.greet, self.client(router), address)
        except relaying.NoRelayError as obstacle:
            self.obstacles[address] = str(obstacle)
            return await self.greet(address)
        except PyMongoError as error:
            self.errors[address] = error
            return Answer(address, failure=of_error(address, error))
        self._relays[address] = self.client(router)
        return Answer.of(address, hello, {})

    async def greet(self, address: str) -> Answer:
        """Return a server's role, even if it refuses the login."""
        hello: Document = {}
        try:
            async with asyncio.timeout(_LOGIN_SECONDS):
                return Answer.of(address, await self.run(address, {"hello": 1}), {})
        except TimeoutError:
            reason = (
                f"{address}: the login does not finish; a router needs its config servers for it"
            )
            self.errors[address] = NetworkTimeout(reason)
            remedy = "Run psdb status on the config servers, and check this server's load"
            return Answer(address, failure=Finding(Kind.REFUSED_LOGIN, address, reason, remedy))
        except PyMongoError as error:
            self.errors[address] = error
        if isinstance(self.errors[address], OperationFailure):
            with suppress(PyMongoError):
                hello = await self.run(address, {"hello": 1}, logs_in=False)
        return Answer(address, hello, of_error(address, self.errors[address]))

    async def examine(self, greeted: Answer, *, check: bool) -> Answer:
        """Add a server's findings to its greeting."""
        address = greeted.address
        try:
            health = await self.run(address, {"psdbHealth": 1, "check": check})
        except PyMongoError as error:
            if getattr(error, "code", None) == Code.COMMAND_NOT_FOUND:  # MongoDB
                return greeted
            return Answer(address, greeted.hello, of_error(address, error))
        return Answer.of(address, greeted.hello, health)

    async def close(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_CLOSE_SECONDS):
                await asyncio.gather(*(in_thread(one.close) for one in self._clients.values()))


def of_error(address: str, error: PyMongoError) -> Finding:
    """Explain why a server has not answered this program."""
    reason, code = error_summary(error), getattr(error, "code", None)
    if code in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED):
        remedy = "Log in as a user of this server who has the role clusterMonitor"
        return Finding(Kind.REFUSED_LOGIN, address, f"the login is refused: {reason}", remedy)
    if code == Code.TOO_MANY_LOGICAL_SESSIONS:
        return findings.session_limit(address)
    if refusal := findings.of_refusal(address, reason):
        return refusal
    reason = reason.replace("No servers found yet", f"no reply within {HELLO_SECONDS:g} s")
    remedy = "Start the server, or run this command where its name resolves and its port is open"
    return Finding(Kind.UNREACHABLE, address, f"it does not answer this program: {reason}", remedy)
