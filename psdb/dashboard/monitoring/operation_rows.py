"""Table rows for slow operations, and the distinction between users' work and monitoring."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Final

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.index_advice import suggest_indexes
from psdb_base.documents.values import Document
from psdb_base.encoding import extjson
from psdb_base.errors import MongoError

APP_NAME: Final = "psdb dashboard"
PAGE_APP_NAME: Final = "psdb dashboard page"
"""The name under which a visitor's queries and changes run, so that they can be stopped."""
MONITORING_COMMANDS: Final = frozenset(
    {
        "balancerCollectionStatus",
        "balancerStatus",
        "buildInfo",
        "connectionStatus",
        "currentOp",
        "dbStats",
        "endSessions",
        "getCmdLineOpts",
        "getLog",
        "getShardMap",
        "hello",
        "isMaster",
        "ismaster",
        "listDatabases",
        "listShards",
        "ping",
        "psdbHealth",
        "psdbRelay",
        "replSetGetStatus",
        "replSetHeartbeat",
        "replSetUpdatePosition",
        "saslContinue",
        "saslStart",
        "psdbBalancerStatus",
        "serverStatus",
        "shardDrainingStatus",
        "usersInfo",
    }
)
_NAMES_NO_COLLECTION: Final = re.compile(
    r"(add|remove)Shard.*|.*Shard(Draining|Removal)|.*(User|Role)|rolesInfo|configureFailPoint"
    r"|enableSharding|movePrimary|setFeatureCompatibilityVersion"
)
"""Commands whose argument is a shard, a database, a user or another name."""
_FILTER_FIELDS: Final = ("filter", "query", "q")


def slow_row(line: Document, address: str) -> Document:
    """Convert a "Slow query" entry to a row. It has no filter if it comes from PSDB's log."""
    attr: Document = line["attr"]
    command = attr.get("command", "")
    query = logged_query(line)
    shown = query.get("pipeline", query.get("filter"))
    plan = attr.get("planSummary", "")
    name = command if isinstance(command, str) else next(iter(command), "")
    return {
        "at": line["t"]["$date"],
        "server": address,
        "ns": namespace_of(attr.get("ns", ""), name),
        "command": name,
        "filter": "" if shown is None else format_value(shown),
        "sort": format_value(query["sort"]) if query.get("sort") else "",
        "truncated": "truncated" in query,
        "suggestedIndexes": suggest_indexes(query) if "COLLSCAN" in plan else [],
        "plan": plan,
        "keys": attr.get("keysExamined"),
        "docs": attr.get("docsExamined"),
        "returned": attr.get("nreturned"),
        "ms": attr.get("durationMillis", 0),
        "error": attr.get("errName", ""),
    }


def logged_query(line: Document) -> Document:
    """Decode a logged query. Its filter is in `filter`, whatever the command calls it."""
    attr = line["attr"]
    logged = attr.get("query", attr.get("originatingCommand", attr.get("command")))
    try:
        query = extjson.from_json(logged if isinstance(logged, dict) else {})
    except MongoError:
        return {}
    filters = [query[name] for name in _FILTER_FIELDS if name in query]
    return query | {"filter": filters[0]} if filters else query


def namespace_of(logged: str, command: str) -> str:
    """Return the collection of a command. Those such as `moveChunk` run on `admin` and name it."""
    if _NAMES_NO_COLLECTION.fullmatch(command):
        return ""
    database, _, target = logged.partition(".")
    names_another = database == "admin" and "." in target
    return target if names_another and not target.startswith(("system.", "$cmd")) else logged


def without_router_copies(rows: Iterable[Document]) -> list[Document]:
    """Remove a router's row if a shard's row, which has the plan, shows the same operation."""
    rows = list(rows)
    ends: dict[tuple[str, ...], list[float]] = {}
    for row in rows:
        if row["plan"]:
            # A router forwards some writes without decoding them, so its row may lack the filter.
            for identity in (_identity(row), _identity(row | {"filter": ""})):
                ends.setdefault(identity, []).append(end_ms(row))
    return [
        row
        for row in rows
        if row["plan"]
        or not any(0 <= end_ms(row) - end <= row["ms"] for end in ends.get(_identity(row), ()))
    ]


def _identity(row: Document) -> tuple[str, ...]:
    return row["ns"], row["command"], row["filter"]


def end_ms(row: Document) -> float:
    return datetime.fromisoformat(row["at"]).timestamp() * 1000


def is_user_command(command: str) -> bool:
    """Return whether a command is neither internal nor used for monitoring."""
    return command not in MONITORING_COMMANDS and not command.startswith("_")


def is_monitoring_query(query: Document) -> bool:
    """Return whether a query is one of the pipelines that the polls of a dashboard cause."""
    match query.get("pipeline"):
        case [{"$currentOp": _} | {"$shardedDataDistribution": _}, *_]:
            return True
    return False
