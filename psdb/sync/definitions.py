"""What collections are: their options and indexes, read from one side and made on the other.

Bringing a definition says what must be there in the end, so it can be done again at any time.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, TypeAlias

from bson import encode
from msgspec import Struct
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.sync.failures import is_transient

Document: TypeAlias = dict[str, Any]
Client: TypeAlias = MongoClient[Document]

INTERNAL: Final = frozenset({"admin", "config", "local"})
_CHANGEABLE: Final = (
    "validator",
    "validationLevel",
    "validationAction",
    "changeStreamPreAndPostImages",
)
_NAMESPACE_NOT_FOUND: Final = 26


class Definition(Struct, frozen=True):
    """A collection, view or time series.

    Attributes:
        db, name: Its namespace.
        kind: `collection`, `view` or `timeseries`.
        options: As `create` takes them.
        indexes: As `createIndexes` takes them, without that of `_id`.
        sharded: As `shardCollection` takes it, without the name; None for one that is on one shard.

    """

    db: str
    name: str
    kind: str
    options: Document
    indexes: list[Document]
    sharded: Document | None

    @property
    def ns(self) -> str:
        """The namespace."""
        return f"{self.db}.{self.name}"


def is_router(client: Client) -> bool:
    """Tell whether there are shards behind a client."""
    return client.admin.command("hello").get("msg") == "isdbgrid"


def namespaces(client: Client) -> Iterator[tuple[str, str]]:
    """Yield users' databases and collections, views last."""
    views: list[tuple[str, str]] = []
    for row in client.admin.command("listDatabases", nameOnly=True)["databases"]:
        db = row["name"]
        if db in INTERNAL:
            continue
        for found in client[db].list_collections():
            if found["name"].startswith("system."):
                continue
            if found.get("type") == "view":
                views.append((db, found["name"]))
            else:
                yield db, found["name"]
    yield from views


def read(client: Client, db: str, name: str) -> Definition | None:
    """Read a definition; None for what is not there."""
    row = next(client[db].list_collections(filter={"name": name}), None)
    if row is None:
        return None
    kind = row.get("type", "collection")
    indexes: list[Document] = []
    if kind != "view":
        for index in client[db][name].list_indexes():
            plain = {key: value for key, value in index.items() if key not in ("v", "ns")}
            if plain["name"] != "_id_" and not plain.get("clustered"):
                indexes.append({**plain, "key": dict(plain["key"])})
    return Definition(db, name, kind, dict(row["options"]), indexes, _sharded(client, db, name))


def _sharded(client: Client, db: str, name: str) -> Document | None:
    if not is_router(client):
        return None
    row = client.config.collections.find_one({"_id": f"{db}.{name}"})
    if not row or row.get("dropped") or row.get("unsplittable"):
        return None
    return {"key": dict(row["key"]), "unique": bool(row.get("unique"))}


def bring(client: Client, wanted: Definition, *, shards: bool) -> None:
    """Make the other side's definition equal; raises OperationFailure where it refuses."""
    there = read(client, wanted.db, wanted.name)
    if there is None:
        client[wanted.db].command({"create": wanted.name, **wanted.options})
        there = read(client, wanted.db, wanted.name)
    elif wanted.kind == "view" and there.options != wanted.options:
        client[wanted.db].command({"collMod": wanted.name, **wanted.options})
    if wanted.kind == "view" or there is None:
        return
    _bring_options(client, wanted, there)
    _bring_indexes(client, wanted, there)
    if shards and wanted.sharded and there.sharded is None:
        client.admin.command({"shardCollection": wanted.ns, **wanted.sharded})


def _bring_options(client: Client, wanted: Definition, there: Definition) -> None:
    changed = {
        name: wanted.options.get(name, {} if name == "validator" else None)
        for name in _CHANGEABLE
        if wanted.options.get(name) != there.options.get(name)
    }
    changed = {name: value for name, value in changed.items() if value is not None}
    if changed:
        client[wanted.db].command({"collMod": wanted.name, **changed})


def _bring_indexes(client: Client, wanted: Definition, there: Definition) -> None:
    names = {index["name"]: index for index in wanted.indexes}
    kept = set()
    for index in there.indexes:
        if _same(names.get(index["name"]), index):
            kept.add(index["name"])
        else:
            client[wanted.db][wanted.name].drop_index(index["name"])
    for index in wanted.indexes:
        if index["name"] not in kept:
            try:
                client[wanted.db].command({"createIndexes": wanted.name, "indexes": [index]})
            except OperationFailure as error:
                if is_transient(error) or not _serves_sharding(wanted, index):
                    raise


def _serves_sharding(wanted: Definition, index: Document) -> bool:
    """Tell whether an index is that of a hashed shard key: a target without shards needs none."""
    key = index["key"]
    return wanted.sharded is not None and key == wanted.sharded["key"] and "hashed" in key.values()


def _same(wanted: Document | None, there: Document) -> bool:
    """Tell whether an index is the wanted one; what a server adds of its own does not count."""
    return (
        wanted is not None
        and list(wanted["key"].items()) == list(there["key"].items())
        and all(
            there.get(name) == value
            for name, value in wanted.items()
            if name in ("unique", "sparse", "expireAfterSeconds")
        )
    )


def drop(client: Client, db: str, name: str) -> None:
    """Drop a collection, which need not be there."""
    try:
        client[db].drop_collection(name)
    except OperationFailure as error:
        if error.code != _NAMESPACE_NOT_FOUND:
            raise


def key_bytes(key: Any) -> bytes:
    """Return a key as bytes: to Python 1 and True are the same."""
    return encode({"": key})
