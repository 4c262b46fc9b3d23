"""The coordinator of `createIndexes` on a collection that the catalog tracks.

All owners get the indexes, or none does. A build can take hours and must stay abortable, so it runs
without the collection's DDL lock, and renames, drops and migrations proceed beside it. It follows
the collection's original UUID instead, and shard versions show when the name or the owners have
changed.

1. `build` sends the command to the current owners, until all have the indexes or one refuses. A
   shard that is down is waited for, because it may have begun.
2. `rollback` drops what a refused command has left on some shards, under the lock. That also aborts
   the build of another command for the same index, which therefore starts over.
"""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import original_uuid
from psdb_configsvr.catalog.chunks import ChunkMap
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.ddl import alter_collection as alter
from psdb_configsvr.shards.source import Source
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_world.futures import shield

_OUTAGE_SECONDS: Final = 20.0
"""How long a client waits while the attempts keep failing."""


def state_document(ns: str, uuid: Binary, key: Document, command: Document) -> Document:
    """Return the initial state. Only identical commands share an `_id`, and with it a lock."""
    encoded = bson_codec.encode(command)  # a partial filter has `$` names
    identifier = f"$index.{sha256(uuid + encoded).hexdigest()}"
    return {"_id": identifier, "ns": ns, "uuid": uuid, "key": key, "command": encoded}


