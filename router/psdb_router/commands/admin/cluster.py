"""Cluster-wide listing and control commands: databases, shards and operations."""

from __future__ import annotations

from operator import itemgetter
from typing import Any

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.filters.restricted import compile_restricted
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.diagnostics import check_read_concern
from psdb_query.stages.model import collect, rechunk
from psdb_query.stages.table import row_of
from psdb_router.catalog.listing import cluster_catalog
from psdb_router.commands.admin.sharding import config_address, data_distribution
from psdb_router.foreign.database import ForeignDatabase
from psdb_router.passthrough import Passthrough
from psdb_router.reads.explain import router_only_explain
from psdb_router.server import Router
from psdb_server.auth.listings import may_list_database, own_rows
from psdb_server.auth.rules import AUTHENTICATED
from psdb_server.commands.operation_commands import (
    check_opid,
    filtered,
    operation_rows,
    stage_options,
)
from psdb_server.commands.session_commands import session_rows
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import listing
from psdb_server.dispatch.replies import document_elements
from psdb_server.sessions.cursors import batch_size_of


async def list_databases(request: Request[Router], omitted: str = "") -> Reply:
    """List the databases of all shards and of the config server."""
    router = request.node
    query = router.contexts.of(request)
    context = query.compiling(None, scripts=False)
    matcher, env = compile_restricted(request.args.get("filter", {}), context), query.env(context)
    rows: dict[str, Document] = {}
    name_only = bool(request.args.get("nameOnly"))
    command: Document = {"listDatabases": 1, "nameOnly": name_only}
    by_shard = dict(await router.routing.broadcast("admin", command))
    by_shard["config"] = (await router.routing.config.from_any_member("admin", command)).reply
    for shard in list(router.routing.engines):
        listed = await (await router.routing.shard(shard)).command("admin", command)
        databases = [
            row
            for row in listed["databases"]
            if router.routing.foreign_databases.get(row["name"]) == shard
        ]
        by_shard[shard] = {"databases": databases}
    for shard, reply in by_shard.items():
        for row in reply["databases"]:
            if row["name"] == "admin" and shard != "config":
                continue
            if row["name"] in ("local", omitted):
                continue
            if name_only:
                rows[row["name"]] = {"name": row["name"]}
                continue
            merged = rows.setdefault(
                row["name"],
                {"name": row["name"], "sizeOnDisk": Int64(0), "empty": True, "shards": {}},
            )
            merged["sizeOnDisk"] = Int64(merged["sizeOnDisk"] + row["sizeOnDisk"])
            merged["empty"] = merged["empty"] and row["empty"]
            merged["shards"][shard] = row["sizeOnDisk"]
    found = [
        row
        for name, row in sorted(rows.items())
        if matcher.matches(row, env) and may_list_database(request, name)
    ]
    if name_only:
        return {"databases": found}
    total = sum(row["sizeOnDisk"] for row in found)
    return {"databases": found, "totalSize": Int64(total), "totalSizeMb": Int64(total // 2**20)}


async def list_shards(request: Request[Router]) -> Reply:
    return {"shards": await request.node.routing.shard_rows()}


async def is_dbgrid(request: Request[Router]) -> Reply:
    return {"isdbgrid": 1, "hostname": request.node.host}


async def replica_set_status(_request: Request[Router]) -> Reply:
    """Reject `replSetGetStatus` with the error by which clients recognize a mongos."""
    message = "replSetGetStatus is not supported through mongos"
    return RawReply(
        document_elements({"info": "mongos", "ok": 0.0, "errmsg": message}), has_ok=True
    )


async def current_op(request: Request[Router]) -> Reply:
    """List the operations of the router and of every shard."""
    router = request.node
    rows = own_rows(
        request.op.grants,
        await _operations(router, stage_options(request.body)),
        all_users=not request.body.get("$ownOps"),
    )
    reply: Document = {"inprog": filtered(request, rows)}
    return reply


async def _operations(router: Router, options: Document) -> list[Document]:
    """Return the cluster's operations, or only the router's with `localOps`.

    A shard's operations have ids of the form `shard:opid`. They come first, because a client
    of mongos sees no others and expects the first match to have a plan.
    """
    local = bool(options.get("localOps"))
    own = operation_rows(router, options, forwarded=local)
    if local:
        return own + (await _idle_cursors(router, options) if options.get("idleCursors") else [])
    rows = []
    shard_options = {name: value for name, value in options.items() if name != "targetAllNodes"}
    command = _report({"$currentOp": shard_options})
    for name, reply in await router.routing.broadcast("admin", command):
        for row in reply["cursor"]["firstBatch"]:
            labeled: Document = {"shard": name, **row}
            if "opid" in row:
                labeled["opid"] = f"{name}:{row['opid']}"
            if "client" in row:
                labeled["client_s"] = labeled.pop("client")
            rows.append(labeled)
    if any(row.get("shard") == "config" for row in rows):  # the config server is also a shard
        return rows + own
    return rows + await _coordinators(router) + own


def _report(*stages: Document) -> Document:
    """Return the command with which a server reports on itself, in a single batch."""
    return {"aggregate": 1, "pipeline": [*stages], "cursor": {"batchSize": 100_000}}


async def _idle_cursors(router: Router, options: Document) -> list[Document]:
    """Describe this router's idle single-shard cursors, whose state only their shards have.

    A shard that does not answer promptly is omitted, because `localOps` must work in an outage.
    """
    stage = {"$currentOp": {"idleCursors": True, "truncateOps": bool(options.get("truncateOps"))}}
    rows = []
    for channel, ids in router.owners.by_shard().items():
        selected = {"$match": {"type": "idleCursor", "cursor.cursorId": {"$in": ids}}}
        command = _report(stage, selected, {"$unset": "planSummary"})
        if isinstance(channel, ForeignDatabase):
            continue
        if reply := await router.housekeeping.send(channel, "admin", command):
            rows += [row | {"host": router.host} for row in reply["cursor"]["firstBatch"]]
    return rows


async def _sessions(router: Router, options: Document) -> list[Document]:
    """Return the sessions that this router, a responsive shard or the config servers know."""
    command = _report({"$listLocalSessions": options})
    shards = await router.routing.shards()
    answers = [await router.housekeeping.send(shard, "admin", command) for _, shard in shards]
    answers.append(await router.routing.config.from_primary("admin", command))
    rows = [row for reply in answers if reply for row in reply["cursor"]["firstBatch"]]
    rows = sorted(rows + session_rows(router, options), key=itemgetter("lastUse"))
    return list({bson_codec.encode(row["_id"]): row for row in rows}.values())


async def _coordinators(router: Router) -> list[Document]:
    """Return the running DDL coordinators, which live on the config server."""
    config = router.routing.config
    if config.channel.lacks_primary():
        return []
    pipeline: list[Document] = [{"$currentOp": {}}, {"$match": {"currentPhase": {"$exists": True}}}]
    reply = await config.from_primary("admin", _report(*pipeline))
    return [
        {"shard": "config", **{name: value for name, value in row.items() if name != "opid"}}
        for row in reply["cursor"]["firstBatch"]
    ]


async def kill_op(request: Request[Router]) -> Reply:
    """Kill an operation by its `currentOp` id: `shard:opid`, or a number for the router's own."""
    op = request.body.get("op", MISSING)
    if type(op) is str:
        name, _, number = op.rpartition(":")
        for shard, channel in await request.node.routing.shards():
            if shard == name and number.isdigit():
                await channel.command("admin", {"killOp": 1, "op": int(number)})
                return {"shard": name, "shardid": int(number)}
        raise MongoError(
            Code.BAD_VALUE,
            f'The op argument to killOp must be of the format shardid:opid but found "{op}"',
        )
    request.node.operations.kill(check_opid(op))
    return {"info": "attempting to kill op"}


def reports_on_cluster(pipeline: list[Any], request: Request[Router]) -> bool:
    """Return whether a pipeline is one for `aggregate_on_shards`."""
    # These stages are not in the Stable API, so for a strict client a shard reports the error.
    if not pipeline or request.body.get("apiStrict"):
        return False
    first = row_of(pipeline[0])
    return first.of_cluster or (first.of_servers and request.db in ("admin", "config"))


async def aggregate_on_shards(request: Request[Router]) -> Reply:
    """Run a pipeline whose first stage reports on the cluster rather than on a collection."""
    router, db, pipeline = request.node, request.db, request.body["pipeline"]
    name = next(iter(pipeline[0]))
    target = request.body["aggregate"]
    if name == "$shardedDataDistribution" and db != "admin":
        raise MongoError(
            6789102, "The $shardedDataDistribution stage must be run on the admin database"
        )
    context, env = router.contexts.of(request).open(request.body.get("collation"))
    source: Any = compile_pipeline(
        pipeline[:1], context, database=db, collection=target if type(target) is str else None
    ).stages[0]
    options = source.spec
    check_read_concern(pipeline, request.generic.read_concern.get("level"))
    rest: Any = compile_pipeline(pipeline[1:], context, database=db, collection="operations")
    is_local = name == "$listLocalSessions" or (name == "$currentOp" and options.get("localOps"))
    if is_local and rest.writes is not None and config_address(router):  # mongod does allow it
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"{name} must run on the router, and {rest.writes.name} on a shard",
        )
    if request.body.get("explain"):
        stages = [stage.explained() for stage in (source, *rest.stages)]
        return router_only_explain(stages, router.host, {"aggregate": target, "pipeline": pipeline})
    if name == "$shardedDataDistribution":
        rows = await data_distribution(router)
    elif name == "$listClusterCatalog":
        rows = await cluster_catalog(router.routing, db, options)
    elif name == "$querySettings":
        command = {"aggregate": 1, "pipeline": [pipeline[0]], "cursor": {"batchSize": 10_000}}
        answer = await router.routing.config.from_any_member("admin", command)
        rows = answer.reply["cursor"]["firstBatch"]
    elif name == "$listSampledQueries":
        ns = options.get("namespace")
        rows = await router.sampler.saved({} if ns is None else {"ns": ns})
    elif name == "$currentOp":
        rows = await _operations(router, options)
    elif name == "$listSessions":
        rows = await _sessions(router, options)
    else:  # $listLocalSessions
        rows = session_rows(router, options)
    if name in ("$currentOp", "$listLocalSessions", "$listSessions"):
        all_users = options.get("allUsers") or options.get("users")
        rows = own_rows(request.op.grants, rows, all_users=all_users)
    run = router.pipeline_ports(Passthrough.of(request)).start(rest, env)
    result = await collect(rest.run(rechunk(rows), run)) or []
    raws = [bson_codec.encode(row) for row in result]
    ns = f"{db}.{target if type(target) is str else '$cmd.aggregate'}"
    size = batch_size_of(request.body.get("cursor", {}), default=len(raws) + 1)
    return RawReply(await listing(request, ns, raws, size))


COMMANDS = (
    bind("currentOp", current_op),
    bind("isdbgrid", is_dbgrid),
    bind("killOp", kill_op),
    bind("listDatabases", list_databases),
    bind("listShards", list_shards),
    # It only identifies a router, to any user and whatever the arguments.
    replace(
        bind("replSetGetStatus", replica_set_status), rule=AUTHENTICATED, fields=(), strict=False
    ),
)
