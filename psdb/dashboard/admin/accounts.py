"""API calls for users and roles."""

from __future__ import annotations

from typing import Any

from pymongo.errors import OperationFailure

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import database_of, exact, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document
from psdb_base.errors import Code


def list_accounts(session: Session, _request: Document) -> Document:
    """List the users and custom roles of every database in which the user may see them."""
    client = session.monitor.client
    everyone = _if_authorized(client.admin, {"usersInfo": {"forAllDBs": True}}, "users")
    names = {"admin", *client.list_database_names(), *(user["db"] for user in everyone or ())}
    own = client.admin.command("connectionStatus")["authInfo"]["authenticatedUserRoles"]
    names |= {role["db"] for role in own} | _databases_with_roles(session)
    users, is_allowed = list(everyone or ()), everyone is not None
    roles: list[Document] = []
    for name in sorted(names - {"$external", "local"}):
        if everyone is None:
            found = _if_authorized(client[name], {"usersInfo": 1}, "users")
            users, is_allowed = users + (found or []), is_allowed or found is not None
        roles += (
            _if_authorized(client[name], {"rolesInfo": 1, "showPrivileges": True}, "roles") or ()
        )
    if not is_allowed:
        raise BadRequestError("not authorized to list users, which needs a role such as userAdmin")
    return {
        "users": [{"name": one["user"], "db": one["db"], "roles": one["roles"]} for one in users],
        "roles": [
            {
                "name": one["role"],
                "db": one["db"],
                "roles": one["roles"],
                "privileges": format_value(exact(one["privileges"]), ""),
            }
            for one in roles
        ],
    }


def _databases_with_roles(session: Session) -> set[str]:
    """Return the databases that define roles, including those that have no data."""
    command = {"distinct": "system.roles", "key": "db"}
    return set(_if_authorized(session.monitor.client.admin, command, "values") or ())


def _if_authorized(database: Any, command: Document, field: str) -> list[Any] | None:
    try:
        return list(database.command(command)[field])
    except OperationFailure as error:
        if error.code != Code.UNAUTHORIZED:
            raise
        return None


def create_user(session: Session, request: Document) -> Document:
    return _run(session, request, "createUser", {**_password(request), "roles": _roles(request)})


def update_user(session: Session, request: Document) -> Document:
    """Change the password, if one is given, and grant and revoke roles.

    Replacing the roles with `updateUser` needs the privilege to revoke roles in every database.
    """
    for command, field in (("grantRolesToUser", "grant"), ("revokeRolesFromUser", "revoke")):
        if roles := _roles(request, field):
            _run(session, request, command, {"roles": roles})
    if password := _password(request):
        _run(session, request, "updateUser", password)
    return {}


def drop_user(session: Session, request: Document) -> Document:
    return _run(session, request, "dropUser", {})


def create_role(session: Session, request: Document) -> Document:
    return _run(session, request, "createRole", _role_definition(request))


def update_role(session: Session, request: Document) -> Document:
    return _run(session, request, "updateRole", _role_definition(request))


def drop_role(session: Session, request: Document) -> Document:
    return _run(session, request, "dropRole", {})


def _role_definition(request: Document) -> Document:
    return {"privileges": parse_field(request, "privileges", list, []), "roles": _roles(request)}


def _password(request: Document) -> Document:
    return {"pwd": str(request["password"])} if request.get("password") else {}


def _roles(request: Document, field: str = "roles") -> list[Document]:
    roles = request.get(field) or []
    if not isinstance(roles, list) or not all(isinstance(role, dict) for role in roles):
        raise BadRequestError(f"{field}: expected a list of roles, each with its database")
    return [
        {"role": required_text(role, "role"), "db": required_text(role, "db")} for role in roles
    ]


def _run(session: Session, request: Document, command: str, arguments: Document) -> Document:
    database_of(session, request).command({command: required_text(request, "name"), **arguments})
    return {}
