"""Conversion of log entries to documents in MongoDB's oplog format.

A transaction becomes one `applyOps` document, as does each batch of an insert or a multi-delete.
A transaction that exceeds the size of a document becomes several, which `prevOpTime` links.
Any other entry becomes one document per effect, with consecutive timestamps that `LogWriter`
reserved for this purpose.
"""

from __future__ import annotations

from typing import Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents import diff
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.former_behavior import Former
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_server.auth.client_login import LOGINS
from psdb_shardsvr.catalog.settings import OPLOG_NOTE
from psdb_shardsvr.replication.oplog import catalog_entries
from psdb_shardsvr.replication.oplog.catalog_entries import note
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.transactions.prepared import OUTCOME
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

declare_pure(__name__)

_MOVES: Final = ("migration", "rangeDeletion")
"""The writers whose effects only move documents between shards, shown as `fromMigrate`."""
_BATCHED: Final = [
    {(by, op)} for by, op in (("bulkWrite", "i"), ("delete", "d"), ("insert", "i"), ("ttl", "d"))
]
_BATCH_COUNT: Final = 500
_BATCH_BYTES: Final = 256 * 1024
_ELEMENT_BYTES: Final = 8
"""The type and the index that precede an operation in an array."""
_STEPS_PER_EFFECT: Final = 20
_NO_TIME: Final[Document] = {"ts": Timestamp(0, 0), "t": Int64(-1)}
_NOTES: Final = {
    "abort": "abortTransaction",
    "noop": "periodic noop",
    "prepare": "prepareTransaction",
}


def documents_of(entry: LogEntry, version: Version) -> list[Document]:
    """Return the oplog documents for a log entry, in `ts` order."""
    operations = _operations(entry, version)
    first = timestamp_to_int(entry.time)
    if entry.kind == "catalogue" and "built" in entry.effects[0].body["o"]:
        operations, first = catalog_entries.index_build(operations[0], first), first - 1
    written = {"t": Int64(entry.term), "v": Int64(2), "wall": DatetimeMS(entry.wall)}
    return [
        {**shown, "ts": int_to_timestamp(first + at), **written}
        for at, shown in enumerate(operations)
    ]


def _operations(entry: LogEntry, version: Version) -> list[Document]:
    effects = [] if entry.kind == "prepare" else entry.effects  # shown with the commit instead
    if not effects:
        return [note(_NOTES.get(entry.kind, "no-op"))]
    session = _session(entry)
    if session and (entry.kind == "commit" or OUTCOME in entry.statements):
        shown = [operation for operation in _shown(effects) if operation["op"] != "n"]
        return [session | part for part in _transaction(entry, shown)]
    operations, statements = _shown(effects), entry.statements
    if len(statements) == len(operations):
        for operation, (number, result) in zip(operations, statements.items(), strict=True):
            operation["stmtId"] = number
            if result.get("before") is not None:
                operation["needsRetryImage"] = "postImage" if "new" in result else "preImage"
    elif statements:
        operations[-1]["stmtId"] = list(statements)
    if _is_batch(entry) and (
        not Former.SINGLE_INSERT_ENTRIES.applies(version) or effects[0].op != "i"
    ):
        count = max(1, min(_BATCH_COUNT, _BATCH_BYTES * len(effects) // len(entry.line)))
        batches = (operations[at : at + count] for at in range(0, len(operations), count))
        operations = [_batch(batch, is_retryable=bool(session)) for batch in batches]
    return [
        {**session, **operation, "prevOpTime": _NO_TIME} if session else operation
        for operation in operations
    ]


def _transaction(entry: LogEntry, operations: list[Document]) -> list[Document]:
    """Return the `applyOps` documents of a transaction. All but the last have `partialTxn`."""
    groups: list[list[Document]] = [[]]
    size = 0
    for operation in paced(operations, _STEPS_PER_EFFECT):
        added = len(bson_codec.encode(operation)) + _ELEMENT_BYTES
        if groups[-1] and size + added > DOCUMENT_BYTES_MAX:
            groups.append([])
            size = 0
        groups[-1].append(operation)
        size += added
    parts: list[Document] = []
    previous = _NO_TIME
    for time, group in enumerate(groups, timestamp_to_int(entry.time)):
        change: Document = {"applyOps": group}
        if group is not groups[-1]:
            change["partialTxn"] = True
        elif parts:
            change["count"] = Int64(len(operations))
        parts.append({"op": "c", "ns": "admin.$cmd", "o": change, "prevOpTime": previous})
        previous = {"ts": int_to_timestamp(time), "t": Int64(entry.term)}
    return parts


def _is_batch(entry: LogEntry) -> bool:
    """Return whether an entry is a batch of inserts or deletes, which MongoDB groups."""
    if len(entry.line) > DOCUMENT_BYTES_MAX // 4:  # a group might exceed the size limit
        return False
    if "before" in entry.effects[0].body:  # deletes that keep their pre-images
        return False
    kinds = {(effect.by, effect.op) for effect in entry.effects}
    # Each statement of a retryable delete removes one document, and is logged separately.
    return kinds in _BATCHED and not (entry.lsid is not None and ("delete", "d") in kinds)


def _batch(operations: list[Document], *, is_retryable: bool) -> Document:
    if len(operations) == 1:
        return operations[0]
    batch: Document = {"op": "c", "ns": "admin.$cmd", "o": {"applyOps": operations}}
    return {**batch, "multiOpType": 1} if is_retryable else batch


def _session(entry: LogEntry) -> Document:
    lsid = entry.lsid
    if lsid is None:
        return {}
    named = {"id": Binary(lsid.id, UUID_SUBTYPE), "uid": lsid.uid}
    return {"lsid": named, "txnNumber": Int64(entry.txn_number or 0)}


def _shown(effects: list[Effect]) -> list[Document]:
    """Convert effects to operations, folding a rename's drop into its `dropTarget`."""
    found: list[Document] = []
    for at, effect in enumerate(paced(effects, _STEPS_PER_EFFECT)):
        if effect.op == "c" and at + 1 < len(effects):
            if "renameCollection" in (effects[at + 1].document or ()):
                continue
        operation = _operation(effect)
        if at and operation["op"] == "c" and "renameCollection" in operation["o"]:
            operation["o"]["dropTarget"] = Binary(effects[at - 1].uuid, UUID_SUBTYPE)
            operation |= catalog_entries.dropped_count(effects[at - 1].body["o"])
        found.append(operation)
    return found


def _operation(effect: Effect) -> Document:
    shown: Document = {"op": effect.op, "ns": effect.ns, "ui": Binary(effect.uuid, UUID_SUBTYPE)}
    if effect.by in _MOVES:
        shown["fromMigrate"] = True
    if effect.op == "c":
        return catalog_entries.command(effect, shown)
    if effect.ns == f"config.{OPLOG_NOTE[0]}" and effect.document:
        return {"op": "n", "ns": "", "o": effect.document.get("data", {})}
    if effect.ns == f"config.{LOGINS}":  # a monitoring user may read the oplog, but not passwords
        return note("shard login changed")
    if effect.op == "i":
        return {**shown, "o": effect.document, "o2": effect.document_key}
    if effect.op == "d":
        return {**shown, "o": effect.document_key}
    delta = effect.diff
    o = effect.document if delta is None else {"$v": 2, "diff": diff.oplog_form(delta)}
    return {**shown, "o": o, "o2": effect.document_key}
