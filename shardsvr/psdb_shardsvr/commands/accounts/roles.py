"""Role management commands: `createRole`, `updateRole`, `rolesInfo` and related commands."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.version_errors import unavailable
from psdb_server.auth.accounts import (
    EffectiveRoles,
    Name,
    effective_roles,
    names_in,
    requested_names,
    role_documents,
)
from psdb_server.auth.builtin_roles import ACTIONS_SINCE, OBSOLETE_ACTIONS, builtin_role, names_of
from psdb_server.auth.resources import Privileges, merge
from psdb_server.auth.restrictions import check_restrictions
from psdb_server.auth.role_documents import describe, read_privileges
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.auth.store import ROLES, USERS, AccountStore
from psdb_shardsvr.commands.accounts.users import read_roles, store_of
from psdb_shardsvr.member import Member


def _check_reach(role: Name, privileges: Privileges, roles: list[Name]) -> None:
    """Raise InvalidRoleModification (49) if a non-admin role would reach another database."""
    if role.db == "admin":
        return
    if any(db != role.db for db, _name in privileges):
        raise MongoError(
            Code.INVALID_ROLE_MODIFICATION,
            f"Roles on the '{role.db}' database cannot be granted privileges that target other "
            "databases or the cluster",
        )
    if any(other.db != role.db for other in roles):
        raise MongoError(
            Code.INVALID_ROLE_MODIFICATION,
            f"Roles on the '{role.db}' database cannot be granted roles from other databases",
        )


def _check_cycle(store: AccountStore, role: Name, roles: list[Name]) -> None:
    """Raise InvalidRoleModification (49) if a role would inherit from itself."""
    if role in roles:
        raise MongoError(Code.INVALID_ROLE_MODIFICATION, f"Cannot grant role {role} to itself.")
    if role in effective_roles(roles, store.role).roles:
        raise MongoError(
            Code.INVALID_ROLE_MODIFICATION,
            f"Granting roles to {role} would introduce a cycle in the role graph",
        )


def _existing(store: AccountStore, role: Name, *, update: bool = False) -> Document:
    """Return the document of a user-defined role. Raises if it is missing or built in."""
    if builtin_role(*role) is not None:
        if update:
            raise MongoError(Code.ROLE_NOT_FOUND, f"Role {role} not found")
        raise MongoError(Code.BAD_VALUE, f"{role} is a built-in role and cannot be modified")
    document = store.role(role)
    if document is None:
        raise MongoError(Code.ROLE_NOT_FOUND, f"Could not find role: {role}")
    return document


def _given_privileges(request: Request[Member], *, revokes: bool = False) -> Privileges:
    """Parse a command's `privileges`. Raises BadValue (2) for an action of another version."""
    privileges = read_privileges(request.args["privileges"])
    version = request.node.parameters.version
    for action in sorted(frozenset().union(*privileges.values())):
        if version < (since := ACTIONS_SINCE.get(action, version)):
            raise unavailable(Code.BAD_VALUE, f"The action {action}", since, version)
        if action in OBSOLETE_ACTIONS and version >= Version.V8_3 and not revokes:
            raise MongoError(Code.BAD_VALUE, f"The action {action} does not exist in MongoDB 8.3")
    return privileges


async def create_role(request: Request[Member]) -> Reply:
    args, store, role = request.args, store_of(request), Name(request.db, request.target)
    if not role.name:
        raise MongoError(Code.BAD_VALUE, "Role name must be non-empty")
    if request.db in ("local", "$external"):
        raise MongoError(Code.BAD_VALUE, f"Cannot create roles in the {request.db} database")
    if builtin_role(*role) is not None:
        raise MongoError(
            Code.BAD_VALUE, "Cannot create roles with the same name as a built-in role"
        )
    privileges = _given_privileges(request)
    restrictions = check_restrictions(args.get("authenticationRestrictions"))
    collection = await store.ready(ROLES)
    roles = read_roles(request, args["roles"], store)
    _check_reach(role, privileges, roles)
    if store.role(role) is not None:
        raise MongoError(51002, f'Role "{role}" already exists')
    document: Document = {
        "_id": role.identifier,
        "role": role.name,
        "db": role.db,
        "privileges": describe(privileges),
        "roles": role_documents(roles),
    }
    if restrictions:
        document["authenticationRestrictions"] = restrictions
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


async def update_role(request: Request[Member]) -> Reply:
    """Replace the given fields of a role, leaving the others unchanged."""
    args, store, role = request.args, store_of(request), Name(request.db, request.target)
    if not {"privileges", "roles", "authenticationRestrictions"} & set(args):
        raise MongoError(Code.BAD_VALUE, "Must specify at least one field to update in updateRole")
    collection = await store.ready(ROLES)
    document = _existing(store, role, update=True)
    if "privileges" in args:
        privileges = _given_privileges(request)
        _check_reach(role, privileges, [])
        document["privileges"] = describe(privileges)
    if "roles" in args:
        roles = read_roles(request, args["roles"], store)
        _check_reach(role, {}, roles)
        _check_cycle(store, role, roles)
        document["roles"] = role_documents(roles)
    if "authenticationRestrictions" in args:
        document["authenticationRestrictions"] = check_restrictions(
            args["authenticationRestrictions"]
        )
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


