"""The `aggregate` command."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_query.stages.output import check_output_read_concern
from psdb_query.stages.transactions import check_in_transaction
from psdb_server.arguments.fields import is_number
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.sessions.cursors import batch_size_of
from psdb_shardsvr.catalog.query_settings import apply_query_settings
from psdb_shardsvr.commands.queries.aggregation import Aggregation, PipelineSource
from psdb_shardsvr.commands.queries.change_stream import open_stream
from psdb_shardsvr.commands.queries.explain import explain_aggregate
from psdb_shardsvr.commands.queries.find import first_batch
from psdb_shardsvr.commands.queries.sources import prepared_source
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.reads.prepared_reads import prepare_stages, stage_of
from psdb_shardsvr.reads.prepared_stages import SUPPORTED_STAGES
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.transactions.snapshot_reads import first_reply


@pausable
async def aggregate(request: Request[Member]) -> Reply:
    """Run a pipeline."""
    args = request.args
    size = batch_size_of(args.get("cursor", {}))
    if args.get("explain"):
        apply_query_settings(request.node.settings, request, explain=True)
        return await explain_aggregate(request, args, "queryPlanner")
    name = _collection_name(request)
    if "cursor" not in args:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The 'cursor' option is required, except for aggregate with the explain argument",
        )
    request.op.ns = f"{request.db}.{name if name is not None else '$cmd.aggregate'}"
    if is_change_stream(args["pipeline"]):
        if request.generic.autocommit is not None:
            check_in_transaction(args["pipeline"])
        return await open_stream(request, name, size)
    if name is not None and (whole := _prepared(request, name)) is not None:
        return first_reply(request.op, 0, whole)
    apply_query_settings(request.node.settings, request)
    _check_local(request)
    aggregation = Aggregation(request, name, args["pipeline"], args)
    source = PipelineSource(aggregation)
    writing = aggregation.pipeline.writes
    if writing is None:
        return await first_batch(request, source, size)
    check_output_read_concern(request.generic.read_concern.get("level"), writing.name)
    # A pipeline with an output stage runs even if the batch size is 0.
    run = partial(first_batch, request, source, size or 1)
    return await _write(request, run, replaces=writing.name == "$out")


_PREPARED_OPTIONS: Final = frozenset(
    ("aggregate", "allowDiskUse", "cursor", "fromRouter", "hint", "pipeline", ORIGINAL_SHAPE_HASH)
)
_PREPARED_STAGES_MAX: Final = 16


def _prepared(request: Request[Member], name: str) -> list[bytes] | None:
    """Return the whole result if the pipeline amounts to a lookup, or None."""
    args, member = request.args, request.node
    if not (
        0 < len(args["pipeline"]) <= _PREPARED_STAGES_MAX and _PREPARED_OPTIONS.issuperset(args)
    ):
        return None
    (first, spec), rest = stage_of(args["pipeline"][0]), args["pipeline"][1:]
    if first != "$match" or not SUPPORTED_STAGES.issuperset([stage_of(each)[0] for each in rest]):
        return None
    source = prepared_source(request, member.collections.get(request.op, request.db, name))
    if source is None:
        return None
    encoded = bson_codec.encode({"": rest})
    read = prepare_stages(member.contexts, source.state.collection, rest, encoded, args)
    return None if read is None else read.run(source, spec)


_LOCAL_STAGES: Final = ("$currentOp", "$listLocalSessions", "$planCacheStats")
"""Stages that report server state, and so support only the read concern `local`."""


def _check_local(request: Request[Member]) -> None:
    level = request.generic.read_concern.get("level", "local")
    if level == "local":
        return
    for stage in request.args["pipeline"]:
        name = next(iter(stage), "") if type(stage) is dict else ""
        if name in _LOCAL_STAGES:
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"Aggregation stage {name} cannot run with a readConcern other than 'local'. "
                f"Current readConcern: {level}",
            )


async def _write(
    request: Request[Member], run: Callable[[], Coroutine[Any, Any, Reply]], *, replaces: bool
) -> Reply:
    """Run a pipeline with an output stage, forwarding it to the primary if necessary."""
    member = request.node
    replica_set = member.replica_set
    if replica_set is not None and not replica_set.is_primary:
        return await replicated_writes.forward_to_primary(replica_set, request)
    return await member.write_layers.write_through(request, run, replaces=replaces)


def _collection_name(request: Request[Member]) -> str | None:
    target = request.target
    if type(target) is str:
        return name_of(request)
    if is_number(target) and float(str(target)) == 1:
        return None
    if is_number(target):
        raise MongoError(
            Code.BAD_VALUE,
            "Invalid command format: the 'aggregate' field must specify a collection name or 1",
        )
    return name_of(request)


COMMANDS = (bind("aggregate", aggregate),)