class IndexBuild(Coordinator[ClusterContext]):
    """One `createIndexes`. The field `new` of its state lists the indexes that a failure drops."""

    _refusal: MongoError | None = None
    _failing_since: float | None = None
    is_rolling_back = False
    rolled_back: tuple[str, ...] = ()
    """The indexes that rollbacks have dropped since this build last sent its command."""

    async def begin(self) -> bool:
        """Find the new indexes. One in which the shards differed beforehand is left as it is."""
        new = self._new_in_other_builds()
        await alter.join(self.context, self.ns)
        try:
            found = await self._indexes(self.ns)
        except MongoError as error:
            if error.code != Code.NAMESPACE_NOT_FOUND:
                raise
            async with self.service.lock(self.ns):  # a rename or a drop is under way
                raise self._stale() from None
        if (chunk_map := self._chunk_map()) is None or chunk_map.ns != self.ns:
            raise self._stale()
        self.document["firstUUID"] = original_uuid(chunk_map.row)
        new |= self._new_in_other_builds()
        names = [spec["name"] for spec in self._specs() if type(spec.get("name")) is str]
        self.document["new"] = [
            name
            for name in names
            if name in new or all(one.get(name) == found[0].get(name) for one in found)
        ]
        return True

    async def build(self) -> None:
        if (chunk_map := self._chunk_map()) is None:
            return
        try:
            # The router has checked unique indexes against the shard key, and must do so again,
            # unless a resharding has already adopted them.
            is_checked = all(chunk_map.row[name] == self.document[name] for name in ("uuid", "key"))
            if not (is_checked or await self._is_built(chunk_map.ns)):
                return
            replies = await self._send(chunk_map)
            if self._refusal is not None:
                return
            self.result = {"replies": replies}
            if not await self._is_built(chunk_map.ns):  # a `dropIndexes` or a rollback overtook it
                raise self._stale()
        except MongoError as error:
            self._report_delay(error)
            raise
        await self.finish()

    async def rollback(self) -> None:
        if (chunk_map := self._chunk_map()) is not None and self.document["new"]:
            command = {"dropIndexes": chunk_map.ns.partition(".")[2], "index": self.document["new"]}
            state = {"_id": chunk_map.ns, "uuid": chunk_map.row["uuid"], "partial": True}
            state["command"] = bson_codec.encode(command)
            # Not `execute`: a running drop has chosen its indexes before this build ended.
            self.is_rolling_back = True
            await shield(self.service.start(alter.ALTER, self.context, state).answer)
            for other in self._builds_of_collection():
                other.rolled_back += tuple(self.document["new"])
        await self.finish()
        self.fail(self._refusal or self._stale())

    async def _send(self, chunk_map: ChunkMap) -> Document:
        """Return the shards' replies, and note a refusal. Raises unless every owner has decided."""
        uuid, given = chunk_map.row["uuid"], bson_codec.decode(self.document["command"])
        command = {**given, "createIndexes": chunk_map.ns.partition(".")[2]}
        repeated = alter.TRANSIENT_CODES | {Code.SHARD_NOT_FOUND}
        if command.setdefault("collectionUUID", uuid) == uuid:  # so that no shard recreates it
            repeated |= {Code.COLLECTION_UUID_MISMATCH}
        owners, shards = chunk_map.owners, sorted(alter.recipients(self.context, chunk_map))
        sent = (alter.send(self.context, chunk_map, shard, command) for shard in shards)
        self.rolled_back = ()
        outcomes = await asyncio.gather(*sent, return_exceptions=True)
        replies, refusal = {}, None
        for shard, outcome in zip(shards, outcomes, strict=True):
            if isinstance(outcome, dict):
                replies[shard] = outcome
            elif not isinstance(outcome, MongoError):
                raise outcome
            elif shard in owners:  # another shard adopts the indexes when it gets a chunk
                if outcome.code in repeated:
                    raise outcome
                if outcome.code == Code.INDEX_BUILD_ABORTED and self._has_met_rollback():
                    raise self._stale()
                refusal = refusal or outcome
        self._refusal = refusal
        return replies

    def _has_met_rollback(self) -> bool:
        """Return whether a rollback drops or has dropped one of this command's indexes."""
        running = [one.document for one in self._builds_of_collection() if one.is_rolling_back]
        dropped = [*self.rolled_back, *(name for state in running for name in state["new"])]
        return any(spec.get("name") in dropped for spec in self._specs())

    async def _is_built(self, ns: str) -> bool:
        """Return whether all owners have the indexes. Raises if the name has changed."""
        await alter.join(self.context, ns)
        found, chunk_map = await self._indexes(ns), self._chunk_map()
        if chunk_map is None or chunk_map.ns != ns:
            raise self._stale()
        return all(_is_everywhere(spec, found) for spec in self._specs())

    def _report_delay(self, error: MongoError) -> None:
        """Answer the clients that have waited long enough. Later ones wait for a new answer."""
        now, replies = self.service.world.clock.monotonic(), self.result.pop("replies", {})
        self._failing_since = self._failing_since or now
        if any("writeConcernError" in reply for reply in replies.values()):
            self.respond({"replies": replies})
        elif error.code != Code.STALE_CONFIG and now - self._failing_since > _OUTAGE_SECONDS:
            late = f"{self.ns} will be indexed as soon as all of its shards are reachable: {error}"
            self.fail(MongoError(Code.HOST_UNREACHABLE, late))
        if self.answer.done():
            self.answer, self._failing_since = asyncio.get_running_loop().create_future(), None

    def _chunk_map(self) -> ChunkMap | None:
        """Return the collection under its current name, unless it was dropped."""

        def is_same(row: Document) -> bool:
            return original_uuid(self.document) in (row["uuid"], original_uuid(row))

        store = self.context.store
        row = store.find("collections", self.ns)
        if row is None or not is_same(row):
            row = next(filter(is_same, store.unordered("collections")), None)
        return None if row is None else ChunkMap(store, row)

    async def _indexes(self, ns: str) -> list[dict[str, Document]]:
        """Return each owner's indexes by name."""
        parts = (await Source.look_up(self.context, ns)).parts.values()
        return [{spec["name"]: spec for spec in part["indexes"]} for part in parts]

    def _specs(self) -> list[Document]:
        specs = bson_codec.decode(self.document["command"]).get("indexes")
        return [spec for spec in specs if type(spec) is dict] if type(specs) is list else []

    def _builds_of_collection(self) -> list[IndexBuild]:
        builds = [one for one in self.service.running if isinstance(one, IndexBuild)]
        return [one for one in builds if one.document["uuid"] == self.document["uuid"]]

    def _new_in_other_builds(self) -> set[str]:
        states = [one.document for one in self._builds_of_collection()]
        return {name for state in states for name in state.get("new", ())}

    def _stale(self) -> MongoError:
        """Return the error on which the router starts over."""
        ns = self.ns
        return MongoError(Code.STALE_CONFIG, f"{ns} was changed concurrently", extra={"ns": ns})


def _is_everywhere(spec: Document, found: list[dict[str, Document]]) -> bool:
    """Return whether all owners have an index. One such as `_id_` can exist under another name."""
    if any(spec.get("name") in indexes for indexes in found):
        return all(spec["name"] in indexes for indexes in found)
    return spec["key"] == {"_id": 1} or any(one["key"] == spec["key"] for one in found[0].values())


CREATE_INDEXES = Kind(
    "createIndexes",
    "CreateIndexesCoordinator",
    COORDINATORS,
    (Phase("build", IndexBuild.build), Phase("rollback", IndexBuild.rollback)),
    begin=IndexBuild.begin,
    locks=own_lock,
    make=IndexBuild,
)
