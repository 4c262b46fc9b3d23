"""The name of a member whose set was initiated without a configuration.

As in MongoDB, a server that listens on all addresses takes the name of its machine. A container
gets another name each time it is recreated, so a lone member with such a name follows its machine:
it uses the present name from startup, before any driver can learn the old one. The log keeps the
old name until the next reconfiguration. If the new name does not resolve, as on a laptop in another
network, the member uses `localhost`.

`member.json` lists the names that were chosen in this way. Any other name stays as it is.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_base.identifiers.addresses import is_loopback, join_address, split_address
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_store.log.hard_state import DEFAULT_HOSTS

_EVERYWHERE: Final = frozenset({"", "*", "0.0.0.0", "::"})  # noqa: S104 -- compared, not bound


def address(replica_set: ReplicaSetState, *, prefers_loopback: bool = False) -> str:
    """Return this member's address according to its command line."""
    server = replica_set.server
    _, port = split_address(server.host, may_be_unbound=True)
    names = [one.strip() for one in str(server.options.get("net", {}).get("bindIp", "")).split(",")]
    if _EVERYWHERE.intersection(names):
        return f"localhost:{port}" if prefers_loopback else server.host
    hosts = [f"[{name}]:{port}" if ":" in name else f"{name}:{port}" for name in names]
    return next((host for host in hosts if is_loopback(host) == prefers_loopback), hosts[0])


def followed(replica_set: ReplicaSetState, logged: ReplSetConfig) -> ReplSetConfig:
    """Return a configuration in which a lone member with a default name has its present one."""
    member, (row, *others) = replica_set.storage.engine.member, logged.members
    if others or row.member_id != member.id or row.host not in member.marks.get(DEFAULT_HOSTS, ()):
        return logged
    present = address(replica_set, prefers_loopback=replica_set.has_unresolved_name)
    name, port = split_address(present, may_be_unbound=True)
    host = join_address(name, port or split_address(row.host)[1])
    return replace(logged, members=(replace(row, host=host),))


async def follow_at_startup(replica_set: ReplicaSetState, logged: ReplSetConfig) -> ReplSetConfig:
    """Choose the name for the life of this process, and return the configuration with it."""
    if (renamed := followed(replica_set, logged)) == logged:
        return logged  # an outage of the name server must not rename the member
    try:
        await replica_set.world.network.resolver.resolve(split_address(renamed.members[0].host)[0])
    except OSError:
        replica_set.has_unresolved_name = True
        renamed = followed(replica_set, logged)
    await remember(replica_set, logged.members[0].host, renamed.members[0].host)
    return renamed


async def remember(replica_set: ReplicaSetState, *hosts: str) -> None:
    """Durably replace the list of default names."""
    member, names = replica_set.storage.engine.member, sorted(set(hosts))
    if names != member.marks.get(DEFAULT_HOSTS, []):
        await member.mark(DEFAULT_HOSTS, names)
