"""API calls that read and change a collection's validator or a view's definition."""

from __future__ import annotations

from psdb.dashboard.admin.namespaces import check_sources, create
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import (
    collection_of,
    database_of,
    exact,
    parse_collation,
    parse_field,
    required_text,
)
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import check_version, versioned
from psdb_base.documents.values import Document


def definition(session: Session, request: Document) -> Document:
    """Return the validator or the view's pipeline as editable text, with its settings."""
    collection = collection_of(session, request)
    entries = list(collection.database.list_collections(filter={"name": collection.name}))
    options = exact(entries[0]["options"]) if entries else {}
    if "viewOn" in options:
        pipeline = format_value(options["pipeline"], "")
        return versioned({"viewOn": options["viewOn"], "pipeline": pipeline})
    return versioned(
        {
            "validator": format_value(options["validator"], "") if options.get("validator") else "",
            "level": options.get("validationLevel", "strict"),
            "action": options.get("validationAction", "error"),
        }
    )


def set_validator(session: Session, request: Document) -> Document:
    """Replace the validator. A blank one removes it."""
    changes = {"validator": parse_field(request, "validator", dict, {})}
    for option, name in (("validationLevel", "level"), ("validationAction", "action")):
        if request.get(name):
            changes[option] = str(request[name])
    return _modify(session, request, changes)


def create_view(session: Session, request: Document) -> Document:
    collation = parse_collation(request)
    create(session, request, _view(request) | ({"collation": collation} if collation else {}))
    return {}


def set_view(session: Session, request: Document) -> Document:
    view = _view(request)
    check_sources(database_of(session, request), view)
    return _modify(session, request, view)


def _view(request: Document) -> Document:
    pipeline = parse_field(request, "pipeline", list, [])
    return {"viewOn": required_text(request, "viewOn"), "pipeline": pipeline}


def _modify(session: Session, request: Document, changes: Document) -> Document:
    collection = collection_of(session, request)
    check_version(request, definition(session, request), "the definition")
    collection.database.command({"collMod": collection.name, **changes})
    return {}
