"""API calls for users and roles."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pymongo import ReadPreference
from pymongo.database import Database
from pymongo.errors import OperationFailure

from psdb.dashboard import changes
from psdb.dashboard.data.availability import known_databases
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import database_of, exact, new_name, parse_field, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session, connection_status
from psdb.dashboard.versions import check_version, versioned
from psdb_base.documents.values import Document
from psdb_base.errors import Code


def list_accounts(session: Session, _request: Document) -> Document:
    """List the users and custom roles that the user may see. `gaps` says which others may exist.

    No shard is asked, so the list is available while one is down.
    """
    client = session.monitor.client
    everyone = read_if_authorized(client.admin, {"usersInfo": {"forAllDBs": True}}, "users")
    defining = read_if_authorized(client.admin, {"distinct": "system.roles", "key": "db"}, "values")
    names = set(defining or ())
    if everyone is None or defining is None:
        names |= {"admin", *known_databases(client), *(user["db"] for user in everyone or ())}
        names -= {"$external"}
    users = everyone
    if users is None:
        users, listed = _of_databases(session, names, {"usersInfo": 1}, "users")
        if session.user and session.source not in listed:
            roles = connection_status(client)["authenticatedUserRoles"]
            users.append({"user": session.user, "db": session.source, "roles": roles})
    roles, with_roles = _of_databases(
        session, names, {"rolesInfo": 1, "showPrivileges": True}, "roles"
    )
    has_all_roles = defining is not None and set(with_roles) == names
    return {
        "users": [{"name": one["user"], "db": one["db"], "roles": one["roles"]} for one in users],
        "roles": list(map(_role_row, roles)),
        "gaps": {
            "users": [_partial("other users", listed)] if everyone is None else [],
            "roles": [] if has_all_roles else [_partial("roles", with_roles)],
        },
    }


def _role_row(role: Document) -> Document:
    privileges = format_value(exact(role["privileges"]), "")
    row = {"name": role["role"], "db": role["db"], "roles": role["roles"], "privileges": privileges}
    return versioned(row)


def _check_role(session: Session, request: Document) -> None:
    query = {"rolesInfo": required_text(request, "name"), "showPrivileges": True}
    if (roles := read_if_authorized(database_of(session, request), query, "roles")) is not None:
        check_version(request, next(map(_role_row, roles), None), "the role")


def _partial(noun: str, databases: list[str]) -> str:
    if databases:
        return f"Only the {noun} of {', '.join(databases)} are listed to this user"
    return f"This user is not authorized to list {noun}, which needs a role such as userAdmin"


def _of_databases(
    session: Session, names: set[str], command: Document, field: str
) -> tuple[list[Document], list[str]]:
    """Return the rows of the databases that permit a command, and the names of those."""
    client = session.monitor.client
    replies = {name: read_if_authorized(client[name], command, field) for name in sorted(names)}
    permitted = {name: rows for name, rows in replies.items() if rows is not None}
    return [row for rows in permitted.values() for row in rows], list(permitted)


def read_if_authorized(database: Database[Any], command: Document, field: str) -> list[Any] | None:
    try:
        reply = database.command(command, read_preference=ReadPreference.PRIMARY_PREFERRED)
    except OperationFailure as error:
        if error.code != Code.UNAUTHORIZED:
            raise
        return None
    return list(reply[field])


def create_user(session: Session, request: Document) -> Document:
    new_name(request, "db")
    new_name(request, "name")
    arguments = {**_password(request), "roles": roles_in(request, "roles", new_name)}
    if "pwd" not in arguments and request["db"] != "$external":
        raise BadRequestError("password: a value is required, except for a user of $external")
    return _run(session, request, "createUser", arguments)


def update_user(session: Session, request: Document) -> Document:
    """Change the password, if one is given, and grant and revoke roles.

    One `updateUser` does it all atomically, but needs the privilege to revoke roles in every
    database. Without it, the steps are separate, and the one most likely to fail comes first.
    """
    password = _password(request)
    grant, revoke = roles_in(request, "grant", new_name), roles_in(request, "revoke")
    steps = [
        ("updateUser", password, "The password was changed."),
        ("grantRolesToUser", {"roles": grant} if grant else {}, "The new roles were granted."),
        ("revokeRolesFromUser", {"roles": revoke} if revoke else {}, "The roles were revoked."),
    ]
    steps = [step for step in steps if step[1]]
    if len(steps) > 1:
        query = {"usersInfo": required_text(request, "name")}
        for user in read_if_authorized(database_of(session, request), query, "users") or ():
            roles = [role for role in user["roles"] if role not in revoke + grant] + grant
            try:
                return _run(session, request, "updateUser", password | {"roles": roles})
            except OperationFailure as error:
                if error.code != Code.UNAUTHORIZED:
                    raise
    with changes.reporting() as made:
        for command, arguments, outcome in steps:
            _run(session, request, command, arguments)
            made.append(outcome)
    return {}


def drop_user(session: Session, request: Document) -> Document:
    return _run(session, request, "dropUser", {})


def create_role(session: Session, request: Document) -> Document:
    new_name(request, "db")
    new_name(request, "name")
    return _run(session, request, "createRole", _role_definition(request))


def update_role(session: Session, request: Document) -> Document:
    _check_role(session, request)
    return _run(session, request, "updateRole", _role_definition(request))


def drop_role(session: Session, request: Document) -> Document:
    _check_role(session, request)
    return _run(session, request, "dropRole", {})


def _role_definition(request: Document) -> Document:
    privileges = parse_field(request, "privileges", list, [])
    for privilege in privileges:
        resource = privilege.get("resource") if isinstance(privilege, dict) else None
        for field in ("db", "collection"):
            if isinstance(resource, dict) and resource.get(field):
                new_name(resource, field)
    return {"privileges": privileges, "roles": roles_in(request, "roles", new_name)}


def _password(request: Document) -> Document:
    return {"pwd": str(request["password"])} if request.get("password") else {}


def roles_in(
    request: Document, field: str, read_name: Callable[[Document, str], str] = required_text
) -> list[Document]:
    roles = request.get(field) or []
    if not isinstance(roles, list) or not all(isinstance(role, dict) for role in roles):
        raise BadRequestError(f"{field}: expected a list of roles, each with its database")
    return [{"role": required_text(role, "role"), "db": read_name(role, "db")} for role in roles]


def _run(session: Session, request: Document, command: str, arguments: Document) -> Document:
    database_of(session, request).command({command: required_text(request, "name"), **arguments})
    return {}
