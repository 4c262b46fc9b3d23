"""The changes that make a restored cluster a new one: its id, its addresses, its external shards.

A server refuses the requests of a cluster with another id, so a copy cannot reach the original even
while it has the original's addresses. An external shard knows nothing of that id. The copy
therefore leaves it alone until the operator has confirmed it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Any, Final

from bson.objectid import ObjectId
from msgspec import Struct

from psdb.directory.cluster_file import HOST
from psdb.directory.data_directory import CONFIG, DirectoryError
from psdb.directory.new_config import initial_config
from psdb.directory.stored_addresses import COORDINATORS, documents, rewrite, with_new_hosts
from psdb.terminal.argument_types import SetAddress
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_configsvr.catalog.engines import UNCONFIRMED, confirmed
from psdb_server.auth.client_login import LOGINS
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_store.engine import Engine
from psdb_wire.connectors import addresses, set_name

_PORT_MAX: Final = 65_535


class Placement(Struct, frozen=True):
    """Where the operator wants the restored servers. By default each keeps its address.

    Attributes:
        addresses: The new members, each list with the name of its shard or replica set.
        port: If set, the servers without a new address get ports on this machine from here on.
        external_shards: The names of the external shards that the restored cluster may use.
    """

    addresses: Sequence[SetAddress] = ()
    port: int | None = None
    external_shards: Sequence[str] = ()


class NewCluster:
    """Rewrites the restored members, of which the config server must come first.

    Args:
        configs: The replica set configuration of each member, or None for a standalone.
        report: Prints a line for the operator.

    Attributes:
        configs: The configurations with which the sets are to be initiated.
        stored_hosts: The connection strings that the rewritten members have of each other.
    """

    def __init__(
        self,
        cluster_id: ObjectId,
        configs: dict[str, Document | None],
        placement: Placement,
        report: Callable[[str], None],
    ) -> None:
        self._id, self._placement, self._report = cluster_id, placement, report
        self._hosts = _new_hosts(configs, placement)
        self._moved: dict[str, str] = {}  # new host strings, by set name or standalone's address
        self.configs = {
            name: initial_config(config, self._hosts.get(name), report)
            for name, config in configs.items()
            if config is not None
        }
        self._members = list(configs)
        self.stored_hosts: dict[str, str] = {}

    def check_names(self, external: Iterable[str] = ()) -> None:
        """Raise DirectoryError if the placement names a shard that does not exist."""
        known = [*self._members, *external]
        unknown = [name for name in self._hosts if name not in known]
        if unknown:
            raise DirectoryError(f"--address names {unknown[0]}; the backup has {', '.join(known)}")
        for name in self._placement.external_shards:
            if name not in external:
                raise DirectoryError(f"the backup has no external shard {name}")

    def host_string(self, name: str) -> str | None:
        """Return the connection string of a member, unless it is a standalone that stays."""
        if (config := self.configs.get(name)) is not None:
            return f"{config['_id']}/{','.join(row['host'] for row in config['members'])}"
        return self._hosts[name][0] if name in self._hosts else None

    async def rewrite(self, name: str, engine: Engine) -> None:
        """Make a restored member one of the new cluster."""
        if name == CONFIG:
            await self._rewrite_catalog(engine)
        rewrite(engine, "admin", VERSION_COLLECTION, self._identity)
        for collection in COORDINATORS:
            rewrite(engine, "config", collection, lambda row: with_new_hosts(row, self._new_host))
        await engine.committed(engine.log_end)

    async def _rewrite_catalog(self, engine: Engine) -> None:
        rows = documents(engine, "config", "shards")
        self.check_names([row["_id"] for row in rows if "engine" in row])
        for row in rows:
            if "engine" not in row and row["_id"] not in self._members:
                raise DirectoryError(f"the directory lacks the shard {row['_id']}")
            if row["_id"] in self._hosts and row["host"].endswith(":0"):
                raise DirectoryError("the servers of a single-process cluster have no addresses")
        rewrite(engine, "config", "shards", self._shard)
        rewrite(engine, "config", LOGINS, lambda row: {**row, "_id": self._new_host(row["_id"])})
        rewrite(engine, "config", "mongos", lambda _: None)  # tools would contact these routers
        rewrite(engine, "config", "changelog", self._history)
        rewrite(engine, "config", "actionlog", self._history)
        version = engine.collection("config", "version") or await engine.create_collection(
            "config", "version", {}
        )
        with engine.unit() as unit:
            old = next(iter(documents(engine, "config", "version")), {})
            unit.put(version, {"_id": 1, **old, "clusterId": self._id})
            unit.commit()

    def _shard(self, row: Document) -> Document:
        name, old = row["_id"], row["host"]
        if "engine" not in row:
            host = self.host_string(name) or old
        elif name in self._hosts or name in self._placement.external_shards:
            hosts = ",".join(self._hosts.get(name, addresses(old)))
            host = f"{set_name(old)}/{hosts}".lstrip("/") if name in self._hosts else old
            row = confirmed(row)
        else:
            self._report(
                f"the external shard {name} ({old}) is not used until addShard is repeated for it"
            )
            return {**row, UNCONFIRMED: True}
        self._moved[set_name(old) or old] = self.stored_hosts[name] = host
        return {**row, "host": host}

    def _identity(self, row: Document) -> Document:
        if row["_id"] != SHARD_IDENTITY:
            return row
        host = self.host_string(CONFIG)
        self.stored_hosts[CONFIG] = host or row.get("configsvrConnectionString", "")
        moved = {} if host is None else {"configsvrConnectionString": host}
        return {**row, **moved, "clusterId": self._id}

    def _history(self, row: Document) -> Document:
        """Return a row of the change log without the addresses at which it was written."""
        if not self._hosts:
            return row
        details = dict(row.get("details", {}))
        if "host" in details:
            details["host"] = self.stored_hosts.get(details.get("name", ""), "")
        identifier = str(row["_id"]).removeprefix(row.get("server", "")).lstrip("-")
        return {**row, "_id": identifier, "server": "", "clientAddr": "", "details": details}

    def _new_host(self, host: str) -> str:
        return self._moved.get(set_name(host) or host, host)


async def detach(engine: Engine) -> None:
    """Remove everything by which one server of a cluster would contact the others."""
    rewrite(
        engine,
        "admin",
        VERSION_COLLECTION,
        lambda row: None if row["_id"] == SHARD_IDENTITY else row,
    )
    for collection in COORDINATORS:
        rewrite(engine, "config", collection, lambda _: None)
    await engine.committed(engine.log_end)


def _new_hosts(configs: dict[str, Document | None], placement: Placement) -> dict[str, list[str]]:
    """Return the addresses of the members and external shards that get new ones."""
    names = {config["_id"]: name for name, config in configs.items() if config}
    hosts: dict[str, list[str]] = {}
    for given in placement.addresses:
        name = given.name if given.name in configs else names.get(given.name, given.name)
        if name in hosts:
            raise DirectoryError(f"--address names {name} twice")
        hosts[name] = list(given.hosts)
        if name in configs and configs[name] is None and len(hosts[name]) > 1:
            raise DirectoryError(f"{name} is not a replica set, so it has only one address")
    if placement.port is not None:
        ports = count(placement.port)
        for name in sorted(configs.keys() - hosts.keys(), key=lambda name: (name == CONFIG, name)):
            members: list[Any] = (configs[name] or {}).get("members", [None])
            hosts[name] = [f"{HOST}:{next(ports)}" for _ in members]
        if not placement.port or next(ports) > _PORT_MAX + 1:
            raise DirectoryError(f"the servers' ports must lie between 1 and {_PORT_MAX}")
    taken: set[tuple[str, int]] = set()
    for name in dict.fromkeys((*configs, *hosts)):
        kept = [row["host"] for row in (configs.get(name) or {}).get("members", ())]
        for host in hosts.get(name, kept):
            if split_address(host.lower()) in taken:
                raise DirectoryError(f"two servers would have the address {host}")
            taken.add(split_address(host.lower()))
    return hosts
