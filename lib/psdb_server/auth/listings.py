"""Filters that limit a listing of databases, collections, operations or sessions to its user."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from bson.binary import Binary
from bson.regex import Regex
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.identifiers.session_id import digest_of
from psdb_server.arguments import namespaces
from psdb_server.auth.resources import (
    ANY_RESOURCE,
    BUCKETS,
    CLUSTER,
    Privileges,
    allows,
    patterns_in_database,
)
from psdb_wire.frames import build_op_msg

if TYPE_CHECKING:
    from psdb_server.auth.grants import Grants
    from psdb_server.dispatch.command import Request


def may_list_database(request: Request, db: str) -> bool:
    """Return whether `listDatabases` shows a database to the client."""
    if request.op.grants is None:
        return True
    account = request.connection.account
    if account is None:  # the localhost exception
        return False
    privileges = account.effective.privileges
    if not request.args.get("authorizedDatabases") and allows(privileges, CLUSTER, "listDatabases"):
        return True
    return bool(patterns_in_database(privileges, db))


def restrict_to_authorized_collections(request: Request, privileges: Privileges) -> None:
    """Narrow the filter of `listCollections` to the collections on which the user has a privilege.

    The message is encoded again, because a router forwards its bytes.
    """
    patterns = patterns_in_database(privileges, request.db)
    if ANY_RESOURCE in patterns:
        return
    visible: list[Any] = []
    for db, name in patterns:
        if db.startswith(BUCKETS):
            visible.append(namespaces.BUCKETS + name if name else Regex(r"^system\.buckets\."))
        else:
            visible.append(name or Regex(r"^(?!system\.)"))
    narrowed = {"$and": [request.args.get("filter", {}), {"name": {"$in": visible}}]}
    request.body = {**request.body, "filter": narrowed}
    request.args = {**request.args, "filter": narrowed}
    body = bson_codec.encode(request.body)
    raw = build_op_msg(request.message.request_id, 0, body)
    request.message = replace(request.message, body=body, decoded=request.body, raw=raw)


def own_rows(grants: Grants | None, rows: list[Document], *, all_users: Any) -> list[Document]:
    """Return the rows of operations or sessions that belong to the user of an operation.

    Args:
        all_users: The command asks for the rows of other users, and was authorized for that.

    """
    if all_users or grants is None:
        return rows
    db, name = grants.user
    user, digest = {"user": name, "db": db}, Binary(digest_of(name, db))
    return [
        row
        for row in rows
        if user in row.get("effectiveUsers", ())
        or (row.get("lsid") or row.get("_id") or {}).get("uid") == digest
    ]
