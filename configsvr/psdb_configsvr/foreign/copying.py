"""A database copied from one engine to another by the commands of any client.

It goes as in `psdb sync`: a change stream is opened first, then the documents are copied, then
those that the stream names are brought again as they are by then. What the stream cannot follow
(time series, the order of a capped collection, everything on an engine without change streams) is
copied while writes are held back.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final

from psdb_base import order
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import GivenUpError
from psdb_wire.connectors import Peer

_BATCH: Final = 500
_ROUNDS_MAX: Final = 50
_DOCUMENTS: Final = ("delete", "insert", "replace", "update")
_DURABLY: Final[Document] = {"writeConcern": {"w": "majority"}}
_PROMISES: Final = ("collation", "expireAfterSeconds", "partialFilterExpression", "unique")
"""Options of an index without which the target would answer otherwise."""


class Side:
    """A database on one engine."""

    def __init__(self, way: Peer, db: str) -> None:
        self._way = way
        self.db = db

    async def run(self, command: Document) -> Document:
        """Run a command."""
        return await self._way.command(self.db, command)

    async def write(self, command: Document) -> list[Document]:
        """Run a write and wait until it is durable; return its errors of duplicate keys."""
        reply = await self.run({**command, **_DURABLY})
        errors: list[Document] = reply.get("writeErrors", [])
        for row in (*errors, *filter(None, [reply.get("writeConcernError")])):
            if row["code"] != Code.DUPLICATE_KEY:
                ns = f"{self.db}.{next(iter(command.values()))}"
                raise MongoError(row["code"], f"{ns}: {row['errmsg']}")
        return errors

    async def more(self, cursor: Document, **options: Any) -> Document:
        """Return a cursor with its next batch."""
        name = cursor["ns"].partition(".")[2]
        reply = await self.run(
            {"getMore": cursor["id"], "collection": name, "batchSize": _BATCH, **options}
        )
        return dict(reply["cursor"])

    async def close(self, cursor: Document) -> None:
        """Close a cursor; one on a server that is away ends by itself."""
        with suppress(MongoError):
            name = cursor["ns"].partition(".")[2]
            await self.run({"killCursors": name, "cursors": [cursor["id"]]})

    async def batches(self, command: Document) -> AsyncIterator[list[Document]]:
        """Give all that a command's cursor has."""
        cursor = (await self.run(command))["cursor"]
        yield cursor["firstBatch"]
        while cursor["id"]:
            cursor = await self.more(cursor)
            yield cursor["nextBatch"]

    async def _all(self, command: Document) -> list[Document]:
        return [row async for batch in self.batches(command) for row in batch]

    async def definitions(self) -> dict[str, Document]:
        """Return `options` and `indexes` of each collection and view."""
        found: dict[str, Document] = {}
        for row in await self._all({"listCollections": 1}):
            name, options = row["name"], row.get("options", {})
            if name.startswith("system.") and name != "system.js":
                continue
            specs = [] if "viewOn" in options else await self._all({"listIndexes": name})
            found[name] = {
                "options": options,
                "indexes": {
                    spec["name"]: {
                        key: value for key, value in spec.items() if key not in ("ns", "v")
                    }
                    for spec in specs
                    if spec["name"] != "_id_" and not spec.get("clustered")
                },
            }
        return found


