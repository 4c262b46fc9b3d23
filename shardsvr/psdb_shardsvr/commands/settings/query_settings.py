"""The `setQuerySettings` and `removeQuerySettings` commands."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_query.describe import type_name
from psdb_query.query_shapes import hash_of, shape_of_command
from psdb_server.arguments.fields import CHECKS, Field
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.arguments.kinds import struct
from psdb_server.declarations.table import declared
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.query_settings import (
    INTERNAL_DATABASES,
    NEVER_REJECTED,
    QUERY_SETTINGS,
    namespace_of,
)
from psdb_shardsvr.member import Member

_FRAMEWORKS: Final = ("classic", "sbe")


# -- query shapes --------------------------------------------------------------------------------


def _shape_hash(request: Request[Member]) -> tuple[str, Document | None]:
    """Return the shape hash that a command gives or implies, and its query if it has one."""
    target = request.target
    if type(target) is str:
        if not target:
            raise MongoError(Code.INVALID_LENGTH, "Unsupported SHA256Block hash length: 0")
        if len(target) != 64 or any(digit not in "0123456789ABCDEFabcdef" for digit in target):
            raise MongoError(
                Code.BAD_VALUE, f"A query shape hash has 64 hexadecimal digits, got: {target}"
            )
        return target.upper(), None
    if type(target) is not dict:
        name = f"{request.command.name}.{request.command.name}"
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{name}' is the wrong type '{type_name(target)}', expected types "
            "'[string, object]'",
        )
    kind = next(iter(target), "")
    if not declared(kind).query_settings:
        raise MongoError(7746402, f"QueryShape can not be computed for command: {kind}")
    db = target.get("$db")
    if type(db) is not str:
        raise MongoError(40414, f"BSON field '{kind}.$db' is missing but a required field")
    check_database_name(db)
    if db in INTERNAL_DATABASES and request.name == "setQuerySettings":
        raise MongoError(
            8584900, f"setQuerySettings is not allowed on the internal database '{db}'"
        )
    own = {name: value for name, value in target.items() if name not in GENERIC_FIELDS}
    args = request.node.parser.find_command(kind).field_set.parse(target, GENERIC_FIELDS)
    command: Document = {kind: own[kind], **args}
    if request.name == "setQuerySettings":
        _check_query(kind, command)
    return hash_of(shape_of_command(command, db)), {**own, "$db": db}


def _check_query(kind: str, command: Document) -> None:
    spec = command.get("filter" if kind == "find" else "query")
    if kind == "find" and type(spec) is dict and len(spec) == 1 and "_id" in spec:
        value = spec["_id"]
        operators = type(value) is dict and next(iter(value), "").startswith("$")
        if not operators or list(value) == ["$eq"]:
            raise MongoError(7746606, "setQuerySettings command cannot be used on IDHACK queries")


# -- settings --------------------------------------------------------------------------------------

_NAMESPACE: Final = struct(Field("db", "string"), Field("coll", "string"))
_HINT: Final = struct(
    Field("ns", _NAMESPACE, required=True), Field("allowedIndexes", "array", required=True)
)


def _hints(value: Any, path: str) -> list[Document]:
    """Parse index hints: one document, or an array with one document per collection."""
    if type(value) is not dict and type(value) is not list:
        raise MongoError(
            Code.FAILED_TO_PARSE, "indexHints has to be a document or an array of documents"
        )
    hints: list[Document] = []
    seen: set[str] = set()
    for given in value if type(value) is list else [value]:
        if type(given) is not dict:
            raise MongoError(10065, "invalid parameter: expected an object (indexHints)")
        hint: Document = _HINT(given, path)
        for name, code in (("db", 8727500), ("coll", 8727501)):
            if not hint["ns"].get(name):
                raise MongoError(code, f"index hint specifications need a namespace with '{name}'")
        for index in hint["allowedIndexes"]:
            if type(index) not in (dict, str) or not index:
                raise MongoError(
                    Code.FAILED_TO_PARSE, "Hint must be a string or an object that is not empty"
                )
        place = namespace_of("", hint)
        if place in seen:
            raise MongoError(
                7746608, f"In query settings, index hints are given twice for '{place}'"
            )
        seen.add(place)
        hints.append(hint)
    return hints


def _framework(value: Any, path: str) -> str:
    name: str = CHECKS["string"](value, path)
    if name not in _FRAMEWORKS:
        raise MongoError(
            Code.BAD_VALUE,
            f"Invalid value for 'queryFramework': expected classic or sbe, but got {name}",
        )
    return name


_SETTINGS: Final = struct(
    Field("indexHints", _hints, takes_null=True),
    Field("queryFramework", _framework),
    Field("reject", "bool, not null"),
    Field("comment"),
    strict=False,
)


def _is_non_default(value: Any) -> bool:
    """Return whether a setting differs from its default."""
    if type(value) is list:
        return any(hint["allowedIndexes"] for hint in value)
    return value is not False


async def set_query_settings(request: Request[Member]) -> Reply:
    """Add settings for a query shape, or merge them into its existing settings."""
    member = request.node
    given = _SETTINGS(request.args["settings"], "setQuerySettings.settings")
    shape_hash, query = _shape_hash(request)
    if not given:
        raise MongoError(8727502, "settings field in setQuerySettings command cannot be empty")
    rows = member.settings.query_settings()
    old = rows.get(shape_hash)
    if old is None and query is None:
        raise MongoError(
            7746401,
            "New query settings can only be created with a query instance, but a query hash was "
            "given.",
        )
    settings = {**(old["settings"] if old else {}), **given}
    if not any(map(_is_non_default, settings.values())):
        raise MongoError(
            7746604, "the resulting settings cannot be empty or contain only default values"
        )
    representative = query if query is not None else old["representativeQuery"] if old else {}
    if settings.get("reject") and _has_diagnostic_stage(representative):
        raise MongoError(8705200, "Query contains stage that cannot be rejected by a query setting")
    row: Document = {
        "queryShapeHash": shape_hash,
        "settings": settings,
        "representativeQuery": representative,
    }
    await _keep(request, {**rows, shape_hash: row})
    return row


def _has_diagnostic_stage(query: Document) -> bool:
    pipeline = query.get("pipeline")
    if type(pipeline) is not list:
        return False
    return any(type(stage) is dict and not NEVER_REJECTED.isdisjoint(stage) for stage in pipeline)


async def remove_query_settings(request: Request[Member]) -> Reply:
    """Remove the settings of a query shape."""
    shape_hash, _query = _shape_hash(request)
    rows = request.node.settings.query_settings()
    if shape_hash in rows:
        await _keep(request, {name: row for name, row in rows.items() if name != shape_hash})
    return {}


async def _keep(request: Request[Member], rows: dict[str, Document]) -> None:
    member = request.node
    stored: Document = {
        "clusterParameterTime": member.clock.tick(),
        "settingsArray": list(rows.values()),
    }
    await member.settings.put(QUERY_SETTINGS, stored)


def describe_settings(request_rows: dict[str, Document], *, debug: bool) -> list[Document]:
    """Return the documents of the `$querySettings` stage."""
    if not debug:
        return list(request_rows.values())
    out: list[Document] = []
    for row in request_rows.values():
        query = row["representativeQuery"]
        command = {name: value for name, value in query.items() if name != "$db"}
        out.append({**row, "debugQueryShape": shape_of_command(command, query["$db"])})
    return out


COMMANDS = (
    bind("removeQuerySettings", remove_query_settings),
    bind("setQuerySettings", set_query_settings),
)