async def change_roles(request: Request[Member]) -> Reply:
    """Grant roles to a role, or revoke them."""
    store, role, kind = store_of(request), Name(request.db, request.target), request.command.name
    if not request.args["roles"]:
        raise MongoError(Code.BAD_VALUE, f'{kind} command requires a non-empty "roles" array')
    collection = await store.ready(ROLES)
    document = _existing(store, role)
    changed = read_roles(request, request.args["roles"], store)
    kept = [name for name in names_in(document) if name not in changed]
    if kind == "grantRolesToRole":
        _check_reach(role, {}, changed)
        _check_cycle(store, role, changed)
        kept += changed
    document["roles"] = role_documents(kept)
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


async def change_privileges(request: Request[Member]) -> Reply:
    """Grant privileges to a role, or revoke them."""
    store, role, kind = store_of(request), Name(request.db, request.target), request.command.name
    if not request.args["privileges"]:
        raise MongoError(Code.BAD_VALUE, f'{kind} command requires a non-empty "privileges" array')
    changed = _given_privileges(request, revokes=kind.startswith("revoke"))
    collection = await store.ready(ROLES)
    document = _existing(store, role)
    own = read_privileges(document["privileges"]) if document["privileges"] else {}
    if kind == "grantPrivilegesToRole":
        _check_reach(role, changed, [])
        own = merge((own, changed))
    else:
        left = {resource: own[resource] - changed.get(resource, frozenset()) for resource in own}
        own = {resource: actions for resource, actions in left.items() if actions}
    document["privileges"] = describe(own)
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


async def drop_role(request: Request[Member]) -> Reply:
    """Drop a role and revoke it from all users and roles."""
    store, role = store_of(request), Name(request.db, request.target)
    _existing(store, role)
    await _remove(store, [role])
    return {}


async def drop_all_roles(request: Request[Member]) -> Reply:
    """Drop all user-defined roles of a database."""
    store = store_of(request)
    gone = [Name(document["db"], document["role"]) for document in store.all(ROLES, request.db)]
    await _remove(store, gone)
    return {"n": len(gone)}


async def _remove(store: AccountStore, gone: list[Name]) -> None:
    """Atomically remove roles and all references to them."""
    collections = {kind: await store.ready(kind) for kind in (USERS, ROLES)}
    with store.unit() as unit:
        for kind, collection in collections.items():
            for document in store.all(kind):
                names = names_in(document)
                kept = [name for name in names if name not in gone]
                if len(kept) < len(names):
                    unit.put(collection, {**document, "roles": role_documents(kept)})
        for role in gone:
            unit.remove(collections[ROLES], role.identifier)


# -- rolesInfo ---------------------------------------------------------------------------------


async def roles_info(request: Request[Member]) -> Reply:
    """Describe the named roles, or all roles of a database."""
    args, store = request.args, store_of(request).for_read(request.op)
    names = requested_names(request.target, "role", request.db)
    shows = args.get("showPrivileges")
    if shows == "asUserFragment":
        found = effective_roles(names or (), store.role)
        return {
            "userFragment": {
                "roles": role_documents(names or ()),
                "inheritedRoles": role_documents(found.roles),
                "inheritedPrivileges": describe(found.privileges),
                "inheritedAuthenticationRestrictions": found.restrictions,
            }
        }
    if names is None:
        everywhere = type(request.target) is dict
        made = store.all(ROLES, None if everywhere else request.db)
        names = [Name(document["db"], document["role"]) for document in made]
        if args.get("showBuiltinRoles"):
            names += [
                Name(request.db, name)
                for name in names_of(request.db, request.node.parameters.version)
            ]
    rows = [_shown(store, name, args) for name in dict.fromkeys(names)]
    return {"roles": [row for row in rows if row is not None]}


def _shown(store: AccountStore, role: Name, args: Document) -> Document | None:
    builtin = builtin_role(*role)
    document: Document | None = (
        store.role(role)
        if builtin is None
        else {
            "role": role.name,
            "db": role.db,
            "isBuiltin": True,
            "roles": [],
            "privileges": describe(builtin),
        }
    )
    if document is None:
        return None
    own: list[Any] = document.pop("privileges")
    restrictions = document.pop("authenticationRestrictions", [])
    found: EffectiveRoles = effective_roles(names_in(document), store.role)
    row: Document = {
        **document,
        "isBuiltin": builtin is not None,
        "inheritedRoles": role_documents(found.roles),
    }
    if args.get("showPrivileges"):
        whole = merge((read_privileges(own) if own else {}, found.privileges))
        row |= {"privileges": own, "inheritedPrivileges": describe(whole)}
    if args.get("showAuthenticationRestrictions"):
        row["authenticationRestrictions"] = restrictions
        row["inheritedAuthenticationRestrictions"] = found.restrictions
    return row


COMMANDS = (
    bind("createRole", create_role),
    bind("dropAllRolesFromDatabase", drop_all_roles),
    bind("dropRole", drop_role),
    bind("grantPrivilegesToRole", change_privileges),
    bind("grantRolesToRole", change_roles),
    bind("revokePrivilegesFromRole", change_privileges),
    bind("revokeRolesFromRole", change_roles),
    bind("rolesInfo", roles_info),
    bind("updateRole", update_role),
)
