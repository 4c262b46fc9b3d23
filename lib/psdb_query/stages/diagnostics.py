"""Option parsing for diagnostic stages such as `$collStats` and `$currentOp`.

The server produces their documents through `PipelinePorts.source`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from psdb_base.documents.repeated_names import as_options
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of, type_name
from psdb_query.stages.model import Stage, StageContext
from psdb_query.stages.sources import ServerStage
from psdb_query.stages.specs import check_object

_NUMBER: Final = ("int", "long", "double", "decimal")
_BOOL: Final = ("bool",)

Parser = Callable[[Any, StageContext], list[Stage]]


def _without_nulls(spec: Document, *nullable: str) -> Document:
    """Drop the `nullable` fields whose value is null, which counts as not specified."""
    return {
        name: value for name, value in spec.items() if value is not None or name not in nullable
    }


def _require_object(name: str, spec: Any, code: int, message: str) -> Document:
    if type(spec) is not dict:
        raise MongoError(code, message.format(name=name, type=type_name(spec)))
    return spec


# $collStats

_COLL_STATS: Final = {
    "count": ("object",),
    "latencyStats": ("object",),
    "queryExecStats": ("object",),
    "storageStats": ("object",),
    "targetAllNodes": _BOOL,
}
_STORAGE: Final = {
    "freeStorage": _NUMBER,
    "numericOnly": _BOOL,
    "scale": _NUMBER,
    "verbose": _BOOL,
    "waitForLock": _BOOL,
}


def _parse_coll_stats(spec: Any, context: StageContext) -> list[Stage]:
    message = "{name} must take a nested object but found: {name}: {type}"
    options = _without_nulls(_require_object("$collStats", spec, 5447000, message), *_COLL_STATS)
    if context.expressions.api_strict and options.keys() - {"count"}:
        raise MongoError(
            Code.API_STRICT_ERROR,
            "only the 'count' option to $collStats is supported in API Version 1",
        )
    for name, value in list(options.items()):  # in order, to report the first invalid option
        check_object("$collStats", {name: value}, _COLL_STATS)
        if name == "latencyStats":
            check_object("$collStats.latencyStats", value, {"histograms": _BOOL})
        elif name == "storageStats":
            given = as_options(value, "$collStats.storageStats")
            options[name] = _without_nulls(given, "scale", "freeStorage")
            # MongoDB accepts unknown fields here.
            known = {field: item for field, item in options[name].items() if field in _STORAGE}
            check_object("$collStats.storageStats", known, _STORAGE)
        elif value and type(value) is dict:
            raise MongoError(31170, f"expected an empty object, but got {text_of(value)}")
    return [ServerStage("$collStats", options, context)]


# $listSessions and $listLocalSessions

_SESSIONS: Final = {"allUsers": _BOOL, "users": ("array",)}
_USER: Final = {"db": ("string",), "user": ("string",)}


def _sessions(name: str) -> Parser:
    """Return the parser for a stage that lists the sessions of some or all users."""

    def parse(spec: Any, context: StageContext) -> list[Stage]:
        message = "{name} options must be specified in an object, but found: {type}"
        options = _without_nulls(
            _require_object(name, spec, Code.TYPE_MISMATCH, message), *_SESSIONS
        )
        check_object(name, options, _SESSIONS)
        users = [user for user in options.get("users", ()) if user is not None]
        for at, user in enumerate(users):
            check_object(name, {f"users.{at}": user}, {f"users.{at}": ("object",)})
            check_object(f"{name}.users", _without_nulls(user, *_USER), _USER, ("db", "user"))
        if users and options.get("allUsers"):
            raise MongoError(
                Code.UNSUPPORTED_FORMAT,
                f"{name} may not specify {{allUsers:true}} and {{users:[...]}} at the same time",
            )
        if "users" in options:
            options["users"] = users
        return [ServerStage(name, options, context)]

    return parse


def _parse_list_sessions(spec: Any, context: StageContext) -> list[Stage]:
    stages = _sessions("$listSessions")(spec, context)
    if (context.database, context.collection) != ("config", "system.sessions"):
        raise MongoError(
            Code.INVALID_NAMESPACE, "$listSessions may only be run against config.system.sessions"
        )
    return stages


# $currentOp, $planCacheStats and $querySettings

_CURRENT_OP: Final = dict.fromkeys(
    (
        "allUsers",
        "backtrace",
        "idleConnections",
        "idleCursors",
        "idleSessions",
        "localOps",
        "targetAllNodes",
        "truncateOps",
    ),
    _BOOL,
)


def _parse_current_op(spec: Any, context: StageContext) -> list[Stage]:
    message = "{name} options must be specified in an object, but found: {type}"
    options = _require_object("$currentOp", spec, Code.TYPE_MISMATCH, message)
    check_object("$currentOp", options, _CURRENT_OP)
    if options.get("localOps") and options.get("targetAllNodes"):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The 'localOps' parameter of the $currentOp stage cannot be true when "
            "'targetAllNodes' is also true",
        )
    return [ServerStage("$currentOp", options, context)]


def _parse_plan_cache_stats(spec: Any, context: StageContext) -> list[Stage]:
    message = "{name} value must be an object. Found: {type}"
    options = _require_object("$planCacheStats", spec, Code.FAILED_TO_PARSE, message)
    for name, value in options.items():
        if name != "allHosts":
            raise MongoError(
                Code.FAILED_TO_PARSE,
                "$planCacheStats parameters object may contain only 'allHosts' field. Found: "
                f"{name}",
            )
        if type(value) is not bool:
            raise MongoError(13111, f"wrong type for field (allHosts) {type_name(value)} != bool")
    return [ServerStage("$planCacheStats", options, context)]


def _parse_query_settings(spec: Any, context: StageContext) -> list[Stage]:
    message = "{name} stage expects a document as argument"
    options = _require_object("$querySettings", spec, 7746800, message)
    check_object("$querySettings", options, {"showDebugQueryShape": _BOOL})
    return [ServerStage("$querySettings", options, context)]


LOCAL_ONLY: Final = frozenset(
    {
        "$currentOp",
        "$listLocalSessions",
        "$listSearchIndexes",
        "$planCacheStats",
        "$search",
        "$searchMeta",
        "$vectorSearch",
    }
)
"""Stages that read current in-memory state and support only read concern `local`."""


def check_read_concern(pipeline: list[Any], level: str | None) -> None:
    """Raise InvalidOptions (72) if a `LOCAL_ONLY` stage is run with another read concern."""
    name = next(iter(pipeline[0]), "") if pipeline else ""
    if name in LOCAL_ONLY and level not in (None, "local"):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"Aggregation stage {name} cannot run with a readConcern other than 'local'. Current "
            f"readConcern: {level}",
        )


PARSERS: Final[Mapping[str, Parser]] = {
    "$collStats": _parse_coll_stats,
    "$currentOp": _parse_current_op,
    "$listLocalSessions": _sessions("$listLocalSessions"),
    "$listSessions": _parse_list_sessions,
    "$planCacheStats": _parse_plan_cache_stats,
    "$querySettings": _parse_query_settings,
}
