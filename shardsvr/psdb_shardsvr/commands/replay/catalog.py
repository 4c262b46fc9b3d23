"""Application of the oplog entries that change the catalog.

A replay can meet a catalog that is newer than the entry. The entry's UUID therefore takes
precedence over its name, and a change that has already happened succeeds. A collection that
occupies a needed name is moved aside to a temporary one, from where a later entry can take it.
"""

from __future__ import annotations

from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import CHECKS
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.nested import nested_request
from psdb_shardsvr.auth.store import ROLES, USERS
from psdb_shardsvr.catalog.collections import VIEWS
from psdb_shardsvr.commands.ddl.collection_options import checked_options
from psdb_shardsvr.commands.ddl.collections import REPLAYED_VIEW
from psdb_shardsvr.commands.replay.entries import Entry
from psdb_shardsvr.commands.replay.steps import Step
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection

_OMITTED: Final = GENERIC_FIELDS | {"autoIndexId", "idIndex", "stayTemp", "temp"}
"""A generic argument could attach the command to the session of another user."""
_ABSENT: Final = (Code.INDEX_NOT_FOUND, Code.NAMESPACE_NOT_FOUND)


def changes_catalog(entry: Entry) -> bool:
    """The oplog shows the changes of views as writes to `system.views`."""
    return entry.op == "c" or (entry.name == VIEWS and "_id" in entry.change)


async def apply_change(request: Request[Member], entry: Entry) -> bool:
    """Return whether an entry was applied. Raises the errors that end the whole command."""
    member, (db, command, *_) = request.node, own_step(request.node, entry)
    if entry.verb == "create" and db == "admin" and command["create"] in (ROLES, USERS):
        await member.accounts.ready(command["create"])  # no client may create them
        return True
    # An invalid entry must not move or drop anything.
    checked = _view_creation(entry) if entry.op in ("i", "u") else command
    parsed = nested_request(request, db, checked)
    if "create" in checked:
        checked_options(parsed)
    steps = _steps(member, entry, Step(db, command))
    for step in steps:
        try:
            await step.run(request)
        except MongoError as error:
            if error.code not in ((Code.NAMESPACE_EXISTS,) if entry.verb == "create" else _ABSENT):
                raise
    return bool(steps) or entry.op != "u"


def own_step(member: Member, entry: Entry) -> Step:
    """Return the command whose privileges an entry needs, for the current name of its UUID."""
    if entry.op != "c":
        return Step(entry.db, _view_command(member, entry))
    command = {name: value for name, value in entry.change.items() if name not in _OMITTED}
    c = by_uuid(member, entry.uuid)
    if entry.verb == "renameCollection":  # which displaces any target
        return Step(
            "admin", command | {"dropTarget": True} | ({} if c is None else {entry.verb: c.ns})
        )
    if c is None or entry.verb in ("create", "dropDatabase"):
        return Step(entry.db, command)
    return Step(c.db, command | {entry.verb: c.name} | _same(c))


def by_uuid(member: Member, uuid: Any) -> Collection | None:
    return member.engine.catalog.by_uuid.get(bytes(uuid)) if isinstance(uuid, bytes) else None


def _named(member: Member, ns: str) -> Collection | None:
    db, _, name = ns.partition(".")
    return member.engine.collection(db, name)


def _same(c: Collection) -> Document:
    """Return the argument that fails a command if another collection has taken the name."""
    return {} if c.is_view or c.is_timeseries else {"collectionUUID": c.uuid}


def _view_creation(entry: Entry) -> Document:
    view = entry.change
    fields = {key: view[key] for key in view if key in ("collation", "pipeline", "viewOn")}
    return {"create": str(view["_id"]).removeprefix(f"{entry.db}."), **fields}


def _view_command(member: Member, entry: Entry) -> Document:
    fields = _view_creation(entry)
    name = fields.pop("create")
    if entry.op == "d":
        return {"drop": name}
    if (known := member.engine.collection(entry.db, name)) is None or not known.is_view:
        return {"create": name, **fields}
    fields.pop("collation", None)
    return {"collMod": name, **fields}


