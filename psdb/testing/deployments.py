"""Test deployments (standalone, replica set, sharded cluster) and their fault injection methods."""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from itertools import zip_longest
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, Self

import psdb
from psdb.testing import open_clients
from psdb.testing.clock import Clock
from psdb.testing.control import DeploymentError, GoneError, order, path
from psdb.testing.faults import Fault
from psdb.testing.scans import ScanReport
from psdb.testing.users import User
from psdb.testing.users import parse as parse_user
from psdb_base import libraries, mongodb_versions, optional

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient

type Durability = Literal["disk", "none"]
type Member = str | tuple[str, int | None]
"""A server address: the string `host:port`, or the tuple `(host, port)` that PyMongo uses."""
HEARTBEAT_MS: Final = 500
_WAIT_SECONDS: Final = 30.0


class Snapshot:
    """The data that `snapshot` saved, for `restore`. It is valid until its deployment stops."""

    def __init__(self, deployment: object, number: int) -> None:
        self._deployment = deployment
        self._number = number


class Deployment:
    """Base class of `Standalone`, `ReplicaSet` and `ShardedCluster`.

    A deployment is a context manager for both `with` and `async with`. Outside such a block, call
    `start` and `stop`.
    """

    def __init__(
        self,
        kind: str,
        port: int,
        durability: Durability,
        parameters: Mapping[str, object] | None,
        mongodb_version: str | None,
        users: Sequence[User],
        member_config: Sequence[Mapping[str, Any]] = (),
        **numbers: int,
    ) -> None:
        values = {name: _format_parameter(value) for name, value in (parameters or {}).items()}
        if mongodb_version is not None:
            values[mongodb_versions.PARAMETER] = str(mongodb_versions.parse(mongodb_version))
        self._on_fault: Callable[[Fault], None] = lambda _: None
        self._spec: dict[str, Any] = {
            "kind": kind,
            "port": port,
            "durability": durability,
            "parameters": values,
            "member_config": [dict(fields) for fields in member_config],
            "users": [parse_user(user) for user in users],
            **numbers,
        }
        self._shared: tuple[str, str] | None = None
        self._socket_path = ""
        self._description: dict[str, Any] | None = None
        self._unused_snapshots: list[int] = []
        self._clients: list[MongoClient[dict[str, Any]]] = []
        self._async_clients: list[AsyncMongoClient[dict[str, Any]]] = []

    # -- lifecycle -------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the servers, wait until they accept commands, and return this deployment."""
        if self._description is None:
            optional.warn_if_absent("icu")
            name, self._socket_path = self._shared or ("", path())
            report = ScanReport.active
            spec = {**self._spec, "scan_report": "" if report is None else str(report.path)}
            self._description = self._order("start", spec=spec, share=name)
        return self

    def stop(self) -> None:
        """Close the clients created by `client`, stop the servers and remove their data."""
        found, self._description = self._description, None
        for client in self._clients:
            client.close()
        self._clients.clear()
        if found is not None and self._shared is None:
            open_clients.release(found["members"], permanently=not self._spec["port"])
            with contextlib.suppress(GoneError):
                self._order("stop", number=found["number"])

    def share(self, name: str, where: str) -> None:
        """Share the deployment with other test processes. Call this method before `start`.

        `stop` leaves a shared deployment running.

        Args:
            name: The name of the shared deployment. The first process to start it determines its
                configuration.
            where: The control socket of the test server that hosts the deployment, as returned by
                `psdb.testing.control.path()` in the process that owns that server.
        """
        self._shared = name, where

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        return await asyncio.to_thread(self.start)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for client in self._async_clients:
            await client.close()
        self._async_clients.clear()
        await asyncio.to_thread(self.stop)

    def reset(self) -> None:
        """End all faults, reset the clock and drop all user databases, within milliseconds.

        Open transactions, fail points and `fsync` locks end too. Users and roles remain.
        """
        self._order("reset", number=self._number)

    def end_faults(self) -> None:
        """End all faults and keep the data."""
        self._order("end_faults", number=self._number)

    def _unblock(self) -> None:
        self._order("unblock", number=self._number)

    def _back_up(self, directory: str) -> None:
        self._order("back_up", number=self._number, directory=directory)

    def _try_command(self, address: str, command: Mapping[str, Any]) -> None:
        """Run an `admin` command with all privileges, if that is a running server's address."""
        encoded = b64encode(libraries.bson.encode(command)).decode()
        with contextlib.suppress(DeploymentError):
            self._order("command", number=self._number, address=address, encoded=encoded)

    def _order(self, do: str, **arguments: Any) -> Any:
        return order(do, self._socket_path, **arguments)

    # -- time and data ---------------------------------------------------------------------------

    @property
    def clock(self) -> Clock:
        """The application clock, which all servers of the deployment share."""
        return Clock(self._change_clock)

    def _change_clock(self, **change: Any) -> int:
        if change and self._shared is not None:
            raise DeploymentError(
                "the clock of a shared deployment cannot be changed; use the psdb_clock fixture"
            )
        now_ms: int = self._order("clock", number=self._number, **change)
        return now_ms

    def snapshot(self, *databases: str) -> Snapshot:
        """Save the documents, indexes, options and shard keys of collections and views.

        Args:
            databases: The databases to save. The default is all user databases, in which case
                `restore` also drops those that are created later.
        """
        if not all(isinstance(name, str) for name in databases):
            raise TypeError("expected the names of databases")
        if self._shared is not None and not databases:
            raise DeploymentError("the deployment is shared, so name the databases to save")
        unused = [self._unused_snapshots.pop() for _ in self._unused_snapshots[:]]
        number = self._order("snapshot", number=self._number, databases=databases, unused=unused)
        snapshot = Snapshot(self._running, number)
        weakref.finalize(snapshot, self._unused_snapshots.append, number)
        return snapshot

    def restore(self, snapshot: Snapshot) -> None:
        """Undo all changes to the databases of a snapshot, and abort any open transactions.

        The time depends on what has changed. A snapshot can be restored any number of times.
        """
        if not isinstance(snapshot, Snapshot) or snapshot._deployment is not self._running:  # noqa: SLF001
            raise DeploymentError("this is not a snapshot of this deployment")
        self._order("restore", number=self._number, snapshot=snapshot._number)  # noqa: SLF001

    # -- connecting ------------------------------------------------------------------------------

    @property
    def _running(self) -> dict[str, Any]:
        if self._description is None:
            raise DeploymentError(f"{type(self).__name__} is not running: use a `with` block")
        return self._description

    @property
    def _number(self) -> int:
        number: int = self._running["number"]
        return number

    @property
    def uri(self) -> str:
        """The connection string, which works with any driver."""
        uri: str = self._running["uri"]
        return uri

    @property
    def members(self) -> list[str]:
        """The addresses (`host:port`) of all servers."""
        return list(self._running["members"])

    def client(self, **options: Any) -> MongoClient[dict[str, Any]]:
        """Return a new `MongoClient` that is closed when the deployment stops.

        Keyword arguments are passed to PyMongo. `heartbeatFrequencyMS` defaults to 500 instead of
        PyMongo's 10,000, so that the client notices a fault quickly.
        """
        options = {"heartbeatFrequencyMS": HEARTBEAT_MS, **options}
        client: MongoClient[dict[str, Any]] = psdb.driver.MongoClient(self.uri, **options)
        self._clients.append(client)
        return client

    def async_client(self, **options: Any) -> AsyncMongoClient[dict[str, Any]]:
        """Return a new `AsyncMongoClient`, with the same defaults as `client`.

        The client is closed at the end of the deployment's `async with` block.
        """
        options = {"heartbeatFrequencyMS": HEARTBEAT_MS, **options}
        client: AsyncMongoClient[dict[str, Any]] = psdb.driver.AsyncMongoClient(self.uri, **options)
        self._async_clients.append(client)
        return client

    def __repr__(self) -> str:
        where = "not started" if self._description is None else self._description["uri"]
        return f"<{type(self).__name__} {where}>"

    # -- faults ----------------------------------------------------------------------------------

    def _fault(self, name: str, **arguments: Any) -> Fault:
        fault = Fault(self._order, self._number, name, **arguments)
        if name != "move_chunk":  # a moved chunk obstructs nothing
            self._on_fault(fault)
        return fault

    def kill(self, member: Member) -> Fault:
        """Kill a server with SIGKILL: it does not flush data, send replies or close connections.

        When the fault ends, the server restarts with its data.
        """
        return self._fault("kill", member=_address(member))

    def pause(self, member: Member) -> Fault:
        """Suspend a server with SIGSTOP. Its sockets stay open but silent until the fault ends."""
        return self._fault("pause", member=_address(member))

    def restart(self, member: Member) -> Fault:
        """Shut a server down cleanly and start it again, or start a server that was killed.

        Returns when the server accepts commands. The returned fault has already ended.
        """
        return self._fault("restart", member=_address(member))

    def full_disk(self, member: Member) -> Fault:
        """Make every write to a server's disk fail, as on a full disk.

        When the fault ends, the server is restarted with free space.
        """
        return self._fault("full_disk", member=_address(member))

    def slow_disk(self, member: Member, ms: int) -> Fault:
        """Add `ms` milliseconds to every fsync of a server until the fault ends."""
        return self._fault("slow_disk", member=_address(member), ms=ms)

    def search_delay(self, ms: int) -> Fault:
        """Make search indexes lag by `ms` milliseconds, as MongoDB's do, until the fault ends.

        A search does not see a newer write, and a newer index is `PENDING` and returns nothing.
        """
        return self._fault("search_delay", ms=ms)

    def fail_command(
        self,
        *commands: str,
        code: int | None = None,
        times: int | None = None,
        close_connection: bool = False,
        block_ms: int = 0,
        error_labels: Sequence[str] | None = None,
        member: Member | None = None,
    ) -> Fault:
        """Make commands fail or block before they run, using the `failCommand` fail point.

        At least one of `code`, `close_connection` and `block_ms` is required.

        Args:
            commands: Command names, such as "insert". If none are given, all commands are affected.
            code: The error code of the reply.
            times: The number of commands to affect, or None for all until the fault ends.
            close_connection: Close the connection instead of replying.
            block_ms: Milliseconds to wait first. If no failure is given, the command then runs
                normally.
            error_labels: Error labels that replace the labels the server would attach.
            member: The server on which the commands fail. The default is every router of a sharded
                cluster, the current primary of a replica set, or the standalone server.
        """
        if code is None and not close_connection and not block_ms:
            raise ValueError("one of code, close_connection and block_ms is required")
        data: dict[str, Any] = {"closeConnection": close_connection}
        data |= {"failCommands": commands} if commands else {"failAllCommands": True}
        if code is not None:
            data["errorCode"] = code
        if block_ms:
            data |= {"blockConnection": True, "blockTimeMS": block_ms}
        if error_labels is not None:
            data["errorLabels"] = list(error_labels)
        where = None if member is None else _address(member)
        return self._fault("fail_command", data=data, times=times, member=where)


