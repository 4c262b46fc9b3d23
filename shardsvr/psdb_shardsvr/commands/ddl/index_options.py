"""`collMod` for indexes: hiding, TTL, and the two-step conversion to a unique index.

`prepareUnique` makes an index reject new duplicates while tolerating existing ones. `unique` then
scans for remaining duplicates and converts the index if there are none. The first step guarantees
that no duplicate appears between the scan and the conversion.
"""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.index_options import MUTABLE, MUTABLE_FLAGS
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.describe import text_of
from psdb_query.numeric import clamp_to_long
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.timeseries import EXPIRY_SECONDS_MAX, check_seconds
from psdb_shardsvr.member import Member
from psdb_store.indexes.index import Index
from psdb_store.indexes.specifications import is_true
from psdb_store.records.collection import Collection

_CHANGES: Final = (*MUTABLE, "unique", "forceNonUnique")
_USER_DATA: Final = ("system.buckets.", "system.resharding.")
_VIOLATION_BYTES_MAX: Final = 8 * 1024 * 1024


async def modify_index(
    request: Request[Member], collection: Collection, change: Document
) -> Document:
    """Change the options of an index, and return the fields for the reply.

    Raises:
        MongoError: IndexNotFound (27), InvalidOptions (72), or CannotConvertIndexToUnique (359)
            with the duplicates in `violations`.
    """
    member = request.node
    _check_which(change)
    wanted: Document = {key: change[key] for key in _CHANGES if key in change}
    if not wanted:
        raise _refused("no expireAfterSeconds, hidden, unique, or prepareUnique field")
    if (
        "hidden" in wanted
        and collection.is_clustered
        and (change.get("name") == collection.options["clusteredIndex"]["name"])
    ):
        raise MongoError(6011800, "The 'hidden' option is not supported for a clustered index")
    index = _find(collection, change)
    if "hidden" in wanted and index.name == "_id_":
        raise MongoError(Code.BAD_VALUE, "can't hide _id index")
    check_hiding(collection.name, wanted)
    if collection.is_timeseries:
        _check_time_series(index, wanted)
    _check_expiry(index, wanted)
    if index.unique and wanted.get("prepareUnique"):  # there is nothing to prepare
        del wanted["prepareUnique"]
    _check_unique(index, wanted)
    if wanted.get("unique") and not index.unique:
        await _look_for_duplicates(request, collection, index)
    if request.args.get("dryRun"):
        return {}
    reply, changes = _reply_and_changes(index, wanted)
    if changes:
        await member.catalog.change(
            member.engine.set_index_options(collection, index.name, changes), request.op
        )
    else:  # like MongoDB, log an entry even though nothing changes
        await member.catalog.change(
            member.engine.set_options(collection, collection.options, {}), request.op
        )
    return reply


def check_hiding(name: str, options: Document) -> None:
    """Raise BadValue (2) for the index option `hidden` on a system collection."""
    if "hidden" in options and name.startswith("system.") and not name.startswith(_USER_DATA):
        raise MongoError(Code.BAD_VALUE, "Can't hide index on system collection")


def _refused(message: str) -> MongoError:
    return MongoError(Code.INVALID_OPTIONS, message)


def _reply_and_changes(index: Index, wanted: Document) -> tuple[Document, Document]:
    """Return the reply's fields and the option changes to apply."""
    reply: Document = {}
    changes: Document = {}
    if "expireAfterSeconds" in wanted:
        old, new = index.spec.get("expireAfterSeconds"), wanted["expireAfterSeconds"]
        if old is not None:
            reply["expireAfterSeconds_old"] = Int64(clamp_to_long(old))
        reply["expireAfterSeconds_new"] = Int64(new)
        changes["expireAfterSeconds"] = int(new)
    for name in MUTABLE_FLAGS:
        was = is_true(index.spec.get(name, False))
        if name in wanted and wanted[name] != was:
            reply |= {f"{name}_old": was, f"{name}_new": wanted[name]}
            changes[name] = wanted[name]
    if wanted.get("unique") and not index.unique:
        reply["unique_new"] = True
        changes |= {"unique": True, "prepareUnique": False}
    if wanted.get("forceNonUnique") and index.unique:
        reply["forceNonUnique_new"] = True
        changes["unique"] = False
    return reply, changes


