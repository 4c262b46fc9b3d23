"""Commands on collections and databases: create, drop, rename, collMod, list."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from itertools import starmap
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name, check_new_namespace
from psdb_base.limits import NAMESPACE_BYTES_MAX
from psdb_query.filters.restricted import compile_restricted
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.namespaces import foreign_names
from psdb_server.arguments.namespaces import OUT_PREFIX, check_new_collection_name
from psdb_server.auth.listings import may_list_database
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import listing
from psdb_server.sessions.cursors import batch_size_of
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.catalog.collections import PROFILE, VIEW_DEPTH_MAX, VIEWS, dropped
from psdb_shardsvr.catalog.derived_collections import system_views
from psdb_shardsvr.commands.ddl import in_transactions
from psdb_shardsvr.commands.ddl.collection_options import (
    COLL_MOD_FIELDS,
    changed_options,
    check_change,
    check_validator,
    checked_options,
    notes,
    same_options,
)
from psdb_shardsvr.commands.ddl.copies import rename_by_copy
from psdb_shardsvr.commands.ddl.index_options import modify_index
from psdb_shardsvr.commands.ddl.replaced import repeated_if_replaced
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.out import still_defined_as
from psdb_store.catalog_changes import Precondition
from psdb_store.errors import CollectionReplacedError
from psdb_store.records.collection import Collection
from psdb_store.statistics import storage_size

REPLAYED_VIEW: Final = object()
"""Marks a view from an oplog. It may conflict with newer views until a later entry changes it."""


async def create(request: Request[Member]) -> Reply:
    """Create a collection, a view or a time-series collection."""
    member, name = request.node, name_of(request)
    if name == VIEWS and request.op.snapshot is None and not checked_options(request):
        return {}  # it appears with the first view, before which restore tools create it
    check_new_collection_name(request.db, name)
    options = checked_options(request)
    if request.op.snapshot is not None:
        return in_transactions.create(request, options)
    if "viewOn" in options:
        options.setdefault("pipeline", [])
    while True:
        existing = member.collections.latest(request.op, request.db, name)
        if existing is not None:
            if same_options(existing.options, options):
                return notes(request.args)
            raise MongoError(Code.NAMESPACE_EXISTS, f"Collection {existing.ns} already exists.")
        check = _check_view(request, options)
        member.catalog.check_database_case(request.db)
        if name != PROFILE:
            request.op.check_write_block(request.db)
        uuid = None if request.message.replayed is REPLAYED_VIEW else request.message.replayed
        try:
            await member.collections.create(request.op, request.db, name, options, uuid, check)
        except MongoError as error:
            if error.code != Code.NAMESPACE_EXISTS:
                raise
        else:
            return notes(request.args)


def _check_view(request: Request[Member], options: Document) -> Precondition:
    """Validate the options if they define a view, and return the check against the other views."""
    if "viewOn" not in options:
        return None
    if not options["viewOn"]:
        raise MongoError(Code.BAD_VALUE, "'viewOn' cannot be empty")
    check_new_namespace(request.db, options["viewOn"])
    pipeline = options.setdefault("pipeline", [])
    member = request.node
    compile_pipeline(
        pipeline,
        member.contexts.without_client(None, scripts=True),
        database=request.db,
        collection=options["viewOn"],
        place="view",
    )
    if request.message.replayed is REPLAYED_VIEW:
        return None
    return partial(_check_view_graph, request, options)


def _check_view_graph(request: Request[Member], options: Document) -> None:
    """Reject cycles, excessive depth and conflicting collations."""
    own = request.db, name_of(request)
    readers = _readers(request)
    _check_reads(request, options, 1 + _levels_above(own, readers))
    if request.node.engine.collection(*own) is None:  # views can outlive their source
        for other in readers[own]:
            _check_collation(request, options, other)


def _readers(request: Request[Member]) -> dict[tuple[str, str], list[Collection]]:
    """Return the views of the request's database, by each namespace that they read directly."""
    readers = defaultdict(list)
    for view in request.node.storage.collections(request.db):
        for source in _names_read(view.options, request.db) if view.is_view else ():
            readers[source].append(view)
    return readers


def _levels_above(name: tuple[str, str], readers: dict[tuple[str, str], list[Collection]]) -> int:
    """Return the length of the longest chain of views that ends by reading a namespace."""
    level = {name}
    for depth in range(VIEW_DEPTH_MAX):
        level = {(view.db, view.name) for source in level for view in readers[source]}
        level.discard(name)  # an earlier version may have stored a cycle, which `collMod` can end
        if not level:
            return depth
    return VIEW_DEPTH_MAX


