"""The writes of `$out` and `$merge` for a pipeline that runs on the router."""

from __future__ import annotations

from collections.abc import AsyncIterator
from operator import itemgetter
from typing import Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.collation.spec import Collation
from psdb_query.stages.output import identifies, merge_update_error, no_unique_index
from psdb_query.stages.output_targets import MergeKey, MergeStatement, MergeTarget, OutTarget
from psdb_query.stages.ports import Batch
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import IndexCache, list_indexes, rename_tracked
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.passthrough import Passthrough
from psdb_router.write_block import check_writable
from psdb_router.writes.sharded_writes import ShardedWriter, WriteBatch
from psdb_router.writes.statements import Result, Write
from psdb_server.arguments.namespaces import out_name
from psdb_server.arguments.out_target import check_unchanged, replacement_options
from psdb_server.arguments.write_concerns import check_write_concern
from psdb_server.auth.grants import Access, exempt_from_write_block
from psdb_server.peers.shards import Shard
from psdb_world.ports import Random

_BATCH_DOCUMENTS: Final = 256
SIMPLE: Final = {"locale": "simple"}


class PipelineOutput:
    """Writes the results of one pipeline through the router's own write path."""

    def __init__(
        self,
        passthrough: Passthrough,
        routing: RoutingTable,
        writer: ShardedWriter,
        indexes: IndexCache,
        random: Random,
    ) -> None:
        self._passthrough = passthrough
        self._routing = routing
        self._writer = writer
        self._indexes = indexes
        self._random = random
        self._was_unsharded = False

    async def check(self, target: OutTarget | MergeTarget) -> MergeKey | None:
        """Validate the target of a stage that does not run now; return the key of a `$merge`."""
        if isinstance(target, MergeTarget):
            return await self.merge_key(target, create=False)
        await self._unsharded(target, create=False)
        self._was_unsharded = True
        return None

    async def _unsharded(self, target: OutTarget, *, create: bool) -> ShardTarget:
        placement = await self._routing.find_latest(
            target.database, target.collection, create=create
        )
        if isinstance(placement, ChunkMap):
            raise MongoError(
                Code.ILLEGAL_OPERATION if self._was_unsharded else 28769,
                f"namespace '{placement.ns}' is sharded so it can't be used for $out",
            )
        return placement

    async def out(self, target: OutTarget, batches: AsyncIterator[Batch]) -> None:
        """Fill a temporary collection on the primary shard, then rename it over the target."""
        db = target.database
        placement = await self._unsharded(target, create=True)
        primary = await self._routing.primary_target(db, create=True)
        name = out_name(self._random.uuid())
        grants = self._passthrough.op.grants
        if grants is not None:
            grants.imply(db, name, Access.WRITE)
        existing, before = await _definition_of(primary.channel, target)
        await self._check_writable(primary, db)
        create = {"create": name, **replacement_options(target, existing)}
        if "writeConcern" in self._passthrough.body:
            create["writeConcern"] = self._passthrough.body["writeConcern"]
        try:
            await _run_step(primary, db, create)
            created = await _listed(primary.channel, db, name)
            if before["indexes"]:
                made = [spec["name"] for spec in await list_indexes(primary.channel, db, name)]
                specs = [
                    {"collation": SIMPLE, **spec}
                    for spec in before["indexes"]
                    if spec["name"] not in made
                ]  # an index listed without a collation must not inherit the collection's
                if specs:
                    await _run_step(primary, db, {"createIndexes": name, "indexes": specs})
            async for batch in batches:
                for at in range(0, len(batch), _BATCH_DOCUMENTS):
                    part = batch[at : at + _BATCH_DOCUMENTS]
                    await self._insert(db, name, part)
                    await self._passthrough.op.yield_point(len(part))
            self._passthrough.op.check()
            await self._check_writable(primary, db)
            _check_same(f"{db}.{name}", created, await _listed(primary.channel, db, name))
            await self._replace(primary, placement, f"{db}.{name}", target, before)
        except BaseException:
            await _run_step(primary, db, {"drop": name})
            self._routing.forget(db)  # the inserts follow a database that has moved
            current = await self._routing.primary_target(db, create=False)
            if current.channel is not primary.channel:
                await _run_step(current, db, {"drop": name})
            raise

    async def _check_writable(self, primary: ShardTarget, db: str) -> None:
        if not primary.is_foreign:
            await check_writable(primary.channel.command, self._passthrough.op.grants, [db])

    async def _replace(
        self,
        primary: ShardTarget,
        placement: ShardTarget,
        source: str,
        target: OutTarget,
        before: Document,
    ) -> None:
        """Rename a collection over the target, unless that has lost the definition `before`."""
        ns = f"{target.database}.{target.collection}"
        fields: Document = {"to": ns, "dropTarget": True}
        if placement.moved is not None:
            fields["targetDefinition"] = before
            await rename_tracked(self._routing, self._random, source, fields)
        elif primary.is_foreign:  # another deployment has only the public command
            check_unchanged(ns, before, (await _definition_of(primary.channel, target))[1])
            await primary.channel.command("admin", {"renameCollection": source, **fields})
        else:
            command = {"_shardsvrRenameIfUnchanged": source, **fields, "targetDefinition": before}
            await primary.channel.command("admin", command)

    async def _insert(self, db: str, name: str, batch: list[Document]) -> None:
        result = await self._run(db, name, _inserts(batch), ordered=True)
        for _index, error in result.errors:
            raise error

    async def _run(self, db: str, name: str, writes: list[Write], *, ordered: bool) -> Result:
        passthrough = self._passthrough
        options: Document = {"ordered": ordered}
        if "bypassDocumentValidation" in passthrough.body:
            options["bypassDocumentValidation"] = passthrough.body["bypassDocumentValidation"]
        result = await WriteBatch(self._writer, passthrough, db, name, options).all(writes)
        check_write_concern({"writeConcernError": result.concern_error})
        return result

    async def merge_key(self, target: MergeTarget, *, create: bool = True) -> MergeKey:
        """Return the fields that identify a document. They must have a unique index."""
        db, name, on = target.database, target.collection, target.on
        placement = await self._routing.find_latest(db, name, create=create)
        names = placement.pattern.names if isinstance(placement, ChunkMap) else ()
        default_key = tuple(dict.fromkeys(("_id", *names)))
        specs = await self._indexes.of(db, name)
        matching = [
            spec
            for spec in specs
            if Collation.parse(spec.get("collation", SIMPLE)) == target.collation
        ]
        if on is None or on == default_key == ("_id",):
            # The `_id` index has the collection's default collation.
            if not specs or any(list(spec["key"]) == ["_id"] for spec in matching):
                return MergeKey(default_key)
        else:
            for spec in matching:
                # Each shard enforces the uniqueness of `_id` for its own documents only.
                unique = spec.get("unique") or (spec["name"] == "_id_" and default_key == ("_id",))
                is_complete = "partialFilterExpression" not in spec
                if unique and is_complete and identifies(spec["key"], on):
                    return MergeKey(on, bool(spec.get("sparse")))
        if not specs and not isinstance(placement, ChunkMap):
            options = await _options_of(placement.channel, db, name)
            if options is not None and "viewOn" in options:
                raise MongoError(
                    Code.COMMAND_NOT_SUPPORTED_ON_VIEW,
                    f"Namespace {db}.{name} is a view, not a collection",
                )
        raise no_unique_index(through_router=True)

    @pausable
    async def merge(
        self, target: MergeTarget, statements: list[MergeStatement]
    ) -> MongoError | None:
        """Execute statements of `$merge`, and return the first one's error, if any."""
        failed: MongoError | None = None
        for at in range(0, len(statements), _BATCH_DOCUMENTS):
            part = statements[at : at + _BATCH_DOCUMENTS]
            error = await self._merge_part(target, part)
            failed = failed or error
            await self._passthrough.op.yield_point(len(part))
        return failed

    async def _merge_part(
        self, target: MergeTarget, statements: list[MergeStatement]
    ) -> MongoError | None:
        """Write statements unordered, so that one failure does not stop the others."""
        collation = SIMPLE if target.collation is None else target.collation.document()
        if statements[0].kind == "insert":
            writes = _inserts([statement.document for statement in statements])
        else:
            if statements[0].upsert and statements[0].has_operators:
                return await self._insert_or_update(target, statements, collation)
            writes = [
                Write(number, "update", _update(statement, collation))
                for number, statement in enumerate(statements)
            ]
        result = await self._run(target.database, target.collection, writes, ordered=False)
        for _index, error in result.errors:
            return merge_update_error(error)
        if statements[0].must_match and result.matched < len(statements):
            return MongoError(
                Code.MERGE_STAGE_NO_MATCHING_DOCUMENT,
                "$merge could not find a matching document in the target collection for at least "
                "one document in the source collection",
            )
        return None

    async def _insert_or_update(
        self, target: MergeTarget, statements: list[MergeStatement], collation: Document
    ) -> MongoError | None:
        """Insert the documents that have no match unchanged, and then update the others.

        A single upsert with update operators would sort the fields of the new documents.
        """
        db, name = target.database, target.collection
        inserts = [
            Write(number, "update", _update(_insert_only(statement), collation))
            for number, statement in enumerate(statements)
        ]
        result = await self._run(db, name, inserts, ordered=False)
        keeps_existing, errors = target.when_matched == "keepExisting", result.errors
        if keeps_existing:  # also a document that has the same `_id` and another shard key
            errors = [pair for pair in errors if pair[1].extra.get("keyPattern") != {"_id": 1}]
        matched = sorted(result.done - {row["index"] for row in result.upserted})
        if matched and not keeps_existing:
            updates = [Write(n, "update", _update(statements[n], collation)) for n in matched]
            errors += (await self._run(db, name, updates, ordered=False)).errors
        return merge_update_error(min(errors, key=itemgetter(0))[1]) if errors else None


