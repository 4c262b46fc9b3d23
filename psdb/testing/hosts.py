"""The servers that hold the fixtures' databases: a deployment, or the server of `--psdb-uri`.

Tests may close, reconfigure or restrict the clients that they get. A host therefore cleans up with
a client of its own, which no test sees.
"""

# The private methods of a deployment are hidden from users, not from this package.
# ruff: noqa: SLF001
from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qsl, quote

import pymongo
from pymongo import ReadPreference, monitoring
from pymongo.errors import AutoReconnect, PyMongoError, ServerSelectionTimeoutError
from pymongo.server_description import ServerDescription

from psdb import driver
from psdb.driver import MongoClient
from psdb.testing.deployments import HEARTBEAT_MS, Deployment
from psdb.testing.leftovers import Address, Undo

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient

_DATABASE_ROLES: Final = ("dbAdmin", "dbOwner", "read", "readWrite", "userAdmin")
_DROP_ATTEMPTS: Final = 5
_BLOCKED_SECONDS: Final = 3.0


class _Client(MongoClient[dict[str, Any]]):
    was_closed = False

    def close(self) -> None:
        self.was_closed = True
        super().close()


class Host:
    """A server that PSDB has not started. Only the databases that the fixtures named are changed.

    Args:
        options: Keyword arguments for the clients that tests get.
    """

    def __init__(self, uri: str, options: Mapping[str, Any]) -> None:
        self.uri = uri
        self._options = {"heartbeatFrequencyMS": HEARTBEAT_MS, **options}
        self._shared_client: _Client | None = None
        self._target: Address | None = None
        self.admin = self._connect_admin()

    def _connect_admin(self) -> MongoClient[Any]:
        # The options can hold what a connection needs, such as certificates.
        return MongoClient(self.uri, **self._options, server_selector=self._select)

    def _select(self, servers: list[ServerDescription]) -> list[ServerDescription]:
        return [server for server in servers if self._target in (None, server.address)]

    def close(self) -> None:
        self.admin.close()
        if self._shared_client is not None:
            self._shared_client.close()

    def shared_client(self) -> MongoClient[dict[str, Any]]:
        """Return the client that successive tests share, or a new one if a test has closed it."""
        if self._shared_client is None or self._shared_client.was_closed:
            self._shared_client = _Client(self.uri, **self._options)
        return self._shared_client

    def client(self, database: str) -> MongoClient[dict[str, Any]]:
        return MongoClient(with_database(self.uri, database), **self._options)

    @contextlib.asynccontextmanager
    async def async_client(self) -> AsyncIterator[AsyncMongoClient[dict[str, Any]]]:
        closer = _LoopCloser()
        closer.client = driver.AsyncMongoClient(self.uri, **self._options, event_listeners=[closer])
        try:
            yield closer.client
        finally:
            await closer.close()

    def prepare(self, database: str) -> None:
        """Make a new database accessible."""

    def undo(self, undos: Sequence[Undo]) -> None:
        """Run those of the commands that concern this host."""
        for address, command in undos:
            if address in self.admin.nodes:
                self._target = address
                try:
                    with contextlib.suppress(PyMongoError):  # another client may have undone it
                        self.admin.admin.command(command, read_preference=ReadPreference.NEAREST)
                finally:
                    self._target = None

    def drop(self, database: str) -> None:
        """Drop a database. The driver does not retry this command after a failover."""
        for remaining in reversed(range(_DROP_ATTEMPTS)):
            try:
                self.admin.drop_database(database)
            except AutoReconnect as error:
                if not remaining or isinstance(error, ServerSelectionTimeoutError):
                    raise
            else:
                return


class DeploymentHost(Host):
    """A deployment of the fixtures."""

    def __init__(self, deployment: Deployment, options: Mapping[str, Any]) -> None:
        self.deployment, self.is_shared = deployment, deployment._shared is not None
        super().__init__(deployment.uri, options)

    def _connect_admin(self) -> MongoClient[Any]:
        uri = self.deployment._running["admin_uri"]
        return MongoClient(uri, heartbeatFrequencyMS=HEARTBEAT_MS, connect=False)

    def prepare(self, database: str) -> None:
        self._change_roles("grantRolesToUser", database)

    def _change_roles(self, command: str, database: str) -> None:
        """Apply the roles that name no database to a test's, whose name no setting can know."""
        for user in self.deployment._spec["users"]:
            names = [role for role in user["roles"] if role in _DATABASE_ROLES]
            if names:
                roles = [{"role": name, "db": database} for name in names]
                self.admin[user["db"]].command(command, user["user"], roles=roles)
                for router in self.deployment._running["routers"]:
                    self.deployment._try_command(router, {"invalidateUserCache": 1})

    def undo(self, undos: Sequence[Undo]) -> None:
        for (host, port), command in undos:
            if host in ("127.0.0.1", "localhost"):
                self.deployment._try_command(f"127.0.0.1:{port}", command)

    def drop(self, database: str) -> None:
        try:
            with pymongo.timeout(None if self.is_shared else _BLOCKED_SECONDS):
                super().drop(database)
        except PyMongoError:
            if self.is_shared:
                raise
            self.deployment._unblock()  # the commands of other processes are not observed
            super().drop(database)
        self._change_roles("revokeRolesFromUser", database)


class _LoopCloser(monitoring.CommandListener):
    """Closes an async client in the event loop that used it, which need not be the fixture's."""

    client: AsyncMongoClient[dict[str, Any]]

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None

    def started(self, _event: monitoring.CommandStartedEvent) -> None:
        if self._task is None and asyncio.get_running_loop() is not self._loop:
            self._task = asyncio.create_task(self._close_when_cancelled())

    def succeeded(self, _event: monitoring.CommandSucceededEvent) -> None: ...

    def failed(self, _event: monitoring.CommandFailedEvent) -> None: ...

    async def _close_when_cancelled(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:  # a loop also cancels its tasks before it closes
            await self.client.close()

    async def close(self) -> None:
        with contextlib.suppress(RuntimeError):  # the other loop has closed
            if self._task is None:
                await self.client.close()
            else:
                self._task.get_loop().call_soon_threadsafe(self._task.cancel)


def with_database(uri: str, database: str) -> str:
    """Return a connection string with another default database, and the same credentials."""
    base, _, query = uri.partition("?")
    scheme, _, rest = base.rpartition("://")
    hosts, _, previous = rest.partition("/")
    options = {name.lower(): value for name, value in parse_qsl(query)}
    mechanism = options.get("authmechanism", "SCRAM")
    # For these mechanisms, the default database is also the default source of the user.
    if "@" in hosts and "authsource" not in options and mechanism.startswith(("SCRAM", "PLAIN")):
        source = "$external" if mechanism == "PLAIN" else "admin"
        if previous and scheme != "mongodb+srv":  # there, a TXT record usually names admin
            source = previous
        query += f"{'&' if query else ''}authSource={source}"
    return f"{scheme or 'mongodb'}://{hosts}/{quote(database)}{'?' if query else ''}{query}"
