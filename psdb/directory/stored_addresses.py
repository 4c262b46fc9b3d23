"""The addresses that the servers of a cluster store of each other, changed in their stopped files.

A restore gives a cluster new addresses, and so does the growth of a single process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from psdb.terminal.progress import Progress
from psdb_base.documents.values import Document
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_store.engine import Engine
from psdb_store.options import StoreOptions
from psdb_world.files.overlay_disk import OverlayDisk
from psdb_world.real import real_world

COORDINATORS: Final = ("ddlCoordinators", "migrationCoordinators", "transaction_coordinators")
"""The collections in `config` whose documents name other servers, in these fields:"""
_HOST_FIELDS: Final = ("host", "toHost")
_OPTIONS: Final = StoreOptions(background=False)


class Shards(Struct, frozen=True):
    """The documents of `config.shards` and `config.removedShards`."""

    registered: list[Document]
    removed: list[Document]


async def read_shards(dbpath: str) -> Shards:
    """Return the shards that a stopped config server knows, without changing its files."""
    engine = await Engine.open(replace(real_world(), disk=OverlayDisk()), dbpath, options=_OPTIONS)
    try:
        return Shards(*(documents(engine, "config", name) for name in ("shards", "removedShards")))
    finally:
        await engine.close(save=False)


async def move(dbpath: str, moved: Mapping[str, str], config_host: str) -> None:
    """Durably replace connection strings in a stopped standalone. Repeating this has no effect."""

    def new_host(host: str) -> str:
        return moved.get(host, host)

    def identity(row: Document) -> Document:
        is_identity = row["_id"] == SHARD_IDENTITY
        return row | {"configsvrConnectionString": config_host} if is_identity else row

    with Progress("psdb", 0, "documents") as progress:
        options = replace(_OPTIONS, on_loading=progress.update)
        engine = await Engine.open(real_world(), dbpath, options=options)
    try:
        rewrite(engine, "admin", VERSION_COLLECTION, identity)
        for collection in ("shards", *COORDINATORS):
            rewrite(engine, "config", collection, lambda row: with_new_hosts(row, new_host))
        rewrite(engine, "config", "mongos", lambda _: None)  # tools would contact these routers
        await engine.committed(engine.log_end)
    finally:
        # A checkpoint would trim the oplog to the default size, which may not be the server's.
        await engine.close(save=False)


def with_new_hosts(row: Document, new_host: Callable[[str], str]) -> Document:
    """Return a document with new hosts, also those of a coordinator's participants."""
    moved: Document = {
        name: new_host(row[name]) for name in _HOST_FIELDS if type(row.get(name)) is str
    }
    if "participants" in row:
        moved["participants"] = [with_new_hosts(one, new_host) for one in row["participants"]]
    return row | moved


def documents(engine: Engine, db: str, name: str) -> list[Document]:
    c = engine.collection(db, name)
    return [] if c is None else [record.document() for record in c.scan(None, c.count)]


def rewrite(
    engine: Engine, db: str, name: str, change: Callable[[Document], Document | None]
) -> None:
    """Replace each document of a collection by the result of `change`, or delete it for None."""
    if (c := engine.collection(db, name)) is None:
        return
    changed = [(old, new) for old in documents(engine, db, name) if (new := change(old)) != old]
    with engine.unit() as unit:
        for old, new in changed:
            if new is None or new["_id"] != old["_id"]:
                unit.remove(c, old["_id"])
        for new in filter(None, (new for _, new in changed)):
            unit.put(c, new)
        unit.commit()