def _names_read(options: Document, db: str) -> list[tuple[str, str]]:
    return [(db, options["viewOn"]), *foreign_names(options.get("pipeline", []), db)]


def _check_collation(request: Request[Member], options: Document, other: Collection) -> None:
    # MongoDB implements a time-series collection as a view.
    is_view = other.is_view or other.is_timeseries
    if is_view and _collation(other.options) != _collation(options):
        raise MongoError(
            Code.OPTION_NOT_SUPPORTED_ON_VIEW,
            f"View {request.db}.{name_of(request)} has conflicting collation with view {other.ns}",
        )


def _check_reads(request: Request[Member], options: Document, depth: int) -> None:
    """Check the existing collections and views that a view reads, directly or indirectly.

    Raises GraphContainsCycle (5) if it reads itself, and ViewDepthLimitExceeded (165).
    """
    if depth > VIEW_DEPTH_MAX:
        raise MongoError(
            Code.VIEW_DEPTH_LIMIT_EXCEEDED,
            f"View depth limit exceeded; maximum depth is {VIEW_DEPTH_MAX}",
        )
    engine, own = request.node.engine, (request.db, name_of(request))
    read = _names_read(options, request.db)
    sources = list(filter(None, starmap(engine.collection, dict.fromkeys(read))))
    for source in sources:
        _check_collation(request, options, source)
    if own in read:
        raise MongoError(
            Code.GRAPH_CONTAINS_CYCLE, f"View cycle detected: {request.db}.{request.target}"
        )
    for source in sources:
        if source.is_view and source.db == request.db:
            _check_reads(request, source.options, depth + 1)


def _collation(options: Document) -> Document | None:
    found: Document | None = options.get("collation")
    return None if found is None or found.get("locale") == "simple" else found


@repeated_if_replaced
async def drop(request: Request[Member]) -> Reply:
    """Drop a collection or view. A missing one is not an error."""
    member = request.node
    collection = find_collection(request)
    if collection is None:
        return await _drop_views(request) if request.target == VIEWS else {}
    if collection.name == PROFILE and member.profiler.level(request.db).level:
        raise MongoError(
            Code.ILLEGAL_OPERATION, "turn off profiling before dropping system.profile collection"
        )
    request.op.check_write_block(request.db)
    reply: Document = {"ns": collection.ns}
    if not collection.is_view:
        reply["nIndexesWas"] = len(collection.indexes) - int(collection.is_clustered)
    try:
        await member.catalog.change(member.engine.drop_collection(collection), request.op)
    except MongoError as error:
        if error.code == Code.NAMESPACE_NOT_FOUND and type(error) is not CollectionReplacedError:
            return {}  # it was dropped or renamed concurrently
        raise
    await member.cursors.fail(collection.ns, dropped(collection))
    return reply


async def _drop_views(request: Request[Member]) -> Reply:
    """Drop `system.views`, and with it all views of the database."""
    member, ns = request.node, f"{request.db}.{VIEWS}"
    found = member.storage.collections(request.db)
    if any(collection.is_timeseries for collection in found):
        raise MongoError(
            Code.COMMAND_FAILED,
            f"cannot drop collection {ns} when time-series collections are present",
        )
    views = [collection for collection in found if collection.is_view]
    for view in views:
        if not view.dropped:
            request.op.check_write_block(request.db)
            await member.catalog.change(member.engine.drop_collection(view), request.op)
    return {"nIndexesWas": 1, "ns": ns} if views else {}


async def drop_database(request: Request[Member]) -> Reply:
    """Drop a database with all its collections."""
    if request.target != 1:
        raise MongoError(5255100, "Have to pass 1 as 'drop' parameter")
    if request.db == "config" and request.node.is_config_server:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Cannot drop 'config' database if mongod started with --configsvr",
        )
    is_members_local = request.db == "local" and request.node.replica_set is not None
    if request.db in ("admin", "config") or (is_members_local and request.node.identity.is_shard):
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"Dropping the '{request.db}' database is prohibited."
        )
    member = request.node
    if request.db in member.engine.databases() or request.db in member.engine.catalog.emptied:
        collections = member.collections.of_database(request.op, request.db)
        await member.catalog.change(member.engine.drop_database(request.db), request.op)
        for collection in collections:
            await member.cursors.fail(collection.ns, dropped(collection))
        member.profiler.forget(request.db)
    return {}


