"""Conversion of log entries to change events, as a pure function of each entry.

`changes_of` returns every change that some stream might show. The part of an event that all streams
share is built once and cached, and each stream selects its changes with `Change.concerns`. Inserts
and deletes that only move documents between shards produce no events. A time series appears only
as the view that it is in MongoDB.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents import diff, order
from psdb_base.documents.repeated_names import collapsed
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.extjson import EXACT
from psdb_base.identifiers import resume_tokens
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.stages.events.change_stream import ChangeStreamOptions
from psdb_server.arguments.namespaces import BUCKETS
from psdb_shardsvr.change_streams import updates
from psdb_shardsvr.replication.oplog.catalog_entries import state_before
from psdb_shardsvr.sharding.documents import KEYS
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.outline import Outline
from psdb_store.transactions.prepared import OUTCOME
from psdb_world.hybrid_clock import int_to_timestamp

_MOVES: Final = ("migration", "rangeDeletion")
_INTERNAL: Final = ("admin", "config", "local")
_WITH_CHANGES: Final = ("catalogue", "commit", "write")
_KEYS: Final = f"config.{KEYS}"
_PLACE_BITS: Final = 32
_STAGED_BITS: Final = 18
_STAGED_SECONDS_MAX: Final = (1 << 13) - 1


class Change:
    """One change, from which each stream builds its event.

    Attributes:
        kind: The event's `operationType`.
        time: The cluster time as an integer. For a prepared transaction this is the commit
            timestamp, which is the same on all shards and earlier than the entry's own time.
        db, collection: The namespace. `collection` is empty for a change to a whole database.
        uuid: The collection's UUID, if it has one.
        data: The event's resume token.
        effect: The logged effect.
        ends: The namespaces whose streams this change invalidates.
        is_expanded: Only streams with `showExpandedEvents` show the change.
        key: The document key, or None for a catalog change.
        databases: The only values of a stream's `database` for which it is shown, or None for all.
    """

    __slots__ = (
        "_entry",
        "_raw",
        "collection",
        "data",
        "databases",
        "db",
        "details",
        "effect",
        "ends",
        "is_expanded",
        "key",
        "kind",
        "time",
        "uuid",
    )

    def __init__(
        self,
        entry: LogEntry,
        effect: Effect,
        place: int,
        kind: str,
        *,
        details: Document | None = None,
        ends: tuple[str, ...] = (),
        is_expanded: bool = False,
        key: Document | None = None,
        uuid: bytes | None = None,
    ) -> None:
        self.kind = kind
        self.time = entry.span.time_of(place % (1 << _PLACE_BITS))
        self.db, _, self.collection = effect.ns.partition(".")
        self.effect = effect
        self.details: Document = details or {}
        self.ends = ends
        self.is_expanded = is_expanded
        self.key = key
        self.databases: tuple[str | None, ...] | None = None
        self.uuid = uuid
        identity = b"" if key is None else order.key(key)
        self.data = resume_tokens.event_token(self.time, place, uuid, identity)
        self._entry = entry
        self._raw: bytes | None = None

    @property
    def scopes(self) -> tuple[str, ...]:
        """The stream scopes that may include the change: collection, database and cluster."""
        ns = f"{self.db}.{self.collection}" if self.collection else self.db
        databases = filter(None, self.databases or ())
        return tuple(dict.fromkeys((ns, *self.ends, self.db, *databases, "")))

    def concerns(self, wanted: ChangeStreamOptions) -> bool:
        """Return whether a stream shows this change."""
        if self.is_expanded and not wanted.expanded:
            return False
        if self.databases is not None and wanted.database not in self.databases:
            return False
        if wanted.collection is not None and wanted.scope in self.ends:
            return True
        if self.kind == "rename" and self.databases is not None:
            return watches(wanted, self.details["to"]["db"], self.details["to"]["coll"])
        return watches(wanted, self.db, self.collection)

    def invalidates(self, wanted: ChangeStreamOptions) -> bool:
        """Return whether this change invalidates a stream."""
        return wanted.database is not None and wanted.scope in self.ends

    @property
    @pausable
    def raw(self) -> bytes:
        """The encoded event for streams with default options."""
        if self._raw is None:
            self._raw = bson_codec.encode(self.document(expanded=False))
        return self._raw

    @pausable
    def document(self, *, expanded: bool) -> Document:
        """Return the event as a new document."""
        entry, effect = self._entry, self.effect
        event: Document = {}
        if entry.lsid is not None and OUTCOME in _ids(entry):
            event["txnNumber"] = Int64(entry.txn_number or 0)
            event["lsid"] = {"id": Binary(entry.lsid.id, UUID_SUBTYPE), "uid": entry.lsid.uid}
        if self.kind == "rename":
            event["to"] = self.details["to"]
        event["_id"] = resume_tokens.document(self.data)
        event["operationType"] = self.kind
        event["clusterTime"] = int_to_timestamp(self.time)
        if expanded and self.uuid is not None:
            event["collectionUUID"] = Binary(self.uuid, UUID_SUBTYPE)
        event["wallTime"] = DatetimeMS(entry.wall)
        if self.kind in ("insert", "replace"):
            event["fullDocument"] = effect.document
        event["ns"] = {"db": self.db}
        if self.collection:
            event["ns"]["coll"] = self.collection
        if self.key is not None:
            event["documentKey"] = self.key
        if self.kind == "update":
            event["updateDescription"] = updates.describe(effect.diff or {}, expanded=expanded)
        elif expanded and self.details:
            event |= _described(self.kind, self.details)
        return event

    @property
    def wall_ms(self) -> int:
        """The leader's wall time at the change."""
        return self._entry.wall

    def images(self) -> tuple[Document | None, Document | None]:
        """Return the pre-image and the post-image, each None if it is not available."""
        before, effect = self.effect.before, self.effect
        if self.kind == "update":
            delta = effect.diff
            if before is None or delta is None:
                return before, None
            base = collapsed(before) if EXACT in effect.body["before"] else before
            return before, diff.apply(base, delta)
        return before, effect.document if self.kind == "replace" else None

    def invalidation(self) -> Document:
        """Return the `invalidate` event that follows this change in a stream that it ends."""
        return {
            "_id": resume_tokens.document(resume_tokens.invalidate_token(self.data)),
            "operationType": "invalidate",
            "clusterTime": int_to_timestamp(self.time),
            "wallTime": DatetimeMS(self._entry.wall),
        }


