"""The topology that the flags of `psdb up` request.

Parsing the command line needs this module, so it imports no server code; see `imports`.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

MEMBERS_MAX: Final = 50


class Shape(Struct, frozen=True):
    """The requested topology: a sharded cluster, or a replica set if `replica_set` is set."""

    replica_set: str = ""
    replicas: int = 1
    shards: int = 1
    config_servers: int = 1
    routers: int = 1

    @property
    def is_one_process(self) -> bool:
        """Whether the whole cluster runs in a single process."""
        minimal = self.replicas == self.shards == self.config_servers == self.routers == 1
        return minimal and not self.replica_set

    def check(self) -> None:
        """Raise ValueError, naming the flag, if a count is invalid."""
        for flag, number in (
            ("replicas", self.replicas),
            ("shards", self.shards),
            ("configsvrs", self.config_servers),
            ("routers", self.routers),
        ):
            if not 1 <= number <= MEMBERS_MAX:
                raise ValueError(f"--{flag} must be between 1 and {MEMBERS_MAX}, got {number}")
            if self.replica_set and flag != "replicas" and number != 1:
                raise ValueError(f"--{flag} cannot be used with --replset")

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
