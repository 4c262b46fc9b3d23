"""Collections created inside a transaction, which stay private to it until it commits.

The commit entry creates them together with the transaction's other writes. If a collection with the
same name was created meanwhile, the commit fails with a write conflict.
"""

from __future__ import annotations

import asyncio

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_store.indexes.kinds import make_index
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_world.ports import World


class CollectionCreator:
    """Creates the private collections of transactions.

    Attributes:
        catalog_lock: Held while a transaction's entry adds collections to the catalog.
    """

    def __init__(self, world: World, catalog_lock: asyncio.Lock) -> None:
        self._world = world
        self.catalog_lock = catalog_lock

    def make(self, db: str, name: str, options: Document) -> Collection:
        """Create a collection without adding it to the catalog."""
        c = make_collection(db, name, self._world.random.uuid(), options)
        collation = {"collation": options["collation"]} if "collation" in options else {}
        self.add_index(c, {**ID_INDEX_SPEC, **collation})
        return c

    def add_index(self, c: Collection, spec: Document) -> None:
        """Add an index to such a collection while it is empty."""
        attach_index(c, make_index(c, spec, self._world.clock.now_ms()))


def namespace_conflict(c: Collection) -> MongoError:
    """Return the WriteConflict (112) error for a namespace that was created concurrently."""
    return MongoError(
        Code.WRITE_CONFLICT,
        f"Caused by :: Collection namespace '{c.ns}' is already in use. :: Please retry your "
        "operation or multi-document transaction.",
    )