def watches(wanted: ChangeStreamOptions, db: str, collection: str) -> bool:
    """Return whether a namespace lies in a stream's scope."""
    if wanted.collection is not None:
        return collection == wanted.collection and db == wanted.database
    return not collection.startswith("system.") and wanted.database in (None, db)


def _ids(entry: LogEntry) -> Iterator[int]:
    for run in entry.body.get("statements", ()):
        yield run[0]


def _described(kind: str, details: Document) -> Document:
    """Return the event fields that describe a catalog change."""
    beside = ("nsType", "stateBeforeChange")
    shown = {name: value for name, value in details.items() if name not in beside}
    described: Document = {"operationDescription": shown} if kind != "drop" else {}
    return described | {name: details[name] for name in beside if name in details}


# -- entries -------------------------------------------------------------------------------------


@pausable
def changes_of(entry: LogEntry) -> list[Change]:
    """Return the changes in a log entry, in order."""
    if entry.kind not in _WITH_CHANGES:
        return []
    changes: list[Change] = []
    effects = entry.effects
    for at, effect in enumerate(paced(effects, 10)):
        place = _place(entry, effect, at)
        if effect.ns == _KEYS and effect.op in "iu":
            changes.append(_of_shard_key(entry, effect, place))
        if _is_hidden(effect.ns, effect.by):
            continue
        if effect.op != "c":
            if not effect.is_of_series:
                changes.append(_of_document(entry, effect, place))
        elif (change := _of_catalog(entry, effects, at, place)) is not None:
            changes.append(change)
            if change.kind == "rename" and change.details["to"]["db"] != change.db:
                changes += _left_database(entry, change, place)
    return changes


def headers_of(entry: Outline) -> set[tuple[str, str]] | None:
    """Return the kinds and namespaces of an entry's changes, without building the changes.

    The result is None unless all of them are changes to documents.
    """
    headers: set[tuple[str, str]] = set()
    if entry.kind not in _WITH_CHANGES:
        return headers
    for effect in set(entry.effects):
        if effect.op == "c" or effect.ns == _KEYS:
            return None
        origin = entry.by if effect.by is None else effect.by
        if not effect.series and not _is_hidden(effect.ns, origin):
            headers.add((_kind_of(effect.op, has_diff=effect.diff is not None), effect.ns))
    return headers


