"""What a change deletes and what else it affects: for its confirmation, and again before it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from bson import DatetimeMS
from pymongo.collection import Collection
from pymongo.database import Database

from psdb.dashboard.admin.accounts import list_accounts, read_if_authorized, roles_in
from psdb.dashboard.admin.matches import summarize
from psdb.dashboard.admin.namespaces import describe_database, sources_of
from psdb.dashboard.admin.pipeline_output import output_of
from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.collection_info import list_collections
from psdb.dashboard.data.queries import (
    Query,
    collection_of,
    database_of,
    parse_field,
    query_of,
    required_text,
)
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session, connection_status
from psdb.dashboard.versions import check_basis, version_of
from psdb.transfer.errors import listing
from psdb_base.documents.values import Document

_NAMES_MAX: Final = 20
_MERGE_EFFECTS: Final = {
    "fail": "$merge adds to the documents of",
    "keepExisting": "$merge adds to the documents of",
    "merge": "$merge can overwrite fields in any of the documents of",
    "replace": "$merge can replace any of the documents of",
}
_LOCKOUT: Final = "You will no longer be able to manage users, or to undo this."


def describe(session: Session, request: Document) -> Document:
    """Return what the call named in `change` would do, with the `basis` that `check` compares.

    `loss` says what it deletes, if it is a drop, and `consequences` what else it affects.
    """
    change = str(request.get("change"))
    if change not in _FINDERS.keys() | _LOSSES.keys():
        raise BadRequestError(f"change: expected one of {', '.join(_FINDERS | _LOSSES)}")
    loss, identity = _LOSSES[change](session, request) if change in _LOSSES else ("", None)
    found = _FINDERS[change](session, request) if change in _FINDERS else []
    return {"loss": loss, "consequences": found, "basis": version_of((loss, identity, found))}


def check(change: str, session: Session, request: Document) -> None:
    """Raise OutdatedError if the confirmation of a change would now show something else."""
    if "basis" in request and change in _FINDERS.keys() | _LOSSES.keys():
        check_basis(request, describe(session, request | {"change": change})["basis"])


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"


def _identities(database: Database[Document], condition: Document) -> list[Any]:
    """Return what distinguishes collections from later ones: a UUID, or else the definition."""
    entries = list_collections(database, condition)
    return sorted(
        (one["name"], repr(one.get("info", {}).get("uuid") or one.get("options")))
        for one in entries
    )


def _identity(collection: Collection[Document]) -> list[Any]:
    """The UUID of a time series is that of its buckets."""
    names = [collection.name, f"system.buckets.{collection.name}"]
    return _identities(collection.database, {"name": {"$in": names}})


def _lost_collection(session: Session, request: Document) -> tuple[str, Any]:
    query = Query(collection_of(session, request), {}, {}, {}, None)
    database, own = query.collection.database, {"name": query.collection.name}
    if any(entry["type"] == "view" for entry in list_collections(database, own)):
        loss = "This deletes the view, but none of the documents that it shows."
    else:
        loss = f"This deletes {_counted(query.count(), 'document')} and all indexes."
    return loss, _identity(query.collection)


def _lost_output(session: Session, request: Document) -> tuple[str, Any]:
    """The sentence on it is that of `_overwritten_documents`, which an empty target lacks."""
    output = output_of(query_of(session, request, writes=True))
    return "", output and _identity(collection_of(session, output[1]))


def _lost_database(session: Session, request: Document) -> tuple[str, Any]:
    found = describe_database(session, request)
    rows = found["collections"]
    collections = f"{'at least ' * ('gap' in found)}{_counted(len(rows), 'collection')}"
    documents = "an unknown number of documents"
    if "gap" not in found and all(row["kind"] == "view" or "count" in row for row in rows):
        documents = _counted(sum(row.get("count", 0) for row in rows), "document")
    counts = [(row["name"], row.get("count")) for row in rows]
    identities = _identities(database_of(session, request), {})
    return f"This deletes {collections} with {documents}.", (counts, identities)


def _lost_bucket(session: Session, request: Document) -> tuple[str, Any]:
    files = database_of(session, request)[f"{required_text(request, 'bucket')}.files"]
    count, basis = summarize(Query(files, {}, {}, {}, None))
    return f"This deletes {_counted(count, 'file')}.", basis


def _lost_user(session: Session, request: Document) -> tuple[str, Any]:
    query = {"usersInfo": required_text(request, "name")}
    users = read_if_authorized(database_of(session, request), query, "users") or []
    roles = [role for user in users for role in user["roles"]]
    with_roles = f", with {_counted(len(roles), 'role')}" if users else ""
    loss = f"This deletes 1 user of {request['db']}{with_roles}."
    return loss, (roles, [user.get("userId") for user in users])


def _dependents[T](subject: T, uses: Mapping[T, set[T]]) -> set[T]:
    """Return everything that uses a subject, directly or not."""
    found = {subject}
    while more := {one for one, used in uses.items() if used & found} - found:
        found |= more
    return found - {subject}


def _named(noun: str, names: Iterable[str]) -> str:
    names = sorted(names)
    counted = _counted(len(names), noun)
    return f"{counted} ({listing(names, _NAMES_MAX)})" if names else counted


def _dropped_collection(session: Session, request: Document) -> list[str]:
    return _views(session, request, "will lose these documents")


def _renamed_collection(session: Session, request: Document) -> list[str]:
    return _views(session, request, "will still read the old name, and find nothing there")


def _changed_source(session: Session, request: Document) -> list[str]:
    return _views(session, request, "will change with it")


def _views(session: Session, request: Document, effect: str) -> list[str]:
    database = database_of(session, request)
    if read_if_authorized(database, {"listCollections": 1, "nameOnly": True}, "cursor") is None:
        return ["It is unknown whether views read it, because this user may not list them."]
    views = database.list_collections(filter={"type": "view"})
    uses = {one["name"]: sources_of(one["options"], database.name) for one in views}
    names = _dependents(required_text(request, "collection"), uses)
    return [f"It is read by {_named('view', names)}, which {effect}."] if names else []


def _dropped_bucket(session: Session, request: Document) -> list[str]:
    return _dropped_collection(session, request | {"collection": f"{request['bucket']}.files"})


def _overwritten_documents(session: Session, request: Document) -> list[str]:
    """`$out` deletes the documents that its collection has, even if it has none to write."""
    if (output := output_of(query_of(session, request, writes=True))) is None:
        return []
    stage, target = output
    collection = collection_of(session, target)
    found = read_part(lambda: {"n": collection.count_documents({})})
    if found.get("n") == 0:
        return []
    count = f"unknown: {found['gap']}" if "gap" in found else f"{found['n']:,}"
    effect = "$out deletes all documents of"
    if "$merge" in stage:
        spec = stage["$merge"] if isinstance(stage["$merge"], dict) else {}
        mode = spec.get("whenMatched", "merge")
        effect = _MERGE_EFFECTS.get(mode if isinstance(mode, str) else "", _MERGE_EFFECTS["merge"])
    lost = f"{effect} {collection.full_name}. Their number is {count}."
    return [lost, *_changed_source(session, target)]


def _expired_documents(session: Session, request: Document) -> list[str]:
    keys, options = (parse_field(request, name, dict, {}) for name in ("keys", "options"))
    seconds = options.get("expireAfterSeconds")
    # The server refuses a TTL index of several fields, or with another period.
    if len(keys) != 1 or not (isinstance(seconds, int | float) and 0 <= seconds < 2**31):
        return []
    collection = collection_of(session, request)

    def count_expired() -> Document:
        now = DatetimeMS(collection.database.command("hello")["localTime"])
        expired = {next(iter(keys)): {"$lte": DatetimeMS(int(now) - int(seconds) * 1000)}}
        condition = {"$and": [expired, options.get("partialFilterExpression", {})]}
        return {"n": collection.count_documents(condition, collation=options.get("collation"))}

    found = read_part(count_expired)
    if "gap" in found:
        return [f"This deletes expired documents. Their number is unknown: {found['gap']}."]
    count = found["n"]
    return [f"This deletes expired documents, of which there are {count:,}."] if count else []


def _role_holders(session: Session, request: Document) -> list[str]:
    accounts, role = list_accounts(session, request), _key(request, "name")
    is_dropped = request["change"] == "dropRole"
    uses = {_key(one, "name"): set(map(_key, one["roles"])) for one in accounts["roles"]}
    heirs = _dependents(role, uses)
    affected = heirs | {role}
    users = [one for one in accounts["users"] if affected & set(map(_key, one["roles"]))]
    verb = "revokes the role from" if is_dropped else "changes the privileges of"
    lines = [f"This {verb} {_named('user', (_key(one, 'name') for one in users))}."]
    if heirs:
        lines.append(f"It is inherited by {_named('role', heirs)}.")
    if any(accounts["gaps"].values()):
        lines.append("It is unknown whether users or roles that you may not list have it too.")
    own = _granted_roles(session)
    if affected & set(map(_key, own)):
        lines.append("You have this role yourself.")
        others = [one for one in own if _key(one) not in affected]
        if is_dropped and _loses_administration(session, others):
            lines.append(_LOCKOUT)
    return lines


def _own_roles(session: Session, request: Document) -> list[str]:
    revoked = roles_in(request, "revoke")
    if not (revoked and _is_own(session, request)):
        return []
    kept = [one for one in _granted_roles(session) if one not in revoked]
    kept += roles_in(request, "grant")
    lines = [f"You are revoking {_named('role', map(_key, revoked))} from yourself."]
    return lines + [_LOCKOUT] * _loses_administration(session, kept)


def _own_account(session: Session, request: Document) -> list[str]:
    return ["You are logged in as this user, so your session ends."] * _is_own(session, request)


def _granted_roles(session: Session) -> list[Document]:
    """Return the roles of the session's user, without those that they inherit."""
    if not session.user:
        return []
    users = session.monitor.client[session.source].command("usersInfo", session.user)["users"]
    return [role for user in users for role in user["roles"]]


