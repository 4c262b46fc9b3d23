"""Authorization: the check that every command passes between parsing and admission.

Internal commands are reserved for servers of the cluster, with or without `--auth`. With `--auth`,
the command's rule (`psdb_server.auth.rules`) demands privileges of the user, and the operation
receives them as its grants (`psdb_server.auth.grants`). A request from another server was
authorized by the server that the user is connected to.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from psdb_base.errors import Code, MongoError
from psdb_server.auth.accounts import EXTERNAL, Account, Accounts, EffectiveRoles, Name
from psdb_server.auth.grants import BYPASS_MAX_TIME, BYPASS_WRITE_BLOCK
from psdb_server.auth.localhost_exception import LocalhostException
from psdb_server.auth.resources import ANY_RESOURCE, CLUSTER, allows
from psdb_server.auth.rules import INTERNAL, PUBLIC, Check, not_authorized
from psdb_server.dispatch.command import Command, RawReply, Request
from psdb_server.dispatch.error_labels import with_stream_label
from psdb_server.dispatch.replies import cursor_id_of
from psdb_server.parameters import Parameters
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_wire.connection import Connection

_Run = Callable[[Request], Coroutine[Any, Any, Any]]


def _local_account(*cluster_actions: str) -> Account:
    privileges = {
        ("admin", ""): frozenset({"createUser", "grantRole"}),
        (EXTERNAL, ""): frozenset({"createUser"}),
        CLUSTER: frozenset({"addShard", "replSetConfigure", "replSetGetStatus", *cluster_actions}),
    }
    return Account(Name("", ""), [], EffectiveRoles([], privileges, []))


_LOCALHOST: Final = _local_account()
"""The privileges of the localhost exception, with which a client sets up the first user."""
_ON_ARBITER: Final = _local_account("getCmdLineOpts", "getParameter", "serverStatus", "shutdown")
"""An arbiter never has users, so the exception is the only way to monitor and stop it."""


def is_restricted(command: Command, *, enforces_auth: bool) -> bool:
    """Return whether `authorize` has anything to check for a command."""
    rule = command.rule
    return command.admin_only or rule is INTERNAL or (enforces_auth and rule is not PUBLIC)


def _is_public(parameters: Parameters, command: Command) -> bool:
    if command.name == "buildInfo":  # version 3 of the Java driver sends it before it logs in
        return bool(parameters["buildInfoAuthMode"] != "requiresAuth")
    return command.rule is PUBLIC


def check_authenticated(
    parameters: Parameters, localhost: LocalhostException, connection: Connection, command: Command
) -> None:
    """Refuse an anonymous client before its command is parsed. Raises Unauthorized (13)."""
    if not _is_public(parameters, command) and not localhost.may_cover(connection):
        raise _needs_authentication(command)


def admin_only_error(command: Command) -> MongoError:
    return MongoError(
        Code.UNAUTHORIZED, f"{command.name} may only be run against the admin database."
    )


def authorize(request: Request) -> Awaitable[None] | None:
    """Raise Unauthorized (13) unless the client may run the command.

    Returns an awaitable if the decision needs to look up users first.
    """
    command, connection, node = request.command, request.connection, request.node
    from_server = connection.kind is PeerKind.SERVER or request.message.internal
    if command.rule is INTERNAL and not from_server:
        raise not_authorized(request)
    if command.admin_only and request.db != "admin":
        raise admin_only_error(command)
    if from_server or not node.enforces_auth or _is_public(node.parameters, command):
        return None
    account = connection.account
    if account is None or not node.accounts.is_current(account):
        return _authorize_after_lookup(request)
    _check(request, account)
    return None


async def current_account(accounts: Accounts, connection: Connection) -> Account | None:
    """Return the connection's user with current roles. A dropped user is logged out."""
    account: Account | None = connection.account
    if account is not None and not accounts.is_current(account):
        found = await accounts.cached_account(account.name)
        # A user who was created under the same name is a different user.
        account = found if found is not None and found.user_id == account.user_id else None
        connection.set_account(account)
    return account


async def _account_for(request: Request) -> Account | None:
    """Return `current_account`. If that fails in an outage, drivers resume a change stream."""
    node = request.node
    is_stream = request.command.name == "getMore" and node.is_change_stream(request.target)
    try:
        return await current_account(node.accounts, request.connection)
    except MongoError as error:
        if is_stream:
            raise with_stream_label(error).copy() from error
        raise


async def _authorize_after_lookup(request: Request) -> None:
    node, connection = request.node, request.connection
    account = await _account_for(request)
    localhost = node.localhost_exception
    if account is None and localhost.may_cover(connection):
        localhost.has_users = not await node.accounts.is_empty() or localhost.has_users
        account = None if localhost.has_users else _ON_ARBITER if node.is_arbiter else _LOCALHOST
    if account is None:
        raise _needs_authentication(request.command)
    _check(request, account)


def _check(request: Request, account: Account) -> None:
    check = Check(request, account)
    request.command.rule.requires(request, check)
    grants, generic = check.grants, request.generic
    for bypass in (BYPASS_MAX_TIME, BYPASS_WRITE_BLOCK):
        if allows(account.effective.privileges, *bypass):
            grants.implied += (bypass,)
    if generic.raw_data:
        collections = dict.fromkeys(resource for resource, _action in grants.required)
        for resource in collections:
            check.require(resource if resource[1] else ANY_RESOURCE, "performRawDataOperations")
    if request.node.before_change is not None and request.command.changes_files(request.body):
        request.node.before_change(account.name)
    if generic.autocommit is not None and generic.lsid is not None:
        held = request.node.held_grants
        if not held.add_statement(account, generic.lsid, generic.txn_number, grants.required):
            check.deny()
    request.op.grants = request.message.grants = grants


def guard_cursors(command: Command, run: _Run) -> _Run:
    """Wrap a handler so that the privileges of a cursor are recorded and enforced."""
    if command.rule.opens_cursor:
        return lambda request: _record_cursor(request, run)
    if command.name == "getMore":
        return lambda request: _authorize_batch(request, run)
    return run


async def _record_cursor(request: Request, run: _Run) -> Any:
    account, grants = request.connection.account, request.op.grants
    reply = await run(request)
    if account is not None and grants is not None and (cursor_id := _cursor_id(reply)):
        request.node.held_grants.add_cursor(cursor_id, account, grants.required)
    return reply


def _cursor_id(reply: Any) -> int:
    if type(reply) is dict:
        return int(reply["cursor"]["id"]) if "cursor" in reply else 0
    return (
        cursor_id_of(reply.elements, 0) if type(reply) is RawReply else cursor_id_of(reply)
    ) or 0


async def _authorize_batch(request: Request, run: _Run) -> Any:
    """Withhold a batch if the user lost a privilege while the `getMore` waited for data."""
    node, account = request.node, request.connection.account
    held = node.held_grants.of_cursor(request.target) if account is not None else None
    reply = await run(request)
    if held is not None and not node.accounts.is_current(account):
        try:
            account = await _account_for(request)
            if account is None or not held.still_allowed(account):
                raise not_authorized(request)
        except MongoError:
            # Continuing the cursor later would skip the batch.
            await node.close_cursor(request.target, request.body)
            raise
    return reply


def _needs_authentication(command: Command) -> MongoError:
    return MongoError(Code.UNAUTHORIZED, f"Command {command.name} requires authentication")