def _check_which(change: Document) -> None:
    if "name" in change and "keyPattern" in change:
        raise _refused("Cannot specify both key pattern and name.")
    if "name" not in change and "keyPattern" not in change:
        raise _refused("Must specify either index name or key pattern.")


def _find(collection: Collection, change: Document) -> Index:
    wanted = change.get("keyPattern")
    found = [
        index
        for index in collection.indexes.values()
        if (
            index.name == change["name"]
            if wanted is None
            else list(index.key_pattern.items()) == list(wanted.items())
        )
        and not (collection.is_clustered and index.name == "_id_")
    ]
    if len(found) > 1:
        raise MongoError(
            Code.AMBIGUOUS_INDEX_KEY_PATTERN,
            f"index keyPattern {text_of(wanted)} matches {len(found)} indexes, must use index "
            "name. Conflicting indexes: " + ", ".join(text_of(index.spec) for index in found),
        )
    if not found:
        named = change["name"] if wanted is None else text_of(wanted)
        raise MongoError(Code.INDEX_NOT_FOUND, f"cannot find index {named} for ns {collection.ns}")
    return found[0]


def _check_unique(index: Index, wanted: Document) -> None:
    """Reject invalid or conflicting changes to an index's uniqueness."""
    if "unique" in wanted and "forceNonUnique" in wanted:
        raise _refused(
            "collMod does not support 'unique' and 'forceNonUnique' options at the same time"
        )
    if not wanted.get("unique", True):
        raise MongoError(Code.BAD_VALUE, "Cannot make index non-unique")
    if not wanted.get("forceNonUnique", True):
        raise MongoError(Code.BAD_VALUE, "'forceNonUnique: false' is not supported")
    if wanted.get("prepareUnique", index.prepare_unique) != index.prepare_unique and (
        len(wanted) > 1
    ):
        raise _refused("prepareUnique cannot be combined with any other modification.")
    if wanted.get("unique") and not index.rejects_duplicates:
        raise _refused(
            "Cannot make index unique with 'prepareUnique=false'. Run collMod to set it first."
        )


def _check_time_series(index: Index, changes: Document) -> None:
    if "prepareUnique" in changes:
        raise _refused("cannot set 'prepareUnique' for indexes of a time-series collection.")
    if "expireAfterSeconds" in changes and "partialFilterExpression" not in index.spec:
        raise _refused(
            "TTL indexes are not supported for time-series collections. Please refer to the "
            "documentation and use the top-level 'expireAfterSeconds' option instead"
        )


def _check_expiry(index: Index, changes: Document) -> None:
    if "expireAfterSeconds" not in changes:
        return
    if index.name == "_id_":
        raise MongoError(Code.INVALID_OPTIONS, "the _id field does not support TTL indexes")
    if len(index.key_pattern) > 1:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "TTL indexes are single-field indexes, compound indexes do not support TTL",
        )
    seconds = min(changes["expireAfterSeconds"], EXPIRY_SECONDS_MAX)
    check_seconds(seconds)
    changes["expireAfterSeconds"] = int(seconds)


async def _look_for_duplicates(
    request: Request[Member], collection: Collection, index: Index
) -> None:
    """Raise CannotConvertIndexToUnique (359) if any documents share a key."""
    violations = await _violations(request, collection, index)
    if violations:
        raise MongoError(
            Code.CANNOT_CONVERT_INDEX_TO_UNIQUE,
            "Cannot convert the index to unique. Please resolve conflicting documents before "
            "running collMod again.",
            extra={"violations": violations},
        )


async def _violations(
    request: Request[Member], collection: Collection, index: Index
) -> list[Document]:
    """Return the `_id`s of documents that share a key, grouped by key."""
    groups: list[Document] = []
    size = 0
    held: list[int] = []
    last: bytes | None = None
    after: tuple[bytes, int] | None = None

    def close() -> None:
        nonlocal size
        if len(held) > 1 and size < _VIOLATION_BYTES_MAX:
            ids = [_id_of(collection, rid) for rid in held]
            size += len(repr(ids))
            groups.append({"ids": ids})

    while True:
        found = index.scan(b"", b"", after=after, limit=YIELD_DOCUMENTS)
        for key, rid in found:
            if key != last:
                close()
                last, held = key, []
            held.append(rid)
        if not found:
            close()
            return groups
        after = found[-1]
        await request.op.yield_point()


def _id_of(collection: Collection, rid: int) -> Any:
    record = collection.get(rid)
    return None if record is None else record.document().get("_id")