def key_of(effect: Effect) -> tuple[str, str, Document]:
    """Return the kind, the namespace and the document key of a change to a document."""
    return _kind_of(effect.op, has_diff="diff" in effect.body), effect.ns, effect.document_key


def _is_hidden(ns: str, origin: str) -> bool:
    return origin in _MOVES or ns.partition(".")[0] in _INTERNAL


def _kind_of(op: str, *, has_diff: bool) -> str:
    return "replace" if op == "u" and not has_diff else _KINDS[op]


def _left_database(entry: LogEntry, rename: Change, place: int) -> list[Change]:
    """Split a rename to another database: the source sees a drop, and the target the rename.

    A stream on the cluster sees both, so its drop needs a later token than the rename's. Only
    releases up to 0.9.0 logged such a rename without copying the documents.
    """
    rename.databases = (None, rename.details["to"]["db"])
    in_source = Change(entry, rename.effect, place, "drop", ends=rename.ends[:1], uuid=rename.uuid)
    in_source.databases = (rename.db,)
    in_cluster = Change(entry, rename.effect, place, "drop", uuid=rename.uuid)
    in_cluster.databases = (None,)
    in_cluster.data = resume_tokens.event_token(rename.time, place + 1, rename.uuid, b"")
    return [in_source, in_cluster]


def _place(entry: LogEntry, effect: Effect, at: int) -> int:
    """Return the sort key that orders events with the same cluster time.

    All shards of a transaction share one commit timestamp. Its effects are ordered by the time at
    which they were staged, encoded relative to that timestamp.
    """
    staged: int = effect.body.get("operation", 0)
    if not staged:
        return at
    committed = entry.span.last >> 32
    seconds = (staged >> 32) - committed + _STAGED_SECONDS_MAX
    number = min(staged & 0xFFFFFFFF, (1 << _STAGED_BITS) - 1)
    if seconds <= 0:
        # The cluster time has jumped. Increments of different seconds cannot be compared, so their
        # bits hold further seconds, and `at` orders the effects within one.
        number = max(0, seconds + (1 << _STAGED_BITS) - 1)
    seconds = max(0, min(seconds, _STAGED_SECONDS_MAX))
    return (seconds << _STAGED_BITS | number) << _PLACE_BITS | at


@pausable
def _of_document(entry: LogEntry, effect: Effect, place: int) -> Change:
    kind, _, key = key_of(effect)
    return Change(entry, effect, place, kind, key=key, uuid=effect.uuid)


def _of_shard_key(entry: LogEntry, effect: Effect, place: int) -> Change:
    """Return the event for sharding or resharding a collection, or refining its key."""
    key_change: Any = effect.document
    details = {
        name: value for name, value in key_change.items() if name not in ("_id", "at", "uuid")
    }
    kind = "refineCollectionShardKey" if "oldShardKey" in details else "shardCollection"
    if "reshardUUID" in details:
        kind = "reshardCollection"
    about = Effect("c", key_change["_id"], bytes(key_change["uuid"]), effect.body)
    return Change(entry, about, place, kind, details=details, is_expanded=True, uuid=about.uuid)


_KINDS: Final = {"d": "delete", "i": "insert", "u": "update"}


def _of_catalog(entry: LogEntry, effects: list[Effect], at: int, place: int) -> Change | None:
    change: Any = effects[at].document
    verb = next(iter(change))
    if effects[at].is_of_series and verb not in ("create", "drop"):
        return None
    make = _CATALOG.get(verb)
    return None if make is None else make(entry, effects, at, place, change)


