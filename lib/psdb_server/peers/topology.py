"""The topology description of a replica set, and its pure update from `hello` replies.

`ReplicaSet.updated` follows the drivers' "Server Discovery and Monitoring" specification for a set
whose name is known. Invariants:
- At most one member is considered primary.
- A primary from an election older than the latest one seen is ignored.
- The primary's host list defines the membership; without a primary, hosts are only added.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from bson.objectid import ObjectId
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document

UNKNOWN: Final = "Unknown"
PRIMARY: Final = "RSPrimary"
SECONDARY: Final = "RSSecondary"
OTHER: Final = "RSOther"
GHOST: Final = "RSGhost"
STANDALONE: Final = "Standalone"


class Election(NamedTuple):
    """The election that produced a primary; a later election compares greater."""

    election_id: ObjectId
    set_version: int


class Server(Struct, frozen=True):
    """The description of one member.

    Attributes:
        address: `host:port` in lowercase.
        kind: The server type, one of the constants above.
        hosts: The members that its reply lists (hosts, passives and arbiters).
        last_write_ms: The wall time of its last write, or None if unknown.
        updated: The monotonic time at which its reply arrived, in seconds.
        round_trip: The smoothed round-trip time of `hello`, in seconds.
        version: Its `topologyVersion`, for the next awaitable `hello`.
        error: The reason why its type is unknown.
    """

    address: str
    kind: str = UNKNOWN
    set_name: str | None = None
    me: str | None = None
    hosts: tuple[str, ...] = ()
    primary: str | None = None
    election: Election | None = None
    tags: tuple[tuple[str, str], ...] = ()
    last_write_ms: int | None = None
    updated: float = 0.0
    round_trip: float = 0.0
    version: Document | None = None
    error: str = ""

    @property
    def connection_string(self) -> str:
        return f"{self.set_name}/{','.join(self.hosts)}"


def unknown(address: str, error: str) -> Server:
    """Describe a member that is unreachable or whose last reply is no longer trusted."""
    return Server(address, error=error)


def described(address: str, reply: Document, *, now: float, round_trip: float) -> Server:
    """Describe a member from its reply to `hello`."""
    hosts: list[str] = []
    for name in ("hosts", "passives", "arbiters"):
        hosts += [host.lower() for host in reply.get(name, ())]
    election = None
    if isinstance(reply.get("electionId"), ObjectId):
        election = Election(reply["electionId"], int(reply.get("setVersion", 0)))
    last_write = reply.get("lastWrite", {}).get("lastWriteDate")
    return Server(
        address,
        _kind(reply),
        reply.get("setName"),
        _lower(reply.get("me")),
        tuple(hosts),
        _lower(reply.get("primary")),
        election,
        tuple(sorted((name, str(value)) for name, value in reply.get("tags", {}).items())),
        None if last_write is None else int(last_write),
        now,
        round_trip,
        reply.get("topologyVersion"),
    )


def _kind(reply: Document) -> str:
    if reply.get("ok") != 1:
        return UNKNOWN
    if reply.get("isreplicaset"):
        return GHOST
    if "setName" not in reply:
        return STANDALONE
    if reply.get("hidden"):
        return OTHER
    if reply.get("isWritablePrimary"):
        return PRIMARY
    return SECONDARY if reply.get("secondary") else OTHER


def _lower(host: Any) -> str | None:
    return host.lower() if type(host) is str else None


class ReplicaSet(Struct, frozen=True):
    """The description of a replica set.

    Attributes:
        name: The set's name; members that report another name are removed.
        servers: The members, sorted by address.
        latest: The latest election seen.
    """

    name: str
    servers: tuple[Server, ...]
    latest: Election | None = None

    @classmethod
    def seeded(cls, name: str, addresses: list[str]) -> ReplicaSet:
        """Create the initial description from the addresses of a connection string."""
        return cls(name, tuple(Server(address) for address in sorted(map(str.lower, addresses))))

    @property
    def primary(self) -> Server | None:
        for server in self.servers:
            if server.kind == PRIMARY:
                return server
        return None

    @property
    def addresses(self) -> list[str]:
        return [server.address for server in self.servers]

    def server(self, address: str) -> Server | None:
        """Return a member's description, or None if the address is not a member."""
        for server in self.servers:
            if server.address == address:
                return server
        return None

    def updated(self, server: Server) -> ReplicaSet:
        """Return the topology after a new description of one member."""
        if self.server(server.address) is None:
            return self  # the member was removed while its reply was in flight
        if server.kind in (PRIMARY, SECONDARY, OTHER) and server.set_name != self.name:
            return self.without(server.address)
        if server.kind == STANDALONE:
            return self.with_server(unknown(server.address, "not a member of a replica set"))
        if server.kind == PRIMARY:
            return self._with_primary(server)
        if server.kind in (SECONDARY, OTHER):
            return self._with_secondary(server)
        return self.with_server(server)

    def _with_primary(self, server: Server) -> ReplicaSet:
        """Accept a primary unless its election is stale; its host list becomes the membership."""
        view, known = self, self.primary
        is_alias = server.me not in (None, server.address)
        if known and is_alias and known.me == server.me and known.address != server.address:
            # Otherwise the two addresses would depose each other without end.
            return self.with_server(unknown(server.address, "a stale name of the primary"))
        if server.election is not None:
            if self.latest is not None and server.election < self.latest:
                return self.with_server(
                    unknown(server.address, "stale primary of an older election")
                )
            view = replace(view, latest=server.election)
        for other in view.servers:
            if other.kind == PRIMARY and other.address != server.address:
                view = view.with_server(unknown(other.address, "a newer primary was discovered"))
        view = view.with_server(server).with_hosts(server.hosts)
        kept = tuple(member for member in view.servers if member.address in server.hosts)
        return replace(view, servers=kept)

    def _with_secondary(self, server: Server) -> ReplicaSet:
        view = self.with_server(server)
        if self.primary is None or self.primary.address == server.address:
            view = view.with_hosts(server.hosts)
        if server.me is not None and server.me != server.address:
            return view.without(server.address)
        return view

    def with_server(self, server: Server) -> ReplicaSet:
        """Return the topology with one member's description replaced."""
        servers = tuple(
            server if member.address == server.address else member for member in self.servers
        )
        return replace(self, servers=servers)

    def with_hosts(self, hosts: tuple[str, ...]) -> ReplicaSet:
        """Return the topology with any new hosts added as unknown members."""
        added = [Server(host) for host in hosts if self.server(host) is None]
        if not added:
            return self
        servers = sorted((*self.servers, *added), key=lambda member: member.address)
        return replace(self, servers=tuple(servers))

    def without(self, address: str) -> ReplicaSet:
        return replace(
            self, servers=tuple(member for member in self.servers if member.address != address)
        )
