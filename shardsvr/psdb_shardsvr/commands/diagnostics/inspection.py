"""The commands `filemd5`, `lockInfo`, `validateDBMetadata` and `setIndexCommitQuorum`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_query.filters import compile_filter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.sorting import compile_sort
from psdb_server.arguments.fields import Field, FieldSet, is_number, type_name
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.arguments.numbers import truncated
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.execution.gridfs import CHUNK_ORDER, chunks_collection, digest_of
from psdb_shardsvr.commands.ddl.indexes import check_quorum
from psdb_shardsvr.commands.targets import existing_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.collection import Collection

_API_V1_MISSING: Final = ("geoHaystack", "text")
"""Index types that are not part of Stable API version 1."""
_NOT_IN_DATABASES: Final = frozenset(' /\\"')
_QUORUM_MAX: Final = 50


async def file_md5(request: Request[Member]) -> Reply:
    """Return the MD5 hash of a GridFS file's chunks, in order."""
    return await digest_of(_chunks(request, chunks_collection(request.db, request.args)))


async def _chunks(request: Request[Member], name: str) -> AsyncIterator[list[Document]]:
    member = request.node
    collection = member.collections.latest(request.op, request.db, name)
    if collection is None:
        return
    context, env = member.contexts.of(request).open(None)
    context = replace(context, table_scans=False)  # as in MongoDB
    order = compile_sort(CHUNK_ORDER, context)
    read = Read(context, env, {"files_id": request.target}, sort=order, is_live=True)
    plan = plan_read(ReadSource(request.op, collection), read).open()
    async for records in plan.batches(lambda: request.op):
        yield [record.document() for record in records]


async def lock_info(request: Request[Member]) -> Reply:
    """Report the fsync lock, which is the only lock shown, and the operations waiting for it."""
    member = request.node
    if not member.fsync_lock.locks:
        return {"lockInfo": []}
    granted: Document = {
        "mode": "S",
        "convertMode": "NONE",
        "enqueueAtFront": False,
        "compatibleFirst": False,
        "debugInfo": "fsyncLock",
        "clientInfo": {"desc": "fsyncLockWorker"},
    }
    pending = [
        {
            "mode": "IX",
            "convertMode": "NONE",
            "enqueueAtFront": False,
            "compatibleFirst": False,
            "debugInfo": op.name,
            "clientInfo": {
                "desc": op.connection.context if op.connection is not None else "internal",
                "opid": op.opid,
            },
        }
        for op in member.operations.running.values()
        if op.waiting
    ]
    return {
        "lockInfo": [{"resourceId": "{1: Global, 1}", "granted": [granted], "pending": pending}]
    }


_API_PARAMETERS: Final = FieldSet(
    "validateDBMetadata.apiParameters",
    (Field("version", "string", required=True), Field("strict"), Field("deprecationErrors")),
)


def _check_names(db: str | None, collection: str | None) -> None:
    """Reject invalid database and collection names."""
    if db == "":
        raise MongoError(28539, "need a valid database name")
    if db is not None and "." not in db and not _NOT_IN_DATABASES.isdisjoint(db):
        raise MongoError(13280, f"invalid db name: {db}")
    if db is not None:
        check_database_name(db.replace("$", "_"))  # `$` is allowed in a lookup
    if collection is not None:
        check_collection_name(db or "admin", collection)
        if collection.startswith("."):
            raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified '{collection}'")


async def validate_db_metadata(request: Request[Member]) -> Reply:
    """Report the views, validators and indexes that the Stable API does not allow."""
    parameters = _API_PARAMETERS.parse(request.args["apiParameters"])
    for name in ("strict", "deprecationErrors"):
        if type(parameters.get(name, False)) is not bool:
            found = type_name(parameters[name])
            raise MongoError(
                Code.TYPE_MISMATCH, f"Field '{name}' should be a boolean value, but found: {found}"
            )
    _check_names(request.args.get("db"), request.args.get("collection"))
    member, args = request.node, request.args
    strict = bool(parameters.get("strict")) and parameters["version"] == "1"
    errors: list[Document] = []
    for db in [args["db"]] if args.get("db") else member.engine.databases():
        for collection in member.collections.of_database(request.op, db):
            if args.get("collection", collection.name) == collection.name:
                errors += _metadata_errors(request, collection, strict=strict)
    return {"apiVersionErrors": errors}


def _metadata_errors(request: Request[Member], c: Collection, *, strict: bool) -> list[Document]:
    found: list[Document] = []
    context = replace(request.node.contexts.without_client(None, scripts=False), api_strict=strict)
    try:
        if c.is_view:
            compile_pipeline(
                c.options.get("pipeline", []),
                context,
                database=c.db,
                collection=c.options["viewOn"],
                place="view",
            )
        elif c.options.get("validator"):
            compile_filter(c.options["validator"], context)
    except MongoError as error:
        found.append(_row(c, error))
    if not strict:
        return found
    return found + [
        _row(
            c,
            MongoError(
                Code.API_STRICT_ERROR,
                f"The index with name {index.name} is not allowed in API version 1.",
            ),
        )
        for index in c.indexes.values()
        if index.spec.get("sparse")
        or any(kind in _API_V1_MISSING for kind in index.key_pattern.values())
    ]


def _row(c: Collection, error: MongoError) -> Document:
    return {"ns": c.ns, "code": error.code, "codeName": error.code_name, "errmsg": error.message}


def _check_quorum_type(quorum: Any) -> None:
    if quorum is None:
        raise MongoError(
            40414, "BSON field 'setIndexCommitQuorum.commitQuorum' is missing but a required field"
        )
    if quorum == "":
        raise MongoError(Code.FAILED_TO_PARSE, "commitQuorum can't be an empty string")
    if type(quorum) is not str and not is_number(quorum):
        raise MongoError(
            Code.TYPE_MISMATCH,
            "BSON field 'setIndexCommitQuorum.commitQuorum' is the wrong type "
            f"'{type_name(quorum)}', expected types '[string, int, long, double, decimal]'",
        )
    if type(quorum) is not str and not 0 <= truncated(quorum, "commitQuorum") <= _QUORUM_MAX:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "commitQuorum has to be a non-negative number and not greater than 50",
        )


async def set_index_commit_quorum(request: Request[Member]) -> Reply:
    """Validate a commit quorum for running index builds. Builds never wait for a quorum."""
    collection = existing_collection(request)
    names = request.args["indexNames"]
    if not names:
        raise MongoError(
            Code.INDEX_NOT_FOUND,
            "Cannot set a new commit quorum on an index build in collection "
            f"'{collection.ns}' without providing any indexes.",
        )
    for at, name in enumerate(names):
        if type(name) is not str:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"BSON field 'setIndexCommitQuorum.indexNames.{at}' is the wrong type "
                f"'{type_name(name)}', expected type 'string'",
            )
    _check_quorum_type(request.args["commitQuorum"])
    if any(name not in collection.building for name in names):
        raise MongoError(
            Code.INDEX_NOT_FOUND,
            f"Cannot find an index build on collection '{collection.ns}' with the provided index "
            "names",
        )
    check_quorum(request.node, request.args["commitQuorum"])
    return {}


COMMANDS = (
    bind("filemd5", file_md5),
    bind("lockInfo", lock_info),
    bind("setIndexCommitQuorum", set_index_commit_quorum),
    bind("validateDBMetadata", validate_db_metadata),
)
