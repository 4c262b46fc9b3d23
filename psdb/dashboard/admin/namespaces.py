"""API calls that describe a database, and create, rename and drop collections and databases."""

from __future__ import annotations

from typing import Final

from pymongo.database import Database

from psdb.dashboard.data.availability import read_parts
from psdb.dashboard.data.collection_info import list_collections, statistics, user_collections
from psdb.dashboard.data.queries import collection_of, database_of, exact, new_name, parse_field
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document
from psdb_query.stages.namespaces import foreign_names

_SYSTEM_DATABASES: Final = ("admin", "config", "local")


def describe_database(session: Session, request: Document) -> Document:
    """List the collections, each with the statistics that the user may read."""
    database = database_of(session, request)
    entries, gap = user_collections(database)
    sizes = read_parts(
        lambda entry: {} if entry["type"] == "view" else statistics(database, entry["name"]),
        entries,
    )
    return {
        "collections": [
            {"name": entry["name"], "kind": entry["type"]} | size
            for entry, size in zip(entries, sizes, strict=True)
        ]
    } | gap


def create_collection(session: Session, request: Document) -> Document:
    """Create a collection, and with it a database that does not exist yet."""
    create(session, request, parse_field(request, "options", dict, {}))
    return {}


def create(session: Session, request: Document, options: Document) -> None:
    collection = collection_of(session, request)
    new_name(request, "db")
    new_name(request, "collection")
    if "create" in options:
        raise BadRequestError("options: the name belongs in Collection")
    # The command succeeds for an existing collection with the same options.
    if list_collections(collection.database, {"name": collection.name}):
        raise BadRequestError(f"{collection.full_name} already exists; choose another name")
    if "viewOn" in options:
        check_sources(collection.database, options)
    collection.database.command({"create": collection.name, **options})


def check_sources(database: Database[Document], view: Document) -> None:
    """Refuse a view of a collection that does not exist. The server would show it as empty."""
    existing = {entry["name"] for entry in list_collections(database, {})}
    if missing := sorted(sources_of(view, database.name) - existing):
        raise BadRequestError(f'there is no collection "{missing[0]}" in {database.name}')


def sources_of(view: Document, db: str) -> set[str]:
    """Return the collections and views that a view reads, given its options."""
    joined = foreign_names(exact(view.get("pipeline", [])), db)
    return {str(view["viewOn"]), *(name for other, name in joined if other == db)}


def rename_collection(session: Session, request: Document) -> Document:
    collection_of(session, request).rename(new_name(request, "name"))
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
