"""Conversion of log entries to documents in MongoDB's oplog format.

A transaction becomes one `applyOps` document, as does each batch of an insert or a multi-delete.
A transaction that exceeds the size of a document becomes several, which `prevOpTime` links.
Any other entry becomes one document per effect. The documents have consecutive timestamps, which
end at the entry's time (see `psdb_store.log.spans`). Before format 6, they begin at it.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents import diff
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.extjson import from_json
from psdb_base.former_behavior import Former
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_server.auth.client_login import LOGINS
from psdb_shardsvr.catalog.settings import OPLOG_NOTE
from psdb_shardsvr.replication.oplog import catalog_entries
from psdb_shardsvr.replication.oplog.catalog_entries import note
from psdb_store.log.effects import BY_TIME_AND_METADATA
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.segments import WITH_SPANS
from psdb_store.log.spans import BATCH_BYTES, BATCH_INSERTS, FITTING_BYTES
from psdb_store.transactions.prepared import OUTCOME
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

declare_pure(__name__)

_MOVES: Final = ("migration", "rangeDeletion")
"""The writers whose effects only move documents between shards, shown as `fromMigrate`."""
_BATCHED: Final = [
    {(by, op)} for by, op in (("bulkWrite", "i"), ("delete", "d"), ("insert", "i"), ("ttl", "d"))
]
_ELEMENT_BYTES: Final = 8
"""The type and the index that precede an operation in an array."""
_STEPS_PER_EFFECT: Final = 20
_VERSION: Final = Int64(2)
_NO_TIME: Final[Document] = {"ts": Timestamp(0, 0), "t": Int64(-1)}
_NOTES: Final = {
    "abort": "abortTransaction",
    "noop": "periodic noop",
    "prepare": "prepareTransaction",
}


def documents_of(entry: LogEntry, version: Version) -> dict[int, Document]:
    """Return the oplog documents for a log entry, in the order of their timestamps."""
    effects = [] if entry.kind == "prepare" else entry.effects  # shown with the commit instead
    writes = Writes(entry, len(effects))
    if not effects:
        shown = [note(_NOTES.get(entry.kind, "no-op"))]
    elif writes.session and (entry.kind == "commit" or writes.is_transaction):
        operations = [operation for operation in _shown(effects) if operation["op"] != "n"]
        shown = [writes.session | part for part in _transaction(entry, operations)]
    elif entry.kind == "write":
        span = entry.span
        size = span.batch if entry.format >= WITH_SPANS else _older_batch(entry, version)
        return {
            time: writes.document(effects[start : start + size], start, time)
            for time, start in enumerate(
                paced(range(0, len(effects), size), _STEPS_PER_EFFECT), span.first
            )
        }
    else:
        shown = _shown(effects)
    first = _first_time(entry, len(shown))
    if entry.kind == "catalogue" and "built" in effects[0].body["o"]:
        shown, first = catalog_entries.index_build(shown[0], first), first - 1
    elif entry.kind == "catalogue" and "firstView" in effects[0].body["o"]:
        shown, first = catalog_entries.first_view(shown[0]), first - 1
    return {time: stamped(one, entry, time) for time, one in enumerate(shown, first)}


def _first_time(entry: LogEntry, documents: int) -> int:
    time = timestamp_to_int(entry.time)
    return time - documents + 1 if entry.format >= WITH_SPANS else time


def stamped(operation: Document, entry: LogEntry, time: int) -> Document:
    """Return an operation with the fields that end each document of the oplog."""
    ts, wall = int_to_timestamp(time), DatetimeMS(entry.wall)
    return {**operation, "ts": ts, "t": Int64(entry.term), "v": _VERSION, "wall": wall}


def apply_ops(operations: list[Document]) -> Document:
    return {"op": "c", "ns": "admin.$cmd", "o": {"applyOps": operations}}


class Writes:
    """Converts the batches of an entry that has `count` inserts, updates and deletes."""

    def __init__(self, entry: LogEntry, count: int) -> None:
        self._entry = entry
        self._count = count
        self.session = _session(entry)
        self._results: dict[int, Document] = {}
        for first, last, result in entry.body.get("statements", ()):
            self._results |= dict.fromkeys(range(first, last + 1), result)
        self._numbers = list(self._results)
        self.is_transaction = OUTCOME in self._results

    def document(self, effects: list[Effect], start: int, time: int) -> Document:
        """Return the document for a batch, which begins at position `start` of the entry."""
        operations, numbers = _shown(effects), self._numbers
        if len(numbers) == self._count:
            for position, operation in enumerate(operations, start):
                operation["stmtId"] = numbers[position]
            result = from_json(self._results[numbers[start]])
            is_find_and_modify = self._entry.has_images or "before" in result  # never batched
            if is_find_and_modify and "upserted" not in result:
                operations[0]["needsRetryImage"] = "postImage" if "new" in result else "preImage"
        elif numbers and start + len(effects) == self._count:
            operations[-1]["stmtId"] = numbers
        shown = operations[0] if len(operations) == 1 else apply_ops(operations)
        if self.session:
            grouping = {"multiOpType": 1} if len(operations) > 1 else {}
            shown = {**self.session, **shown, **grouping, "prevOpTime": _NO_TIME}
        return stamped(shown, self._entry, time)


def _fitting_groups(operations: list[Document]) -> list[list[Document]]:
    groups: list[list[Document]] = [[]]
    size = 0
    for operation in paced(operations, _STEPS_PER_EFFECT):
        added = len(bson_codec.encode(operation)) + _ELEMENT_BYTES
        if groups[-1] and size + added > DOCUMENT_BYTES_MAX:
            groups.append([])
            size = 0
        groups[-1].append(operation)
        size += added
    return groups


def _transaction(entry: LogEntry, operations: list[Document]) -> list[Document]:
    """Return the `applyOps` documents of a transaction. All but the last have `partialTxn`."""
    groups = [operations] if len(entry.line) <= FITTING_BYTES else _fitting_groups(operations)
    parts: list[Document] = []
    previous = _NO_TIME
    for time, group in enumerate(groups, _first_time(entry, len(groups))):
        change: Document = {"applyOps": group}
        if group is not groups[-1]:
            change["partialTxn"] = True
        elif parts:
            change["count"] = Int64(len(operations))
        parts.append({"op": "c", "ns": "admin.$cmd", "o": change, "prevOpTime": previous})
        previous = {"ts": int_to_timestamp(time), "t": Int64(entry.term)}
    return parts


def _older_batch(entry: LogEntry, version: Version) -> int:
    """Return the batch size of an entry before format 6, as the versions that wrote it show it."""
    effects = entry.effects
    kinds = {(effect.by, effect.op) for effect in effects}
    if (
        kinds not in _BATCHED
        or len(entry.line) > DOCUMENT_BYTES_MAX // 4
        or "before" in effects[0].body
        or (entry.lsid is not None and ("delete", "d") in kinds)
        or (effects[0].op == "i" and Former.SINGLE_INSERT_ENTRIES.applies(version))
    ):
        return 1
    return max(1, min(BATCH_INSERTS, BATCH_BYTES * len(effects) // len(entry.line)))


def _session(entry: LogEntry) -> Document:
    lsid = entry.lsid
    if lsid is None:
        return {}
    named = {"id": _as_uuid(lsid.id), "uid": lsid.uid}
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
            operation["o"]["dropTarget"] = _as_uuid(effects[at - 1].uuid)
            if count := catalog_entries.dropped_count(effects[at - 1].body["o"]):
                operation["o2"] = count["o2"] | operation.get("o2", {})
        found.append(operation)
    return found


@lru_cache(maxsize=64)
def _as_uuid(raw: bytes) -> Binary:
    return Binary(raw, UUID_SUBTYPE)


def _operation(effect: Effect) -> Document:
    shown: Document = {"op": effect.op, "ns": effect.ns, "ui": _as_uuid(effect.uuid)}
    if effect.by in _MOVES:
        shown["fromMigrate"] = True
    if effect.op == "c":
        return catalog_entries.command(effect, shown)
    if effect.ns == f"config.{OPLOG_NOTE[0]}" and effect.document:
        return {"op": "n", "ns": "", "o": effect.document.get("data", {})}
    if effect.ns == f"config.{LOGINS}":  # a monitoring user may read the oplog, but not passwords
        return note("shard login changed")
    if effect.op == "i":
        shown["o"] = document = from_json(effect.body["o"])
        if effect.is_of_series:  # a measurement is its own key
            return shown
        is_id = "k" not in effect.body and "_id" in document
        shown["o2"] = {"_id": document["_id"]} if is_id else effect.document_key
        return shown
    key = (effect.before if effect.is_of_series else None) or effect.document_key
    if effect.op == "d":
        shown["o"] = key
        if effect.is_of_series and effect.by in BY_TIME_AND_METADATA and "before" in effect.body:
            shown["o2"] = effect.document_key  # marks `o` as incomplete
        return shown
    delta = effect.diff
    o = effect.document if delta is None else {"$v": 2, "diff": diff.oplog_form(delta)}
    if effect.is_of_series and len(bson_codec.encode({"o": o, "o2": key})) > DOCUMENT_BYTES_MAX:
        key = effect.document_key
    return {**shown, "o": o, "o2": key}
