"""Conversion of log entries to documents in MongoDB's oplog format.

A transaction becomes one `applyOps` document. Any other entry becomes one document per effect, with
consecutive timestamps that `LogWriter` reserved for this purpose.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.values import Document
from psdb_server.auth.client_login import LOGINS
from psdb_shardsvr.catalog.settings import OPLOG_NOTE
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.transactions.prepared import OUTCOME
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

_MOVES: Final = ("migration", "rangeDeletion")
"""The writers whose effects only move documents between shards, shown as `fromMigrate`."""
_NO_TIME: Final[Document] = {"ts": Timestamp(0, 0), "t": Int64(-1)}
_NOTES: Final = {
    "abort": "abortTransaction",
    "noop": "periodic noop",
    "prepare": "prepareTransaction",
}


def documents_of(entry: LogEntry) -> list[Document]:
    """Return the oplog documents for a log entry, in `ts` order."""
    operations = _operations(entry)
    first = timestamp_to_int(entry.time)
    written = {"t": Int64(entry.term), "v": Int64(2), "wall": DatetimeMS(entry.wall)}
    return [
        {**shown, "ts": int_to_timestamp(first + at), **written}
        for at, shown in enumerate(operations)
    ]


def _operations(entry: LogEntry) -> list[Document]:
    effects = [] if entry.kind == "prepare" else entry.effects  # shown with the commit instead
    if not effects:
        return [_note(_NOTES.get(entry.kind, "no-op"))]
    session = _session(entry)
    if session and (entry.kind == "commit" or OUTCOME in entry.statements):
        shown = [operation for operation in _shown(effects) if operation["op"] != "n"]
        return [
            {
                **session,
                "op": "c",
                "ns": "admin.$cmd",
                "o": {"applyOps": shown},
                "prevOpTime": _NO_TIME,
            }
        ]
    operations = [{**session, **operation} for operation in _shown(effects)]
    statements = list(entry.statements)
    if len(statements) == len(operations):
        for operation, statement in zip(operations, statements, strict=True):
            operation |= {"stmtId": statement, "prevOpTime": _NO_TIME}
    elif statements:
        operations[-1] |= {"stmtId": statements, "prevOpTime": _NO_TIME}
    return operations


def _session(entry: LogEntry) -> Document:
    lsid = entry.lsid
    if lsid is None:
        return {}
    named = {"id": Binary(lsid.id, UUID_SUBTYPE), "uid": lsid.uid}
    return {"lsid": named, "txnNumber": Int64(entry.txn_number or 0)}


def _note(message: str, **more: Any) -> Document:
    return {"op": "n", "ns": "", "o": {"msg": message, **more}}


def _shown(effects: list[Effect]) -> list[Document]:
    """Convert effects to operations, folding a rename's drop into its `dropTarget`."""
    found: list[Document] = []
    for at, effect in enumerate(effects):
        following: Any = effects[at + 1].document if at + 1 < len(effects) else None
        if effect.op == "c" and following is not None and "renameCollection" in following:
            continue
        operation = _operation(effect)
        if at and "renameCollection" in operation["o"]:
            operation["o"]["dropTarget"] = Binary(effects[at - 1].uuid, UUID_SUBTYPE)
        found.append(operation)
    return found


def _operation(effect: Effect) -> Document:
    shown: Document = {"op": effect.op, "ns": effect.ns, "ui": Binary(effect.uuid, UUID_SUBTYPE)}
    if effect.by in _MOVES:
        shown["fromMigrate"] = True
    if effect.op == "c":
        return _command(effect, shown)
    if effect.ns == f"config.{OPLOG_NOTE[0]}" and effect.document:
        return {"op": "n", "ns": "", "o": effect.document.get("data", {})}
    if effect.ns == f"config.{LOGINS}":  # a monitoring user may read the oplog, but not passwords
        return _note("shard login changed")
    if effect.op == "i":
        return {**shown, "o": effect.document, "o2": effect.document_key}
    if effect.op == "d":
        return {**shown, "o": effect.document_key}
    delta = effect.diff
    o = effect.document if delta is None else {"$v": 2, "diff": _delta(delta)}
    return {**shown, "o": o, "o2": effect.document_key}


def _delta(delta: Document) -> Document:
    """Return a diff in the form of MongoDB's delta oplog entries."""
    if "a" in delta:
        changed: Document = delta.get("u", {})
        inner: Document = delta.get("s", {})
        shown: Document = {"a": True}
        if delta.get("t", not changed and not inner):
            shown["l"] = delta["l"]
        parts = {f"u{position}": value for position, value in changed.items()}
        return shown | parts | {f"s{position}": _delta(sub) for position, sub in inner.items()}
    shown = {}
    if "d" in delta:
        shown["d"] = dict.fromkeys(delta["d"], False)
    for part in ("u", "i"):
        if part in delta:
            shown[part] = delta[part]
    shown |= {f"s{name}": _delta(sub) for name, sub in delta.get("s", {}).items()}
    return shown


# -- catalog changes -----------------------------------------------------------------------------


def _command(effect: Effect, shown: Document) -> Document:
    """Return a catalog change as the equivalent command entry of MongoDB's oplog."""
    change: Any = effect.document
    verb = next(iter(change))
    if verb == "membership":
        return _note("Reconfig set", version=change["membership"]["version"])
    shape = _COMMANDS.get(verb)
    if shape is None:  # MongoDB has no equivalent
        return _note(verb)
    if change.get("search"):  # MongoDB's search indexes are not in the oplog
        return _note("search indexes changed")
    shown["ns"] = f"{effect.ns.partition('.')[0]}.$cmd"
    return shown | shape(change)


def _create(change: Document) -> Document:
    command: Document = {"create": change["create"], **change["options"]}
    if "idIndex" in change:
        command["idIndex"] = change["idIndex"]
    return {"o": command}


def _create_index(change: Document) -> Document:
    return {"o": {"createIndexes": change["createIndexes"], **change["spec"]}}


def _modify(change: Document) -> Document:
    of_index = "index" in change
    requested: Any = change.get("asked", change["spec" if of_index else "options"])
    command: Document = {"index": requested} if of_index else requested
    return {"o": {"collMod": change["collMod"], **command}}


def _drop(change: Document) -> Document:
    return {"o": {"drop": change["drop"]}}


def _drop_database(_change: Document) -> Document:
    return {"o": {"dropDatabase": 1}}


def _drop_index(change: Document) -> Document:
    command = {"dropIndexes": change["dropIndexes"], "index": change["index"]}
    return {"o": command, "o2": change["spec"]} if "spec" in change else {"o": command}


def _rename(change: Document) -> Document:
    names = {name: change[name] for name in ("renameCollection", "to")}
    return {"o": {**names, "stayTemp": False}}


_COMMANDS: Final[dict[str, Callable[[Document], Document]]] = {
    "collMod": _modify,
    "create": _create,
    "createIndexes": _create_index,
    "drop": _drop,
    "dropDatabase": _drop_database,
    "dropIndexes": _drop_index,
    "renameCollection": _rename,
}
