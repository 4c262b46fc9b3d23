"""Internal commands that a shard runs for resharding and for sampling a new shard key."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_server.dispatch.command import Handler, Reply, Request, bind
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.donor import session_parts
from psdb_shardsvr.migration.recipient import store_session
from psdb_shardsvr.resharding import donor, recipient
from psdb_store.records.collection import Collection

_KEYS_MAX: Final = 1000
_KEYS_BYTES_MAX: Final = 4 * 2**20


def _collection(request: Request[Member]) -> Collection:
    args = request.args
    found = request.node.engine.catalog.by_uuid.get(bytes(args["uuid"]))
    if found is None or found.ns != args["ns"]:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{args['ns']} was dropped or renamed meanwhile")
    return found


async def sample_keys(request: Request[Member]) -> Reply:
    """Return the key values of a random sample of the next documents, and the scan position."""
    member, args, collection = request.node, request.args, _collection(request)
    pattern, own = KeyPattern(args["key"]), member.sharding.ownership(collection.ns)
    values: list[Document] = []
    size = 0
    for rids in collection.rid_slices(args["after"], YIELD_DOCUMENTS):
        for rid in rids:
            record = collection.get(rid) if member.world.random.random() < args["rate"] else None
            if record is not None and (own is None or own.owns(record.document())):
                values.append(pattern.values(record.document()))
                size += len(bson_codec.encode(values[-1]))
                if size > _KEYS_BYTES_MAX or len(values) == _KEYS_MAX:
                    return {"values": values, "after": rid}
        await request.op.yield_point(len(rids))
    return {"values": values, "after": None}


async def read(request: Request[Member]) -> Reply:
    """Return the next batch of documents for the recipients."""
    args, engine = request.args, request.node.engine
    return await donor.read(engine, _collection(request), args["plan"], args.get("position"))


async def transfer_sessions(request: Request[Member]) -> Reply:
    """Send the retryable-write records to other shards, which will receive the retries.

    Without a recipient, return each session's last statement instead. An external shard cannot
    take the records, so the config server then refuses the retries.
    """
    member, hosts = request.node, request.args["toHosts"]
    executed = []
    async for rows in session_parts(member.storage):
        for host in hosts:
            await member.peers.hand_over(host, {"_shardsvrTakeSessions": 1, "sessions": rows})
        for row in () if hosts else rows:
            last = max((run["last"] for run in row["statements"]), default=-1)
            executed.append([row["lsid"], row["txnNumber"], last])
    return {} if hosts else {"executed": executed}


async def _take_sessions(migrations: Migrations, args: Document) -> None:
    for row in args["sessions"]:
        await migrations.storage.engine.throttle()
        store_session(migrations.storage, row)


def _step(step: Callable[[Migrations, Document], Coroutine[Any, Any, None]]) -> Handler:
    async def run(request: Request[Member]) -> Reply:
        # Run to completion even if the sender disconnects, so that a retry finds no partial step.
        member = request.node
        await member.catalog.change(step(member.migrations, request.args))
        return {}

    return run


COMMANDS = (
    bind("_shardsvrGiveSessions", transfer_sessions),
    bind("_shardsvrReshardBegin", _step(recipient.begin)),
    bind("_shardsvrReshardDiscard", _step(recipient.discard)),
    bind("_shardsvrReshardFinish", _step(recipient.finish)),
    bind("_shardsvrReshardRead", read),
    bind("_shardsvrReshardTake", _step(recipient.take)),
    bind("_shardsvrSampleKeys", sample_keys),
    bind("_shardsvrTakeSessions", _step(_take_sessions)),
)
