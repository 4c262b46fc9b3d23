"""The check of a client's command against `--mongodb-version`.

Only the server that the client talks to makes it, before views are expanded or queries rewritten.
Stored definitions and the commands between servers can therefore use every feature. The statements
of a write are the exception: each fails by itself, so they are checked where they are compiled.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Any, Final, NamedTuple

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import OLDEST, Version
from psdb_base.scheduling.pausing import paced, pausable
from psdb_base.version_errors import is_unavailable, unavailable
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression, split_path
from psdb_query.filters.parse import parse_filter
from psdb_query.filters.shapes import parameterize_simple
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projections.parse import parse_projection
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.declarations.model import Declaration
from psdb_server.declarations.table import DECLARATIONS, declaration_of
from psdb_server.dispatch.command import Handler, Request
from psdb_server.prepared.field_lists import has_only_fields
from psdb_wire.channel import LocalChannel

V8_0, V8_3 = Version.V8_0, Version.V8_3
_NULL: Final = b"\x0a"
_UNKNOWN_FIELD: Final = 40415
_NOT_AN_OBJECT: Final = 10065


class Addition(NamedTuple):
    """A command, a field or a field's value that older versions reject with `code`.

    Attributes:
        path: The field, which may lie in documents and arrays. It is empty for the command itself.
        value: The only new value of the field, if the field itself is not new.
    """

    since: Version
    code: int = Code.COMMAND_NOT_FOUND
    path: str = ""
    value: object = MISSING

    @property
    def encoded_name(self) -> bytes:
        """The last name of the path in BSON, after its type if only null is new."""
        return _NULL * (self.value is None) + self.path.rpartition(".")[2].encode() + b"\0"

    def describe(self, command: str) -> str:
        feature = f"{command} with {self.path}" if self.path else command
        value = "null" if self.value is None else self.value
        return feature if value is MISSING else f"{feature}: {value}"


_ERROR_AND_LOG: Final = Addition(V8_3, Code.BAD_VALUE, "validationAction", "errorAndLog")
_NULL_PIPELINE: Final = Addition(V8_0, _NOT_AN_OBJECT, "pipeline", None)
_CLUSTER_PARAMETERS: Final = ("defaultMaxTimeMS", "pauseMigrationsDuringMultiUpdates")
GENERIC: Final = (
    Addition(V8_0, Code.FAILED_TO_PARSE, "readConcern", None),
    Addition(V8_0, Code.TYPE_MISMATCH, "readConcern.level", None),
    Addition(V8_3, Code.BAD_VALUE, "maxTimeMS", None),
    Addition(V8_3, _UNKNOWN_FIELD, "rawData"),
    Addition(V8_3, Code.TYPE_MISMATCH, "$readPreference", None),
    Addition(V8_3, Code.TYPE_MISMATCH, "writeConcern", None),
)
_NEW_ARGUMENTS: Final[dict[str, tuple[Addition, ...]]] = {
    "collMod": (_ERROR_AND_LOG, _NULL_PIPELINE),
    "create": (_ERROR_AND_LOG, _NULL_PIPELINE),
    "createIndexes": (Addition(V8_3, Code.CANNOT_CREATE_INDEX, "indexes.2dsphereIndexVersion", 4),),
    "distinct": (Addition(V8_0, _UNKNOWN_FIELD, "hint"),),
    "findAndModify": (Addition(V8_0, _NOT_AN_OBJECT, "arrayFilters", None),),
    "getClusterParameter": tuple(
        Addition(V8_0, Code.NO_SUCH_KEY, "getClusterParameter", name)
        for name in _CLUSTER_PARAMETERS
    ),
    "reshardCollection": (
        Addition(V8_0, _UNKNOWN_FIELD, "forceRedistribution"),
        Addition(V8_0, _UNKNOWN_FIELD, "shardDistribution"),
    ),
    "setClusterParameter": tuple(
        Addition(V8_0, Code.NO_SUCH_KEY, f"setClusterParameter.{name}")
        for name in _CLUSTER_PARAMETERS
    ),
    "setUserWriteBlockMode": (Addition(V8_0, _UNKNOWN_FIELD, "reason"),),
    "update": (Addition(V8_0, _UNKNOWN_FIELD, "updates.sort"),),
}


def _additions(command: Declaration) -> tuple[Addition, ...]:
    itself = (Addition(command.since, command.code_before),) if command.since > OLDEST else ()
    return itself + _NEW_ARGUMENTS.get(command.name, ())


ADDITIONS: Final = {name: _additions(DECLARATIONS[name]) for name in sorted(DECLARATIONS)}


@cache
def newer_names(command: str, version: Version) -> re.Pattern[bytes] | None:
    """Return a pattern that occurs in every message with a field that `ADDITIONS` restricts."""
    rows = [row for row in ADDITIONS.get(command, ()) if row.since > version]
    return re.compile(b"|".join(row.encoded_name for row in rows)) if rows else None


@cache
def _newer_rows(command: str, version: Version) -> list[tuple[list[str], Addition]]:
    """Return the additions that a version lacks, each with its split path."""
    rows = (*ADDITIONS.get(command, ()), *GENERIC)
    return [((row.path or command).split("."), row) for row in rows if row.since > version]


def check_fields(request: Request) -> None:
    """Reject a newer command or field. Like other syntax errors, this aborts no transaction."""
    if (body := _clients_command(request)) is None:
        return
    name, version = next(iter(body)), request.node.parameters.version
    if version < V8_0 and request.message.body.startswith(b"\x0eaggregate\0", 4):
        raise unavailable(Code.TYPE_MISMATCH, "aggregate with a symbol as name", V8_0, version)
    sequences = dict(request.message.sequences)
    for path, row in _newer_rows(name if name in ADDITIONS else "", version):
        if path[0] in sequences:
            # Statements are decoded only if their bytes could contain the field.
            encoded = row.encoded_name
            candidates = [decode(raw) for raw in paced(sequences[path[0]]) if encoded in bytes(raw)]
            found = _values_at(candidates, path[1:])
        elif path[0] in body:
            found = _values_at(body, path)
        else:
            continue
        if any(row.value in (MISSING, value) for value in found):
            raise unavailable(row.code, row.describe(name), row.since, version)


def checking_queries(run: Handler) -> Handler:
    """Wrap a handler, to reject newer stages and operators."""

    async def checked(request: Request[Any]) -> Any:
        if (body := _clients_command(request)) is not None:
            if declaration_of(body).has_expressions:
                _check_queries(request, body)
            elif require := _PRECONDITIONS.get(request.command.name):
                await require(request)
        return await run(request)

    return checked


def _clients_command(request: Request) -> Document | None:
    """Return the command that a client runs or explains, or None if a server has sent it."""
    if request.is_from_server:
        return None
    explained = request.target if request.command.name == "explain" else None
    return {**explained, **request.body} if type(explained) is dict and explained else request.body


@pausable
def _check_queries(request: Request, body: Document) -> None:
    node = request.node
    ctx = CompileContext(
        random=node.world.random.random,
        javascript=node.scripts(),
        version=node.parameters.version,
        syntax=node.parameters.version,
        fold_raises=False,
    )
    if "distinct" in body and type(body.get("key")) is str and "\0" not in body["key"]:
        split_path(body["key"])  # 8.3 accepts any text
    for compile_part in _queries_of(body, request.db, ctx):
        try:
            compile_part()
        except MongoError as error:
            if is_unavailable(error):  # the command itself reports other errors, in its own order
                raise


async def _require_indexes(request: Request[Any]) -> None:
    """Raise IndexNotFound (27) for a missing index. Between servers, a drop must be repeatable."""
    channel = LocalChannel(request.node.handle, lambda: 0)
    try:
        reply = await channel.command(request.db, {"listIndexes": request.target})
    except MongoError:
        return  # the command fails too
    indexes, given = reply["cursor"]["firstBatch"], request.body.get("index")
    known = ["*", *(index[field] for index in indexes for field in ("name", "key"))]
    for wanted in given if type(given) is list else [given]:
        if type(wanted) in (str, dict) and not any(order.equal(wanted, each) for each in known):
            feature = f"index not found with name [{wanted}]: dropping a missing index"
            raise unavailable(Code.INDEX_NOT_FOUND, feature, V8_3, request.node.parameters.version)


async def _require_replication(request: Request[Any]) -> None:
    """Reject a command that only PSDB's default version accepts on a standalone server."""
    hello = await LocalChannel(request.node.handle, lambda: 0).command("admin", {"hello": 1})
    if hello.keys().isdisjoint(("isreplicaset", "msg", "setName")):
        raise MongoError(51300, f"{request.name} needs a replica set or a sharded cluster")


