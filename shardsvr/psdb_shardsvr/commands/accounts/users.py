"""User management commands: `createUser`, `updateUser`, `usersInfo` and related commands."""

from __future__ import annotations

from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import certificates
from psdb_base.version_errors import unavailable
from psdb_query.filters import compile_filter
from psdb_server.auth import scram
from psdb_server.auth.accounts import (
    EXTERNAL,
    Name,
    names_in,
    read_name,
    requested_names,
    role_documents,
)
from psdb_server.auth.builtin_roles import ROLES_SINCE, builtin_role
from psdb_server.auth.restrictions import check_restrictions
from psdb_server.auth.role_documents import describe
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.node import Node
from psdb_shardsvr.auth.store import USERS, AccountStore
from psdb_shardsvr.member import Member

_NOT_EXTERNAL: Final = (
    "Must provide a 'pwd' field for all user documents, except those with '$external' as the "
    "user's source db"
)


def store_of(request: Request[Member]) -> AccountStore:
    return request.node.accounts


def read_roles(request: Request[Member], rows: list[Any], store: AccountStore) -> list[Name]:
    """Parse the roles that a command grants. Raises RoleNotFound (31) for an unknown one."""
    names = [read_name(row, "role", request.db) for row in rows]
    version = request.node.parameters.version
    for name in names:
        if builtin_role(*name) is None and store.role(name) is None:
            raise MongoError(Code.ROLE_NOT_FOUND, f"Could not find role: {name}")
        if version < (since := ROLES_SINCE.get(name.name, version)) and builtin_role(*name):
            raise unavailable(Code.ROLE_NOT_FOUND, f"The role {name}", since, version)
    return list(dict.fromkeys(names))


def _mechanisms(node: Node, args: Document) -> list[str]:
    mechanisms = args.get("mechanisms")
    digested = args.get("digestPassword", True)
    if mechanisms is None:
        mechanisms = list(filter(node.parameters.allows_mechanism, scram.MECHANISMS))
        if not mechanisms:
            message = "User document needs 'credentials' field to be a non-empty object"
            raise MongoError(Code.BAD_VALUE, message)
    if not mechanisms:
        raise MongoError(Code.BAD_VALUE, "mechanisms field must not be empty")
    for name in mechanisms:
        if name not in scram.MECHANISMS:
            raise MongoError(Code.BAD_VALUE, f"Unknown auth mechanism '{name}'")
        if not node.parameters.allows_mechanism(name):
            raise MongoError(Code.BAD_VALUE, f"{name} not supported in authMechanisms")
    if scram.SHA_256 in mechanisms and not digested:
        raise MongoError(Code.BAD_VALUE, "Use of SCRAM-SHA-256 requires undigested passwords")
    return list(mechanisms)


def _credentials(node: Node, name: Name, args: Document) -> Document:
    """Return the credentials to store for a new password, by mechanism."""
    password = args["pwd"]
    if not password:
        if scram.SHA_256 in _mechanisms(node, args):
            raise MongoError(
                50687, "Error preflighting UTF-8 conversion: U_STRING_NOT_TERMINATED_WARNING"
            )
        raise MongoError(Code.BAD_VALUE, "Password cannot be empty")
    stored: Document = {}
    for mechanism_name in _mechanisms(node, args):
        mechanism = scram.MECHANISMS[mechanism_name]
        secret = scram.prepared(
            mechanism, name.name, password, digested=not args.get("digestPassword", True)
        )
        iterations = node.parameters[mechanism.parameter]
        stored[mechanism_name] = scram.credentials(
            mechanism, secret, iterations, node.world.secrets
        )
    return stored


def _is_server_subject(node: Node, name: str) -> bool:
    """Return whether a certificate with this subject would authenticate as a server instead."""
    try:
        return node.world.tls is not None and node.world.tls.is_member(certificates.read_name(name))
    except ValueError:
        return False


async def create_user(request: Request[Member]) -> Reply:
    args, store = request.args, store_of(request)
    name = Name(request.db, request.target)
    if not name.name:
        raise MongoError(Code.BAD_VALUE, "User document needs 'user' field to be non-empty")
    if request.db == "local":
        raise MongoError(Code.BAD_VALUE, "Cannot create users in the local database")
    if request.db == EXTERNAL and "pwd" in args:
        raise MongoError(
            Code.BAD_VALUE, "Cannot set the password for users defined on the '$external' database"
        )
    if request.db == EXTERNAL and _is_server_subject(request.node, name.name):
        raise MongoError(
            Code.BAD_VALUE,
            "Cannot create an x.509 user with a subjectname that would be recognized as an "
            "internal cluster member",
        )
    if request.db != EXTERNAL and "pwd" not in args:
        raise MongoError(Code.BAD_VALUE, _NOT_EXTERNAL)
    secret = (
        {"external": True} if request.db == EXTERNAL else _credentials(request.node, name, args)
    )
    document: Document = {
        "_id": name.identifier,
        "userId": Binary(request.node.world.secrets(16), 4),
        "user": name.name,
        "db": name.db,
        "credentials": secret,
    }
    if "customData" in args:
        document["customData"] = args["customData"]
    restrictions = check_restrictions(args.get("authenticationRestrictions"))
    if restrictions:
        document["authenticationRestrictions"] = restrictions
    collection = await store.ready(USERS)
    document["roles"] = role_documents(read_roles(request, args["roles"], store))
    if store.get(USERS, name) is not None:
        raise MongoError(51003, f'User "{name}" already exists')
    request.node.before_new_user()
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