def _created(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change:
    options = dict(change["options"])
    kind = "collection"
    if "viewOn" in options:
        kind = "view"
    elif "timeseries" in options:
        kind = "timeseries"
        options = _as_view(change["create"], options)
    details: Document = {**options, "nsType": kind}
    if "idIndex" in change:
        details["idIndex"] = change["idIndex"]
    uuid = effects[at].uuid if kind == "collection" else None
    return Change(entry, effects[at], place, "create", details=details, is_expanded=True, uuid=uuid)


def _as_view(name: str, options: Document) -> Document:
    """Return the options of the view through which MongoDB presents a time series."""
    series = options["timeseries"]
    fields = ("timeField", "metaField", "bucketMaxSpanSeconds")
    unpack = {field: series[field] for field in fields if field in series}
    view: Document = {"viewOn": BUCKETS + name, "pipeline": [{"$_internalUnpackBucket": unpack}]}
    return view | ({"collation": options["collation"]} if "collation" in options else {})


def _dropped(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change | None:
    following: Any = effects[at + 1].document if at + 1 < len(effects) else {}
    if "renameCollection" in following:  # the rename event reports it as `dropTarget`
        return None
    is_view = bool(change.get("view")) or effects[at].is_of_series
    return Change(
        entry,
        effects[at],
        place,
        "drop",
        ends=(effects[at].ns,),
        is_expanded=is_view,
        uuid=None if is_view else effects[at].uuid,
    )


def _database_dropped(
    entry: LogEntry, effects: list[Effect], at: int, place: int, _change: Document
) -> Change:
    db = effects[at].ns.partition(".")[0]
    whole = Effect("c", db, effects[at].uuid, effects[at].body)
    return Change(entry, whole, place, "dropDatabase", ends=(db,))


def _renamed(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change:
    db, _, name = change["to"].partition(".")
    details: Document = {"to": {"db": db, "coll": name}}
    if at:
        details["dropTarget"] = Binary(effects[at - 1].uuid, UUID_SUBTYPE)
    ends = (change["renameCollection"], change["to"])
    return Change(
        entry, effects[at], place, "rename", details=details, ends=ends, uuid=effects[at].uuid
    )


def _indexed(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change:
    return Change(
        entry,
        effects[at],
        place,
        "createIndexes",
        details={"indexes": [change["spec"]]},
        is_expanded=True,
        uuid=effects[at].uuid,
    )


def _index_dropped(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change:
    spec = change.get("spec", {"name": change["index"]})  # older entries have only the name
    return Change(
        entry,
        effects[at],
        place,
        "dropIndexes",
        details={"indexes": [spec]},
        is_expanded=True,
        uuid=effects[at].uuid,
    )


def _modified(
    entry: LogEntry, effects: list[Effect], at: int, place: int, change: Document
) -> Change | None:
    if "before" not in change:  # an older entry, which does not record what changed
        return None
    uuid, before = effects[at].uuid, change["before"]
    requested = change.get("asked")
    if "viewOn" in before:
        details: Document = _changed(before, change["options"]) if requested is None else requested
        return Change(entry, effects[at], place, "modify", details=details, is_expanded=True)
    if "index" in change:
        if requested is None:
            requested = {"name": change["index"], **_changed(before, change["spec"])}
        details = {"index": requested}
    else:
        details = (
            _changed_options(before, change["options"]) if requested is None else dict(requested)
        )
    details["stateBeforeChange"] = state_before(uuid, change, requested or {})
    return Change(entry, effects[at], place, "modify", details=details, is_expanded=True, uuid=uuid)


def _changed_options(before: Document, after: Document) -> Document:
    """Reconstruct a `collMod` request from an older entry that does not record it."""
    known = {name: value for name, value in _IMPLIED.items() if name in after} | before
    changed = _changed(known, after)
    return {_MODIFIED_NAMES.get(name, name): value for name, value in changed.items()}


_IMPLIED: Final[Document] = {"validationAction": "error", "validationLevel": "strict"}
"""The defaults that a validator implies, which are not reported as requested changes."""
_MODIFIED_NAMES: Final = {"max": "cappedMax", "size": "cappedSize"}
_SWITCHED_OFF: Final[Document] = {"changeStreamPreAndPostImages": {"enabled": False}}


def _changed(before: Document, after: Document) -> Document:
    """Return the changed options, with the disabled value for each removed one."""
    changed = {
        name: value
        for name, value in after.items()
        if name not in before or not order.identical(before[name], value)
    }
    gone = {name: _SWITCHED_OFF.get(name, False) for name in before if name not in after}
    return changed | gone


_Make = Callable[[LogEntry, list[Effect], int, int, Document], Change | None]
_CATALOG: Final[dict[str, _Make]] = {
    "collMod": _modified,
    "create": _created,
    "createIndexes": _indexed,
    "drop": _dropped,
    "dropDatabase": _database_dropped,
    "dropIndexes": _index_dropped,
    "renameCollection": _renamed,
}
