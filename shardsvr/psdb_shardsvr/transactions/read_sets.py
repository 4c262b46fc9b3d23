"""A request's read set: the documents that could affect its result, as far as its text shows.

The read set decides which prepared transactions the request waits for. It may be too large, but
never too small. A joined collection is in it whole, because the keys of the join are not known yet.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Any, Final, NamedTuple

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.filters import Filter, compile_filter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_query.stages.namespaces import foreign_names
from psdb_server.arguments.writes import bulk_write_of
from psdb_server.auth.grants import Access
from psdb_server.auth.targets import targets_of
from psdb_server.declarations.model import Kind
from psdb_server.dispatch.command import Request

_SIMPLE: Final = {"locale": "simple"}


class Selection(NamedTuple):
    """A part of a read set.

    Attributes:
        ns: A collection, or a database.
        matching: The filter of the documents and its environment, or None for all of them.
        has_documents: If false, only the existence of the collections matters.
    """

    ns: str
    matching: tuple[Filter, Env] | None = None
    has_documents: bool = True


@pausable
def read_set(request: Request[Any], written: Container[str]) -> Iterator[Selection]:
    """Yield a request's read set. Filters are compiled only for the `written` namespaces."""
    command, args, name = request.command, request.args, request.target
    if command.uses_cursor:  # the command that opened the cursor has waited
        return
    if command.kind is Kind.WRITE:
        yield from _of_write(request, written)
    elif command.is_query and type(name) is Binary:  # the UUID of its collection
        yield Selection(request.db)
    elif command.is_query and type(stages := args.get("pipeline")) is list:
        if not is_change_stream(stages):  # which holds back its events itself
            read = stages[:-1] if command.stores_result(request.body) else stages
            yield from _of_pipeline(request, written, name if type(name) is str else "", read)
    elif type(name) is str and (command.read_concern or command.kind is Kind.CONTROL):
        spec = args.get("filter") or args.get("query") or {}
        yield from _of_pipeline(request, written, name, [{"$match": spec}])
    else:
        for db, other, access in targets_of(request):
            has_documents = access is Access.READ or command.read_concern
            for ns in _with_sources(request, f"{db}.{other}") if other else (db,):
                yield Selection(ns, None, has_documents)


def only_namespace(request: Request[Any]) -> str:
    """Return the collection that a request names, or "" if it is a view or there are others."""
    ns = f"{request.db}.{request.target}"
    has_others = any(f"{db}.{name}" != ns for db, name, _ in targets_of(request))
    return "" if has_others or request.node.catalog.view_sources(ns) else ns


@pausable
def _of_write(request: Request[Any], written: Container[str]) -> Iterator[Selection]:
    """Outside a transaction, each statement waits itself. So does the claim of a unique key."""
    targets = [f"{db}.{name}" for db, name, _ in targets_of(request)]
    yield from (Selection(ns, has_documents=False) for ns in targets)
    if request.generic.autocommit is None or not any(ns in written for ns in targets):
        return
    for ns, spec, collation in _statements(request):
        if ns in written:
            yield _selection(request, ns, [{"$match": spec}], collation)


@pausable
def _statements(request: Request[Any]) -> Iterator[tuple[str, Any, Any]]:
    """Yield the namespace, filter and collation of each update or delete."""
    command, args = request.command, request.args
    if not command.names_collection:
        operations, namespaces = request.once(bulk_write_of)
        for row in paced(operations):
            if "filter" in row:
                db, name, _ = namespaces[next(iter(row.values()))]
                yield f"{db}.{name}", row["filter"], row.get("collation")
    elif command.query_fields:
        for row in paced(args[command.statements] if command.statements else [args]):
            if type(row) is dict:
                spec = row.get(command.query_fields[0]) or {}
                yield f"{request.db}.{request.target}", spec, row.get("collation")


@pausable
def _of_pipeline(
    request: Request[Any], written: Container[str], name: str, stages: list[Any]
) -> Iterator[Selection]:
    db, catalog, collation = request.db, request.node.catalog, request.args.get("collation")
    view = request.node.engine.collection(db, name)
    if view is not None and view.is_view:
        name, prefix, collation = catalog.resolve_view(db, view)
        collation = collation or _SIMPLE  # a view does not inherit that of its source
        stages = [*prefix, *stages]
    for other in foreign_names(stages, db):
        yield from map(Selection, _with_sources(request, ".".join(other)))
    if (ns := f"{db}.{name}") in written:
        yield _selection(request, ns, stages, collation)


def _with_sources(request: Request[Any], ns: str) -> list[str]:
    return [ns, *request.node.catalog.view_sources(ns)]


@pausable
def _selection(
    request: Request[Any], ns: str, stages: list[Any], collation: Document | None
) -> Selection:
    """Return the documents that pass the leading filter of a pipeline, after its optimization."""
    db, _, name = ns.partition(".")
    if (collection := request.node.engine.collection(db, name)) is None:
        return Selection(ns)
    try:
        query = request.node.contexts.of(request)
        context, env = query.open(collation or collection.options.get("collation"))
        match stages:
            case [{"$match": dict(spec)}]:
                return Selection(ns, (compile_filter(spec, context), env))
        pipeline = compile_pipeline(stages, context, database=db, collection=name, place="internal")
    except MongoError as error:  # the handler reports it
        if is_interruption(error):
            raise
        return Selection(ns)
    if pipeline.match is None or (db, name) in pipeline.foreign:  # as for `$rankFusion`
        return Selection(ns)
    return Selection(ns, (pipeline.match.filter, env))
