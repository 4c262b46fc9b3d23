"""API calls that update or delete all documents that match a filter."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from bson.timestamp import Timestamp
from pymongo import DeleteMany, UpdateMany
from pymongo.errors import BulkWriteError

from psdb.dashboard import changes
from psdb.dashboard.admin.matches import Matches, summarize
from psdb.dashboard.data.collection_info import list_collections
from psdb.dashboard.data.display import display_text
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import Query, collection_of, exact, parse_collation, parse_field
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import check_basis
from psdb.transfer.importing.rejections import describe_rejection
from psdb.transfer.raw_documents import encode_document
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.collation.spec import Collation
from psdb_query.context import CompileContext, make_env
from psdb_query.filters import compile_filter
from psdb_query.updates import compile_update

_PREVIEW_DOCUMENTS: Final = 3
_UPDATE_STAGES: Final = frozenset(
    {"$addFields", "$project", "$replaceRoot", "$replaceWith", "$set", "$unset"}
)


def _selection(session: Session, request: Document) -> Query:
    """Return the documents to change. Selecting all of them takes an explicit `{}`."""
    condition = parse_field(request, "filter", dict, None)
    if condition is None or request.get("pipeline"):
        raise BadRequestError("filter: expected a document; {} matches all documents")
    if request.get("querySkip") or request.get("queryLimit"):
        raise BadRequestError("a skip or a limit cannot apply to a change of all matches")
    return Query(collection_of(session, request), condition, {}, {}, None, parse_collation(request))


def _update(request: Document) -> tuple[Any, list[Any] | None]:
    is_pipeline = str(request.get("update") or "").lstrip().startswith("[")
    update = parse_field(request, "update", list if is_pipeline else dict, None)
    if not update or not (is_pipeline or all(name.startswith("$") for name in update)):
        raise BadRequestError("update: expected operators, as in { $set: { a: 1 } }, or a pipeline")
    array_filters = parse_field(request, "arrayFilters", list, None)
    if is_pipeline and array_filters:
        raise BadRequestError("arrayFilters: a pipeline cannot use them")
    return update, array_filters


def preview_update(session: Session, request: Document) -> Document:
    """Return the number of matches, and the changed fields of the first ones before and after."""
    query = _selection(session, request)
    update, array_filters = _update(request)
    if type(update) is list:
        apply = partial(_apply_pipeline, query, update)
    else:
        apply = partial(_apply_operators, query, update, array_filters)
    count, basis = summarize(query)
    pairs = []
    for before in map(bson_codec.decode, query.results(limit=_PREVIEW_DOCUMENTS)):
        after = apply(before)
        same = {n for n in before.keys() & after.keys() if order.identical(before[n], after[n])}
        pairs.append([display_text(_without(one, same - {"_id"})) for one in (before, after)])
    return {"count": count, "basis": basis, "changes": pairs}


def preview_delete(session: Session, request: Document) -> Document:
    query = _selection(session, request)
    count, basis = summarize(query)
    first = map(bson_codec.decode, query.results(limit=_PREVIEW_DOCUMENTS))
    return {"count": count, "basis": basis, "documents": list(map(display_text, first))}


def _without(document: Document, names: set[str]) -> Document:
    return {name: value for name, value in document.items() if name not in names}


def _apply_pipeline(query: Query, stages: list[Any], document: Document) -> Document:
    if not all(type(stage) is dict and stage.keys() <= _UPDATE_STAGES for stage in stages):
        raise BadRequestError(f"update: the stages can be {', '.join(sorted(_UPDATE_STAGES))}")
    key = {"_id": document.get("_id")}
    match = encode_document({"$match": {"_id": {"$eq": key["_id"]}}})
    results = query.aggregate(match, {"$limit": 1}, *stages)
    return key | results[0] if results else document


def _apply_operators(
    query: Query, update: Document, array_filters: list[Document] | None, document: Document
) -> Document:
    """Use the server's own code, because a standalone server has no transaction to roll back."""
    now = exact(query.collection.database.command("hello")["localTime"])
    context = CompileContext(clock=lambda: now, collation=Collation.parse(query.collation or {}))
    env = make_env(now, Timestamp(int(now) // 1000, 1))
    compiled = compile_update(exact(update), context, exact(array_filters))
    position = None
    if compiled.needs_position:
        position = compile_filter(exact(query.filter), context).match_position(document, env)
    return compiled.apply(document, env, position=position)


def update_many(session: Session, request: Document) -> Document:
    query = _selection(session, request)
    update, array_filters = _update(request)
    matches = _confirmed_matches(query, request, _meta_field(query))
    statements = [
        UpdateMany(condition, update, array_filters=array_filters, collation=query.collation)
        for condition in matches.filters()
    ]
    result = _run(query, statements, matches, "updated")
    return {"matched": result.get("nMatched", 0), "modified": result.get("nModified", 0)}


def delete_many(session: Session, request: Document) -> Document:
    query = _selection(session, request)
    matches = _confirmed_matches(query, request)
    statements = [DeleteMany(one, collation=query.collation) for one in matches.filters()]
    return {"deleted": _run(query, statements, matches, "deleted").get("nRemoved", 0)}


def _meta_field(query: Query) -> str | None:
    """Return the metadata field of a time series, or None for any other collection."""
    entries = list_collections(query.collection.database, {"name": query.collection.name})
    if not any(entry["type"] == "timeseries" for entry in entries):
        return None
    if "options" not in entries[0]:
        raise BadRequestError("updating a time series needs the privilege listCollections")
    name: str | None = entries[0]["options"]["timeseries"].get("metaField")
    return name


def _confirmed_matches(query: Query, request: Document, meta_field: str | None = None) -> Matches:
    matches = Matches(query, meta_field)
    check_basis(request, matches.basis)
    return matches


def _run(query: Query, statements: list[Any], matches: Matches, verb: str) -> Document:
    """Add to a write error the document that caused it, and those that were changed before it."""
    try:
        return query.collection.bulk_write(statements).bulk_api_result if statements else {}
    except BulkWriteError as error:
        failure = (error.details["writeErrors"] or error.details["writeConcernErrors"])[0]
        reason, info = describe_rejection(failure), failure.get("errInfo", {})
        if "failingDocumentId" in info:
            reason = f"_id {format_value(exact(info['failingDocumentId']))}: {reason}"
        if changes.leaves_outcome_open(error):
            unknown = f"It is unknown how many documents were {verb}."
            raise changes.incomplete(reason, unknown) from None
        if made := matches.describe_changes(verb):
            raise changes.incomplete(reason, made) from None
        raise BadRequestError(f"{reason}. No document was {verb}.") from None
