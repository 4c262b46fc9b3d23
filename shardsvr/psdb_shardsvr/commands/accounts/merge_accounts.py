"""`_mergeAuthzCollections`, which `mongorestore` uses to restore a dump's users and roles."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import CHECKS
from psdb_server.auth.accounts import Name, read_name
from psdb_server.auth.restrictions import check_restrictions
from psdb_server.auth.role_documents import read_privileges
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.auth.store import ROLES, USERS
from psdb_shardsvr.member import Member

_KINDS: Final = (("tempUsersCollection", USERS, "user"), ("tempRolesCollection", ROLES, "role"))


async def merge(request: Request[Member]) -> Reply:
    """Add the missing users and roles. With `drop`, replace the existing ones instead."""
    args, store = request.args, request.node.accounts
    given = {
        kind: _read(request, args[field], word) for field, kind, word in _KINDS if args.get(field)
    }
    if not given:
        raise MongoError(
            Code.BAD_VALUE,
            'Must provide at least one of "tempUsersCollection" and "tempRolescollection"',
        )
    for kind, documents in given.items():
        collection = await store.ready(kind)
        present = {stored["_id"]: stored for stored in store.all(kind, args["db"] or None)}
        with store.unit() as unit:
            for key in present if args.get("drop") else ():
                if key not in documents:
                    unit.remove(collection, key)
            for key, document in documents.items():
                if args.get("drop") or key not in present:
                    unit.put(collection, document)
    return {}


def _read(request: Request[Member], ns: str, word: str) -> dict[str, Document]:
    """Return the users or roles in a temporary collection for the chosen database, by `_id`."""
    db, _, name = ns.partition(".")
    if db != "admin":
        raise MongoError(Code.BAD_VALUE, f"{ns} is not a collection of the admin database")
    collection = request.node.collections.latest(request.op, db, name)
    found = {}
    for record in [] if collection is None else collection.scan(None, collection.count):
        document = record.document()
        account = Name(*(CHECKS["string"](document.get(field), field) for field in ("db", word)))
        for role in CHECKS["array"](document.get("roles"), "roles"):
            read_name(CHECKS["object"](role, "roles"), "role", account.db)
        if word == "user":
            CHECKS["object"](document.get("credentials"), "credentials")
        else:
            read_privileges(CHECKS["array"](document.get("privileges"), "privileges"))
        check_restrictions(document.get("authenticationRestrictions"))
        if request.args["db"] in ("", account.db):
            found[account.identifier] = {**document, "_id": account.identifier}
    return found


COMMANDS = (bind("_mergeAuthzCollections", merge),)
