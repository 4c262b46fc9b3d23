"""Privilege rules of the commands that manage users and roles."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_server.auth.accounts import Name, read_name, requested_names
from psdb_server.auth.resources import ALL_DATABASES, BUCKETS, CLUSTER
from psdb_server.auth.role_documents import read_privileges
from psdb_server.auth.rules import Check, namespace_of

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request


def _require_on_roles(request: Request, check: Check, action: str) -> None:
    """Demand `grantRole` or `revokeRole` on the database of each role and privilege named."""
    for role in request.args.get("roles", ()):
        check.require((read_name(role, "role", request.db).db, ""), action)
    for pattern, _name in read_privileges(request.args.get("privileges", [])):
        db = pattern.removeprefix(BUCKETS)
        # A privilege on the cluster or on several databases is administered in `admin`.
        check.require(("admin" if db in ("", CLUSTER[0]) else db, ""), action)


def _require_definition(request: Request, check: Check) -> None:
    _require_on_roles(request, check, "grantRole")
    if "authenticationRestrictions" in request.args:
        check.require((request.db, ""), "setAuthenticationRestriction")


def require_create(request: Request, check: Check) -> None:
    check.require((request.db, ""), request.command.name)
    _require_definition(request, check)


def require_update_user(request: Request, check: Check) -> None:
    args, database = request.args, (request.db, "")
    is_own = Name(request.db, request.target) == check.account.name
    for fields, action, own_action in (
        (("pwd", "mechanisms"), "changePassword", "changeOwnPassword"),
        (("customData",), "changeCustomData", "changeOwnCustomData"),
    ):
        if any(field in args for field in fields):
            check.require(
                database, own_action if is_own and check.has(database, own_action) else action
            )
    if "roles" in args:
        check.require(ALL_DATABASES, "revokeRole")  # The replaced roles may be of any database.
    _require_definition(request, check)


def require_update_role(request: Request, check: Check) -> None:
    check.require(ALL_DATABASES, "revokeRole")  # The replaced roles may be of any database.
    _require_definition(request, check)


def require_users_info(request: Request, check: Check) -> None:
    names = requested_names(request.target, "user", request.db)
    if names is None:
        check.require(CLUSTER if type(request.target) is dict else (request.db, ""), "viewUser")
    for name in names or ():
        if name != check.account.name:
            check.require((name.db, ""), "viewUser")


def require_roles_info(request: Request, check: Check) -> None:
    names = requested_names(request.target, "role", request.db)
    if names is None:
        everywhere = type(request.target) is dict
        check.require(ALL_DATABASES if everywhere else (request.db, ""), "viewRole")
    for name in names or ():
        if name not in check.account.effective.roles:
            check.require((name.db, ""), "viewRole")


def require_merge_collections(request: Request, check: Check) -> None:
    args = request.args
    scope = args.get("db", ""), ""
    check.require(scope, "createRole", "createUser", "grantRole", "revokeRole")
    if args.get("drop"):
        check.require(scope, "dropRole", "dropUser")
    for field in ("tempUsersCollection", "tempRolesCollection"):
        if args.get(field):
            check.require(namespace_of(args[field]), "find")


def require_grant(request: Request, check: Check) -> None:
    _require_on_roles(request, check, "grantRole")


def require_revoke(request: Request, check: Check) -> None:
    _require_on_roles(request, check, "revokeRole")
