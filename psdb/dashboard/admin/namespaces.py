"""API calls that describe a database, and create, rename and drop collections and databases."""

from __future__ import annotations

from typing import Final

from psdb.dashboard.data.collection_info import list_collections, statistics
from psdb.dashboard.data.queries import collection_of, database_of, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document

_SYSTEM_DATABASES: Final = ("admin", "config", "local")


def describe_database(session: Session, request: Document) -> Document:
    """List the collections, each with the statistics that the user may read."""
    database = database_of(session, request)
    entries = list_collections(database, {"name": {"$not": {"$regex": r"^system\."}}})
    return {
        "collections": [
            {"name": entry["name"], "kind": entry["type"]}
            | ({} if entry["type"] == "view" else statistics(database, entry["name"]))
            for entry in sorted(entries, key=lambda entry: entry["name"].lower())
        ]
    }


def create_collection(session: Session, request: Document) -> Document:
    """Create a collection, and with it a database that does not exist yet."""
    create(session, request, parse_field(request, "options", dict, {}))
    return {}


def create(session: Session, request: Document, options: Document) -> None:
    collection = collection_of(session, request)
    if "create" in options:
        raise BadRequestError("options: the name belongs in Collection")
    # The command succeeds for an existing collection with the same options.
    if list_collections(collection.database, {"name": collection.name}):
        raise BadRequestError(f"{collection.full_name} already exists; choose another name")
    collection.database.command({"create": collection.name, **options})


def rename_collection(session: Session, request: Document) -> Document:
    collection_of(session, request).rename(required_text(request, "name"))
    return {}


def drop_collection(session: Session, request: Document) -> Document:
    collection_of(session, request).drop()
    return {}


def drop_database(session: Session, request: Document) -> Document:
    database = database_of(session, request)
    if database.name in _SYSTEM_DATABASES:
        raise BadRequestError(f"the database {database.name} belongs to the server")
    database.command("dropDatabase")
    return {}
