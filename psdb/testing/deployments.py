"""The deployments that tests start, and what they can order of them."""

from __future__ import annotations

import asyncio
import contextlib
from base64 import b64encode
from collections.abc import Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, Self, TypeAlias

from psdb.testing.control import DeploymentError, GoneError, order, path
from psdb.testing.faults import Fault

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient

Durability: TypeAlias = Literal["disk", "none"]
Member: TypeAlias = str | tuple[str, int | None]
"""A server by its address, `host:port`, or as pymongo names it: `(host, port)`."""
HEARTBEAT_MS: Final = 500
_WAIT_SECONDS: Final = 30.0


class Deployment:
    """What all deployments have. Use `Standalone`, `ReplicaSet` or `ShardedCluster`.

    Each is a context manager, for `with` and `async with`; `start` and `stop` do the same by hand.
    """

    def __init__(
        self,
        kind: str,
        port: int,
        durability: Durability,
        parameters: Mapping[str, object] | None,
        **numbers: int,
    ) -> None:
        words = {name: _word(value) for name, value in (parameters or {}).items()}
        self._spec = {
            "kind": kind,
            "port": port,
            "durability": durability,
            "parameters": words,
            **numbers,
        }
        self._shared: tuple[str, str] | None = None
        self._where = ""
        self._found: dict[str, Any] | None = None
        self._clients: list[MongoClient[dict[str, Any]]] = []
        self._async_clients: list[AsyncMongoClient[dict[str, Any]]] = []

    # -- life ------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the servers and wait until they serve; return this object."""
        if self._found is None:
            name, self._where = self._shared or ("", path())
            self._found = self._order("start", spec=self._spec, share=name)
        return self

    def stop(self) -> None:
        """Close the clients that `client` has made, end the servers and remove their data."""
        found, self._found = self._found, None
        for client in self._clients:
            client.close()
        self._clients.clear()
        if found is not None and self._shared is None:
            with contextlib.suppress(GoneError):
                self._order("stop", number=found["number"])

    def share(self, name: str, where: str) -> None:
        """Use what is shared by this name, once it is started; `stop` leaves it running.

        Args:
            name: Whoever starts it first says what it is like.
            where: The socket of the test server, `psdb.testing.control.path()` of its process.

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
        """End all faults and drop all databases: as new, within milliseconds."""
        self._order("reset", number=self._number)

    def end_faults(self) -> None:
        """End all faults; the data stay."""
        self._order("end_faults", number=self._number)

    def _order(self, do: str, **arguments: Any) -> Any:
        return order(do, self._where, **arguments)

    # -- using it --------------------------------------------------------------------------------

    @property
    def _running(self) -> dict[str, Any]:
        if self._found is None:
            raise DeploymentError(f"{type(self).__name__} does not run: use it in a `with` block")
        return self._found

    @property
    def _number(self) -> int:
        number: int = self._running["number"]
        return number

    @property
    def uri(self) -> str:
        """The connection string, for any driver."""
        uri: str = self._running["uri"]
        return uri

    @property
    def members(self) -> list[str]:
        """The addresses (`host:port`) of all servers."""
        return list(self._running["members"])

    def client(self, **options: Any) -> MongoClient[dict[str, Any]]:
        """Return a new `MongoClient`; `stop` closes it.

        Options are pymongo's. It looks at its servers twice a second, where pymongo's own default
        is every ten seconds, so that tests of faults need not wait for that.
        """
        from pymongo import MongoClient

        options = {"heartbeatFrequencyMS": HEARTBEAT_MS, **options}
        client: MongoClient[dict[str, Any]] = MongoClient(self.uri, **options)
        self._clients.append(client)
        return client

    def async_client(self, **options: Any) -> AsyncMongoClient[dict[str, Any]]:
        """Return a new `AsyncMongoClient`, as `client` does. Leaving `async with` closes it."""
        try:
            from pymongo import AsyncMongoClient
        except ImportError:
            raise DeploymentError("async_client() needs pymongo 4.9 or newer") from None
        options = {"heartbeatFrequencyMS": HEARTBEAT_MS, **options}
        client: AsyncMongoClient[dict[str, Any]] = AsyncMongoClient(self.uri, **options)
        self._async_clients.append(client)
        return client

    def __repr__(self) -> str:
        where = "not started" if self._found is None else self._found["uri"]
        return f"<{type(self).__name__} {where}>"

    # -- faults ----------------------------------------------------------------------------------

    def _fault(self, name: str, **arguments: Any) -> Fault:
        return Fault(self._order, self._number, name, **arguments)

    def kill(self, member: Member) -> Fault:
        """End a server at once (`kill -9`): nothing is flushed, answered or closed in order.

        When the fault ends, the server is started again with its data.
        """
        return self._fault("kill", member=_address(member))

    def pause(self, member: Member) -> Fault:
        """Freeze a server: its sockets stay open and silent until the fault ends."""
        return self._fault("pause", member=_address(member))

    def restart(self, member: Member) -> Fault:
        """Stop a server in order and start it again, or start one that was killed.

        Returns when it serves. Nothing is left to be ended.
        """
        return self._fault("restart", member=_address(member))

    def full_disk(self, member: Member) -> Fault:
        """Let all writes to a server's disk fail.

        When the fault ends, there is room again and the server is started anew: as after a real
        one, it trusts its disk only then.
        """
        return self._fault("full_disk", member=_address(member))

    def slow_disk(self, member: Member, ms: int) -> Fault:
        """Let each sync of a server's disk take so much longer, until the fault ends."""
        return self._fault("slow_disk", member=_address(member), ms=ms)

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
        """Let commands fail before they do anything.

        Args:
            commands: Their names, such as "insert"; none for all commands.
            code: The error code of the answer.
            times: After so many it is over; None for as long as the fault lasts.
            close_connection: Close the connection instead of an answer.
            block_ms: Wait for so long first; without a code the command is carried out then.
            error_labels: Labels of the error instead of those that the server would give.
            member: The server on which they fail. None for where clients send them: each router, or
                who is the primary now.

        """
        if code is None and not close_connection and not block_ms:
            raise ValueError("say how it fails: code, close_connection or block_ms")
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
    """One server without a replica set: no transactions, no change streams.

    Args:
        port: Where it listens; 0 for any free port.
        durability: "none" acknowledges writes before they are on the disk.
        parameters: Server parameters by name, as `--setParameter` takes them.

    """

    def __init__(
        self,
        *,
        port: int = 0,
        durability: Durability = "disk",
        parameters: Mapping[str, object] | None = None,
    ) -> None:
        super().__init__("standalone", port, durability, parameters)


