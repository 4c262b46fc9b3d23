"""`applyOps`: applies oplog entries, which is how `mongorestore` replays an oplog.

Each entry is executed as the equivalent command, so it is validated, logged and committed like any
other write. The privileges of all entries are checked before the first one is applied, and the
commands run with the resulting grants.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.documents.repeated_names import single_valued
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of, type_name
from psdb_server.arguments.fields import CHECKS
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.auth.grants import Access
from psdb_server.auth.resources import ANY_ACTION, ANY_RESOURCE, CLUSTER
from psdb_server.auth.rules import Check, Rule, namespace_of
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.dispatch.nested import nested_request
from psdb_shardsvr.auth.store import ROLES, USERS
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication.oplog.catalog_entries import VIEWS
from psdb_store.records.collection import Collection
from psdb_wire.frames import BODY_AT, OP_MSG, Message, build_op_msg

_FIELDS: Final = frozenset({
    "_id", "fromMigrate", "hash", "lsid", "multiOpType", "needsRetryImage", "ns", "o", "o2", "op",
    "postImageOpTime", "preImageOpTime", "prevOpTime", "stmtId", "t", "ts", "txnNumber", "ui", "v",
    "versionContext", "wall",
})  # fmt: skip
_KINDS: Final = ("c", "d", "i", "n", "u")
_ACTIONS: Final = {"d": ("remove",), "i": ("insert",), "u": ("insert", "update")}
"""An update inserts the document if it is missing."""
_VIEW_COMMANDS: Final = {"d": "drop", "i": "create", "u": "collMod"}
_OPERATION_DOCUMENTS: Final = 8
"""An operation runs as a command, which takes as long as scanning at least this many documents."""
_BYPASS: Final = "bypassDocumentValidation"


async def apply_ops(request: Request[Member]) -> Reply:
    """Apply operations in order, up to the first that fails."""
    results: list[bool] = []
    for operation in request.once(_entries):
        if operation["op"] == "n":
            continue
        try:
            _check(operation)
            await _APPLY[operation["op"]](request, _located(request, operation))
        except MongoError as error:
            results.append(False)
            raise MongoError(
                error.code, error.message, extra={"applied": len(results), "results": results}
            ) from error
        results.append(True)
        await request.op.yield_point(_OPERATION_DOCUMENTS)
    return {"applied": len(results), "results": results}


def _mistyped(field: str, wanted: str, value: Any) -> MongoError:
    return MongoError(
        Code.TYPE_MISMATCH,
        f"Wrong type for '{field}'. Expected a {wanted}, got a {type_name(value)}.",
    )


def _entries(request: Request) -> list[Document]:
    """Return the entries. If one of them is not an oplog entry at all, none is applied."""
    operations = request.target
    if type(operations) is not list:
        raise _mistyped("applyOps", "array", operations)
    for at, operation in enumerate(operations):
        if type(operation) is not dict:
            raise _mistyped(str(at), "object", operation)
        if type(operation.get("op")) is not str:
            raise MongoError(
                Code.NO_SUCH_KEY, "Wrong type for ''. Expected a string, got a missing."
            )
        if "ns" not in operation:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f'op does not contain required "ns" field: {at}'
            )
        if type(operation["ns"]) is not str:
            raise MongoError(Code.ILLEGAL_OPERATION, f'"ns" field is not a string: {at}')
        if operation["op"] == "c":
            verb = next(iter(operation["o"]), "") if type(operation.get("o")) is dict else ""
            if verb not in _COMMANDS and verb not in _NOT_HERE:
                raise MongoError(
                    Code.BAD_VALUE,
                    f"Enumeration value '{verb}' for field 'commandString' is not a valid value.",
                )
    return [_as_view_command(operation) for operation in operations]


def _as_view_command(operation: Document) -> Document:
    """Return a write to `system.views` as the equivalent command, and other entries unchanged."""
    verb, view = _VIEW_COMMANDS.get(operation["op"]), operation.get("o")
    db, _, collection = str(operation.get("ns")).partition(".")
    if verb is None or collection != VIEWS or type(view) is not dict or "_id" not in view:
        return operation
    command = {verb: str(view["_id"]).removeprefix(f"{db}.")}
    if verb != "drop":
        fields = ("viewOn", "pipeline", "collation") if verb == "create" else ("viewOn", "pipeline")
        command |= {name: view[name] for name in fields if name in view}
    return {"op": "c", "ns": f"{db}.$cmd", "o": command}


def _require_privileges(request: Request[Member], check: Check) -> None:
    """Require `applyOps`, and for each entry the privileges of the equivalent command."""
    check.require(CLUSTER, "applyOps")
    entries = request.once(_entries)
    if not entries:
        check.require(ANY_RESOURCE, ANY_ACTION)  # as MongoDB does
    for entry in entries:
        if entry["op"] == "n":
            check.require(CLUSTER, "appendOplogNote")
            continue
        _check(entry)
        if "ui" in entry:
            check.require(CLUSTER, "useUUID")
        if entry["op"] == "c":
            nested = nested_request(request, *_command_of(entry))
            if "ui" in entry and nested.command.name == "create":
                check.require(CLUSTER, "forceUUID")
            nested.command.rule.requires(nested, check)
            continue
        found = None if "ui" not in entry else request.node.engine.catalog.by_uuid.get(_uuid(entry))
        collection = namespace_of(entry["ns"] if found is None else found.ns)
        check.require(collection, *_ACTIONS[entry["op"]])
        check.grants.imply(*collection, Access.READ)  # An insert replaces an existing document.
        if request.args.get(_BYPASS) or check.has(collection, _BYPASS):
            check.require(collection, _BYPASS)


def _uuid(operation: Document) -> bytes:
    return bytes(CHECKS["uuid"](operation["ui"], "OplogEntryBase.ui"))


def _check(operation: Document) -> None:
    single_valued(operation, "OplogEntryBase")
    for name in operation:
        if name not in _FIELDS:
            raise MongoError(40415, f"BSON field 'OplogEntryBase.{name}' is an unknown field.")
    if operation["op"] not in _KINDS:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{operation['op']}' for field 'OplogEntryBase.op' is not a valid "
            "value.",
        )
    if type(operation.get("o")) is not dict:
        raise MongoError(40414, "BSON field 'OplogEntryBase.o' is missing but a required field")


def _located(request: Request[Member], operation: Document) -> Document:
    """Return an entry with `ns` set to the current name of the collection that `ui` identifies."""
    if "ui" not in operation or operation["op"] == "c":
        return operation
    collection = request.node.collections.by_uuid(request.op, _uuid(operation))
    if collection is None:
        raise MongoError(Code.UNKNOWN_ERROR, "applyOps had one or more errors applying ops")
    return {**operation, "ns": collection.ns}


async def _run(request: Request[Member], db: str, command: Document) -> Document:
    """Run a command on behalf of the client, raising its error or its first write error."""
    body = {**command, "$db": db}
    raw = bson_codec.encode(body)
    number = request.message.request_id
    message = Message(build_op_msg(number, 0, raw), number, 0, OP_MSG, 0, raw)
    message.internal, message.grants = True, request.op.grants
    answer = await request.node.answer(request.connection, message, body)
    assert type(answer) is bytes, "the command expects a reply"
    reply: Document = bson_codec.decode(answer[BODY_AT:])
    failure = reply if not reply["ok"] else next(iter(reply.get("writeErrors", ())), None)
    if failure is not None:
        raise MongoError(failure["code"], failure["errmsg"])
    return reply


# -- documents -------------------------------------------------------------------------------------


async def _insert(request: Request[Member], operation: Document) -> None:
    document: Any = operation["o"]
    if "_id" not in document:
        raise _unnamed("insert", operation)
    collection = _existing(request, operation)
    if collection.is_timeseries:
        await _insert_measurement(request, collection, document)
        return
    await _put(request, operation["ns"], {"_id": document["_id"]}, document)


async def _update(request: Request[Member], operation: Document) -> None:
    change: Any = operation["o"]
    named: Any = operation.get("o2", change)
    if "_id" not in named:
        raise _unnamed("update", operation)
    query = {"_id": named["_id"]}
    if (target := _existing(request, operation)).is_timeseries:
        await _update_measurement(request, target, query, change)
        return
    if "diff" not in change or "$v" not in change:
        change = {name: value for name, value in change.items() if name != "$v"}
        await _put(request, operation["ns"], query, change)
        return
    if type(change["diff"]) is not dict:
        kind = type_name(change["diff"])
        raise MongoError(
            4772601, f"Expected 'diff' field to be an object, instead got type: {kind}"
        )
    db, _, name = operation["ns"].partition(".")
    while True:  # compare and swap, retried after a concurrent change
        collection = request.node.collections.latest(request.op, db, name)
        record = None if collection is None else collection.by_id(collection.id_key(named["_id"]))
        old = query if record is None else record.document()
        if record is not None:
            query = {**query, "$expr": {"$eq": ["$$ROOT", {"$literal": old}]}}
        new = apply_delta(old, change["diff"])
        if await _put(request, operation["ns"], query, new, upsert=record is None):
            return
        query = {"_id": named["_id"]}


async def _delete(request: Request[Member], operation: Document) -> None:
    named: Any = operation["o"]
    if "_id" not in named:
        raise _unnamed("delete", operation)
    db, _, name = operation["ns"].partition(".")
    query = {"_id": named["_id"]}
    await _run(request, db, {"delete": name, "deletes": [{"q": query, "limit": 1}]})


async def _put(
    request: Request[Member], ns: str, query: Document, change: Document, *, upsert: bool = True
) -> int:
    db, _, name = ns.partition(".")
    updates = [{"q": query, "u": change, "upsert": upsert}]
    command = {"update": name, "updates": updates, _BYPASS: _may_bypass(request, db, name)}
    return int((await _run(request, db, command))["n"])


def _may_bypass(request: Request[Member], db: str, name: str) -> bool:
    grants = request.op.grants
    return grants is None or ((db, name), _BYPASS) in grants.required


def _existing(request: Request[Member], operation: Document) -> Collection:
    db, _, name = operation["ns"].partition(".")
    collection = request.node.collections.latest(request.op, db, name)
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND,
            "cannot apply insert or update operation on a non-existent namespace "
            f"{operation['ns']}: {text_of(operation)}",
        )
    return collection


async def _insert_measurement(request: Request[Member], c: Collection, new: Document) -> None:
    """Insert a measurement, unless a dump already had it. Only its metadata can have changed."""
    time = c.options["timeseries"]["timeField"]
    if (
        await _find_one(request, c, {time: {"$eq": new.get(time)}, "_id": {"$eq": new["_id"]}})
        is None
    ):
        await _run(request, c.db, {"insert": c.name, "documents": [new]})


async def _update_measurement(
    request: Request[Member], c: Collection, query: Document, change: Document
) -> None:
    """Replace a measurement, which no update command can address. A failure never loses it."""
    old = await _find_one(request, c, query)
    if old is None:
        return
    new = apply_delta(old, change["diff"]) if "$v" in change and "diff" in change else change
    if not order.identical(old, new):
        await _run(request, c.db, {"insert": c.name, "documents": [new]})
        same = {**query, "$expr": {"$eq": ["$$ROOT", {"$literal": old}]}}
        await _run(request, c.db, {"delete": c.name, "deletes": [{"q": same, "limit": 1}]})


async def _find_one(request: Request[Member], c: Collection, query: Document) -> Document | None:
    command = {"find": c.name, "filter": query, "limit": 1, "singleBatch": True}
    return next(iter((await _run(request, c.db, command))["cursor"]["firstBatch"]), None)


def _unnamed(kind: str, operation: Document) -> MongoError:
    return MongoError(
        Code.NO_SUCH_KEY,
        f"Failed to apply {kind} due to missing _id: {{ oplogEntry: {text_of(operation)} }}",
    )


def apply_delta(old: Any, delta: Document) -> Any:
    """Return a document or an array with an oplog `diff` applied."""
    if delta.get("a"):
        return _apply_to_array(old if type(old) is list else [], delta)
    for name, section in delta.items():
        if name[:1] in ("d", "i", "s", "u") and type(section) is not dict:
            raise MongoError(4770507, f"Expected {name[0]} section to be type object")
    new = dict(old) if type(old) is dict else {}
    for name in delta.get("d", {}):
        new.pop(name, None)
    new |= delta.get("u", {})
    for name, value in delta.get("i", {}).items():
        new.pop(name, None)
        new[name] = value
    for name, inner in delta.items():
        if name.startswith("s"):
            new[name[1:]] = apply_delta(new.get(name[1:]), inner)
    return new


def _apply_to_array(old: list[Any], delta: Document) -> list[Any]:
    new = old[: delta["l"]] if "l" in delta else list(old)
    for name, value in delta.items():
        if name in ("a", "l"):
            continue
        position = int(name[1:])
        new += [None] * (position + 1 - len(new))
        new[position] = value if name[0] == "u" else apply_delta(new[position], value)
    return new


# -- catalog changes -----------------------------------------------------------------------------


def _command_of(operation: Document) -> tuple[str, Document]:
    """Return the database and the command that are equivalent to a DDL entry."""
    change: Any = operation["o"]
    verb = next(iter(change))
    if verb in _NOT_HERE:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED, f"The {verb} operation is not supported in applyOps mode"
        )
    # A generic argument could attach the command to the session of another user.
    left_out = GENERIC_FIELDS.union(_COMMANDS[verb][0])
    command = {name: value for name, value in change.items() if name not in left_out}
    db = operation["ns"].partition(".")[0]
    if verb == "renameCollection":
        db, command["dropTarget"] = "admin", bool(change.get("dropTarget"))
    return db, command


async def _command(request: Request[Member], operation: Document) -> None:
    db, command = _command_of(operation)
    if db == "admin" and command.get("create") in (ROLES, USERS):  # no client may create them
        await request.node.accounts.ready(command["create"])
        return
    try:
        await _run(request, db, command)
    except MongoError as error:
        if error.code not in _COMMANDS[next(iter(command))][1]:
            raise


_COMMANDS: Final[dict[str, tuple[tuple[str, ...], tuple[int, ...]]]] = {
    "applyOps": (("prepare", "partialTxn", "count"), ()),
    "collMod": ((), ()),
    "create": (("idIndex", "autoIndexId"), (int(Code.NAMESPACE_EXISTS),)),
    "drop": ((), (int(Code.NAMESPACE_NOT_FOUND),)),
    "dropDatabase": ((), ()),
    "dropIndexes": ((), (int(Code.INDEX_NOT_FOUND), int(Code.NAMESPACE_NOT_FOUND))),
    "renameCollection": (("stayTemp", "dropTarget"), ()),
}
"""For each command: the oplog fields to remove, and the errors that mean it was already applied."""
_NOT_HERE: Final = (
    "abortIndexBuild",
    "abortTransaction",
    "commitIndexBuild",
    "commitTransaction",
    "createIndexes",
    "startIndexBuild",
)
_APPLY: Final[dict[str, Callable[[Request[Member], Document], Any]]] = {
    "c": _command,
    "d": _delete,
    "i": _insert,
    "u": _update,
}

# The rule extends the declared one, because an entry may name its collection by a catalog UUID.
COMMANDS = (replace(bind("applyOps", apply_ops), rule=Rule(_require_privileges)),)