_PRECONDITIONS: Final = {
    "dropIndexes": _require_indexes,
    "getDefaultRWConcern": _require_replication,
    "setDefaultRWConcern": _require_replication,
}


def _values_at(value: Any, path: list[str]) -> Iterator[Any]:
    for item in paced(value) if type(value) is list else (value,):
        if not path:
            yield item
        elif type(item) is dict and path[0] in item:
            yield from _values_at(item[path[0]], path[1:])


def _queries_of(body: Document, db: str, ctx: CompileContext) -> Iterator[Callable[[], object]]:
    if type(variables := body.get("let")) is dict:
        ctx = ctx.binding(*variables)
        yield partial(compile_expression, list(variables.values()), ctx)
    if "currentOp" in body:  # its other fields are the filter
        others = body.keys() - GENERIC_FIELDS - {"$all", "$ownOps", "$truncateOps"}
        yield partial(parse_filter, {name: body[name] for name in sorted(others)}, ctx)
    for field in ("filter", "query", "validator"):
        if type(body.get(field)) is dict and not parameterize_simple(body[field]):
            yield partial(parse_filter, body[field], ctx)
    for field in ("projection", "fields"):
        if type(body.get(field)) is dict and not has_only_fields(body[field]):
            yield partial(parse_projection, body[field], ctx, find=True, has_filter=True)
    if "pipeline" in body:
        target = next(iter(body.values()))
        collection = target if type(target) is str else None
        yield partial(
            compile_pipeline,
            body["pipeline"],
            ctx,
            database=db,
            collection=collection,
            optimize=False,
        )
