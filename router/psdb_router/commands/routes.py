"""The commands that shards run: where the router sends each.

A route without `by` forwards to the database's primary shard. A `by` takes care of commands
that need more; it may return NotImplemented to let the plain forwarding go on.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from bson.int64 import Int64

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.stages.change_stream import is_change_stream
from psdb_query.stages.touched import foreign_names
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import Target, at_home
from psdb_router.commands import catalog_routes
from psdb_router.commands.forwarding import forward
from psdb_router.reads import queries
from psdb_router.servers.requests import ARRAYS, router_of
from psdb_router.writes import write_routes
from psdb_router.writes.find_and_modify import find_and_modify
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch import replies
from psdb_server.dispatch.command import Command, Handler, Request
from psdb_server.dispatch.error_labels import with_stream_label
from psdb_wire.frames import BODY_AT

if TYPE_CHECKING:
    from psdb_router.servers.shards import Shard

By: TypeAlias = Callable[[Request], Awaitable[Any]]
Sharded: TypeAlias = Callable[[Request, ChunkMap], Awaitable[Any]]


@dataclass(frozen=True, slots=True)
class Route(Command):
    """A row of the command table whose command a shard runs.

    What it says of generic arguments is what a member's row says: they are checked here, and
    not again by a shard in this process.

    Attributes:
        by: Special treatment, None for plain forwarding.
        sharded: What is done for a sharded collection; None: as for others.
        creates: The database is created when it does not exist.
        opens_cursor: The reply may open a cursor that the router must remember.
        whole: It is about a database or the server, not about a collection.
        defines: It changes options or indexes, which the primary shard has of moved ones too.
        drops: Afterwards there is nothing to be known of its collection.
        written: It is an insert, update or delete: some statements may have to be sent again.
        straight: Where its collection is known to be unsharded, it just goes there.

    """

    run: Handler | None = forward
    forwarded: bool = True
    by: By | None = None
    sharded: Sharded | None = None
    creates: bool = False
    opens_cursor: bool = False
    whole: bool = False
    defines: bool = False
    drops: bool = False
    written: bool = field(init=False, default=False)
    straight: bool = field(init=False, default=False)

    def __post_init__(self) -> None:
        """Derive what `forward` looks at for every command."""
        Command.__post_init__(self)
        written = self.name in ARRAYS
        object.__setattr__(self, "written", written)
        plain = self.by is None and not self.whole and not self.defines
        object.__setattr__(self, "straight", written or plain)


def _is_plain(body: Document) -> bool:
    """Tell whether the fields of a getMore are surely as they have to be."""
    size = body.get("batchSize")
    return (
        bool(body["collection"])
        and body.keys() <= _GET_MORE
        and (size is None or (type(size) in (int, Int64) and size >= 0))
    )


_GET_MORE: Final = GENERIC_FIELDS | {"batchSize", "collection", "getMore", "term"}


async def get_more(request: Request) -> Any:
    """Send a getMore to the shard whose cursor it is."""
    router, body = router_of(request), request.body
    cursor_id = body["getMore"]
    if type(cursor_id) is not Int64 or type(body.get("collection")) is not str:
        return NotImplemented
    owner = router.owners.owner(cursor_id)
    if owner is None and not _is_plain(body):
        return NotImplemented  # a shard says what is wrong
    if owner is None:
        if cursor_id in router.cursors.open:
            if router.cursors.open[cursor_id].await_data:
                from psdb_router.change_streams import opening

                return await opening.get_more(request)
            return await queries.get_more(request)
        raise MongoError(Code.CURSOR_NOT_FOUND, f"cursor id {cursor_id} not found")
    if router.fail_points.active:
        try:
            ns = f"{request.db}.{body.get('collection')}"
            router.fail_points.on_get_more(request.connection, ns)
        except MongoError as error:
            follows = router.owners.follows_shards(cursor_id)
            await router.close_cursor(cursor_id, body)
            if follows:
                raise with_stream_label(error) from error
            raise
    reply = await router.forward(request, owner)
    if router.owners.follows_shards(cursor_id):
        from psdb_router.change_streams import opening

        await opening.check_lone(router, cursor_id, body)
    if reply is not None:
        cursor = replies.read_cursor(reply[BODY_AT:])
        if cursor is None or not cursor[0]:
            # An error other than "in use" or a wrong namespace closes the cursor as well.
            if cursor is not None or _is_gone(reply):
                router.owners.forget(cursor_id)
        else:
            router.owners.remember(cursor_id, owner, request.generic.lsid)
    return reply


def _is_gone(reply: bytes) -> bool:
    return bson_codec.decode(reply[BODY_AT:]).get("code") == Code.CURSOR_NOT_FOUND


async def kill_cursors(request: Request) -> Any:
    """Send a killCursors to every shard that owns some of the cursors."""
    router, body = router_of(request), request.body
    cursors = body.get("cursors")
    if type(cursors) is not list or type(body["killCursors"]) is not str:
        return NotImplemented
    cursors = [cursor_id for cursor_id in cursors if cursor_id is not None]
    if any(type(cursor_id) is not Int64 for cursor_id in cursors):
        return NotImplemented
    by_owner: dict[int, tuple[Shard, list[Any]]] = {}
    not_found: list[Any] = []
    killed: list[Any] = []
    for cursor_id in cursors:
        owner = router.owners.owner(cursor_id)
        if owner is None:
            merged = await router.cursors.kill(int(cursor_id))
            (killed if merged else not_found).append(cursor_id)
            continue
        by_owner.setdefault(id(owner), (owner, []))[1].append(cursor_id)
        router.owners.forget(cursor_id)
    for owner, ids in by_owner.values():
        command = {"killCursors": request.target, "cursors": ids}
        reply = await owner.command(request.db, command)
        killed += reply["cursorsKilled"]
        not_found += reply["cursorsNotFound"]
    return {
        "cursorsKilled": killed,
        "cursorsNotFound": not_found,
        "cursorsAlive": [],
        "cursorsUnknown": [],
    }


async def aggregate(request: Request) -> Any:
    """Send a pipeline to its shard, or run it over several; one that writes creates databases."""
    router, body, db = router_of(request), request.body, request.db
    pipeline = body.get("pipeline")
    if type(pipeline) is not list or not pipeline or type(pipeline[-1]) is not dict:
        return NotImplemented
    if is_change_stream(pipeline):
        from psdb_router.change_streams.opening import open_stream

        return await open_stream(request)
    first = next(iter(pipeline[0]), "") if type(pipeline[0]) is dict else ""
    # None of these stages is in the Stable API: the shard's refusal will do for a strict client.
    local = first in _OF_THE_CLUSTER or (first in _SHARD_LOCAL and db in ("admin", "config"))
    if local and not body.get("apiStrict"):
        from psdb_router.commands.cluster_commands import aggregate_on_shards

        return await aggregate_on_shards(request)
    last = next(iter(pipeline[-1]), "")
    if last in ("$out", "$merge"):
        await router.routing.primary_target(db, create=True)
        for target, _name in foreign_names(pipeline[-1:], db):
            await router.routing.primary_target(target, create=True)
    from psdb_router.reads import aggregation

    name = body["aggregate"]
    found = await router.routing.find(db, name if type(name) is str else "")
    if isinstance(found, Target) and await aggregation.needs_router(router, db, pipeline, found):
        return await aggregation.aggregate(request, found)
    return NotImplemented


async def map_reduce(request: Request) -> Any:
    """Send it to its shard, or run it here when input or output are not there as a whole."""
    router, body, db = router_of(request), request.body, request.db
    name, out = body["mapReduce"], body.get("out")
    found = await router.routing.find(db, name if type(name) is str else "", create=True)
    target = out.get("db", db) if type(out) is dict else db
    into = next(iter(out.values()), None) if type(out) is dict else out
    spread = isinstance(found, ChunkMap)
    named = type(target) is str and target not in ("admin", "config", "local")
    if not isinstance(found, ChunkMap) and named:
        there = await router.routing.find(target, into if type(into) is str else "", create=True)
        spread = not at_home(there) or there.channel is not found.channel
    if not spread:
        return NotImplemented
    from psdb_router.reads import map_reduce as gathered

    return await gathered.map_reduce(request, found)


async def aggregate_sharded(request: Request, found: ChunkMap) -> Any:
    """Run a pipeline over a sharded collection."""
    if type(request.body.get("pipeline")) is not list:  # which a shard refuses
        return await router_of(request).forward_to(request, found.owners[0], found)
    from psdb_router.reads import aggregation

    return await aggregation.aggregate(request, found)


_OF_THE_CLUSTER: Final = frozenset({"$listClusterCatalog", "$querySettings"})
_SHARD_LOCAL: Final = frozenset(
    {"$currentOp", "$listLocalSessions", "$listSampledQueries", "$shardedDataDistribution"}
)


COMMANDS: Final = (
    Route(
        "aggregate",
        by=aggregate,
        sharded=aggregate_sharded,
        opens_cursor=True,
        read_concern=True,
        write_concern=True,
        api_v1=True,
        help="Run an aggregation pipeline.",
    ),
    Route(
        "bulkWrite",
        by=write_routes.bulk_write,
        opens_cursor=True,
        whole=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Insert, update and delete over several collections.",
    ),
    Route(
        "collMod",
        sharded=catalog_routes.on_all,
        write_concern=True,
        api_v1=True,
        defines=True,
        help="Change options of a collection.",
    ),
    Route(
        "collStats",
        by=catalog_routes.coll_stats,
        sharded=catalog_routes.coll_stats_sharded,
        help="Sizes of a collection.",
    ),
    Route(
        "convertToCapped",
        defines=True,
        sharded=catalog_routes.refuse,
        write_concern=True,
        help="Make a collection capped.",
    ),
    Route("count", sharded=queries.count, read_concern=True, api_v1=True, help="Count documents."),
    Route(
        "create",
        sharded=catalog_routes.on_one,
        creates=True,
        write_concern=True,
        api_v1=True,
        help="Create a collection or a view.",
    ),
    Route(
        "createIndexes",
        sharded=catalog_routes.create_indexes,
        creates=True,
        write_concern=True,
        api_v1=True,
        defines=True,
        help="Create indexes.",
    ),
    Route(
        "dataSize",
        by=catalog_routes.data_size,
        whole=True,
        help="Size of a collection's documents.",
    ),
    Route("dbStats", by=catalog_routes.db_stats, whole=True, help="Sizes of a database."),
    Route(
        "delete",
        by=write_routes.write,
        sharded=write_routes.write_sharded,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Delete documents.",
    ),
    Route(
        "deleteIndexes",
        sharded=catalog_routes.drop_indexes,
        write_concern=True,
        defines=True,
        help="The old name of dropIndexes.",
    ),
    Route(
        "distinct", sharded=queries.distinct, read_concern=True, help="Distinct values of a field."
    ),
    Route(
        "drop",
        by=catalog_routes.drop,
        sharded=catalog_routes.drop_sharded,
        drops=True,
        defines=True,
        write_concern=True,
        api_v1=True,
        help="Drop a collection.",
    ),
    Route(
        "dropDatabase",
        by=catalog_routes.drop_database,
        whole=True,
        write_concern=True,
        api_v1=True,
        help="Drop a database.",
    ),
    Route(
        "dropIndexes",
        sharded=catalog_routes.drop_indexes,
        write_concern=True,
        api_v1=True,
        defines=True,
        help="Drop indexes.",
    ),
    Route(
        "explain",
        by=catalog_routes.explain,
        whole=True,
        api_v1=True,
        help="Tell what a command would do.",
    ),
    Route("filemd5", help="Digest a GridFS file."),
    Route(
        "find",
        sharded=queries.find,
        opens_cursor=True,
        read_concern=True,
        api_v1=True,
        help="Find documents.",
    ),
    Route(
        "findAndModify",
        sharded=find_and_modify,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Update or remove one document and return it.",
    ),
    Route(
        "getMore", by=get_more, whole=True, api_v1=True, help="Return the next batch of a cursor."
    ),
    Route(
        "insert",
        by=write_routes.write,
        sharded=write_routes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Insert documents.",
    ),
    Route("killCursors", by=kill_cursors, whole=True, api_v1=True, help="Close cursors."),
    Route(
        "listCollections",
        opens_cursor=True,
        whole=True,
        api_v1=True,
        help="List a database's collections.",
    ),
    Route(
        "listIndexes",
        sharded=catalog_routes.on_one,
        opens_cursor=True,
        api_v1=True,
        help="List a collection's indexes.",
    ),
    Route(
        "mapReduce",
        by=map_reduce,
        creates=True,
        read_concern=True,
        write_concern=True,
        help="Run map and reduce functions in JavaScript.",
    ),
    Route("planCacheClear", sharded=catalog_routes.on_all, help="Forget plans."),
    Route("planCacheClearFilters", sharded=catalog_routes.on_all, help="Take index filters away."),
    Route("planCacheListFilters", sharded=catalog_routes.on_all, help="List index filters."),
    Route(
        "planCacheSetFilter",
        sharded=catalog_routes.on_all,
        help="Set the indexes that queries of a shape may use.",
    ),
    Route(
        "renameCollection",
        by=catalog_routes.rename_collection,
        whole=True,
        write_concern=True,
        help="Rename a collection.",
    ),
    Route(
        "setIndexCommitQuorum",
        sharded=catalog_routes.on_all,
        help="Change the quorum of an index build.",
    ),
    Route(
        "update",
        by=write_routes.write,
        sharded=write_routes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Update documents.",
    ),
    Route(
        "validate",
        sharded=catalog_routes.validate_sharded,
        help="Check that a collection's records and indexes agree.",
    ),
)
ROUTES: Final[dict[str, Route]] = {row.name: row for row in COMMANDS}
