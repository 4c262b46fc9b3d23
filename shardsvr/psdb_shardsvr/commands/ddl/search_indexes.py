"""The commands that create, update, drop and list search indexes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.search.engines import parse_definition
from psdb_query.search.model import search_error
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.commands.ddl.collections import cursor_reply
from psdb_shardsvr.commands.ddl.replaced import repeated_if_replaced
from psdb_shardsvr.commands.targets import find_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.search.registry import specs_of
from psdb_store.records.collection import Collection

INDEXES_MAX: Final = 64
DEFINITIONS_BYTES_MAX: Final = 4 * 1024 * 1024
"""The limit on all definitions of a collection, which every change logs in full."""


@repeated_if_replaced
@pausable
async def create_search_indexes(request: Request[Member]) -> Reply:
    """Create all of the indexes or none, and wait until they are built.

    An index that exists with the same name and definition is kept, so the command is idempotent.
    """
    collection = _collection(request)
    if request.db in ("admin", "config", "local"):
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"search indexes are not allowed in the database {request.db}"
        )
    if not request.args["indexes"]:
        raise search_error('"indexes" cannot be empty')
    new = [_new_spec(request.node, given) for given in request.args["indexes"]]
    collection = _collection(request)  # again, because validation may have paused

    by_name: dict[str, Document] = {}

    def add(specs: list[Document]) -> list[Document]:
        by_name.clear()
        by_name.update((spec["name"], spec) for spec in specs)
        for spec in new:
            known = by_name.setdefault(spec["name"], spec)
            if (known["type"], known["definition"]) != (spec["type"], spec["definition"]):
                raise MongoError(
                    Code.INDEX_ALREADY_EXISTS,
                    f'An index named "{spec["name"]}" is already defined for collection '
                    f"{collection.name}. Index names must be unique for a source collection and "
                    "all its views.",
                )
        return list(by_name.values())

    await _change(request, collection, add)
    names = [spec["name"] for spec in new]
    return {"indexesCreated": [{"id": by_name[name]["id"], "name": name} for name in names]}


@pausable
def _new_spec(member: Member, given: Document) -> Document:
    name, index_type = given.get("name", "default"), given.get("type", "search")
    if not name:
        raise search_error('"name" cannot be empty')
    return {
        "id": str(member.world.random.object_id()),
        "name": name,
        "type": index_type,
        "version": 0,
        "definition": parse_definition(index_type, given["definition"]).normalized,
    }


@repeated_if_replaced
@pausable
async def update_search_index(request: Request[Member]) -> Reply:
    """Replace the definition of an index, and wait until it is rebuilt."""
    selector = _selector(request, required=True)
    collection = _collection(request)
    index_type = _selected(collection, specs_of(collection), selector)["type"]
    definition = parse_definition(index_type, request.args["definition"]).normalized
    collection = _collection(request)  # again, because validation may have paused

    def update(specs: list[Document]) -> list[Document]:
        old = _selected(collection, specs, selector)
        if old["type"] != index_type:
            raise search_error("The index was replaced by one of another type during the update")
        new = {**old, "version": old["version"] + 1, "definition": definition}
        return [new if spec is old else spec for spec in specs]

    await _change(request, collection, update)
    return {}


@repeated_if_replaced
async def drop_search_index(request: Request[Member]) -> Reply:
    selector = _selector(request, required=True)
    collection = _collection(request)

    def drop(specs: list[Document]) -> list[Document]:
        old = _selected(collection, specs, selector)
        return [spec for spec in specs if spec is not old]

    await _change(request, collection, drop)
    return {}


async def list_search_indexes(request: Request[Member]) -> Reply:
    selector = _selector(request, required=False)
    collection = _existing(request)
    rows = request.node.search_indexes.describe(collection, selector)
    return await cursor_reply(request, collection.ns, rows)


async def adopt_search_indexes(request: Request[Member]) -> Reply:
    """Adopt the definitions of the primary shard, and wait until they are built."""
    member, collection = request.node, _collection(request)
    change = member.engine.adopt_search_indexes(collection, request.args["searchIndexes"])
    await member.catalog.change(change)
    await member.search_indexes.wait_for_builds(collection, request.op)
    return {}


async def _change(
    request: Request[Member],
    collection: Collection,
    edit: Callable[[list[Document]], list[Document]],
) -> None:
    """Log the edited definitions under a new revision, which orders them across shards."""
    member = request.node

    def revise(current: Document | None) -> Document:
        specs = edit([] if current is None else current["indexes"])
        if len(specs) > INDEXES_MAX:
            raise search_error(f"a collection cannot have more than {INDEXES_MAX} search indexes")
        if len(bson_codec.encode({"indexes": specs})) > DEFINITIONS_BYTES_MAX:
            raise search_error(f"the search index definitions exceed {DEFINITIONS_BYTES_MAX} bytes")
        if current is not None:
            member.clock.observe(current["revision"])
        return {"revision": member.clock.tick(), "indexes": specs}

    await member.catalog.change(member.engine.set_search_indexes(collection, revise))
    await member.search_indexes.wait_for_builds(collection, request.op)


def _existing(request: Request[Member]) -> Collection:
    request.node.search_indexes.check_enabled()
    collection = find_collection(request)
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Collection '{request.db}.{request.target}' does not exist."
        )
    return collection


def _collection(request: Request[Member]) -> Collection:
    """Return the command's collection, if it is of a kind that can have search indexes."""
    collection = _existing(request)
    if collection.is_view:
        raise not_on_view(collection)
    if collection.is_timeseries:
        raise MongoError(
            10840701, "search index commands are not allowed on timeseries collections"
        )
    return collection


def _selector(request: Request[Member], *, required: bool) -> Document:
    selector: Document = {
        field: request.args[field] for field in ("id", "name") if field in request.args
    }
    if len(selector) > 1:
        raise MongoError(Code.INVALID_OPTIONS, "Cannot set both 'name' and 'id'.")
    if required and not selector:
        raise MongoError(Code.INVALID_OPTIONS, "Must set either 'name' or 'id'.")
    return selector


def _selected(collection: Collection, specs: list[Document], selector: Document) -> Document:
    ((field, value),) = selector.items()
    for spec in specs:
        if spec[field] == value:
            return spec
    raise MongoError(
        Code.INDEX_NOT_FOUND, f"No search index with {field} {value} exists in {collection.ns}"
    )


COMMANDS = (
    bind("_shardsvrAdoptSearchIndexes", adopt_search_indexes),
    bind("createSearchIndexes", create_search_indexes),
    bind("dropSearchIndex", drop_search_index),
    bind("listSearchIndexes", list_search_indexes),
    bind("updateSearchIndex", update_search_index),
)
