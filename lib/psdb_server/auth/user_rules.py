"""Privilege rules of the commands that manage users and roles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_server.auth.accounts import Name, read_name, requested_names
from psdb_server.auth.resources import ALL_DATABASES, BUCKETS, CLUSTER
from psdb_server.auth.role_documents import read_privileges
from psdb_server.auth.rules import Check, Rule, namespace_of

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


def _create(request: Request, check: Check) -> None:
    check.require((request.db, ""), request.command.name)
    _require_definition(request, check)


def _update_user(request: Request, check: Check) -> None:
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


def _update_role(request: Request, check: Check) -> None:
    check.require(ALL_DATABASES, "revokeRole")  # The replaced roles may be of any database.
    _require_definition(request, check)


def _users_info(request: Request, check: Check) -> None:
    names = requested_names(request.target, "user", request.db)
    if names is None:
        check.require(CLUSTER if type(request.target) is dict else (request.db, ""), "viewUser")
    for name in names or ():
        if name != check.account.name:
            check.require((name.db, ""), "viewUser")


def _roles_info(request: Request, check: Check) -> None:
    names = requested_names(request.target, "role", request.db)
    if names is None:
        everywhere = type(request.target) is dict
        check.require(ALL_DATABASES if everywhere else (request.db, ""), "viewRole")
    for name in names or ():
        if name not in check.account.effective.roles:
            check.require((name.db, ""), "viewRole")


def _merge_collections(request: Request, check: Check) -> None:
    args = request.args
    scope = args.get("db", ""), ""
    check.require(scope, "createRole", "createUser", "grantRole", "revokeRole")
    if args.get("drop"):
        check.require(scope, "dropRole", "dropUser")
    for field in ("tempUsersCollection", "tempRolesCollection"):
        if args.get(field):
            check.require(namespace_of(args[field]), "find")


GRANT: Final = Rule(lambda request, check: _require_on_roles(request, check, "grantRole"))
REVOKE: Final = Rule(lambda request, check: _require_on_roles(request, check, "revokeRole"))
CREATE: Final = Rule(_create)
MERGE_COLLECTIONS: Final = Rule(_merge_collections)
ROLES_INFO: Final = Rule(_roles_info)
UPDATE_ROLE: Final = Rule(_update_role)
UPDATE_USER: Final = Rule(_update_user)
USERS_INFO: Final = Rule(_users_info)
