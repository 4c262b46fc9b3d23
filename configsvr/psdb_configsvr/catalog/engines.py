"""Catalog support for foreign shards, which run another MongoDB-compatible engine.

This module detects the engine and its capabilities, and stores the credentials used to reach it.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_server.auth.client_login import LOGINS, client_host, unconfirmed
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_wire.connectors import Peer, addresses

_NAMES: Final = {"ferretdb": "FerretDB", "ferretdbVersion": "FerretDB", "psdb": "PSDB"}
"""Engine names, keyed by a `buildInfo` field that identifies the engine."""
RETURNED: Final = "returnedDatabases"
UNCONFIRMED: Final = "unconfirmed"
"""A field of a foreign shard in a restored cluster. The original cluster may still use the shard,
so this one does not connect to it until `addShard` is repeated."""
SWITCHES: Final = "engineSwitches"
"""For each database that has moved between engines, the resume tokens at which streams end.

`departures` has the token of each move away from PSDB, and `engineEnds` the database version and
the engine's token of each move away from another engine. No stream can resume before
`resumableFrom`.
"""


def login_of(args: Document) -> Document:
    """Return the credentials given to `addShard`."""
    if ("user" in args) != ("pwd" in args):
        raise MongoError(Code.BAD_VALUE, "a login needs both 'user' and 'pwd'")
    return {name: args[name] for name in ("user", "pwd", "authSource") if name in args}


async def detect_engine(peers: ClusterPeers, host: str, args: Document) -> Document | None:
    """Identify the engine at a host. Returns None for PSDB, unless it is added as foreign."""
    login = login_of(args)
    force_foreign = bool(args.get("foreign") or login)
    failure = ""
    for address in addresses(host):
        if peers.connect is None or address.endswith(":0"):
            return None
        probe = peers.connect(client_host(address, login))
        try:
            build = await probe.command("admin", {"buildInfo": 1})
            hello = await probe.command("admin", {"isMaster": 1})
        except MongoError as error:
            failure = str(error)
            continue
        finally:
            await probe.close()
        if "psdb" in build and not force_foreign:
            return None
        name = next((name for key, name in _NAMES.items() if key in build), "MongoDB")
        return {
            "name": name,
            "version": build.get("ferretdbVersion", build.get("version")),
            "sessions": "logicalSessionTimeoutMinutes" in hello,
            "replicaSet": "setName" in hello and "$clusterTime" in hello,
        }
    if force_foreign:
        raise MongoError(
            Code.OPERATION_FAILED, f"Could not connect to shard {host} :: caused by :: {failure}"
        )
    return None


def confirmed(row: Document) -> Document:
    """Return a foreign shard's document once the operator has let this cluster use the shard."""
    return {name: value for name, value in row.items() if name != UNCONFIRMED}


def is_foreign(store: CatalogStore, shard: str) -> bool:
    """Return whether a shard runs a foreign engine."""
    return "engine" in (store.find("shards", shard) or {})


def _host(store: CatalogStore, row: Document) -> str:
    if "engine" not in row:
        return str(row["host"])
    stored = store.find(LOGINS, row["host"]) or {}
    return client_host(row["host"], stored.get("login", {}))


def shard_peer(cluster: ClusterContext, row: Document) -> Peer:
    """Return the connection to a native or foreign shard."""
    if UNCONFIRMED in row:
        raise unconfirmed(row)
    return cluster.peers.peer(_host(cluster.store, row))


def for_routers(store: CatalogStore) -> Document:
    """Return the foreign shards' hosts, and the databases now or formerly placed on them."""
    hosts = {row["_id"]: _host(store, row) for row in store.unordered("shards") if "engine" in row}
    unusable = [row["_id"] for row in store.unordered("shards") if UNCONFIRMED in row]
    databases = store.unordered("databases") if hosts else []
    return {
        "hosts": {name: host for name, host in hosts.items() if name not in unusable},
        "away": {row["_id"]: row["primary"] for row in databases if row["primary"] in hosts},
        "switches": list(store.unordered(SWITCHES)),
        "returned": {row["_id"]: row["token"] for row in store.unordered(RETURNED)},
    }