def _is_own(session: Session, request: Document) -> bool:
    return (request.get("name"), request.get("db")) == (session.user, session.source)


def _loses_administration(session: Session, kept: list[Document]) -> bool:
    """Return whether the user may grant roles now, but could not with only the roles in `kept`."""
    client = session.monitor.client
    now = connection_status(client, privileges=True)["authenticatedUserPrivileges"]
    query = {"rolesInfo": kept, "showPrivileges": True}
    roles = (kept and read_if_authorized(client.admin, query, "roles")) or []
    then = [privilege for role in roles for privilege in role["inheritedPrivileges"]]
    return bool(_granting(now)) and not _granting(then) & {"", "admin", session.source}


def _granting(privileges: list[Document]) -> set[str]:
    """Return the databases in which privileges allow granting roles. "" stands for all."""
    return {
        one["resource"].get("db", "")
        for one in privileges
        if {"anyAction", "grantRole"} & set(one["actions"])
    }


def _key(account: Document, field: str = "role") -> str:
    return f"{account[field]}@{account['db']}"


_LOSSES: Final = {
    "dropBucket": _lost_bucket,
    "dropCollection": _lost_collection,
    "dropDatabase": _lost_database,
    "dropUser": _lost_user,
    "runPipeline": _lost_output,
}
"""Each returns a sentence, and what else must stay the same until the change."""
_FINDERS: Final = {
    "createIndex": _expired_documents,
    "dropBucket": _dropped_bucket,
    "dropCollection": _dropped_collection,
    "dropRole": _role_holders,
    "dropUser": _own_account,
    "renameCollection": _renamed_collection,
    "runPipeline": _overwritten_documents,
    "setView": _changed_source,
    "updateRole": _role_holders,
    "updateUser": _own_roles,
}