def _split(ns: str, which: str) -> tuple[str, str]:
    """Split a `renameCollection` namespace, rejecting invalid and system namespaces."""
    db, dot, name = ns.partition(".")
    if name.startswith("system."):
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"renaming system collections, or to one, is not allowed: {ns}"
        )
    if not dot or not db or not name or "\0" in ns or name.startswith("."):
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid {which} namespace: {ns}")
    if "$" in ns:
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"error with {which} namespace: Invalid namespace: {ns}"
        )
    if len(ns.encode("utf-8", "surrogatepass")) > NAMESPACE_BYTES_MAX:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"error with {which} namespace: Fully qualified namespace is too long. "
            f"Namespace: {ns[:300]} Max: {NAMESPACE_BYTES_MAX}",
        )
    return db, name


@repeated_if_replaced
async def rename_collection(request: Request[Member]) -> Reply:
    """Rename a collection, possibly into another database."""
    member = request.node
    source_db, source_name = _split(request.target, "source")
    to_db, to_name = _split(request.args["to"], "target")
    check_new_collection_name(to_db, to_name)
    namespaces = request.target, request.args["to"]
    is_output = request.name == "_shardsvrRenameIfUnchanged"  # a router's `$out` sends no version
    async with member.acquisitions.untracked(request, *namespaces, on_primary_shard=is_output):
        return await _rename(request, source_db, source_name, to_db, to_name)


async def _rename(
    request: Request[Member], source_db: str, source_name: str, to_db: str, to_name: str
) -> Reply:
    member = request.node
    if member.collections.latest(request.op, source_db, source_name) is None:
        check_database_name(source_db)  # only if missing: existing names are always accepted
    request.node.collections.check_uuid(
        request.op, source_db, source_name, request.args.get("collectionUUID")
    )
    drop_target = request.args.get("dropTarget", False)
    target_uuid = None
    if type(drop_target) is not bool:
        target_uuid, drop_target = drop_target, True
    member.collections.check_uuid(request.op, to_db, to_name, target_uuid)
    collection = member.collections.latest(request.op, source_db, source_name)
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Source collection {source_db}.{source_name} does not exist"
        )
    if collection.is_view:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"cannot rename view: {collection.ns}")
    by_out = collection.name.startswith(OUT_PREFIX)
    if collection.is_timeseries and not by_out:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"cannot rename view: {collection.ns}")
    if (source_db, source_name) == (to_db, to_name):
        raise MongoError(Code.ILLEGAL_OPERATION, "Can't rename a collection to itself")
    target = member.collections.latest(request.op, to_db, to_name)
    is_blocked = target is not None and (
        target.is_view or (target.is_timeseries and not by_out) or not drop_target
    )
    if is_blocked:
        raise MongoError(Code.NAMESPACE_EXISTS, "target namespace exists")
    member.catalog.check_database_case(to_db)

    def check(current: Collection | None) -> None:
        """The target may have been replaced while the rename waited."""
        member.collections.check_uuid(request.op, to_db, to_name, target_uuid)
        if "targetDefinition" in request.args:
            still_defined_as(request.args["targetDefinition"], request.args["to"])(current)

    if to_db == source_db:
        change = member.engine.rename_collection(
            collection, to_db, to_name, drop_target, check=check
        )
        await member.catalog.change(change, request.op)
    else:
        await rename_by_copy(request, collection, to_db, to_name, drop_target, check)
    source, uuid = f"{source_db}.{source_name}", collection.uuid.as_uuid()
    await member.cursors.fail(
        source,
        MongoError(
            Code.QUERY_PLAN_KILLED,
            f"collection renamed from '{source}' to '{request.args['to']}'. UUID {uuid}",
        ),
    )
    if target is not None:
        await member.cursors.fail(target.ns, dropped(target))
    return {}


@repeated_if_replaced
async def coll_mod(request: Request[Member]) -> Reply:
    """Change a collection's options, a view's definition or an index's options."""
    args, member = request.args, request.node
    if (request.db, request.target) == ("local", "oplog.rs") and (
        "cappedSize" in args or "cappedMax" in args
    ):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Cannot resize the oplog using this command. Use the 'replSetResizeOplog' command "
            "instead.",
        )
    collection = find_collection(request)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, "ns does not exist")
    check_change(request, collection)
    check_validator(request)
    if args.get("dryRun") and not args.get("index", {}).get("unique"):
        raise MongoError(Code.INVALID_OPTIONS, "dry run mode requires an valid index modification.")
    reply: Document = {}
    if "index" in args:
        reply |= await modify_index(request, collection, args["index"])
        if args.get("dryRun"):
            return reply
    requested: Document = {name: args[name] for name in COLL_MOD_FIELDS if name in args}
    if "index" in args and not requested:
        return reply
    while True:
        options = changed_options(request, collection)
        check = _check_view(request, options)
        changed = member.engine.set_options(collection, options, requested, check=check)
        if await member.catalog.change(changed, request.op):
            return reply


