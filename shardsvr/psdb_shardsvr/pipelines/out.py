"""Execution of `$out`.

It fills a temporary collection and renames it over the target, so readers see either the old
documents or the new ones.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.context import Env
from psdb_query.stages.output_targets import OutTarget
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_server.arguments.namespaces import OUT_PREFIX, check_new_collection_name
from psdb_server.arguments.out_target import check_unchanged, replacement_options
from psdb_server.auth.grants import Access
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.catalog.timeseries import prepare_measurement
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.writes import documents, large_documents
from psdb_shardsvr.writes.documents import DocumentPreparer
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Writer
from psdb_store.catalog_changes import TargetCheck
from psdb_store.records.collection import Collection
from psdb_world.ports import Random

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation

_BY: Final = "aggregate"
UNIT_DOCUMENTS: Final = 256


def still_defined_as(before: Document, ns: str) -> TargetCheck:
    """Return the check that the target of `$out` has kept its options and indexes."""
    return lambda target: check_unchanged(ns, before, _definition_of(target))


def _definition_of(target: Collection | None) -> Document:
    """Return what `$out` copies from its target; see `check_unchanged`."""
    if target is None:
        return {"options": {}, "indexes": []}
    return {"options": target.options, "indexes": [index.spec for index in target.indexes.values()]}


class OutExecutor:
    """Executes `$out`."""

    def __init__(
        self,
        storage: Storage,
        catalog: LocalCatalog,
        collections: CollectionAccess,
        contexts: QueryContexts,
        validators: Validators,
        preparer: DocumentPreparer,
        random: Random,
    ) -> None:
        self.storage = storage
        self.catalog = catalog
        self.collections = collections
        self.contexts = contexts
        self.validators = validators
        self.preparer = preparer
        self.random = random

    async def out(
        self, op: Operation, target: OutTarget, batches: AsyncIterator[Batch], *, validates: bool
    ) -> None:
        """Replace the target collection with a pipeline's results."""
        check_new_collection_name(target.database, target.collection)
        self.collections.check_granted(op, target.database, target.collection, Access.WRITE)
        old = self.collections.latest(op, target.database, target.collection)
        options = replacement_options(target, None if old is None else old.options)
        before = _definition_of(old)
        name = f"{OUT_PREFIX}{self.random.uuid().hex()}"
        env = self.contexts.env()
        self.catalog.check_database_case(target.database)
        made = await self.catalog.create(target.database, name, options)
        try:
            for spec in before["indexes"]:
                if spec["name"] not in made.indexes:
                    await self.catalog.change(self.storage.engine.create_index(made, spec))
            async for batch in batches:
                await self._fill(op, made, batch, env, validates=validates)
            op.check_complete()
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
            if self.storage.engine.collection(target.database, name) is made:
                await self.catalog.change(self.storage.engine.drop_collection(made))
            raise

    async def _fill(
        self, op: Operation, collection: Collection, batch: Batch, env: Env, *, validates: bool
    ) -> None:
        for raws, encoded_from in await _encode(batch):
            await self.storage.engine.throttle()
            is_large = len(raws[0]) >= LARGE_BYTES and not collection.options
            if is_large and await large_documents.insert_unvalidated(
                op, Writer(self.storage.engine, op, _BY), collection, raws[0], self.preparer
            ):
                continue
            unit = self.storage.engine.unit(_BY)
            try:
                done = 0
                is_plain = not collection.options and op.optimizations.allows("bulkInsert")
                for piece in cache_sized(raws, sum(map(len, raws))) if is_plain else ():
                    plain = documents.try_plain_documents(
                        piece, encoded_from[done : done + len(piece)]
                    )
                    if plain is None or not unit.insert_all(collection, piece, *plain):
                        break
                    op.optimizations.count("bulkInsert")
                    done += len(piece)
                for encoded in raws[done:]:
                    raw, whole = self.preparer.prepare_insert(encoded)
                    if collection.is_timeseries:
                        raw, whole = prepare_measurement(collection, raw, whole)
                    if validates:
                        self.validators.check(collection, whole, env)
                    unit.insert(collection, raw, whole)
            finally:
                unit.commit()
            await op.yield_point()


@pausable
async def _encode(batch: Batch) -> list[tuple[list[bytes], Batch]]:
    """Call `_encoded_units` with pause points, which a caller with write units cannot allow."""
    return list(_encoded_units(batch))


@pausable
def _encoded_units(batch: Batch) -> Iterator[tuple[list[bytes], Batch]]:
    """Yield the BSON and the documents of each write unit. A large document has its own."""
    raws: list[bytes] = []
    size = start = 0
    encoded: Iterable[bytes] = map(bson_codec.encode, batch)
    if type(batch) is EncodedBatch:
        encoded, batch = batch, batch.documents or []
    for raw in encoded:
        size += len(raw)
        if raws and (len(raws) == UNIT_DOCUMENTS or size >= LARGE_BYTES):
            yield raws, batch[start : start + len(raws)]
            raws, size, start = [], len(raw), start + len(raws)
        raws.append(raw)
    if raws:
        yield raws, batch[start:]
