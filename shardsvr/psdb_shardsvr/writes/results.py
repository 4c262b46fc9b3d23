"""Replies and counters, from the results of statements (`Statement.result`)."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.dependencies import META
from psdb_query.projection import Projection
from psdb_query.stages.encoding import encode_result
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.operations import COMMAND_ERROR_CODES
from psdb_server.dispatch.replies import document_elements, write_error
from psdb_server.prepared.field_lists import has_only_fields
from psdb_shardsvr.reads.metadata import match_meta
from psdb_shardsvr.writes.shard_key_change import LEAVING
from psdb_shardsvr.writes.statements import Statement
from psdb_store.records.record import narrowed

type Result = Document | MongoError
_FOUND: Final = document_elements({"lastErrorObject": {"n": 1, "updatedExisting": True}})


def count_result(counters: Counters, result: Document) -> None:
    """Count the documents that a statement has written."""
    if "nModified" in result:
        counters.updated(result["nModified"], upserted="upserted" in result)
    else:
        counters.deleted(result["n"])


def execution_error(error: MongoError) -> MongoError:
    """Return the error of `findAndModify`, given that of its statement."""
    if error.code in COMMAND_ERROR_CODES:
        return error.copy()
    return error.with_context("Plan executor error during findAndModify")


@pausable
def write_reply(results: list[Result], *, is_update: bool) -> Document:
    """Return the reply to `update` or `delete`."""
    count = modified = 0
    upserted, leaving, errors = [], [], []
    for index, result in enumerate(paced(results)):
        if isinstance(result, MongoError):
            errors.append(write_error(index, result))
            continue
        count += result["n"]
        modified += result.get("nModified", 0)
        if "upserted" in result:
            upserted.append({"index": index, "_id": result["upserted"]})
        if LEAVING in result:
            leaving.append(result[LEAVING])
    reply: Document = {"n": count, "nModified": modified} if is_update else {"n": count}
    for name, values in (("upserted", upserted), (LEAVING, leaving), ("writeErrors", errors)):
        if values:
            reply[name] = values
    return reply


@pausable
def find_and_modify_reply(
    statement: Statement, result: Document, *, wants_new: bool, retried: int | None = None
) -> bytes:
    """Return the elements of the reply to `findAndModify`. A retry has only the stored result."""
    summary: Document = {"n": result["n"]}
    if "upserted" in result:
        summary |= {"updatedExisting": False, "upserted": result["upserted"]}
    elif statement.update is not None:
        summary["updatedExisting"] = result["n"] > 0
    is_found = summary.get("updatedExisting")
    reply = _FOUND if is_found else document_elements({"lastErrorObject": summary})
    if retried is not None:
        reply += document_elements({"retriedStmtId": retried})
    image = _image(statement, result, wants_new=wants_new)
    reply += b"\x0avalue\0" if image is None else b"\x03value\0" + image
    return reply + document_elements({LEAVING: [result[LEAVING]]}) if LEAVING in result else reply


@pausable
def _image(statement: Statement, result: Document, *, wants_new: bool) -> bytes | None:
    """Return the BSON of the version that `findAndModify` returns, if there is one."""
    batch, projection = statement.batch, statement.projection
    if batch is not None:
        old = batch.records[0].raw if batch.records else None
        raw = (batch.raws[0] or old) if wants_new else old
        if raw is None or projection is None:
            return raw
        if batch.fields is not None and (fields := _projected_fields(projection)) is not None:
            (raw,) = narrowed([raw], fields, is_plain=False)  # the update did not decode it either
            return encode_result(projection.apply(bson_codec.decode(raw), {}))
        batch.decode()
        before = batch.olds[0] if batch.olds else None
        result = {"before": before, "after": batch.documents[0] if any(batch.raws) else before}
    if (document := result.get("after" if wants_new else "before")) is None:
        return None
    if projection is not None:
        env = statement.env if statement.needs_env else {}
        if projection.needs_meta and (matched := result["before"]) is not None:
            env = {**env, META: match_meta(statement.collection, statement.filter, env, matched)}
        document = projection.apply(document, env)
    return encode_result(document)


@pausable
def _projected_fields(projection: Projection) -> list[str] | None:
    """Return the top-level fields of a projection that only includes fields, or else None."""
    if projection.paths is None or not has_only_fields(projection.spec):
        return None
    return sorted({path.partition(".")[0] for path in projection.paths})