_OPTION_ORDER: Final = (
    *("capped", "size", "max", "autoIndexId", "changeStreamPreAndPostImages", "storageEngine"),
    *("indexOptionDefaults", "validator", "validationLevel", "validationAction", "collation"),
    *("clusteredIndex", "expireAfterSeconds", "timeseries"),
)
_VIEW_OPTION_ORDER: Final = ("viewOn", "pipeline", "collation")


def describe_collection(collection: Collection, *, name_only: bool) -> Document:
    """Return a collection's entry for `listCollections`."""
    kind = "timeseries" if collection.is_timeseries else "collection"
    row: Document = {"name": collection.name, "type": "view" if collection.is_view else kind}
    if name_only:
        return row
    options = {key: value for key, value in collection.options.items() if key != "uuid"}
    names = _VIEW_OPTION_ORDER if collection.is_view else _OPTION_ORDER
    row["options"] = {name: options[name] for name in names if name in options} | options
    row["info"] = {"readOnly": collection.is_view}
    if not collection.is_view and not collection.is_timeseries:
        row["info"]["uuid"] = collection.uuid
        id_index = collection.indexes.get("_id_")
        if id_index is not None and not collection.is_clustered:
            row["idIndex"] = id_index.spec
    return row


async def list_collections(request: Request[Member]) -> Reply:
    """List a database's collections, filtered."""
    args, member = request.args, request.node
    is_chosen = _listing_filter(request)
    found = member.collections.of_database(request.op, request.db)
    name_only = bool(args.get("nameOnly"))
    wanted = args.get("filter", {}).get("name")
    if type(wanted) is str and not wanted.startswith("system."):  # drivers ask for one collection
        found = [collection for collection in found if collection.name == wanted]
    rows = [
        describe_collection(collection, name_only=name_only)
        for collection in sorted(found, key=lambda c: c.name)
    ]
    rows += [timeseries.describe(collection) for collection in found if collection.is_timeseries]
    if (views := system_views(request.db, found)) is not None:
        rows.append(describe_collection(views, name_only=name_only))
    if name_only:
        rows = [{"name": row["name"], "type": row["type"]} for row in rows]
    rows = list(filter(is_chosen, rows))
    return await cursor_reply(request, f"{request.db}.$cmd.listCollections", rows)


def _listing_filter(request: Request[Member]) -> Callable[[Document], bool]:
    """Compile the `filter` of `listCollections` or `listDatabases`."""
    spec, query = request.args.get("filter", {}), request.node.contexts.of(request)
    if spec == {}:
        return lambda _row: True
    context = query.compiling(None, scripts=False)
    chosen, env = compile_restricted(spec, context), query.env(context)
    env.pop("CLUSTER_TIME", None)  # as in MongoDB
    return lambda row: chosen.matches(row, env)


async def cursor_reply(request: Request[Member], ns: str, rows: list[Document]) -> RawReply:
    """Reply with a cursor over a precomputed list of documents."""
    size = batch_size_of(request.args.get("cursor", {}))
    raws = [bson_codec.encode(row) for row in rows]
    return RawReply(await listing(request, ns, raws, size))


async def list_databases(request: Request[Member]) -> Reply:
    """List databases with sizes."""
    args, member = request.args, request.node
    is_chosen = _listing_filter(request)
    rows: list[Document] = []
    names = set(member.engine.databases())
    if member.replica_set is not None:
        # MongoDB creates both with the replica set; here their collections appear on first use.
        names |= {"config", "local"}
    for name in sorted(names):
        row: Document = {"name": name}
        if not args.get("nameOnly"):
            collections = member.collections.of_database(request.op, name)
            size = sum(storage_size(collection) for collection in collections)
            empty = name != "local" and not any(collection.count for collection in collections)
            row |= {"sizeOnDisk": Int64(size), "empty": empty}
        if is_chosen(row) and may_list_database(request, name):
            rows.append(row)
    if args.get("nameOnly"):
        return {"databases": rows}
    total = sum(row["sizeOnDisk"] for row in rows)
    return {"databases": rows, "totalSize": Int64(total), "totalSizeMb": Int64(total // 2**20)}


COMMANDS = (
    bind("_shardsvrRenameIfUnchanged", rename_collection),
    bind("collMod", coll_mod),
    bind("create", create),
    bind("drop", drop),
    bind("dropDatabase", drop_database),
    bind("listCollections", list_collections),
    bind("listDatabases", list_databases),
    bind("renameCollection", rename_collection),
)
