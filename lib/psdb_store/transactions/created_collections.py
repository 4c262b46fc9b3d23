"""Collections created inside a transaction, which stay private to it until it commits.

The commit entry creates them together with the transaction's other writes. If a collection with the
same name was created meanwhile, the commit fails with a write conflict.

If a member of the replica set does not support such entries, the collections are created just
before the commit by ordinary catalog entries (`add_to_catalog`). A crash in between leaves them
empty.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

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

    def __init__(
        self,
        world: World,
        catalog_lock: asyncio.Lock,
        create_collection: Callable[[str, str, Document, bytes], Awaitable[Collection]],
        create_index: Callable[[Collection, Document], Awaitable[object]],
        drop_collection: Callable[[Collection], Awaitable[object]],
    ) -> None:
        self._world = world
        self.catalog_lock = catalog_lock
        self._create_collection = create_collection
        self._create_index = create_index
        self._drop_collection = drop_collection

    def make(self, db: str, name: str, options: Document) -> Collection:
        """Create a collection without adding it to the catalog."""
        c = make_collection(db, name, self._world.random.uuid(), options)
        collation = {"collation": options["collation"]} if "collation" in options else {}
        self.add_index(c, {**ID_INDEX_SPEC, **collation})
        return c

    def add_index(self, c: Collection, spec: Document) -> None:
        """Add an index to such a collection while it is empty."""
        attach_index(c, make_index(c, spec, self._world.clock.now_ms()))

    async def add_to_catalog(self, private: list[Collection]) -> dict[Collection, Collection]:
        """Add collections to the catalog, all or none; map each to its catalog counterpart."""
        in_catalog: dict[Collection, Collection] = {}
        try:
            for c in private:
                try:
                    in_catalog[c] = await self._create_collection(
                        c.db, c.name, c.options, bytes(c.uuid)
                    )
                except MongoError as error:
                    raise (
                        namespace_conflict(c) if error.code == Code.NAMESPACE_EXISTS else error
                    ) from error
                for index in c.secondary:
                    await self._create_index(in_catalog[c], index.spec)
        except BaseException:
            await self.rollback(list(in_catalog.values()))
            raise
        return in_catalog

    async def rollback(self, created: list[Collection]) -> None:
        """Drop the collections created for a commit that failed, unless they are now in use."""
        for c in created:
            if not c.count and not c.dropped:
                with suppress(MongoError):
                    await self._drop_collection(c)


def namespace_conflict(c: Collection) -> MongoError:
    """Return the WriteConflict (112) error for a namespace that was created concurrently."""
    return MongoError(
        Code.WRITE_CONFLICT,
        f"Caused by :: Collection namespace '{c.ns}' is already in use. :: Please retry your "
        "operation or multi-document transaction.",
    )