async def _run_step(shard: ShardTarget, db: str, command: Document) -> None:
    """Run a command on a temporary collection, which a write block must not leave behind."""
    marked = command if shard.is_foreign else exempt_from_write_block(command)
    check_write_concern(await shard.channel.command(db, marked))


def _check_same(ns: str, created: Document | None, filled: Document | None) -> None:
    """Raise NamespaceNotFound (26) unless the temporary collection has survived.

    A new primary drops it. Later inserts create it again, with another UUID and
    only a part of the documents.
    """
    if created is None or created != filled:
        reason = f"the temporary collection {ns} was dropped before $out had completed"
        raise MongoError(Code.NAMESPACE_NOT_FOUND, reason)


async def _listed(shard: Shard, db: str, name: str) -> Document | None:
    """Return the row of `listCollections` for a collection or view, if it exists."""
    listed = await shard.command(db, {"listCollections": 1, "filter": {"name": name}})
    return next(iter(listed["cursor"]["firstBatch"]), None)


async def _options_of(shard: Shard, db: str, name: str) -> Document | None:
    """Return the options of a collection or view, or None if it does not exist."""
    return None if (row := await _listed(shard, db, name)) is None else row["options"]


async def _definition_of(shard: Shard, target: OutTarget) -> tuple[Document | None, Document]:
    """Return the target's options, or None if it does not exist, and see `check_unchanged`."""
    db, name = target.database, target.collection
    options = await _options_of(shard, db, name)
    return options, {"options": options or {}, "indexes": await list_indexes(shard, db, name)}


def _insert_only(statement: MergeStatement) -> MergeStatement:
    """Return an upsert of the statement's document that leaves a matching document unchanged."""
    return replace(statement, update=[], constants={"new": statement.document})


def _inserts(batch: list[Document]) -> list[Write]:
    return [
        Write(number, "insert", document, bson_codec.encode(document))
        for number, document in enumerate(batch)
    ]


def _update(statement: MergeStatement, collation: Document) -> Document:
    """Return a `$merge` statement in the format of the `update` command."""
    spec: Document = {
        "q": statement.filter,
        "u": statement.update,
        "multi": False,
        "upsert": statement.upsert,
        "collation": collation,
    }
    if statement.constants is not None:
        spec["c"] = statement.constants
    if statement.supplied:
        spec["upsertSupplied"] = True
    return spec