def _steps(member: Member, entry: Entry, own: Step) -> list[Step]:
    if entry.verb == "renameCollection":
        return _rename(member, entry, own.command)
    if entry.verb == "dropDatabase":
        return [own]
    named = _named(member, f"{own.db}.{next(iter(own.command.values()))}")
    if entry.op != "c":
        return _write_view(entry, own, named)
    if entry.verb == "create":
        return _create(member, entry, own, named)
    # A dump does not record the UUID of a time series, so no restore can preserve it.
    is_by_name = entry.uuid is None or (named is not None and named.is_timeseries)
    return [own] if is_by_name or by_uuid(member, entry.uuid) is not None else []


def _write_view(entry: Entry, own: Step, named: Collection | None) -> list[Step]:
    if entry.op != "d" and "viewOn" not in entry.change:
        raise MongoError(Code.INVALID_VIEW_DEFINITION, "a view definition needs 'viewOn'")
    own = own._replace(replayed=REPLAYED_VIEW)
    if named is None:
        return [own] if entry.op == "i" or (entry.op == "u" and entry.is_logged) else []
    if not named.is_view:
        return []
    if entry.op == "d" or entry.change.get("collation") == named.options.get("collation"):
        return [own]
    # `collMod` cannot change the collation, but it rejects an invalid pipeline before the drop.
    return [own, _drop(named), own._replace(command=_view_creation(entry))]


def _create(member: Member, entry: Entry, own: Step, named: Collection | None) -> list[Step]:
    name, known = own.command["create"], by_uuid(member, entry.uuid)
    if name == VIEWS:  # it exists whenever a view does
        return []
    if entry.uuid is None:
        return [own]
    if (uuid := Binary(entry.uuid, UUID_SUBTYPE).as_uuid()).version != 4:
        raise MongoError(Code.INVALID_UUID, f"Invalid UUID in applyOps create command: {uuid}")
    if named is not None and (named is known or named.is_view or named.is_timeseries):
        return []
    if known is not None and known.db != own.db:
        raise MongoError(40655, f"The UUID {uuid} belongs to a collection of another database")
    last = own._replace(replayed=entry.uuid) if known is None else _move(known, name)
    return [last] if named is None else [_aside(member, named, "create"), last]


def _rename(member: Member, entry: Entry, command: Document) -> list[Step]:
    source, target = _named(member, command["renameCollection"]), _named(member, command["to"])
    drop_target = entry.change.get("dropTarget", False)
    dropped = by_uuid(member, drop_target)
    if source is None:
        dropped = target if drop_target is True else dropped
        return [] if dropped is None else [_drop(dropped)]
    if source is target or source is dropped:
        return []
    if target is not None and target.is_view:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"{target.ns} is a view")
    if drop_target and entry.is_logged and entry.uuid is None:
        dropped = target  # the restore does not preserve UUIDs, so `dropTarget` names nothing
    # The result of a rename to another database can exist beside its restored source.
    result = by_uuid(member, new_uuid(entry))
    if result is not None and (result is source or bytes(source.uuid) != entry.uuid):
        return []
    steps = [] if result is None else [_drop(result)]
    target, dropped = (None if c is result else c for c in (target, dropped))
    replaces = target is not None and target is dropped
    if target is not None and not replaces:
        steps.append(_aside(member, target, "renameCollection"))
    steps.append(Step("admin", command | {"dropTarget": replaces} | _same(source), new_uuid(entry)))
    return steps if replaces or dropped is None else [*steps, _drop(dropped)]


def new_uuid(entry: Entry) -> bytes | None:
    """Return the UUID that an entry gives a collection. A rename to another database has one."""
    if entry.verb == "renameCollection" and entry.uuid is not None and "uuid" in entry.key:
        return bytes(CHECKS["uuid"](entry.key["uuid"], "o2.uuid"))
    return entry.uuid if entry.verb == "create" else None


def _drop(c: Collection) -> Step:
    return Step(c.db, {"drop": c.name, **_same(c)})


def _move(c: Collection, name: str) -> Step:
    command = {"renameCollection": c.ns, "to": f"{c.db}.{name}", **_same(c)}
    return Step("admin", command, is_implied=True)


def _aside(member: Member, c: Collection, verb: str) -> Step:
    return _move(c, f"tmp{member.world.random.uuid().hex()[:5]}.{verb}")