class Standalone(Deployment):
    """A single server outside a replica set. It has no transactions or change streams.

    Args:
        port: The port to listen on, or 0 for any free port.
        durability: "none" acknowledges writes before they reach the disk.
        parameters: Server parameters by name, as for `--setParameter`.
        mongodb_version: The version of MongoDB to behave as: "7.0", "8.0" or "8.3" (the default).
        users: Users to create, which enables authorization. Each is a string such as
            `"app:secret:readWrite@shop"`, or a mapping with `user`, `pwd`, `roles` and optionally
            `db`. `uri` and `client` log in as the first.
    """

    def __init__(
        self,
        *,
        port: int = 0,
        durability: Durability = "disk",
        parameters: Mapping[str, object] | None = None,
        mongodb_version: str | None = None,
        users: Sequence[User] = (),
    ) -> None:
        super().__init__("standalone", port, durability, parameters, mongodb_version, users)


class _MultiServerDeployment(Deployment):
    """Base class of the deployments with several servers, which adds network faults."""

    def partition(self, *groups: Sequence[Member]) -> Fault:
        """Partition the network: traffic between the groups of servers is silently dropped.

        A single group is separated from all other servers. With several groups, unlisted servers
        join the last group. Clients can still reach every server.
        """
        named = [[_address(member) for member in group] for group in groups]
        return self._fault("partition", groups=named)

    def delay(self, ms: int) -> Fault:
        """Add `ms` milliseconds of latency, in each direction, to all traffic between servers."""
        if ms < 0:
            raise ValueError("a delay cannot be negative")
        return self._fault("delay", ms=ms)

    def heal(self) -> None:
        """End all partitions and delays."""
        self._order("heal", number=self._number)

    def _wait_for_primary(self, shard: str | None, timeout: float) -> str:
        found: str = self._order("primary", number=self._number, shard=shard, seconds=timeout)
        return found


