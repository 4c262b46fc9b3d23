"""Topology discovery through PyMongo, shared by `psdb status` and the dashboard."""

from __future__ import annotations

from datetime import timedelta
from typing import Final, NamedTuple

from pymongo import MongoClient, ReadPreference
from pymongo.database import Database
from pymongo.errors import OperationFailure

from psdb_base.documents.values import Document

IN_PROCESS: Final = "in-process:"
"""The address prefix of a server that runs inside the router's process."""
_ROUTERS_MAX: Final = 200
_ROUTER_SILENCE: Final = timedelta(seconds=60)


class ServerGroup(NamedTuple):
    """A shard or the config servers. `set_name` is empty for a standalone server."""

    name: str
    set_name: str
    addresses: list[str]
    draining: bool = False
    zones: tuple[str, ...] = ()
    is_external: bool = False


def is_router(hello: Document) -> bool:
    return hello.get("msg") == "isdbgrid"


def role_of(hello: Document) -> str:
    """Return a server's role, using the state names of `rs.status()`."""
    if is_router(hello):
        return "ROUTER"
    if "setName" not in hello:
        return "STANDALONE" if not hello.get("isreplicaset") else "NOT INITIATED"
    if hello.get("isWritablePrimary"):
        return "PRIMARY"
    if hello.get("arbiterOnly"):
        return "ARBITER"
    return "SECONDARY" if hello.get("secondary") else "RECOVERING"


def config_database(client: MongoClient[Document]) -> Database[Document]:
    """Return the `config` database, readable even while the config servers have no primary."""
    return client.get_database("config", read_preference=ReadPreference.SECONDARY_PREFERRED)


def shards(client: MongoClient[Document]) -> list[ServerGroup]:
    return [
        _group(shard["_id"], shard["host"])._replace(
            draining=bool(shard.get("draining")),
            zones=tuple(shard.get("tags", ())),
            is_external="engine" in shard,
        )
        for shard in config_database(client)["shards"].find().sort("_id")
    ]


def config_servers(client: MongoClient[Document]) -> ServerGroup | None:
    """Return the config servers, or None if the user may not run `getShardMap`."""
    try:
        host = client.admin.command("getShardMap")["map"].get("config")
    except OperationFailure:
        return None
    # A single-process cluster reports the router's address, which is no server of its own.
    if any(shard.addresses[0].startswith(IN_PROCESS) for shard in shards(client)):
        host = f"config/{IN_PROCESS}0"
    return None if host is None else _group("config", host)


def _group(name: str, host: str) -> ServerGroup:
    set_name, _, addresses = host.rpartition("/")
    return ServerGroup(name, set_name, addresses.split(","))


def routers(client: MongoClient[Document]) -> list[Document]:
    """Return the routers that still report to the config servers, which remember all others too."""
    rows = list(config_database(client)["mongos"].find().sort("ping", -1).limit(_ROUTERS_MAX))
    now = client.admin.command("hello")["localTime"]  # the clock of another router may be ahead
    recent = [row for row in rows if min(now, rows[0]["ping"]) - row["ping"] < _ROUTER_SILENCE]
    return sorted(recent, key=lambda row: str(row["_id"]))


def has_unenforced_users(client: MongoClient[Document]) -> bool:
    """Return whether the server has users but does not require clients to authenticate."""
    try:
        security = client.admin.command("getCmdLineOpts")["parsed"].get("security", {})
        if security.get("authorization") == "enabled":
            return False
        return bool(client.admin.command("usersInfo", {"forAllDBs": True})["users"])
    except OperationFailure:  # access was denied, or the server cannot read its users now
        return False
