"""The express lane: one document by its `_id`, for requests with a precedent.

See `psdb_server.precedents`. The lane is open when no step of the road (`psdb_shardsvr.road`) would
have anything to do, and the collection has no options. A request is then executed in the turn in
which it came, through the same write unit as on the road, and its answer waits for the same commit.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from bson.binary import Binary
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base import bson_codec, order
from psdb_base.errors import MongoError, without_frames
from psdb_base.shard_versions import Routed
from psdb_base.values import Document
from psdb_query.context import CompileContext
from psdb_query.updates import Update, compile_update
from psdb_server.labels import labelled
from psdb_server.operations import Operation
from psdb_server.precedents import Precedent
from psdb_server.replies import OK_ELEMENT, close_body, cursor_elements, document_elements
from psdb_shardsvr.writes import documents, replicated
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_wire.connection import Connection
from psdb_wire.frames import Message, build_op_msg

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member

Lane: TypeAlias = Callable[["Member", Collection, Precedent, Message], bytes | None]
"""Returns the elements of the reply. With None, or an error, it has changed nothing."""

_POINTS: Final = frozenset({Binary, Int64, ObjectId, int, str})
_QUICK: Final = frozenset({"$inc", "$max", "$min", "$mul", "$set", "$unset"})
"""Update operators that need no clock and evaluate nothing."""
_PLAIN: Final = CompileContext()
_ONE: Final[Document] = {"n": 1}
_MODIFIED: Final[Document] = {"n": 1, "nModified": 1}
_ONE_REPLY: Final = document_elements(_ONE)
_MODIFIED_REPLY: Final = document_elements(_MODIFIED)


def answer(
    member: Member, connection: Connection, message: Message, known: Precedent,
    routed: Routed | None,
) -> bytes | Awaitable[bytes | None] | None:
    """Answer a request; None when it has to take the road."""
    engine, replica_set, name = member.engine, member.replica_set, known.name
    collection = engine.collection(known.db, known.target)
    if (
        collection is None or collection.options or collection.virtual or member.settings.any_set
        or not (replica_set is None or replica_set.admits(known.db))
        or not (routed is None or member.sharding.versions.holds(known.ns, known.db, routed))
        or not (name == "find" or _may_write(member, known))
        or not member.sessions.renew(known.lsid)
    ):
        return None
    started = member.world.clock.monotonic()
    try:
        elements = _LANES[name](member, collection, known, message)
    except MongoError as error:
        without_frames(error)
        return None
    if elements is None:
        return None
    if name != "find":
        member.fsync_lock.entered += 1
        if replica_set is None and member.steps.writes_alone(connection):
            engine.journal.flush_here()
        if replica_set is not None or engine.journal.end.index > engine.versions.commit_index:
            return _when_committed(member, connection, message, known, elements, engine.writer.term)
    op = _begin(member, connection, known)
    op.started = started
    return _reply(member, op, message, elements)


def _begin(member: Member, connection: Connection, known: Precedent) -> Operation:
    op = member.operations.begin(connection, known.name, known.db)
    op.ns, op.by_id = known.ns, known.name != "insert"
    if known.name == "find":
        op.returned = 1
    return op


def _may_write(member: Member, known: Precedent) -> bool:
    """Tell whether a write has nothing to wait for, and is not sent again."""
    engine, lsid, number = member.engine, known.lsid, known.txn_number
    versions = engine.versions
    if member.fsync_lock.locks or versions.tail_bytes > engine.options.uncommitted_bytes:
        return False
    if versions.history_ms and versions.pause_seconds:
        return False
    if lsid is None or number is None:
        return True
    last = engine.sessions.get(lsid)
    return (
        (last is None or last.txn_number < number) and lsid not in member.steps.turns
        and lsid not in member.transactions.latest and not len(engine.state.prepared)
    )


def _reply(member: Member, op: Operation, message: Message, elements: bytes) -> bytes:
    body = close_body(elements + OK_ELEMENT + member.reply_times(op))
    member.finish(op, body, None)
    return build_op_msg(message.request_id, message.request_id, body)


async def _when_committed(
    member: Member, connection: Connection, message: Message, known: Precedent, elements: bytes,
    term: int,
) -> bytes | None:
    op = _begin(member, connection, known)
    op.command, op.lsid = known.body, known.lsid
    try:
        if member.replica_set is None:
            await member.engine.committed(member.engine.log_end)
        else:
            concern = known.generic.write_concern
            failure = await replicated.settle(member, member.replica_set, concern, term, None)
            if failure is not None:
                elements += document_elements({"writeConcernError": failure})
    except MongoError as error:
        member.finish(op, None, error)
        return member.error_message(labelled(error, known.body), message)
    except BaseException:
        member.finish(op, None, None)
        raise
    return _reply(member, op, message, elements)


# -- the values --------------------------------------------------------------------------------


def _fields(known: Precedent) -> Document:
    """Return the fields that vary; none when they are others than the precedent's."""
    fields = bson_codec.decode(close_body(known.elements))
    return fields if tuple(fields) == known.varying else {}


