"""A replica set of real server processes that the test initiates and reconfigures itself."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.launch.ports import Ports
from support.ports import is_unbound
from support.servers import Server
from support.waiting import wait_until

Client = MongoClient[dict[str, Any]]


_PORTS, _RESERVED, _RESERVED_MAX = Ports(), [], 32


def free_ports(count: int) -> list[int]:
    """Return free ports, because a member's address must be known before it starts.

    The latest ones stay reserved, so that no connection of another test takes them.
    """
    return [_reserve(0) for _ in range(count)]


def consecutive_ports(count: int) -> int:
    """Return the first of `count` consecutive ports, reserved as those of `free_ports` are."""
    while True:
        first = _reserve(0)
        others = range(first + 1, first + count)
        with suppress(OSError, OverflowError):
            # `is_free` would also accept a port that another test process has reserved.
            if all(is_unbound(port) and _reserve(port) for port in others):
                return first


def _reserve(wanted: int) -> int:
    port = _PORTS.reserve(wanted)
    _RESERVED.append(port)
    while len(_RESERVED) > _RESERVED_MAX:
        _PORTS.release(_RESERVED.pop(0))
    return port


class Replicas:
    """The members of one replica set.

    Attributes:
        members: The server processes.
        hosts: Their addresses.
    """

    def __init__(self, directory: Path, count: int, *flags: str, role: str = "shardsvr") -> None:
        self.directory = directory
        self.role = role
        self.flags = flags
        self.members: list[Server] = []
        self.hosts: list[str] = []
        self._clients: list[Client] = []
        for _ in range(count):
            self.describe()

    def describe(self) -> int:
        """Add a member without starting it, and return its index."""
        number = len(self.members)
        port = free_ports(1)[0]
        path = self.directory / f"m{number}"
        arguments = [self.role, "--dbpath", str(path), "--replSet", "rs0", *self.flags]
        self.members.append(Server(arguments, path, port))
        self.hosts.append(f"127.0.0.1:{port}")
        return number

    @property
    def uri(self) -> str:
        """The connection string of the replica set."""
        return f"mongodb://{','.join(self.hosts)}/?replicaSet=rs0"

    def start(self) -> None:
        """Start all members in parallel."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(Server.start, self.members))

    def direct(self, number: int, **options: Any) -> Client:
        """Open a direct connection to one member."""
        client: Client = MongoClient(
            self.hosts[number], directConnection=True, serverSelectionTimeoutMS=2000, **options
        )
        self._clients.append(client)
        return client

    def client(self, **options: Any) -> Client:
        client: Client = MongoClient(self.uri, **options)
        self._clients.append(client)
        return client

    def configuration(self, count: int | None = None) -> dict[str, Any]:
        """Return a replica set configuration with the first `count` members."""
        hosts = self.hosts[: count or len(self.hosts)]
        rows = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
        document: dict[str, Any] = {"_id": "rs0", "members": rows}
        if self.role == "configsvr":
            document["configsvr"] = True
        return document

    def initiate(self, count: int | None = None) -> None:
        """Initiate the replica set and wait for a primary."""
        self.direct(0).admin.command("replSetInitiate", self.configuration(count))
        self.primary()

    def primary(self) -> int:
        """Wait for a primary and return its index."""
        return wait_until(self._find_primary) - 1

    def _find_primary(self) -> int:
        for number, member in enumerate(self.members):
            if member.process is None or member.process.poll() is not None:
                continue
            client = self.direct(number)
            try:
                if client.admin.command("hello")["isWritablePrimary"]:
                    return number + 1
            except PyMongoError:
                continue
            finally:
                client.close()
        return 0

    def settled(self) -> bool:
        """Return whether all running members have applied and committed the same log."""
        times = set()
        for number, member in enumerate(self.members):
            if member.process is None or member.process.poll() is not None:
                continue
            client = self.direct(number)
            reply = client.admin.command("hello")
            client.close()
            if "lastWrite" not in reply:
                return False
            last = reply["lastWrite"]
            times.add((last["opTime"]["ts"], last["majorityOpTime"]["ts"]))
        return len(times) == 1 and all(a == b for a, b in times)

    def close(self) -> None:
        for client in self._clients:
            client.close()
        for member in self.members:
            if member.process is not None and member.process.poll() is None:
                member.process.terminate()
        for member in self.members:
            if member.process is not None:
                member.stop()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