class _WithSets(Deployment):
    """What deployments of several servers have."""

    def partition(self, *groups: Sequence[Member]) -> Fault:
        """Cut groups of servers off from each other: what they send is lost without a word.

        With one group, the other is everybody else; with several, who is in none belongs to the
        last. Clients reach all servers as before.
        """
        named = [[_address(member) for member in group] for group in groups]
        return self._fault("partition", groups=named)

    def delay(self, ms: int) -> Fault:
        """Let everything between servers take so many milliseconds longer, each way."""
        if ms < 0:
            raise ValueError("a delay cannot be negative")
        return self._fault("delay", ms=ms)

    def heal(self) -> None:
        """End all partitions and delays."""
        self._order("heal", number=self._number)

    def _wait_for_primary(self, shard: str | None, timeout: float) -> str:
        found: str = self._order("primary", number=self._number, shard=shard, seconds=timeout)
        return found


class ReplicaSet(_WithSets):
    """A replica set.

    Args:
        members: How many; all can become primary.
        port: Where the first member listens; 0 for any free port.
        durability: "none" acknowledges writes before they are on the disks.
        parameters: Server parameters by name, as `--setParameter` takes them.

    """

    def __init__(
        self,
        members: int = 3,
        *,
        port: int = 0,
        durability: Durability = "disk",
        parameters: Mapping[str, object] | None = None,
    ) -> None:
        super().__init__("replica_set", port, durability, parameters, members=members)

    @property
    def primary(self) -> str:
        """The address of the primary; waits while there is none."""
        return self.wait_for_primary()

    @property
    def secondaries(self) -> list[str]:
        """The addresses of all others."""
        primary = self.primary
        return [member for member in self.members if member != primary]

    def wait_for_primary(self, timeout: float = _WAIT_SECONDS) -> str:
        """Wait until there is a primary; return its address. Times are seconds."""
        return self._wait_for_primary(None, timeout)

    def kill_primary(self) -> Fault:
        """End the primary at once, as `kill` does."""
        return self._fault("kill_primary")

    def step_down(self, seconds: int = 60) -> Fault:
        """Have the primary hand over; it is not elected again for so long, or until the end."""
        return self._fault("step_down", down_seconds=seconds)


class ShardedCluster(_WithSets):
    """A sharded cluster: clients speak to its routers.

    Args:
        shards: How many; they are named "shard0", "shard1" and so on.
        replicas: Members of each shard's replica set.
        routers: How many.
        config_servers: How many.
        port: Where the first router listens; 0 for any free port.
        durability: "none" acknowledges writes before they are on the disks.
        parameters: Server parameters by name, as `--setParameter` takes them.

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
    ) -> None:
        super().__init__(
            "sharded_cluster",
            port,
            durability,
            parameters,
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
        """The addresses of each shard's members, by its name."""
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
        """Wait until a shard has a primary; return its address. Times are seconds."""
        return self._wait_for_primary(shard, timeout)

    def kill_primary(self, shard: str) -> Fault:
        """End a shard's primary at once, as `kill` does."""
        return self._fault("kill_primary", shard=shard)

    def step_down(self, shard: str, seconds: int = 60) -> Fault:
        """Have a shard's primary hand over; it is not elected again for so long."""
        return self._fault("step_down", shard=shard, down_seconds=seconds)

    def lose_shard(self, shard: str) -> Fault:
        """End all members of a shard at once; when the fault ends, they are started again."""
        return self._fault("lose_set", shard=shard)

    def lose_config_servers(self) -> Fault:
        """End all config servers at once; when the fault ends, they are started again."""
        return self._fault("lose_set", shard="config")

    def move_chunk(self, ns: str, find: Mapping[str, Any], to: str) -> Fault:
        """Move the chunk that a document is in to another shard; returns when it is there.

        Args:
            ns: The sharded collection, `database.collection`.
            find: The document's shard key.
            to: The name of the shard.

        When the fault ends, the chunk moves back.
        """
        import bson

        return self._fault("move_chunk", ns=ns, to=to, find=b64encode(bson.encode(find)).decode())


def _address(member: Member) -> str:
    """Return `host:port`."""
    return member if isinstance(member, str) else f"{member[0]}:{member[1]}"


def _word(value: object) -> str:
    """Return a parameter's value as the command line has it."""
    return str(value).lower() if isinstance(value, bool) else str(value)