class ReplicaSet(_MultiServerDeployment):
    """A replica set.

    Args:
        members: The number of members.
        port: The port of the first member, or 0 for any free port.
        durability: As for `Standalone`.
        parameters: As for `Standalone`.
        mongodb_version: As for `Standalone`.
        users: As for `Standalone`.
        member_config: Fields of each member's configuration, in the order of `members`. For
            example, `[{}, {}, {"arbiterOnly": True}]` makes the third member an arbiter.
    """

    def __init__(
        self,
        members: int = 3,
        *,
        port: int = 0,
        durability: Durability = "disk",
        parameters: Mapping[str, object] | None = None,
        mongodb_version: str | None = None,
        users: Sequence[User] = (),
        member_config: Sequence[Mapping[str, Any]] = (),
    ) -> None:
        super().__init__(
            "replica_set",
            port,
            durability,
            parameters,
            mongodb_version,
            users,
            member_config,
            members=members,
        )

    @property
    def primary(self) -> str:
        """The address of the primary. Waits for an election if there is no primary."""
        return self.wait_for_primary()

    @property
    def secondaries(self) -> list[str]:
        """The addresses of all members except the primary and the arbiters of `member_config`."""
        primary, pairs = self.primary, zip_longest(self.members, self._spec["member_config"])
        return [
            one for one, more in pairs if one != primary and not (more or {}).get("arbiterOnly")
        ]

    def wait_for_primary(self, timeout: float = _WAIT_SECONDS) -> str:
        """Wait up to `timeout` seconds for a primary and return its address."""
        return self._wait_for_primary(None, timeout)

    def kill_primary(self) -> Fault:
        """Kill the primary, as `kill` does."""
        return self._fault("kill_primary")

    def step_down(self, seconds: int = 60) -> Fault:
        """Make the primary step down.

        It cannot be reelected for `seconds`, or until the fault ends.
        """
        return self._fault("step_down", down_seconds=seconds)