async def update_user(request: Request[Member]) -> Reply:
    """Replace the given fields of a user, leaving the others unchanged."""
    args, store = request.args, store_of(request)
    name = Name(request.db, request.target)
    given = {"pwd", "roles", "customData", "authenticationRestrictions", "mechanisms"} & set(args)
    if not given:
        raise MongoError(Code.BAD_VALUE, "Must specify at least one field to update in updateUser")
    if "mechanisms" in args and "pwd" not in args:
        _keep_only(store, name, _mechanisms(request.node, args))
    secret = _credentials(request.node, name, args) if "pwd" in args else None
    collection = await store.ready(USERS)
    document = _existing(store, name, f"User {name} not found")
    if secret is not None:
        document["credentials"] = secret
    elif "mechanisms" in args:
        kept = _keep_only(store, name, _mechanisms(request.node, args))
        document["credentials"] = kept
    if "customData" in args:
        document["customData"] = args["customData"]
    if "authenticationRestrictions" in args:
        document["authenticationRestrictions"] = check_restrictions(
            args["authenticationRestrictions"]
        )
    if "roles" in args:
        document["roles"] = role_documents(read_roles(request, args["roles"], store))
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


def _keep_only(store: AccountStore, name: Name, mechanisms: list[str]) -> Document:
    """Return a user's credentials, restricted to a subset of their current mechanisms."""
    stored = _existing(store, name, f"User {name} not found")["credentials"]
    if not set(mechanisms) <= set(stored):
        raise MongoError(
            Code.BAD_VALUE, "mechanisms field must be a subset of previously set mechanisms"
        )
    return {mechanism: stored[mechanism] for mechanism in stored if mechanism in mechanisms}


def _existing(store: AccountStore, name: Name, message: str) -> Document:
    document = store.get(USERS, name)
    if document is None:
        raise MongoError(Code.USER_NOT_FOUND, message)
    return document


async def drop_user(request: Request[Member]) -> Reply:
    store, name = store_of(request), Name(request.db, request.target)
    collection = await store.ready(USERS)
    _existing(store, name, f"User '{name}' not found")
    with store.unit() as unit:
        unit.remove(collection, name.identifier)
    return {}


async def drop_all_users(request: Request[Member]) -> Reply:
    store = store_of(request)
    collection = await store.ready(USERS)
    gone = store.all(USERS, request.db)
    with store.unit() as unit:
        for document in gone:
            unit.remove(collection, document["_id"])
    return {"n": len(gone)}


async def change_roles(request: Request[Member]) -> Reply:
    """Grant roles to a user, or revoke them."""
    store, name = store_of(request), Name(request.db, request.target)
    kind = request.command.name
    if not request.args["roles"]:
        raise MongoError(Code.BAD_VALUE, f'{kind} command requires a non-empty "roles" array')
    collection = await store.ready(USERS)
    document = _existing(store, name, f'Could not find user "{name.name}" for db "{name.db}"')
    changed = read_roles(request, request.args["roles"], store)
    kept = [role for role in names_in(document) if role not in changed]
    document["roles"] = role_documents([*kept, *changed] if kind == "grantRolesToUser" else kept)
    with store.unit() as unit:
        unit.put(collection, document)
    return {}


# -- usersInfo ---------------------------------------------------------------------------------


async def users_info(request: Request[Member]) -> Reply:
    """Describe the named users, the users of a database, or all users."""
    args, store, target = request.args, store_of(request).for_read(request.op), request.target
    details = args.get("showPrivileges") or args.get("showAuthenticationRestrictions")
    names = requested_names(target, "user", request.db)
    if names is None:
        if details:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Privilege or restriction details require exact-match usersInfo queries",
            )
        everywhere = type(target) is dict and "forAllDBs" in target
        found = store.all(USERS, None if everywhere else request.db)
    else:
        found = [user for user in (store.get(USERS, name) for name in sorted(names)) if user]
    rows = [await _shown(store, document, args) for document in found]
    if "filter" in args:
        member = request.node
        query = member.contexts.of(request)
        context = query.compiling(None, scripts=False)
        chosen, env = compile_filter(args["filter"], context), query.env(context)
        rows = [row for row in rows if chosen.matches(row, env)]
    return {"users": rows}


async def _shown(store: AccountStore, document: Document, args: Document) -> Document:
    credentials = document.pop("credentials")
    if args.get("showCredentials"):
        document["credentials"] = credentials
    if args.get("showCustomData") is False:
        document.pop("customData", None)
    external = credentials.get("external")
    document["mechanisms"] = ["external"] if external else sorted(credentials)
    restrictions = document.pop("authenticationRestrictions", None)
    if not (args.get("showPrivileges") or args.get("showAuthenticationRestrictions")):
        return document
    account = await store.account(Name(document["db"], document["user"]))
    assert account is not None, "the user's document exists"
    if args.get("showAuthenticationRestrictions"):
        document["authenticationRestrictions"] = restrictions or []
    return document | {
        "inheritedRoles": role_documents(account.effective.roles),
        "inheritedPrivileges": describe(account.effective.privileges),
        "inheritedAuthenticationRestrictions": account.effective.restrictions,
    }


COMMANDS = (
    bind("createUser", create_user),
    bind("dropAllUsersFromDatabase", drop_all_users),
    bind("dropUser", drop_user),
    bind("grantRolesToUser", change_roles),
    bind("revokeRolesFromUser", change_roles),
    bind("updateUser", update_user),
    bind("usersInfo", users_info),
)
