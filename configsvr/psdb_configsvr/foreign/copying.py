"""The online copy of a database between two engines, using only ordinary client commands.

The method is that of `psdb sync`: a change stream is opened, the documents are copied, and those
that the stream reports are then fetched again. Data that a stream cannot reproduce is copied while
writes are blocked: time-series and capped collections, `system.js`, and everything on an engine
without change streams.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base import collection_definitions
from psdb_base.collection_definitions import Definition
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import AttemptAbortedError
from psdb_wire.connectors import Peer

_BATCH_DOCUMENTS: Final = 500
_CATCH_UP_ROUNDS_MAX: Final = 50
_DOCUMENT_EVENTS: Final = ("delete", "insert", "replace", "update")


class RemoteDatabase:
    """A database on one engine."""

    def __init__(self, peer: Peer, name: str) -> None:
        self._peer = peer
        self.name = name

    async def run(self, command: Document) -> Document:
        return await self._peer.command(self.name, command)

    async def write(self, command: Document) -> list[Document]:
        """Run a write durably. Returns its DuplicateKey (11000) errors, and raises any other."""
        reply = await self.run(collection_definitions.durable(command))
        errors: list[Document] = reply.get("writeErrors", [])
        for error in (*errors, *filter(None, [reply.get("writeConcernError")])):
            if error["code"] != Code.DUPLICATE_KEY:
                ns = f"{self.name}.{next(iter(command.values()))}"
                raise MongoError(error["code"], f"{ns}: {error['errmsg']}")
        return errors

    async def operation_time(self) -> Timestamp | None:
        """Return the time of the engine's latest write, or None if it has no oplog."""
        time: Timestamp | None = (await self.run({"ping": 1})).get("operationTime")
        return time

    async def get_more(self, cursor: Document, **options: Any) -> Document:
        """Return a cursor document with the next batch."""
        command = {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2]}
        reply = await self.run({**command, "batchSize": _BATCH_DOCUMENTS, **options})
        return dict(reply["cursor"])

    async def kill_cursor(self, cursor: Document) -> None:
        with suppress(MongoError):  # on an unreachable server, the cursor times out
            name = cursor["ns"].partition(".")[2]
            await self.run({"killCursors": name, "cursors": [cursor["id"]]})

    async def batches(self, command: Document) -> AsyncIterator[list[Document]]:
        """Run a command that returns a cursor, and yield its batches."""
        cursor = (await self.run(command))["cursor"]
        yield cursor["firstBatch"]
        while cursor["id"]:
            cursor = await self.get_more(cursor)
            yield cursor["nextBatch"]

    async def definitions(self) -> dict[str, Definition]:
        """Return the definitions of the collections and views that a move copies, by name."""
        definitions = {}
        for row in await self._read_all({"listCollections": 1}):
            if collection_definitions.is_copied(row):
                is_view = row.get("type") == "view"
                specs = [] if is_view else await self._read_all({"listIndexes": row["name"]})
                definition = collection_definitions.from_listing(row, specs)
                definitions[row["name"]] = await self._with_search_indexes(definition)
        return definitions

    async def _with_search_indexes(self, definition: Definition) -> Definition:
        if command := collection_definitions.list_search_command(definition):
            try:
                rows = await self._read_all(command)
                return collection_definitions.with_search_indexes(definition, rows)
            except MongoError as error:
                if error.code not in collection_definitions.NO_SEARCH_CODES:
                    raise
        return definition

    async def _read_all(self, command: Document) -> list[Document]:
        return [row async for batch in self.batches(command) for row in batch]


