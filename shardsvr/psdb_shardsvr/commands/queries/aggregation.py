"""Compilation of an aggregation pipeline over a local collection or view."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.available_metadata import check_metadata
from psdb_query.context import Collation
from psdb_query.stages.diagnostics import check_read_concern
from psdb_query.stages.encoding import encode_batches
from psdb_query.stages.fragments import accepts_fragments, fragments_of
from psdb_query.stages.namespaces import foreign_names, stage_uses
from psdb_query.stages.ports import Batch
from psdb_query.stages.table import STAGES, row_of
from psdb_query.stages.transactions import check_in_transaction
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_server.query_contexts import parse_collation
from psdb_server.sessions.cursors import BatchSource
from psdb_shardsvr.catalog.collections import check_no_text, view_collation_error
from psdb_shardsvr.commands.queries.pipeline_ports import ports_for
from psdb_shardsvr.member import Member
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads.read import read_of
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_store.records.collection import Collection


class PipelineSource(BatchSource):
    """A cursor source over a running pipeline, whose work is charged to the fetching operation."""

    @pausable
    def __init__(self, aggregation: Aggregation) -> None:
        oversized = fragments_of if aggregation.may_fragment else None
        super().__init__(
            encode_batches(aggregation.ports, aggregation.run(encodes=True), oversized)
        )
        self._ports = aggregation.ports

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` documents."""
        op.grants = self._ports.op.grants  # Stages open collections as they run.
        self._ports.op = op
        return await super().fetch(op, count)


class Aggregation:
    """A pipeline with its source, compiled and ready to run.

    Args:
        request: The command, for its database, options and operation.
        name: The collection or view; None for `{aggregate: 1}`.
        spec: The pipeline as given.
        args: Options: collation, hint, allowDiskUse.

    """

    @pausable
    def __init__(
        self, request: Request[Member], name: str | None, spec: list[Any], args: Document
    ) -> None:
        member = request.node
        collection = (
            member.collections.get(request.op, request.db, name) if name is not None else None
        )
        collation = args.get("collation") or None
        given, compiled_name = spec, name
        if collection is not None and collection.is_view and not _reads_statistics(spec):
            of_view = collection
            name, prefix, view_collation = member.collections.resolve_view(request.op, of_view)
            if collation is not None and not same_collation(
                parse_collation(collation), parse_collation(view_collation)
            ):
                raise view_collation_error(of_view)
            collation = view_collation
            _check_local(request, of_view, name, prefix, view_collation)
            _check_joined(request, spec)
            if prefix and spec and row_of(spec[0]).searches:
                raise MongoError(
                    Code.NOT_IMPLEMENTED,
                    f"PSDB cannot search the view {of_view.ns}, which has stages",
                )
            if not _reads_by_name(spec):
                spec, compiled_name = [*prefix, *spec], name
            collection = member.collections.get(request.op, request.db, name)
        else:
            _check_joined(request, spec)
            if collation is None and collection is not None:
                collation = collection.options.get("collation")
        if collection is not None and collection.is_timeseries and _reads_by_name(given):
            raise MongoError(
                10557301, "$rankFusion and $scoreFusion are unsupported on timeseries collections"
            )
        if not member.search_indexes.is_enabled and _needs_search(spec, request.db):
            member.search_indexes.check_enabled()
        self.collection = collection
        self.args = args
        self.may_fragment = accepts_fragments(request.body)
        context, self.env = member.contexts.of(request).open(collation)
        # The router has already validated the pipeline that this is a part of.
        place = "internal" if args.get("fromRouter") else "top"
        compiler = compiler_for(member.optimizations, collection, context)
        self.pipeline = compiler.pipeline(spec, request.db, compiled_name, place)
        if request.generic.autocommit is not None:
            check_in_transaction(spec)
        check_read_concern(spec, request.generic.read_concern.get("level"))
        if not args.get("fromRouter"):
            check_metadata(self.pipeline)
            if self.pipeline.foreign:
                _check_joined_views(request, given, context.collation)
        if collection is None and (match := self.pipeline.match) is not None:
            check_no_text(match.filter, f"{request.db}.{name}")
        scope = member.acquisitions.scope(request, name) if name is not None else None
        self.ports = ports_for(
            request, scope, validates=not args.get("bypassDocumentValidation", False)
        )

    @pausable
    def plan(self) -> ReadPlan | None:
        read = read_of(self.pipeline, self.env, self.args.get("hint"))
        return self.ports.plan(self.collection, read, is_nested=False)

    @pausable
    def run(self, *, encodes: bool = False) -> AsyncIterator[Batch]:
        """Plan and start the pipeline; see `run_stages`."""
        default = self.ports.runner.parameters["allowDiskUseByDefault"]
        run = self.ports.start(self.env, allow_disk_use=self.args.get("allowDiskUse", default))
        plan, op = self.plan(), self.ports.op
        if op.profiled and (plan or self.pipeline.source_stage):
            if any(stage.name == "$sort" for stage in (plan or self.pipeline).stages):
                op.profile_fields = {"hasSortStage": True}
        return self.ports.run(self.collection, self.pipeline, plan, run, encodes=encodes)


