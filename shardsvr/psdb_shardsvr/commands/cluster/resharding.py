"""What the config servers and routers ask of shards for a resharding, and before one."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Final

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Handler, Reply, Request
from psdb_shardsvr.commands.cluster.sharding import internal
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.donor import session_parts
from psdb_shardsvr.migration.recipient import note_session
from psdb_shardsvr.resharding import donor, recipient
from psdb_store.records.collection import Collection

_SLICE: Final = 1000
_KEYS_BYTES_MAX: Final = 4 * 2**20


def _collection(request: Request[Member]) -> Collection:
    args = request.args
    found = request.node.engine.catalog.by_uuid.get(bytes(args["uuid"]))
    if found is None or found.ns != args["ns"]:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{args['ns']} was dropped or renamed meanwhile")
    return found


async def sample_keys(request: Request[Member]) -> Reply:
    """Return the values of a key in a share of the next documents, and where these have ended."""
    member, args, collection = request.node, request.args, _collection(request)
    pattern, own = KeyPattern(args["key"]), member.sharding.ownership(collection.ns)
    values: list[Document] = []
    size = 0
    for rids in collection.rid_slices(args["after"], _SLICE):
        for rid in rids:
            record = collection.get(rid) if member.world.random.random() < args["rate"] else None
            if record is not None and (own is None or own.owns(record.document())):
                values.append(pattern.values(record.document()))
                size += len(bson_codec.encode(values[-1]))
                if size > _KEYS_BYTES_MAX or len(values) == _SLICE:
                    return {"values": values, "after": rid}
        await request.op.checkpoint(len(rids))
    return {"values": values, "after": None}


async def read(request: Request[Member]) -> Reply:
    """Return the next documents for a collection's new owners."""
    args, engine = request.args, request.node.engine
    return await donor.read(engine, _collection(request), args["plan"], args.get("position"))


async def give_sessions(request: Request[Member]) -> Reply:
    """Tell other shards what sessions have done: a write that is retried there was done here."""
    member = request.node
    parts = list(await session_parts(member.storage))
    for host in request.args["toHosts"]:
        for rows in parts:
            await member.peers.hand_over(host, {"_shardsvrTakeSessions": 1, "sessions": rows})
    return {}


async def _take_sessions(migrations: Migrations, args: Document) -> None:
    for row in args["sessions"]:
        note_session(migrations.storage, row)


def _step(step: Callable[[Migrations, Document], Coroutine[Any, Any, None]]) -> Handler:
    async def run(request: Request[Member]) -> Reply:
        # Carried through: who sends it again must not find it half done.
        member = request.node
        await member.catalog.change(step(member.migrations, request.args))
        return {}

    return run


def _required(**kinds: str) -> tuple[Field, ...]:
    return tuple(Field(name, kind, required=True) for name, kind in kinds.items())


COMMANDS = (
    internal(
        "_shardsvrGiveSessions",
        give_sessions,
        _required(toHosts="array"),
        "tell other shards of retryable writes",
    ),
    internal(
        "_shardsvrReshardBegin",
        _step(recipient.begin),
        _required(id="uuid", ns="string", options="object", indexes="objects"),
        "make a collection's successor",
    ),
    internal(
        "_shardsvrReshardDiscard",
        _step(recipient.discard),
        _required(id="uuid", ns="string"),
        "drop a collection's successor",
    ),
    internal(
        "_shardsvrReshardFinish",
        _step(recipient.finish),
        _required(id="uuid"),
        "all documents have come",
    ),
    internal(
        "_shardsvrReshardRead",
        read,
        (*_required(ns="string", uuid="uuid", plan="object"), Field("position", "object")),
        "documents for their new owners",
    ),
    internal(
        "_shardsvrReshardTake",
        _step(recipient.take),
        _required(
            id="uuid",
            number="int",
            donor="string",
            changed="array",
            origins="array",
            documents="any",
        ),
        "take a donor's documents",
    ),
    internal(
        "_shardsvrSampleKeys",
        sample_keys,
        _required(ns="string", uuid="uuid", key="object", rate="number", after="int"),
        "values of a key in some documents",
    ),
    internal(
        "_shardsvrTakeSessions",
        _step(_take_sessions),
        _required(sessions="objects"),
        "retryable writes of another shard",
    ),
)