class DatabaseCopy:
    """One attempt to copy a database into an empty one.

    Attributes:
        copied: The number of documents written so far.
    """

    def __init__(self, source: RemoteDatabase, target: RemoteDatabase) -> None:
        self._source = source
        self._target = target
        self._definitions: dict[str, Definition] = {}
        self._stream: Document | None = None
        self._outdated: dict[str, dict[bytes, Any]] = {}
        """For each collection that the stream follows, the `_id`s that must be fetched again."""
        self.copied = 0

    async def copy_online(self) -> None:
        """Copy as much as possible while the source accepts writes."""
        try:
            self._stream = await self._watch({})
        except MongoError as error:
            if error.code in RETRYABLE_CODES:
                raise
        await self._create_collections()
        if self._stream is None:
            return
        for name, definition in self._definitions.items():
            if definition.has_change_events and not definition.is_capped:
                self._outdated[name] = {}
        for name in list(self._outdated):
            await self._copy(name)
        for _ in range(_CATCH_UP_ROUNDS_MAX):
            await self._drain_events()
            if await self._refresh_outdated() < _BATCH_DOCUMENTS:
                return

    async def finish(self) -> None:
        """Complete the copy. The source's writes must be blocked."""
        if self._stream is not None:
            await self._drain_events()
        await self._create_collections()
        await self._refresh_outdated()
        for name, definition in self._definitions.items():
            if name not in self._outdated and not definition.is_view:
                await self._lift_exceeded_limits(definition)
                await self._copy(name)
        for name, duplicates in self._outdated.items():
            if duplicates:
                raise MongoError(
                    Code.OPERATION_FAILED,
                    f"the target rejects documents of {self._source.name}.{name} as duplicates",
                )
        await self._apply_definitions(self._definitions.values(), {})

    async def close(self) -> None:
        if self._stream is not None:
            await self._source.kill_cursor(self._stream)

    # Definitions

    async def _create_collections(self) -> None:
        """Create the source's new collections on the target, and recreate those that changed."""
        current = await self._source.definitions()
        for name, known in list(self._definitions.items()):
            if name not in current or collection_definitions.differences(current[name], known):
                del self._definitions[name]
                self._outdated.pop(name, None)
                await self._target.write({"drop": name})
        new = [
            collection_definitions.while_copying(definition)
            for name, definition in current.items()
            if name not in self._definitions
        ]
        self._definitions = current
        rejected: dict[str, str] = {}
        for definition in new:
            await self._try(collection_definitions.create_command(definition), rejected)
        await self._apply_definitions(new, rejected)

    async def _lift_exceeded_limits(self, definition: Definition) -> None:
        if definition.is_capped:
            statistics = await self._source.run({"collStats": definition.name})
            if collection_definitions.exceeds_limits(definition, statistics):
                staged = collection_definitions.while_copying(definition)
                await self._apply_definitions([collection_definitions.without_eviction(staged)], {})

    async def _apply_definitions(
        self, definitions: Iterable[Definition], rejected: dict[str, str]
    ) -> None:
        """Alter the target's collections to match, and check that they do.

        Raises OperationFailed (96) with every collection that the target rejects, including those
        already in `rejected`, or whose options it ignores.
        """
        wanted = [definition for definition in definitions if definition.name not in rejected]
        present = await self._target.definitions() if wanted else {}
        commands = [
            command
            for definition in wanted
            if (existing := present.get(definition.name))
            and collection_definitions.can_alter(definition, existing)
            for command in collection_definitions.alter_commands(definition, existing)
        ]
        for command in commands:
            await self._try(command, rejected)
        if commands:
            present = await self._target.definitions()
        for definition in wanted:
            name = definition.name
            if name not in present:
                rejected.setdefault(name, "it is missing on the target")
            elif differences := collection_definitions.differences(definition, present[name]):
                rejected.setdefault(name, ", ".join(differences))
        if rejected:
            reasons = (f"{self._source.name}.{name}: {rejected[name]}" for name in sorted(rejected))
            raise MongoError(Code.OPERATION_FAILED, f"the target cannot hold {'; '.join(reasons)}")

    async def _try(self, command: Document, rejected: dict[str, str]) -> None:
        """Run a DDL command on the target, and record a permanent error under its collection."""
        try:
            await self._target.write(command)
        except MongoError as error:
            if error.code in RETRYABLE_CODES:
                raise
            rejected.setdefault(next(iter(command.values())), error.message)

    # Documents

    async def _copy(self, name: str) -> None:
        async for batch in self._source.batches({"find": name}):
            await self._insert(name, batch)
            if self._stream is not None:
                await self._read_events()  # before the oplog drops them

    async def _insert(self, name: str, documents: list[Document]) -> None:
        """Insert documents. One whose unique key an outdated copy still holds is retried later."""
        if not documents:
            return
        command = {"insert": name, "documents": documents, "ordered": False}
        command |= collection_definitions.write_options(documents)
        if "validator" in self._definitions[name].options:
            command["bypassDocumentValidation"] = True
        for error in await self._target.write(command):
            key = documents[error["index"]]["_id"]
            self._outdated.setdefault(name, {})[order.key(key)] = key
        self.copied += len(documents)

    async def _refresh_outdated(self) -> int:
        """Replace the outdated copies, and return their number."""
        count = 0
        for name, outdated in self._outdated.items():
            keys = list(outdated.values())
            outdated.clear()
            count += len(keys)
            filters = [
                {"_id": {"$in": keys[start : start + _BATCH_DOCUMENTS]}}
                for start in range(0, len(keys), _BATCH_DOCUMENTS)
            ]
            for query in filters:  # delete all first: documents may have exchanged unique keys
                await self._target.write({"delete": name, "deletes": [{"q": query, "limit": 0}]})
            for query in filters:
                async for batch in self._source.batches({"find": name, "filter": query}):
                    await self._insert(name, batch)
        return count

    # The change stream

    async def _watch(self, start: Document) -> Document:
        project = {"$project": {"operationType": 1, "ns": 1, "to": 1, "documentKey": 1}}
        pipeline = [{"$changeStream": start}, project]
        reply = await self._source.run(
            {"aggregate": 1, "pipeline": pipeline, "cursor": {"batchSize": 0}}
        )
        return dict(reply["cursor"])

    async def _read_events(self) -> Document:
        """Mark the documents of the next events as outdated, and return the cursor document."""
        assert self._stream is not None
        cursor = await self._source.get_more(self._stream, maxTimeMS=1)
        for event in cursor["nextBatch"]:
            names = [event.get(field, {}).get("coll") for field in ("ns", "to")]
            if not any(name in self._outdated for name in names):
                continue
            if event["operationType"] not in _DOCUMENT_EVENTS:
                raise AttemptAbortedError  # a collection was dropped or renamed
            key = event["documentKey"]["_id"]
            self._outdated[names[0]][order.key(key)] = key
        return cursor

    async def _drain_events(self) -> None:
        """Read the events of all writes so far."""
        # A second stream provides the engine's own token for the current time.
        marker = await self._watch({"startAtOperationTime": await self._source.operation_time()})
        await self._source.kill_cursor(marker)
        end = marker["postBatchResumeToken"]["_data"]
        while True:
            cursor = await self._read_events()
            is_full = len(cursor["nextBatch"]) == _BATCH_DOCUMENTS
            if cursor["postBatchResumeToken"]["_data"] >= end and not is_full:
                return
