"""API calls for the search and vector search indexes of a collection."""

from __future__ import annotations

from pymongo.errors import OperationFailure

from psdb.cli.messages import error_summary
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import QUERY_MS, collection_of, exact, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document


def list_indexes(session: Session, request: Document) -> Document:
    """List the indexes, or return the reason why the server or the user's roles do not allow it."""
    try:
        rows = list(collection_of(session, request).list_search_indexes(maxTimeMS=QUERY_MS))
    except OperationFailure as error:
        return {"indexes": [], "unavailable": error_summary(error)}
    return {
        "indexes": [
            {
                "name": row["name"],
                "type": row.get("type", "search"),
                "status": row.get("status"),
                "message": row.get("message"),
                "definition": format_value(exact(row.get("latestDefinition", {})), ""),
            }
            for row in rows
        ]
    }


def create(session: Session, request: Document) -> Document:
    name, kind = str(request.get("name") or "default"), str(request.get("type") or "search")
    model = {"name": name, "type": kind, "definition": _definition(request)}
    return {"name": collection_of(session, request).create_search_index(model)}


def update(session: Session, request: Document) -> Document:
    name = required_text(request, "name")
    collection_of(session, request).update_search_index(name, _definition(request))
    return {}


def drop(session: Session, request: Document) -> Document:
    collection_of(session, request).drop_search_index(required_text(request, "name"))
    return {}


def _definition(request: Document) -> Document:
    definition: Document = parse_field(request, "definition", dict, {})
    if not definition:
        raise BadRequestError("definition: expected one such as { mappings: { dynamic: true } }")
    return definition
