"""API calls that update or delete all documents that match a filter."""

from __future__ import annotations

from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp
from pymongo.errors import WriteError

from psdb.dashboard.display import display_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.queries import Query, collection_of, exact, parse_field
from psdb.dashboard.sessions import Session
from psdb.tools.transfer.importing.rejections import describe_rejection
from psdb_base import bson_codec
from psdb_base.values import Document

_PREVIEW_DOCUMENTS: Final = 3


def _selection(session: Session, request: Document) -> Query:
    """Return the documents to change. Selecting all of them takes an explicit `{}`."""
    condition = parse_field(request, "filter", dict, None)
    if condition is None or request.get("pipeline"):
        raise BadRequestError("filter: expected a document; {} matches all documents")
    return Query(collection_of(session, request), condition, {}, {}, None)


def _update(request: Document) -> tuple[Any, list[Document] | None]:
    is_pipeline = str(request.get("update") or "").lstrip().startswith("[")
    update = parse_field(request, "update", list if is_pipeline else dict, None)
    if not update or not (is_pipeline or all(name.startswith("$") for name in update)):
        raise BadRequestError("update: expected operators, as in { $set: { a: 1 } }, or a pipeline")
    return update, parse_field(request, "arrayFilters", list, None)


def preview_update(session: Session, request: Document) -> Document:
    """Return the number of matches, and the first ones before and after the update.

    The update is applied here, by the server's own code, because a standalone server has no
    transaction to roll back.
    """
    from psdb_query.context import CompileContext, make_env
    from psdb_query.filters import compile_filter
    from psdb_query.updates import compile_update

    query = _selection(session, request)
    update, array_filters = exact(list(_update(request)))
    now = DatetimeMS(query.collection.database.command("hello")["localTime"])
    env = make_env(now, Timestamp(int(now) // 1000, 1))
    context = CompileContext(clock=lambda: now)
    compiled = compile_update(update, context, array_filters)
    matcher = compile_filter(exact(query.filter), context) if compiled.needs_position else None
    changes = []
    for before in map(bson_codec.decode, query.results(limit=_PREVIEW_DOCUMENTS)):
        position = None if matcher is None else matcher.match_position(before, env)
        after = compiled.apply(before, env, position=position)
        changes.append([display_text(before), display_text(after)])
    return {"count": query.count(), "changes": changes}


def update_many(session: Session, request: Document) -> Document:
    query = _selection(session, request)
    update, array_filters = _update(request)
    try:
        result = query.collection.update_many(query.filter, update, array_filters=array_filters)
    except WriteError as error:
        reason = describe_rejection(error.details or {"errmsg": error})
        raise BadRequestError(f"{reason} (other documents may have been updated)") from None
    return {"matched": result.matched_count, "modified": result.modified_count}


def delete_many(session: Session, request: Document) -> Document:
    query = _selection(session, request)
    return {"deleted": query.collection.delete_many(query.filter).deleted_count}