def _statement(known: Precedent, message: Message) -> bytes | None:
    """Return the only statement of a write, from its sequence or its array."""
    if message.sequences:
        raws = message.sequences[0][1]
        return raws[0] if len(raws) == 1 else None
    opening = b"\x04%b\0" % known.varying[0].encode()
    raw = known.elements[len(opening) + len(b"size\x030\0") : -1]
    return raw if known.elements == opening + close_body(b"\x030\0" + raw) else None


def _record(collection: Collection, spec: Any) -> Record | None:
    if type(spec) is not dict or len(spec) != 1 or type(spec.get("_id")) not in _POINTS:
        return None
    return collection.by_id(order.key(spec["_id"]))


def _compiled(known: Precedent, spec: Any) -> Update | None:
    if type(spec) is not dict or not spec or not _QUICK.issuperset(spec):
        return None
    raw = bson_codec.encode(spec)
    if known.memo is None or known.memo[0] != raw:
        known.memo = raw, compile_update(spec, _PLAIN)
    update: Update = known.memo[1]
    return None if update.needs_position else update


# -- the commands ------------------------------------------------------------------------------


def _find(_member: Member, collection: Collection, known: Precedent, _: Message) -> bytes | None:
    if not known.elements.startswith(b"_id\0", len(b"\x03filter\0sizeT")):
        return None  # before it is decoded twice
    record = _record(collection, _fields(known).get("filter"))
    return None if record is None else cursor_elements(0, known.ns, [record.raw], b"firstBatch")


def _insert(
    member: Member, collection: Collection, known: Precedent, message: Message
) -> bytes | None:
    raw = _statement(known, message)
    if raw is None:
        return None
    raw, document = documents.prepare_insert(member, raw)
    with member.engine.unit("insert") as unit:
        unit.insert(collection, raw, document)
        unit.statement(0, _ONE)
        unit.commit(known.lsid, known.txn_number)
    member.operations.counters.inserted(1, 1)
    return _ONE_REPLY


def _update(
    member: Member, collection: Collection, known: Precedent, message: Message
) -> bytes | None:
    raw = _statement(known, message)
    statement = {} if raw is None else bson_codec.decode(raw)
    if statement.pop("multi", False) is not False or statement.pop("upsert", False) is not False:
        return None
    if len(statement) != 2 or not _modify(
        member, collection, known, statement.get("q"), statement.get("u")
    ):
        return None
    member.operations.counters.statements["update"] += 1
    return _MODIFIED_REPLY


def _find_and_modify(
    member: Member, collection: Collection, known: Precedent, _: Message
) -> bytes | None:
    fields = _fields(known)
    wants_new = fields.get("new", False)
    if type(wants_new) is not bool or fields.get("upsert", False) is not False:
        return None
    images = _modify(member, collection, known, fields.get("query"), fields.get("update"))
    return images and document_elements(
        {"lastErrorObject": {"n": 1, "updatedExisting": True}, "value": images[wants_new]}
    )


def _modify(
    member: Member, collection: Collection, known: Precedent, query: Any, spec: Any
) -> tuple[Document, Document] | None:
    """Change a document that is there; return it as it was and is, None where nothing changes."""
    record = _record(collection, query)
    update = None if record is None else _compiled(known, spec)
    if record is None or update is None:
        return None
    old = record.peek()
    raw, new = documents.prepare_update(update.apply(old, {}))
    if raw == record.raw:
        return None
    result = _MODIFIED if known.name == "update" else {**_MODIFIED, "before": old, "after": new}
    with member.engine.unit(known.name) as unit:
        unit.update(collection, record, raw, new, old, kind=update.kind, along=update.along)
        unit.statement(0, result)
        unit.commit(known.lsid, known.txn_number)
    member.operations.counters.documents["updated"] += 1
    return old, new


_LANES: Final[dict[str, Lane]] = {
    "find": _find, "findAndModify": _find_and_modify, "insert": _insert, "update": _update,
}
