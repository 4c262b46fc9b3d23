"""API calls for a collection's metadata: its kind, size, options and indexes.

Statistics need more privileges than reading does, and every shard. If they are missing, `gap` says
why.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import OperationFailure

from psdb.dashboard.data.availability import read_listing, read_part
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import collection_of, exact, new_name, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import check_version, version_of, versioned
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_base.sharding.shard_keys import KeyPattern

_SIZES: Final = ("count", "size", "avgObjSize", "storageSize", "nindexes", "totalIndexSize")
_UNAVAILABLE: Final = (
    Code.COMMAND_NOT_SUPPORTED_ON_VIEW,
    Code.NAMESPACE_NOT_FOUND,
    Code.UNAUTHORIZED,
)


def describe(session: Session, request: Document) -> Document:
    """Return a collection's kind, options, sizes and shard key. A missing one has no kind."""
    collection = collection_of(session, request)
    database = collection.database
    entries = list_collections(database, {"name": collection.name})
    if not entries:  # without this privilege, the list lacks what the user may not read
        listing = read_part(lambda: database.command("listCollections", filter={"name": ""}))
        return {"kind": None} | ({"gap": listing["gap"]} if "gap" in listing else {})
    kind, options = entries[0]["type"], entries[0].get("options", {})
    shard_key = _shard_key(collection)
    return {
        "kind": "capped" if options.get("capped") else kind,
        "options": [[name, _format(value)] for name, value in options.items()],
        "shardKey": shard_key and _format(shard_key.spec),
        **({} if kind == "view" else read_part(lambda: statistics(database, collection.name))),
    }


def _shard_key(collection: Collection[Document]) -> KeyPattern | None:
    catalog = collection.database.client["config"]["collections"]
    rows = _if_available(lambda: catalog.find({"_id": collection.full_name}))
    return next((KeyPattern(row["key"]) for row in rows if not row.get("unsplittable")), None)


def list_collections(database: Database[Document], condition: Document) -> list[Document]:
    """List collections with their options or, if the user may not, only with names and kinds."""
    return _if_available(lambda: database.list_collections(filter=condition)) or list(
        database.list_collections(filter=condition, nameOnly=True, authorizedCollections=True)
    )


def user_collections(database: Database[Document]) -> tuple[list[Document], Document]:
    """Return the names and kinds of all but the system collections, sorted, as `read_listing`."""
    condition = {"name": {"$not": {"$regex": r"^system\."}}}
    entries, gap = read_listing(
        lambda own: database.list_collections(
            filter=condition, nameOnly=True, authorizedCollections=own
        )
    )
    return sorted(map(dict, entries), key=lambda entry: entry["name"].lower()), gap


def statistics(database: Database[Document], name: str) -> Document:
    """Return a collection's sizes. It is given by name, because PyMongo rejects some valid ones."""
    stats = database.command("collStats", name)
    if stats.get("sharded"):
        stats |= _without_orphans(database, name, stats)
    sizes = {field: int(stats[field]) for field in _SIZES if field in stats}
    return sizes | {"sharded": bool(stats.get("sharded"))}


def _without_orphans(database: Database[Document], name: str, stats: Document) -> Document:
    """Return the count and size without the copies that a migration leaves on the donor."""
    for reply in _if_available(lambda: [database.command("count", name)]):
        if reply["n"] < stats.get("count", 0):
            return {"count": reply["n"], "size": stats["size"] * reply["n"] // stats["count"]}
    return {}


def indexes(session: Session, request: Document) -> Document:
    """List the indexes with their sizes, and their use summed over the shards."""
    collection = collection_of(session, request)
    stats = read_part(lambda: collection.database.command("collStats", collection.name))
    use = read_part(lambda: {"rows": list(collection.aggregate([{"$indexStats": {}}]))})
    sizes, usage = stats.get("indexSizes", {}), use.get("rows", [])
    specs, shard_key = list(map(dict, collection.list_indexes())), _shard_key(collection)
    supporting = [spec for spec in specs if shard_key and shard_key.is_supported_by(spec)]
    # The server keeps the last index of a shard key, unless that key is hashed.
    required = supporting if shard_key and not shard_key.hashed and len(supporting) == 1 else []
    rows = []
    for spec in specs:
        accesses = [row["accesses"] for row in usage if row["name"] == spec["name"]]
        rows.append(
            {
                "name": spec["name"],
                "keys": _format(spec["key"]),
                "properties": [
                    name if value is True else f"{name}: {_format(value)}"
                    for name, value in spec.items()
                    if name not in ("key", "name", "ns", "v")
                ],
                "version": version_of(spec),
                "hidden": bool(spec.get("hidden")),
                "shardKey": spec in supporting,
                "required": spec["name"] == "_id_" or spec in required,
                "bytes": sizes.get(spec["name"]),
                "uses": sum(row["ops"] for row in accesses) if accesses else None,
                "since": min((int(row["since"]) for row in accesses), default=None),
            }
        )
    gaps = [
        f"{name}: {one['gap']}" for name, one in (("Size", stats), ("Uses", use)) if "gap" in one
    ]
    return {"indexes": rows, "gaps": gaps if rows else []}


def create_index(session: Session, request: Document) -> Document:
    """Build an index and return its name. The call lasts as long as the build."""
    keys = parse_field(request, "keys", dict, None)
    if not keys:
        raise BadRequestError("keys: name at least one field, as in { price: 1 }")
    options = parse_field(request, "options", dict, {})
    if "key" in options:
        raise BadRequestError("options: the fields belong in Keys")
    if request.get("name"):
        options["name"] = new_name(request, "name")
    if request.get("unique"):
        options["unique"] = True
    name = "_".join(f"{field}_{order}" for field, order in keys.items())
    spec = {"key": keys, "name": name, **options}
    collection = collection_of(session, request)
    collection.database.command({"createIndexes": collection.name, "indexes": [spec]})
    return {"name": spec["name"]}


def drop_index(session: Session, request: Document) -> Document:
    name = required_text(request, "name")
    if name == "*":  # the server would drop every index
        raise BadRequestError("name one index")
    collection = collection_of(session, request)
    specs = [dict(spec) for spec in collection.list_indexes() if spec["name"] == name]
    check_version(request, next(map(versioned, specs), None), "the index")
    collection.drop_index(name)
    return {}


def hide_index(session: Session, request: Document) -> Document:
    """Hide an index from the query planner, or unhide it."""
    collection = collection_of(session, request)
    index = {"name": required_text(request, "name"), "hidden": bool(request.get("hidden"))}
    collection.database.command({"collMod": collection.name, "index": index})
    return {}


def _if_available(read: Callable[[], Iterable[Any]]) -> list[Any]:
    try:
        return list(read())
    except OperationFailure as error:
        if error.code not in _UNAVAILABLE:
            raise
        return []


def _format(value: Any) -> str:
    return format_value(exact(value))
