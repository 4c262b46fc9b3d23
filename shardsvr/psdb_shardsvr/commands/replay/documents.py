"""Application of the oplog entries that insert, update and delete documents."""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.describe import text_of
from psdb_query.measurements import with_sorted_metadata
from psdb_query.updates import Update
from psdb_query.updates.oplog import compile_logged
from psdb_server.dispatch.command import Request
from psdb_shardsvr.commands.replay.entries import Entry
from psdb_shardsvr.commands.replay.steps import Step
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection

BYPASS: Final = "bypassDocumentValidation"
_KINDS: Final = {"d": "delete", "i": "insert", "u": "update"}


async def apply_write(request: Request[Member], entry: Entry) -> bool:
    """Return whether an entry was applied. Raises the errors that end the whole command."""
    c = request.node.collections.latest(request.op, entry.db, entry.name)
    # A dump does not record the UUID of a time series, so no restore can preserve it.
    has_uuid = entry.uuid is not None and not (c is not None and c.is_timeseries)
    if has_uuid and (c is None or bytes(c.uuid) != entry.uuid):
        return False
    if c is None and entry.op != "d":
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND,
            "cannot apply insert or update operation on a non-existent namespace "
            f"{entry.db}.{entry.name}: {text_of(entry.change)}",
        )
    key = entry.key if entry.op == "u" else entry.change
    if "_id" not in key:
        raise MongoError(
            Code.NO_SUCH_KEY,
            f"Failed to apply {_KINDS[entry.op]} due to missing _id: {text_of(key)}",
        )
    query = {"_id": {"$eq": key["_id"]}}
    if c is not None and c.is_timeseries:
        query = _logged_measurement_query(c, entry)
    same = {"collectionUUID": c.uuid} if has_uuid and c is not None else {}
    if c is None or entry.op == "d":
        command: Document = {"delete": entry.name, "deletes": [{"q": query, "limit": 1}], **same}
        await Step(entry.db, command).run(request)
        return True
    update = compile_logged(key["_id"], entry.change, c.collation)
    if c.is_timeseries:
        await _write_measurement(request, c, entry, query, update)
        return True
    statement = {"q": query, "u": {}, "upsert": _upserts(request, entry)}
    command = {"update": c.name, "updates": [statement], BYPASS: _bypasses(request, entry), **same}
    try:
        reply = await Step(c.db, command, update).run(request)
    except MongoError as error:
        if entry.op == "i" and error.code == Code.DOCUMENT_VALIDATION_FAILURE:
            return False
        raise
    return bool(reply["n"]) or entry.is_logged


def _upserts(request: Request[Member], entry: Entry) -> bool:
    if entry.op == "i" or entry.upserts or (entry.is_logged and "_id" in entry.change):
        return True
    is_default = Former.APPLY_OPS_UPSERTS.applies(request.node.parameters.version)
    return bool(request.args.get("alwaysUpsert", is_default))


def _bypasses(request: Request[Member], entry: Entry) -> bool:
    grants = request.op.grants
    is_allowed = grants is None or ((entry.db, entry.name), BYPASS) in grants.required
    return is_allowed and (entry.is_logged or bool(request.args.get(BYPASS)))


def _logged_measurement_query(c: Collection, entry: Entry) -> Document:
    """Return the filter for the measurement of an entry."""
    if entry.op == "u" or not entry.key:
        return _measurement_query(c, entry.key or entry.change)
    # An insert has a key only up to 0.6.0, whose dump may have the measurement with later metadata.
    # A delete has one if it logs only `_id`, the time and the metadata, as an expiry does.
    query, meta = _by_time_and_id(c, entry.change), c.options["timeseries"].get("metaField")
    if entry.op == "d" and meta:
        query["$or"] = [{meta: {"$eq": form.get(meta)}} for form in _forms(c, entry.change)]
    return query


def _measurement_query(c: Collection, key: Document) -> Document:
    """Return the filter for a measurement, which its content identifies: `_id` is not unique.

    The entries of 0.6.0 and earlier have only `_id` as their key.
    """
    query = _by_time_and_id(c, key)
    if c.options["timeseries"]["timeField"] in key:
        stored = {"$objectToArray": "$$ROOT"}
        wanted = ({"$objectToArray": {"$literal": form}} for form in _forms(c, key))
        query["$expr"] = {"$or": [{"$setEquals": [stored, fields]} for fields in wanted]}
    return query


def _by_time_and_id(c: Collection, key: Document) -> Document:
    names = (c.options["timeseries"]["timeField"], "_id")
    return {name: {"$eq": key[name]} for name in names if name in key}


def _forms(c: Collection, measurement: Document) -> list[Document]:
    """Return a measurement as logged and as restored: only an insert sorts the metadata."""
    restored = with_sorted_metadata(measurement, c.options["timeseries"])
    return [measurement] if order.identical(measurement, restored) else [measurement, restored]


async def _write_measurement(
    request: Request[Member], c: Collection, entry: Entry, query: Document, update: Update
) -> None:
    """Insert or replace a measurement, which no update command can address."""
    if entry.op == "i":
        if await _find_one(request, c, query) is None:  # a dump may already have it
            await Step(c.db, {"insert": c.name, "documents": [entry.change]}).run(request)
    elif (old := await _find_one(request, c, query)) is not None:
        new = update.apply(old, request.node.contexts.of(request).env(DEFAULT_CONTEXT))
        new = {name: new[name] for name in old if name in new} | new  # `_id` need not be first
        if not order.identical(old, new):  # the insert comes first, so that a failure loses nothing
            # A filter cannot distinguish 1 from 1.0, so it may find the old version.
            found = await _find_one(request, c, _measurement_query(c, new))
            if found is None or order.identical(found, old):
                await Step(c.db, {"insert": c.name, "documents": [new]}).run(request)
            statement = {"q": _measurement_query(c, old), "limit": 1}
            await Step(c.db, {"delete": c.name, "deletes": [statement]}).run(request)


async def _find_one(request: Request[Member], c: Collection, query: Document) -> Document | None:
    command = {"find": c.name, "filter": query, "limit": 1, "singleBatch": True}
    return next(iter((await Step(c.db, command).run(request))["cursor"]["firstBatch"]), None)
