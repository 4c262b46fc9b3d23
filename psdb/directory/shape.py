"""The topology that the flags of `psdb up` request.

Parsing the command line needs this module, so it imports no server code; see `imports`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from psdb.terminal.errors import UsageError

MEMBERS_MAX: Final = 50


class Shape(Struct, frozen=True):
    """The requested topology: a sharded cluster, or a replica set if `replica_set` is set."""

    replica_set: str = ""
    replicas: int = 1
    shards: int = 1
    config_servers: int = 1
    routers: int = 1

    @classmethod
    def smallest(cls, sizes: Mapping[str, int], routers: int = 0) -> Shape | None:
        """Return the smallest shape of several processes that has replica sets of these sizes.

        Returns None if `psdb up` cannot have started them. `removeShard` leaves gaps among them.
        """
        if len(sizes) == 1 and not routers:
            return cls(*next(iter(sizes.items())))
        counts = {f"shard{number}": number + 1 for number in range(MEMBERS_MAX)}
        shards = {name: size for name, size in sizes.items() if name != "config"}
        if not shards or "config" not in sizes or shards.keys() - counts.keys():
            return None
        count = max(counts[name] for name in shards)
        shape = cls("", max(shards.values()), count, sizes["config"], routers or 1)
        return cls(routers=2) if shape.is_one_process else shape

    @property
    def flags(self) -> str:
        """The topology flags of `psdb up` that request this shape."""
        if self.replica_set:
            return f"--replset {self.replica_set} --replicas {self.replicas}"
        return (
            f"--shards {self.shards} --replicas {self.replicas} "
            f"--configsvrs {self.config_servers} --routers {self.routers}"
        )

    @property
    def is_one_process(self) -> bool:
        """Whether the whole cluster runs in a single process."""
        minimal = self.replicas == self.shards == self.config_servers == self.routers == 1
        return minimal and not self.replica_set

    def check(self) -> None:
        """Raise UsageError, naming the flag, if a count is invalid."""
        for flag, number in (
            ("replicas", self.replicas),
            ("shards", self.shards),
            ("configsvrs", self.config_servers),
            ("routers", self.routers),
        ):
            if not 1 <= number <= MEMBERS_MAX:
                raise UsageError(f"--{flag} must be between 1 and {MEMBERS_MAX}, got {number}")
            if self.replica_set and flag != "replicas" and number != 1:
                raise UsageError(f"--{flag} cannot be used with --replset")

    def processes(self) -> list[tuple[str, str, str]]:
        """Return (name, role, replica set) of each process, client-facing processes first."""
        if self.replica_set:
            return _members(self.replica_set, "shardsvr", self.replicas)
        processes = [(f"router-{number}", "router", "") for number in range(self.routers)]
        for number in range(self.shards):
            processes += _members(f"shard{number}", "shardsvr", self.replicas)
        return processes + _members("config", "configsvr", self.config_servers)


def _members(name: str, role: str, count: int) -> list[tuple[str, str, str]]:
    return [(f"{name}-{number}", role, name) for number in range(count)]