def _check_local(
    request: Request[Member], view: Collection, name: str, pipeline: list[Any], collation: Any
) -> None:
    """Return the view's definition to the router, as an error, if it reads sharded data."""
    if not request.routed:
        return
    if not _reads_sharded(request.node, view):
        return
    resolved: Document = {"ns": f"{request.db}.{name}", "pipeline": pipeline}
    if collation is not None:
        resolved["collation"] = collation
    raise MongoError(
        Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD,
        f"Command on view must be executed by a router: {view.ns}",
        extra={"resolvedView": resolved},
    )


def _check_joined_views(
    request: Request[Member], spec: list[Any], collation: Collation | None
) -> None:
    """Raise OptionNotSupportedOnView (167) for a joined view or time series of another collation.

    Only the client's stages are checked, so that views from earlier versions keep working.
    """
    for db, name in foreign_names(spec, request.db):
        found = request.node.engine.collection(db, name)
        if found is None or not (found.is_timeseries or found.is_view):
            continue
        request.node.catalog.resolve_view(db, found)  # rejects too long a chain before any work
        own = parse_collation(found.options.get("collation"))
        if not same_collation(own, collation):
            raise view_collation_error(found)


def _reads_by_name(spec: list[Any]) -> bool:
    """Return whether the first stage opens the collection or view itself, as `$rankFusion` does."""
    return bool(spec) and (row := row_of(spec[0])).first_only and row.foreign


def _check_joined(request: Request[Member], spec: list[Any]) -> None:
    """Raise an error for the router if the pipeline joins a view over sharded collections."""
    if not request.routed:
        return
    member = request.node
    for db, name in foreign_names(spec, request.db):
        member.collections.check_granted(request.op, db, name, Access.METADATA)
        collection = member.catalog.readable(db, name)
        if collection is not None and _reads_sharded(member, collection):
            raise MongoError(
                Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD,
                f"Command on view must be executed by a router: {db}.{name}",
                extra={"joinedView": f"{db}.{name}"},
            )


def _needs_search(spec: list[Any], db: str) -> bool:
    """Return whether a pipeline or one of its sub-pipelines reads or lists search indexes."""
    sources = (use.stage for use in stage_uses(spec, db, "") if use.stage is not None)
    return any(STAGES[name].module == "search" for name in sources)


def _reads_statistics(spec: list[Any]) -> bool:
    """Return whether a pipeline reads a view's own metadata rather than its documents."""
    return (
        bool(spec)
        and type(spec[0]) is dict
        and ("$collStats" in spec[0] or "$listSearchIndexes" in spec[0])
    )


def _reads_sharded(member: Member, view: Collection) -> bool:
    """Return whether a collection is a view that reads a tracked one."""
    return any(map(member.sharding.ownership, member.catalog.view_sources(view.ns)))
