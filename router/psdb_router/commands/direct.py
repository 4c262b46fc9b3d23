"""The short way of a command whose collection is on a shard in this process.

The shard takes the command down the whole road by itself: it parses it, begins the operation that
can be listed and stopped, asks who may, and writes the reply. So the router only sends it there and
keeps its own books. It is the way of nearly all commands of a cluster in one process.

Whatever is not plain goes the long way (`psdb_router.commands.forwarding`): a transaction's
statement, a time limit, a write without acknowledgement, a collection whose place is not known, and
what a shard sends back because its place is not known any more.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from psdb_base import bson_codec
from psdb_base.values import Document
from psdb_router.catalog.routing_table import Target
from psdb_router.commands.forwarding import RETURNED_CODES, statements_of
from psdb_router.servers.requests import NOT_OK
from psdb_router.servers.shards import LocalShard
from psdb_router.writes.write_routes import AGAIN_CODES
from psdb_server.auth.accounts import Account
from psdb_server.auth.authorization import authorize
from psdb_server.auth.resources import allows
from psdb_server.dispatch.command import CommandTable
from psdb_server.dispatch.middleware import HandlerChain
from psdb_server.dispatch.replies import read_cursor
from psdb_wire.frames import BODY_AT, MORE_TO_COME
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_router.commands.routes import Route
    from psdb_router.server import Router
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message

_PLAIN: Final = {
    "count": "find",
    "delete": "remove",
    "distinct": "find",
    "find": "find",
    "insert": "insert",
}
"""Commands that need one privilege on one collection, if no field asks for more."""
_LONG_WAY: Final = frozenset({"autocommit", "maxTimeMS", "startTransaction"})
"""Arguments that the router has to heed itself."""


def direct_routes(table: CommandTable, ways: dict[str, HandlerChain]) -> dict[str, Route]:
    """Return the routes that may be short: at most who sends their commands is asked here."""
    return {
        name: row  # type: ignore[misc]
        for name, row in table.items()
        if getattr(row, "straight", False)
        and (not ways[name].questions or (ways[name].questions == (authorize,) and name in _PLAIN))
    }


def may(router: Router, connection: Connection, body: Document) -> bool:
    """Tell whether a user plainly may run a command; the long way asks again, and refuses."""
    name, db = next(iter(body)), str(body.get("$db"))
    account: Account | None = connection.account
    return (
        account is not None
        and router.accounts.is_current(account)
        and "bypassDocumentValidation" not in body
        and allows(account.granted.privileges, (db, body[name]), _PLAIN[name])
    )


def shard_here(
    router: Router, route: Route, connection: Connection, message: Message, body: Document
) -> Target | None:
    """Return where a plain command's collection is, if that is a shard in this process."""
    db, name = body.get("$db"), body[route.name]
    if type(name) is not str or type(db) is not str or not _LONG_WAY.isdisjoint(body):
        return None
    if message.flags & MORE_TO_COME or connection.kind is PeerKind.UNKNOWN:
        return None
    if route.written and statements_of(route.name, message, body) != 1:
        return None
    target = router.routing.known(db, name)
    if type(target) is not Target or type(target.channel) is not LocalShard:
        return None
    return None if target.channel.node is None else target


async def hand_over(
    router: Router,
    route: Route,
    target: Target,
    connection: Connection,
    message: Message,
    body: Document,
) -> bytes | None:
    """Have the shard answer; None when the command has to take the long way after all.

    Nothing of it has been done then: of writes, those of one statement come here.
    """
    message.routed = target.routed
    operations = router.operations
    operations.pass_on(connection, route.name, message)
    try:
        answer = target.channel.node.answer  # type: ignore[attr-defined]
        reply: bytes | None = await answer(connection, message, body)
    except asyncio.CancelledError:
        op = operations.passed_on(connection)
        if op is None or op.killed is None or connection.closed:
            raise
        return router.error_message(op.killed, message)
    operations.passed_on(connection)
    assert reply is not None, "the command wants a reply"
    lsid = None if message.generic is None else message.generic.lsid
    if is_sent_back(reply, written=route.written):
        return None
    if route.opens_cursor:
        cursor = None if body.get("singleBatch") is True else read_cursor(reply[BODY_AT:])
        if cursor is not None and cursor[0]:
            router.owners.remember(cursor[0], target.channel, lsid)
    elif route.written and reply[25:37] != NOT_OK:
        operations.counters.statements[route.name] += 1
    if lsid is not None:
        router.sessions.note(lsid)
    return reply


def is_sent_back(reply: bytes, *, written: bool) -> bool:
    """Tell whether a shard leaves a read, or a write of one statement, to the router."""
    if reply[25:37] == NOT_OK:
        return bson_codec.decode(reply[BODY_AT:]).get("code") in RETURNED_CODES
    if not written or b"\x04writeErrors\x00" not in reply:
        return False
    errors = bson_codec.decode(reply[BODY_AT:]).get("writeErrors", ())
    return any(row.get("code") in AGAIN_CODES for row in errors)
