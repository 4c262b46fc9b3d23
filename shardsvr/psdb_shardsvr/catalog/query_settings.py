"""Query settings: cluster-wide index hints and rejections for all queries of a shape.

As in MongoDB, they are stored in the cluster parameter `querySettings`. Each element holds a shape
hash, its settings and a representative query. The router writes the parameter to the config server
and to every shard, and each member looks up the shape of the command that it receives.

A router that rewrites a command for the shards includes the shape hash of the original.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.settings import PARAMETERS, Settings
from psdb_shardsvr.planning.query import QuerySettingsHint

QUERY_SETTINGS: Final = (PARAMETERS, "querySettings")
INTERNAL_DATABASES: Final = ("admin", "config", "local")

NEVER_REJECTED: Final = frozenset(
    (
        "$collStats",
        "$currentOp",
        "$indexStats",
        "$listLocalSessions",
        "$listSampledQueries",
        "$listSessions",
        "$planCacheStats",
        "$querySettings",
        "$queryStats",
    )
)
"""Stages that are never rejected, because administrators use them to find queries to reject."""


def namespace_of(db: str, hint: Document) -> str:
    """Return the namespace that an element of `indexHints` applies to."""
    ns = hint["ns"]
    return f"{ns.get('db', db)}.{ns['coll']}"


def apply_query_settings(cluster: Settings, request: Request, *, explain: bool = False) -> None:
    """Apply the settings for a query's shape: reject the query or add its index hints.

    Args:
        request: A find, distinct or aggregate. Its `hint` may be replaced by a `QuerySettingsHint`.
        explain: The query is only explained, and so is never rejected.

    Raises:
        MongoError: QueryRejectedBySettings (411).
    """
    rows = cluster.query_settings()
    if not rows or request.db in INTERNAL_DATABASES:
        return
    name = request.args.get(ORIGINAL_SHAPE_HASH)
    if name is None:
        command = {request.command.name: request.target, **request.args}
        name = hash_of(shape_of_command(command, request.db))
    row = rows.get(name)
    if row is None:
        return
    settings = row["settings"]
    if settings.get("reject") and not explain:
        raise MongoError(Code.QUERY_REJECTED_BY_SETTINGS, "Query rejected by admin query settings")
    if request.args.get("min") or request.args.get("max"):
        return  # these bounds refer to the index that the query's own hint names
    indexes = {
        namespace_of(request.db, hint): hint.get("allowedIndexes", [])
        for hint in settings.get("indexHints", [])
    }
    request.args["hint"] = QuerySettingsHint(settings, request.args.get("hint"), indexes)
