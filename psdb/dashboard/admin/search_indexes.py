"""API calls for the search and vector search indexes of a collection."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import collection_of, exact, new_name, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import check_version, versioned
from psdb_base.documents.values import Document


def list_indexes(session: Session, request: Document) -> Document:
    """List the indexes, or return the reason why the server or the user's roles do not allow it."""
    collection = collection_of(session, request)
    listing = read_part(lambda: {"rows": list(collection.list_search_indexes())})
    if "gap" in listing:
        return {"indexes": [], "unavailable": listing["gap"]}
    return {
        "indexes": [
            _identity(row) | {"status": row.get("status"), "message": row.get("message")}
            for row in listing["rows"]
        ]
    }


def _identity(row: Mapping[str, Any]) -> Document:
    definition = format_value(exact(row.get("latestDefinition", {})), "")
    return versioned(
        {"name": row["name"], "type": row.get("type", "search"), "definition": definition}
    )


def _unchanged_name(session: Session, request: Document) -> str:
    name = required_text(request, "name")
    rows = collection_of(session, request).list_search_indexes(name)
    check_version(request, next(map(_identity, rows), None), "the search index")
    return name


def create(session: Session, request: Document) -> Document:
    name = new_name(request, "name") if request.get("name") else "default"
    kind = str(request.get("type") or "search")
    model = {"name": name, "type": kind, "definition": _definition(request)}
    return {"name": collection_of(session, request).create_search_index(model)}


def update(session: Session, request: Document) -> Document:
    name = _unchanged_name(session, request)
    collection_of(session, request).update_search_index(name, _definition(request))
    return {}


def drop(session: Session, request: Document) -> Document:
    collection_of(session, request).drop_search_index(_unchanged_name(session, request))
    return {}


def _definition(request: Document) -> Document:
    definition: Document = parse_field(request, "definition", dict, {})
    if not definition:
        raise BadRequestError("definition: expected one such as { mappings: { dynamic: true } }")
    return definition