class ShardedCluster(_MultiServerDeployment):
    """A sharded cluster. Clients connect to its routers.

    Args:
        shards: The number of shards. They are named "shard0", "shard1" and so on.
        replicas: The number of members in each shard's replica set.
        routers: The number of routers.
        config_servers: The number of config servers.
        port: The port of the first router, or 0 for any free port.
        durability: As for `Standalone`.
        parameters: As for `Standalone`.
        mongodb_version: As for `Standalone`.
        users: As for `Standalone`.
        member_config: As for `ReplicaSet`. It applies to each shard.
    """

    def __init__(
        self,
        shards: int = 2,
        replicas: int = 1,
        routers: int = 1,
        config_servers: int = 1,
        *,
        port: int = 0,
        durability: Durability = "disk",
        parameters: Mapping[str, object] | None = None,
        mongodb_version: str | None = None,
        users: Sequence[User] = (),
        member_config: Sequence[Mapping[str, Any]] = (),
    ) -> None:
        super().__init__(
            "sharded_cluster",
            port,
            durability,
            parameters,
            mongodb_version,
            users,
            member_config,
            shards=shards,
            members=replicas,
            routers=routers,
            config_servers=config_servers,
        )

    @property
    def routers(self) -> list[str]:
        """The addresses of the routers."""
        return list(self._running["routers"])

    @property
    def shards(self) -> dict[str, list[str]]:
        """The addresses of each shard's members, by shard name."""
        return {
            name: list(members)
            for name, members in self._running["sets"].items()
            if name != "config"
        }

    @property
    def config_servers(self) -> list[str]:
        """The addresses of the config servers."""
        return list(self._running["sets"]["config"])

    def wait_for_primary(self, shard: str, timeout: float = _WAIT_SECONDS) -> str:
        """Wait up to `timeout` seconds for a shard's primary and return its address."""
        return self._wait_for_primary(shard, timeout)

    def kill_primary(self, shard: str) -> Fault:
        """Kill a shard's primary, as `kill` does."""
        return self._fault("kill_primary", shard=shard)

    def step_down(self, shard: str, seconds: int = 60) -> Fault:
        """Make a shard's primary step down.

        It cannot be reelected for `seconds`, or until the fault ends.
        """
        return self._fault("step_down", shard=shard, down_seconds=seconds)

    def lose_shard(self, shard: str) -> Fault:
        """Kill all members of a shard. They restart when the fault ends."""
        return self._fault("lose_set", shard=shard)

    def lose_config_servers(self) -> Fault:
        """Kill all config servers. They restart when the fault ends."""
        return self._fault("lose_set", shard="config")

    def move_chunk(self, ns: str, find: Mapping[str, Any], to: str) -> Fault:
        """Move the chunk that contains a document to another shard, and wait for the migration.

        The chunk moves back when the fault ends.

        Args:
            ns: The namespace of the sharded collection, `database.collection`.
            find: The document's shard key.
            to: The name of the destination shard.
        """
        return self._fault(
            "move_chunk", ns=ns, to=to, find=b64encode(libraries.bson.encode(find)).decode()
        )


def _address(member: Member) -> str:
    """Return `host:port`."""
    return member if isinstance(member, str) else f"{member[0]}:{member[1]}"


def _format_parameter(value: object) -> str:
    """Format a parameter value for the command line."""
    return str(value).lower() if isinstance(value, bool) else str(value)
