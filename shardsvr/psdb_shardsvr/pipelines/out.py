"""Execution of `$out`.

It fills a temporary collection and renames it over the target, so readers see either the old
documents or the new ones. A new primary drops the temporary collections that a crash has left.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.output_targets import OutTarget
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_server.arguments.namespaces import check_new_collection_name, out_name
from psdb_server.arguments.out_target import check_unchanged, replacement_options
from psdb_server.auth.grants import Access
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.inserts import InsertExecutor
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.writer import Writer
from psdb_store.catalog_changes import TargetCheck
from psdb_store.records.collection import Collection
from psdb_world.ports import Random

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation

_BY: Final = "aggregate"


def still_defined_as(before: Document, ns: str) -> TargetCheck:
    """Return the check that the target of `$out` has kept its options and indexes."""
    return lambda target: check_unchanged(ns, before, _definition_of(target))


def _definition_of(target: Collection | None) -> Document:
    """Return what `$out` copies from its target; see `check_unchanged`."""
    if target is None:
        return {"options": {}, "indexes": []}
    return {"options": target.options, "indexes": [index.spec for index in target.indexes.values()]}


class OutExecutor(Struct):
    """Executes `$out`."""

    storage: Storage
    catalog: LocalCatalog
    collections: CollectionAccess
    inserts: InsertExecutor
    random: Random

    async def out(
        self, op: Operation, target: OutTarget, batches: AsyncIterator[Batch], *, validates: bool
    ) -> None:
        """Replace the target collection with a pipeline's results."""
        check_new_collection_name(target.database, target.collection)
        self.collections.check_granted(op, target.database, target.collection, Access.WRITE)
        old = self.collections.latest(op, target.database, target.collection)
        options = replacement_options(target, None if old is None else old.options)
        before = _definition_of(old)
        name = out_name(self.random.uuid())
        self.catalog.check_database_case(target.database)
        try:
            made = await self.catalog.create(target.database, name, options)
            for spec in before["indexes"]:
                if spec["name"] not in made.indexes:
                    await self.catalog.change(self.storage.engine.create_index(made, spec))
            writer = Writer(self.storage.engine, op, _BY)
            filled = WriteTarget(made, self.inserts.validators if validates else None)
            async for batch in batches:
                async for raws, documents in _encoded(batch):
                    await self.inserts.fill(writer, filled, raws, documents)
            op.check_complete()
            op.verify_acquisition()
            op.acquisition, op.has_effect = None, True  # it reads nothing more
            await self.catalog.change(
                self.storage.engine.rename_collection(
                    made,
                    target.database,
                    target.collection,
                    drop_target=True,
                    check=still_defined_as(before, f"{target.database}.{target.collection}"),
                )
            )
        except BaseException:
            await self.catalog.change(self._discard(target.database, name))
            raise

    async def _discard(self, db: str, name: str) -> None:
        engine = self.storage.engine
        async with engine.catalog_lock:  # its creation or its rename may still be committing
            temporary = engine.collection(db, name)
        if temporary is not None:
            await engine.drop_collection(temporary)


@pausable
async def _encoded(batch: Batch) -> AsyncIterator[tuple[list[bytes], Batch | None]]:
    """Yield the BSON and the documents of a batch, about one write unit at a time."""
    if type(batch) is EncodedBatch:
        yield batch, batch.documents
        return
    raws: list[bytes] = []
    size = start = 0
    for end, document in enumerate(batch, 1):
        raws.append(bson_codec.encode(document))
        size += len(raws[-1])
        if size >= units.BYTES_MAX or end == len(batch):
            yield raws, batch[start:end]
            raws, size, start = [], 0, end
