"""The records by which a retryable write is refused if its first attempt preceded a move.

Engines cannot exchange the results of statements, so the target of a move would execute such a
retry again. The move therefore records each session's latest write where the retry is checked: on a
PSDB shard, or on the config servers for a foreign one (see `ForeignDatabase`).

| Source | Its writes are listed by |
|---|---|
| A PSDB shard | Its session records |
| A foreign replica set | Its oplog, because not every engine has `config.transactions` |
| Any other engine | The attempts that routers have claimed on the config servers |
"""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import yield_point
from psdb_configsvr.catalog import engines
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.foreign.copying import RemoteDatabase
from psdb_configsvr.shards import participants
from psdb_shardsvr.migration.donor import session_parts
from psdb_shardsvr.migration.recipient import store_session
from psdb_shardsvr.transactions.sessions import INCOMPLETE_HISTORY

_SESSION_SECONDS: Final = 30 * 60


class RetryBarrier:
    """The records of one attempt at a move. They are harmless if it fails."""

    def __init__(self, cluster: ClusterContext, source: str, target: str) -> None:
        self._cluster, self._source, self._target = cluster, source, target
        self._row = participants.shard_row(cluster.store, source, any_engine=True)
        self._has_oplog = "engine" in self._row and self._row["engine"]["replicaSet"]
        self._since: Timestamp | None = None

    async def prepare(self) -> None:
        """Read most of an oplog while the source still accepts writes."""
        if self._has_oplog:
            await self._record_oplog()

    async def complete(self) -> None:
        """Record the remaining writes. The source's writes must be blocked."""
        if self._has_oplog:
            await self._record_oplog()
        elif "engine" in self._row:
            await self._record_claims()
        else:
            await self._record_shard()

    async def _record_shard(self) -> None:
        """The records start at statement 0, because only a command's first statement is claimed."""
        command = {"_shardsvrGiveSessions": 1, "toHosts": []}
        reply = await participants.command_on(self._cluster, self._source, command)
        for lsid, number, last in reply.get("executed", ()):
            await self._store(_session_row(SessionId.read(lsid).before_move, number, 0, last))

    async def _record_oplog(self) -> None:
        local = RemoteDatabase(engines.shard_peer(self._cluster, self._row), "local")
        now = await local.operation_time() or Timestamp(0, 0)
        since = self._since or Timestamp(max(0, now.time - _SESSION_SECONDS), 0)
        of_clients = {"txnNumber": {"$exists": True}, "lsid.txnUUID": {"$exists": False}}
        pipeline = [
            {"$match": {"ts": {"$gte": since}, **of_clients}},
            {"$group": {"_id": "$lsid.id", "number": {"$max": "$txnNumber"}}},
        ]
        command = {"aggregate": "oplog.rs", "pipeline": pipeline, "cursor": {}}
        try:
            async for batch in local.batches(command):
                await self._record_unknown([(row["_id"], row["number"]) for row in batch])
        except MongoError as error:
            if error.code != Code.UNAUTHORIZED:
                raise
            raise MongoError(
                error.code,
                f"the user of shard {self._source} needs the role read on the database local, "
                "whose oplog lists the writes that a retry must not repeat",
            ) from None
        self._since = now

    async def _record_claims(self) -> None:
        async for rows in session_parts(self._cluster.store.storage):
            claims = [row for row in rows if any(map(self._is_claim, row["statements"]))]
            await self._record_unknown([(row["lsid"], row["txnNumber"]) for row in claims])

    def _is_claim(self, run: Document) -> bool:
        image = run["result"].get("after") or {}
        return "attempt" in image and image["_id"] == self._source

    async def _record_unknown(self, writes: list[tuple[Any, int]]) -> None:
        """Record writes without their statements and users, which an engine does not report."""
        is_foreign, rows = engines.is_foreign(self._cluster.store, self._target), []
        for lsid, number in writes:
            session = SessionId(SessionId.read(lsid).id)
            session = session.before_move if is_foreign else session
            rows.append(_session_row(session, number, INCOMPLETE_HISTORY, INCOMPLETE_HISTORY))
        if is_foreign:
            for row in rows:
                await self._store(row)
        elif rows:
            command = {"_shardsvrTakeSessions": 1, "sessions": rows}
            await participants.command_on(self._cluster, self._target, command)

    async def _store(self, row: Document) -> None:
        storage = self._cluster.store.storage
        await storage.engine.throttle()
        store_session(storage, row)
        await yield_point()


def _session_row(session: SessionId, number: int, first: int, last: int) -> Document:
    run = {"first": first, "last": last, "result": {"n": 0, "nModified": 0}}
    return {"lsid": session.value, "txnNumber": Int64(number), "statements": [run]}
