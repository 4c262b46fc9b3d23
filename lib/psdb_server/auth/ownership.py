"""What is a user's own: sessions, and through them cursors and operations.

A client names a session by sixteen bytes that it chose. Where it has logged in, the server that it
speaks to adds the user (`uid`), so nobody can use the session of somebody else, or what is open in
it. Shards are told the session with its user.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.auth.accounts import Account, role_rows

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_server.node import Node
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message

ROLES: Final = "$audit"
"""The field by which a server tells others of a user's roles, where the command asks for them."""
_GRANTED: Final = "$impersonatedRoles"
_LISTS: Final = frozenset({"endSessions", "killSessions", "refreshSessions"})
"""Commands that list sessions in their first field."""
_WITH_CURSORS: Final = frozenset(
    {"aggregate", "bulkWrite", "find", "getMore", "killCursors", "listCollections", "listIndexes"}
)
"""Without a session of the client's they get one of the user's: cursors are found by it."""


def take_over(message: Message, body: Document, account: Account) -> Document:
    """Return a client's command with its sessions as the user's; 13 for those of others."""
    digest = account.digest
    name = next(iter(body), "")
    told: Document = {}
    if ROLES in body or (name != "insert" and b"$$USER_ROLES" in message.raw):
        told[ROLES] = {_GRANTED: role_rows(account.granted.roles)}
    if type(body.get("lsid")) is dict:
        told["lsid"] = _own(body["lsid"], digest)
    elif "lsid" not in body and name in _WITH_CURSORS:
        told["lsid"] = {"id": Binary(digest[:16], UUID_SUBTYPE), "uid": Binary(digest)}
    if not told:
        return body
    message.own = told
    body = body | told
    if name in _LISTS and type(body[name]) is list:
        body[name] = [_own(one, digest) if type(one) is dict else one for one in body[name]]
    return body


def roles_of(op: Operation | None) -> list[Document]:
    """Return what `$$USER_ROLES` is for an operation."""
    told = {} if op is None else op.command.get(ROLES)
    rows = told.get(_GRANTED) if type(told) is dict else None
    return [{"_id": f"{row['db']}.{row['role']}", **row} for row in rows or ()]


def _own(lsid: Document, digest: bytes) -> Document:
    given = lsid.get("uid", digest)
    if isinstance(given, bytes) and bytes(given) != digest:
        raise MongoError(Code.UNAUTHORIZED, "Unauthorized to set user digest in LogicalSessionId")
    return {**lsid, "uid": Binary(digest)}


def own_rows(
    node: Node, connection: Connection | None, rows: list[Document], *, everybodys: Any
) -> list[Document]:
    """Return the rows of operations or sessions that whoever asks may see.

    Args:
        node: Which is asked.
        connection: Of the client that asks.
        rows: Of `$currentOp` or `$listLocalSessions`.
        everybodys: Whether it asks for those of all users, which needs a privilege.

    """
    account: Account | None = None if connection is None else connection.account
    if everybodys or account is None or not node.asks_users:
        return rows
    own, digest = account.shown, Binary(account.digest)
    return [
        row
        for row in rows
        if own in row.get("effectiveUsers", ())
        or (row.get("lsid") or row.get("_id") or {}).get("uid") == digest
    ]
