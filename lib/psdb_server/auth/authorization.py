"""Who may run what: the road's step between `session` and `admit`.

Commands between servers are for servers, always. Of users a node asks only with `--auth`: then a
command needs the privileges that `psdb_server.auth.privileges` lists for it, and one that is not listed
there is refused. What a server of the cluster sends has been asked for where it came in.
"""

from __future__ import annotations

from collections.abc import Awaitable
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_server.auth.accounts import Account
from psdb_server.auth.privileges import INTERNAL, NOTHING
from psdb_server.auth.requirements import requirements
from psdb_server.auth.resources import CLUSTER, Privileges, allows
from psdb_server.auth.secrets import without_secrets
from psdb_server.dispatch.command import Command, Request
from psdb_wire.frames import build_op_msg
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_server.node import Node
    from psdb_wire.connection import Connection

_FIRST_USER: Final = frozenset({"createRole", "createUser", "replSetInitiate"})
"""What the machine's own user may run while there is no user yet."""
_SHOWN_MAX: Final = 2000
_BEFORE_LOGIN: Final = frozenset(
    {
        "_psdbFaults",
        "_psdbLogin",
        "authenticate",
        "buildInfo",
        "connectionStatus",
        "hello",
        "isMaster",
        "isdbgrid",
        "ismaster",
        "listCommands",
        "ping",
        "saslContinue",
        "saslStart",
    }
)
"""All that a client may send that has not logged in, where users are asked for."""


def restricts(command: Command, *, users: bool) -> bool:
    """Tell whether there is anything to ask of who runs this command."""
    return (
        command.admin_only or command.needs is INTERNAL or (users and command.needs is not NOTHING)
    )


def authorize(request: Request) -> Awaitable[None] | None:
    """Raise 13 when this client may not run this command here."""
    command, connection = request.command, request.connection
    from_server = connection.kind is PeerKind.SERVER or request.message.internal
    if command.needs is INTERNAL and not from_server:
        raise refusal(request)
    if command.admin_only and request.db != "admin":
        raise MongoError(
            Code.UNAUTHORIZED, f"{command.name} may only be run against the admin database."
        )
    node = request.node
    if from_server or not node.asks_users or command.needs is NOTHING:
        return None
    account = connection.account
    if account is None:
        return _without_user(request)
    if not node.accounts.is_current(account):
        return _again(request, account)
    check(request, account)
    return None


async def _again(request: Request, account: Account) -> None:
    """Ask what the user may do by now."""
    connection = request.connection
    connection.belongs_to(await request.node.accounts.account(account.name))
    if connection.account is None:
        raise needs_login(request.command)
    check(request, connection.account)


async def _without_user(request: Request) -> None:
    """Let the machine's own user make the first user, and nobody else do anything."""
    name, node = request.command.name, request.node
    if _is_near(node, request.connection):
        node.has_users = node.has_users or not await node.accounts.is_empty()
    if _is_near(node, request.connection):
        if name in _FIRST_USER and request.db == "admin":
            return
        raise refusal(request)
    raise needs_login(request.command)


def check_login(node: Node, connection: Connection, command: Command) -> None:
    """Raise 13 for who has not logged in, before anything is made of what was sent."""
    if command.name not in _BEFORE_LOGIN and not _is_near(node, connection):
        raise needs_login(command)


def _is_near(node: Node, connection: Connection) -> bool:
    """Tell whether a client may be the machine's own user, who makes the first one."""
    if node.has_users or not node.parameters["enableLocalhostAuthBypass"]:
        return False
    try:
        return ip_address(connection.peer[0]).is_loopback
    except ValueError:
        return False


def check(request: Request, account: Account) -> None:
    """Raise 13 unless a user may do all that a request comes to."""
    if request.command.needs is None:
        raise refusal(request)
    privileges = account.granted.privileges
    for resource, action in requirements(request):
        if allows(privileges, resource, action) or _is_own(request, account):
            continue
        if action == "find" and _makes_unseen_view(request, privileges):
            continue
        raise refusal(request)
    if request.command.name in ("getMore", "killCursors"):
        _check_cursors(request, account)
    if request.command.name == "listCollections":
        _show_own(request, privileges)