class DatabaseCopy:
    """One attempt at a copy, into a database that is empty.

    Attributes:
        copied: Documents written so far.

    """

    def __init__(self, source: Side, target: Side, insert_options: Document) -> None:
        self._source = source
        self._target = target
        self._insert_options = insert_options
        self._defined: dict[str, Document] = {}
        self._stream: Document | None = None
        self._changed: dict[str, dict[bytes, Any]] = {}
        """Of each collection that is followed, the `_id`s whose copies are out of date."""
        self.copied = 0

    async def while_written(self) -> None:
        """Do all that can be done beside the writers."""
        try:
            self._stream = await self._watch({})
        except MongoError as error:
            if error.code in RETRYABLE_CODES:
                raise
        await self._define(await self._source.definitions())
        if self._stream is None:
            return
        for name, one in self._defined.items():
            if not any(one["options"].get(kind) for kind in ("capped", "timeseries", "viewOn")):
                self._changed[name] = {}
        for name in list(self._changed):
            await self._copy(name)
        for _ in range(_ROUNDS_MAX):
            await self._hear_all()
            if await self._bring() < _BATCH:
                return

    async def while_held(self) -> None:
        """Do the rest; nothing is written any more."""
        if self._stream is not None:
            await self._hear_all()
        await self._define(await self._source.definitions())
        await self._bring()
        for name, one in self._defined.items():
            if name not in self._changed and "viewOn" not in one["options"]:
                await self._copy(name)
        for name, refused in self._changed.items():
            if refused:
                raise MongoError(
                    Code.OPERATION_FAILED,
                    f"to the target, documents of {self._source.db}.{name} have duplicate keys",
                )

    async def close(self) -> None:
        """Close the change stream."""
        if self._stream is not None:
            await self._source.close(self._stream)

    # -- definitions -------------------------------------------------------------------------------

    async def _define(self, wanted: dict[str, Document]) -> None:
        """Make what is new, or other than it was; raise with all that the target does not take."""
        for name, known in self._defined.items():
            if wanted.get(name) != known:
                self._changed.pop(name, None)
                await self._target.write({"drop": name})
        refused: dict[str, str] = {}
        for name, one in wanted.items():
            if self._defined.get(name) == one:
                continue
            try:
                await self._target.write({"create": name, **one["options"]})
                if one["indexes"]:
                    binary = (
                        {"collation": {"locale": "simple"}}
                        if ("collation" in one["options"])
                        else {}
                    )
                    specs = [binary | spec for spec in one["indexes"].values()]
                    await self._target.write({"createIndexes": name, "indexes": specs})
            except MongoError as error:
                if error.code in RETRYABLE_CODES:
                    raise
                refused[name] = error.message
        self._defined = wanted
        for name, made in (await self._target.definitions()).items():
            if name in wanted and name not in refused and (lost := _lost(wanted[name], made)):
                refused[name] = f"it ignores {', '.join(lost)}"
        if refused:
            reasons = "; ".join(f"{self._source.db}.{name}: {why}" for name, why in refused.items())
            raise MongoError(Code.OPERATION_FAILED, f"the target cannot hold {reasons}")

    # -- documents ---------------------------------------------------------------------------------

    async def _copy(self, name: str) -> None:
        async for batch in self._source.batches({"find": name}):
            await self._insert(name, batch)
            if self._stream is not None:
                await self._hear()  # before the log is gone

    async def _insert(self, name: str, documents: list[Document]) -> None:
        """Insert; one whose unique key an outdated copy still has is brought again later."""
        if not documents:
            return
        command = {"insert": name, "documents": documents, "ordered": False, **self._insert_options}
        if "validator" in self._defined[name]["options"]:
            command["bypassDocumentValidation"] = True
        for error in await self._target.write(command):
            identifier = documents[error["index"]]["_id"]
            self._changed.setdefault(name, {})[order.key(identifier)] = identifier
        self.copied += len(documents)

    async def _bring(self) -> int:
        """Replace the outdated copies; return how many there were."""
        count = 0
        for name, changed in self._changed.items():
            keys = list(changed.values())
            changed.clear()
            count += len(keys)
            specs = [{"_id": {"$in": keys[at : at + _BATCH]}} for at in range(0, len(keys), _BATCH)]
            for spec in specs:  # all go first: documents may have exchanged unique keys
                await self._target.write({"delete": name, "deletes": [{"q": spec, "limit": 0}]})
            for spec in specs:
                async for batch in self._source.batches({"find": name, "filter": spec}):
                    await self._insert(name, batch)
        return count

    # -- the change stream -------------------------------------------------------------------------

    async def _watch(self, start: Document) -> Document:
        shown = {"$project": {"operationType": 1, "ns": 1, "to": 1, "documentKey": 1}}
        reply = await self._source.run(
            {
                "aggregate": 1,
                "pipeline": [{"$changeStream": start}, shown],
                "cursor": {"batchSize": 0},
            }
        )
        return dict(reply["cursor"])

    async def _hear(self) -> Document:
        """Note what the next events name; return the cursor as it came."""
        assert self._stream is not None
        cursor = await self._source.more(self._stream, maxTimeMS=1)
        for event in cursor["nextBatch"]:
            names = [event.get(field, {}).get("coll") for field in ("ns", "to")]
            if not any(name in self._changed for name in names):
                continue
            if event["operationType"] not in _DOCUMENTS:
                raise GivenUpError  # a collection was dropped or renamed
            identifier = event["documentKey"]["_id"]
            self._changed[names[0]][order.key(identifier)] = identifier
        return cursor

    async def _hear_all(self) -> None:
        """Hear of all that is written by now."""
        now = (await self._source.run({"ping": 1}))["operationTime"]
        marker = await self._watch({"startAtOperationTime": now})
        await self._source.close(marker)
        end = marker["postBatchResumeToken"]["_data"]
        while True:
            cursor = await self._hear()
            if cursor["postBatchResumeToken"]["_data"] >= end and len(cursor["nextBatch"]) < _BATCH:
                return


def _lost(wanted: Document, made: Document) -> list[str]:
    """Return the options that an engine has taken, and does not show."""
    lost = [key for key, value in wanted["options"].items() if value and key not in made["options"]]
    for name, spec in wanted["indexes"].items():
        promises = (*_PROMISES, "sparse") if spec.get("unique") else _PROMISES
        lost += [
            f"{key} of index {name}"
            for key in promises
            if spec.get(key, False) is not False and key not in made["indexes"].get(name, {})
        ]
    return lost
