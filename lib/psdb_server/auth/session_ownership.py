"""Session ownership: each session, and so each cursor and transaction, belongs to one user.

A client identifies a session by 16 bytes of its own choice. The server that authenticated the
client adds a digest of the user's name (`uid`), so that no user can reach another user's session.
Shards receive the session id with the digest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Command


def bind_sessions(
    command: Command, body: Document, digest: bytes
) -> tuple[Document, Document | None]:
    """Return a client's command with the user's digest in each session id, and its new `lsid`.

    Raises Unauthorized (13) for a session of another user.
    """
    name, lsid = command.name, body.get("lsid")
    if type(lsid) is dict:
        lsid = _with_digest(lsid, digest)
    elif lsid is None and (command.rule.opens_cursor or command.uses_cursor):
        # A cursor is identified with its owner through its session, so it needs one.
        lsid = {"id": Binary(digest[:16], UUID_SUBTYPE), "uid": Binary(digest)}
    overrides = None if lsid is None else {"lsid": lsid}
    if overrides is not None:
        body = body | overrides
    if command.lists_sessions and type(body[name]) is list:
        # The rule of `killSessions` decides about the sessions of other users.
        bind = _with_default_digest if name == "killSessions" else _with_digest
        sessions = [bind(one, digest) if type(one) is dict else one for one in body[name]]
        body = body | {name: sessions}
    return body, overrides


def _with_default_digest(lsid: Document, digest: bytes) -> Document:
    return lsid if lsid.get("uid") is not None else {**lsid, "uid": Binary(digest)}


def _with_digest(lsid: Document, digest: bytes) -> Document:
    given = lsid.get("uid", digest)
    if isinstance(given, bytes) and bytes(given) != digest:
        raise MongoError(Code.UNAUTHORIZED, "Unauthorized to set user digest in LogicalSessionId")
    return {**lsid, "uid": Binary(digest)}