def _check_cursors(request: Request, account: Account) -> None:
    """Raise 13 where a cursor is another user's; some may kill those, nobody may read them."""
    name, target = request.command.name, request.target
    asked = [target] if name == "getMore" else request.body.get("cursors")
    for cursor_id in asked if type(asked) is list else ():
        lsid = request.node.session_of(cursor_id) if isinstance(cursor_id, int) else None
        if lsid is None or lsid.uid == account.digest:
            continue
        if name == "getMore":
            raise MongoError(
                Code.UNAUTHORIZED,
                f"cursor id {cursor_id} was not created by the authenticated user",
            )
        if not allows(account.granted.privileges, CLUSTER, "killAnyCursor"):
            raise refusal(request)


def _makes_unseen_view(request: Request, privileges: Privileges) -> bool:
    """Tell whether a command makes a view that its user may not read: it shows nothing more."""
    own = (request.db, str(request.target))
    return "viewOn" in request.body and not allows(privileges, own, "find")


def _show_own(request: Request, privileges: Privileges) -> None:
    """Let `listCollections` show what its user may do something with."""
    db = request.db
    if allows(privileges, (db, ""), "listCollections"):
        return
    if not may_see(request, db):
        raise refusal(request)
    names = {name for where, name in privileges if where in (db, "")}
    if "" in names:
        return
    own = {"$and": [request.body.get("filter") or {}, {"name": {"$in": sorted(names)}}]}
    request.body = {**request.body, "filter": own}
    request.args = {**request.args, "filter": own}
    body = bson_codec.encode(request.body)
    request.message = replace(
        request.message,
        body=body,
        decoded=request.body,
        raw=build_op_msg(request.message.request_id, 0, body),
    )


def _is_own(request: Request, account: Account) -> bool:
    """Tell whether a request only looks at the user's own account, or changes what it may of it."""
    name, target = request.command.name, request.target
    if name == "killOp":
        opid = request.body.get("op")
        op = request.node.operations.running.get(opid) if type(opid) is int else None
        user = None if op is None or op.connection is None else op.connection.account
        return user is not None and user.name == account.name
    if name == "usersInfo":
        return target in (
            account.name.name if request.db == account.name.db else None,
            {"user": account.name.name, "db": account.name.db},
        )
    if name == "rolesInfo":
        asked = (
            (request.db, target)
            if type(target) is str
            else ((target.get("db"), target.get("role")) if type(target) is dict else None)
        )
        return asked in account.granted.roles
    if name == "updateUser" and (request.db, target) == account.name:
        changed = {"pwd", "customData", "roles", "authenticationRestrictions"} & set(request.body)
        own = {"pwd": "changeOwnPassword", "customData": "changeOwnCustomData"}
        return all(
            field in own and allows(account.granted.privileges, (request.db, ""), own[field])
            for field in changed
        )
    return False


def needs_login(command: Command) -> MongoError:
    """Return the error for who has not logged in."""
    return MongoError(Code.UNAUTHORIZED, f"Command {command.name} requires authentication")


def refusal(request: Request) -> MongoError:
    """Return the error for who may not; it tells the command, but no password."""
    shown = without_secrets(request.body)
    return MongoError(
        Code.UNAUTHORIZED,
        f"not authorized on {request.db} to execute command {text_of(shown)[:_SHOWN_MAX]}",
    )


def may_see(request: Request, db: str) -> bool:
    """Tell whether a database is one where the user may do something."""
    connection = request.connection
    if (
        not request.node.asks_users
        or connection.kind is PeerKind.SERVER
        or request.message.internal
    ):
        return True
    account = connection.account
    if account is None:
        return False
    privileges = account.granted.privileges
    return any(
        resource[0] == db or (resource == ("", "") and db not in ("config", "local"))
        for resource in privileges
    )
