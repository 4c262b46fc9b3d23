"""Privilege rules of the queries, writes and DDL commands whose arguments affect the privileges."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_server.arguments import writes
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.auth.grants import Access
from psdb_server.auth.listings import restrict_to_authorized_collections
from psdb_server.auth.pipeline_rules import require_output, require_pipeline
from psdb_server.auth.resources import ANY_RESOURCE, CLUSTER, patterns_in_database
from psdb_server.auth.rules import Check, collection_of, namespace_of
from psdb_server.dispatch.nested import explained_request
from psdb_server.execution.map_reduce import parse_output

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request

_BULK_ACTIONS: Final = {"delete": "remove", "insert": "insert", "update": "update"}


def require_insert(request: Request, check: Check) -> None:
    require_output(request, check, collection_of(request), "insert")


def require_delete(request: Request, check: Check) -> None:
    require_output(request, check, collection_of(request), "remove")


def require_explain(request: Request, check: Check) -> None:
    explained = request.once(explained_request)
    explained.command.rule.requires(explained, check)


def require_update(request: Request, check: Check) -> None:
    collection = collection_of(request)
    require_output(request, check, collection, "update")
    if any(statement.get("upsert") for statement in request.once(writes.update_statements)):
        check.require(collection, "insert")


def require_find_and_modify(request: Request, check: Check) -> None:
    collection, args = collection_of(request), request.args
    require_output(request, check, collection, "find", "remove" if args.get("remove") else "update")
    if args.get("upsert"):
        check.require(collection, "insert")


def require_bulk_write(request: Request, check: Check) -> None:
    operations, namespaces = request.once(writes.bulk_write_of)
    needed: dict[tuple[int, str], None] = {}
    for operation in operations:
        kind, index = next(iter(operation.items()))
        needed[index, _BULK_ACTIONS[kind]] = None
        if operation.get("upsert"):
            needed[index, "insert"] = None
    for index, action in needed:
        require_output(request, check, namespaces[index][:2], action)


def require_aggregate(request: Request, check: Check) -> None:
    source = collection_of(request) if type(request.target) is str else (request.db, "")
    require_pipeline(request, check, source, request.args["pipeline"])


def require_map_reduce(request: Request, check: Check) -> None:
    check.require(collection_of(request), "find")
    output = parse_output(request.args["out"], request.db)
    if output.kind != "inline":
        target = output.database, output.collection
        require_output(
            request, check, target, "insert", "remove" if output.kind == "replace" else "update"
        )


def require_file_md5(request: Request, check: Check) -> None:
    root = request.args.get("root", "fs")
    if type(root) is not str:
        raise MongoError(Code.INVALID_NAMESPACE, "'root' must be of type String")
    check.require((request.db, f"{root}.chunks"), "find")


def require_create(request: Request, check: Check) -> None:
    collection, args = collection_of(request), request.args
    if args.get("capped"):
        check.require(collection, "convertToCapped")
    # An insert would create the collection too, but it cannot create a view.
    by_insert = "viewOn" not in args and check.has(collection, "insert")
    check.require(collection, "insert" if by_insert else "createCollection")
    if "viewOn" in args:
        _require_view_sources(request, check)


def require_coll_mod(request: Request, check: Check) -> None:
    check.require(collection_of(request), "collMod")
    # The new definition as a whole must be authorized, so it cannot be given in part.
    if ("viewOn" in request.args) != ("pipeline" in request.args):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Must specify both 'viewOn' and 'pipeline' when modifying a view and auth is enabled",
        )
    if "viewOn" in request.args:
        _require_view_sources(request, check)


def _require_view_sources(request: Request, check: Check) -> None:
    """Require the privileges of a view's pipeline if the user will be able to read the view."""
    if check.has(collection_of(request), "find"):
        source = request.db, request.args["viewOn"]
        require_pipeline(request, check, source, request.args.get("pipeline", []))


def require_clone_as_capped(request: Request, check: Check) -> None:
    check.require(collection_of(request), "find")
    target = request.db, check_collection_name(request.db, request.args.get("toCollection"))
    check.require(target, "insert", "createIndex", "convertToCapped")


def require_rename(request: Request, check: Check) -> None:
    source, target = namespace_of(request.target), namespace_of(request.args["to"])
    if request.args.get("dropTarget"):
        check.require(target, "dropCollection")
    database = source[0], ""
    exposes_documents = check.has(target, "find") and not check.has(source, "find")
    may_rename = source[0] == target[0] and check.has(database, "renameCollectionSameDB")
    if may_rename and not exposes_documents:
        check.require(database, "renameCollectionSameDB")
    else:
        check.require(source, "find", "dropCollection")
        check.require(target, "insert", "createIndex")


def require_list_collections(request: Request, check: Check) -> None:
    args, db = request.args, request.db
    if not (args.get("nameOnly") and args.get("authorizedCollections")):
        check.require((db, ""), "listCollections")
    elif patterns_in_database(check.account.effective.privileges, db):
        restrict_to_authorized_collections(request, check.account.effective.privileges)
        check.grants.imply(db, "", Access.METADATA)
    else:
        check.deny()


def require_list_databases(request: Request, check: Check) -> None:
    if request.args.get("authorizedDatabases") is False:
        check.require(CLUSTER, "listDatabases")
    check.grants.imply(*ANY_RESOURCE, Access.METADATA)  # The reply is filtered instead.


def require_validate_metadata(request: Request, check: Check) -> None:
    db = request.args.get("db", "")
    check.require((db, ""), "validate")
    if not db:
        check.grants.imply(*ANY_RESOURCE, Access.METADATA)
