"""Removal of the temporary collections that a crash during `$out` has left."""

from __future__ import annotations

from contextlib import suppress

from psdb_base.errors import MongoError
from psdb_server.arguments.namespaces import is_out_name
from psdb_store.engine import Engine


async def drop(engine: Engine) -> None:
    """Drop them all. This must precede the first client's write, which could rename one.

    A router that is still filling such a collection notices the loss before its rename.
    """
    found = [one for db in engine.databases() for one in engine.collections(db)]
    for collection in found:
        if is_out_name(collection.name):
            with suppress(MongoError):  # a full disk must not prevent the start
                await engine.drop_collection(collection)
