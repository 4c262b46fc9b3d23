"""What one request needs: the privileges of its command's row, on the resources that it names.

A row says what kind of thing an action is about (`psdb_server.auth.privileges.On`), the request which
one. Some actions are needed only where a request makes use of them, an upsert's `insert` for one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from psdb_base import bson_codec
from psdb_base.values import Document
from psdb_query.stages.touched import foreign_names
from psdb_server.auth.privileges import On
from psdb_server.auth.resources import CLUSTER, Resource
from psdb_server.dispatch.command import ALIASES

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Command, Request
    from psdb_wire.frames import Message

Required: TypeAlias = tuple[Resource, str]


class Asked:
    """A command as far as it matters here; `explain` has another one within."""

    def __init__(self, command: Command, db: str, body: Document, message: Message) -> None:
        self.command = command
        self.db = db
        self.body = body
        self.message = message
        self.target: Any = next(iter(body.values()), None)

    @property
    def collection(self) -> Resource:
        """The collection that the first field names."""
        return self.db, self.target if type(self.target) is str else ""

    def statements(self, field: str) -> list[Document]:
        """Return the statements of a write, wherever in the message they are."""
        for name, documents in self.message.sequences:
            if name == field:
                return [bson_codec.decode(raw) for raw in documents]
        given = self.body.get(field)
        return [one for one in given if type(one) is dict] if type(given) is list else []


def requirements(request: Request) -> Iterator[Required]:
    """Return the privileges that a request needs, all of them."""
    return _of(
        Asked(request.command, request.db, request.body, request.message), request.node.table
    )


def _of(asked: Asked, table: dict[str, Command]) -> Iterator[Required]:
    name = asked.command.name
    if name == "explain":
        inner = asked.target if type(asked.target) is dict else {}
        verb = next(iter(inner), "")
        row = table.get(ALIASES.get(verb, verb))
        if row is not None:
            yield from _of(Asked(row, asked.db, inner, asked.message), table)
        return
    special = _SPECIAL.get(name)
    if special is not None:
        yield from special(asked)
        return
    for need in asked.command.needs or ():
        condition = _ONLY_IF.get((name, need.action)) or _ONLY_IF.get(("", need.action))
        if condition is None or condition(asked):
            for resource in _RESOURCES[need.on](asked):
                yield resource, need.action


# -- resources ---------------------------------------------------------------------------------


def _named(asked: Asked) -> Iterable[Resource]:
    db, _, name = str(asked.target).partition(".")
    return ((db, name),)


def _output(asked: Asked) -> Iterable[Resource]:
    body = asked.body
    if "to" in body:  # renameCollection
        db, _, name = str(body["to"]).partition(".")
        return ((db, name),)
    if "toCollection" in body:
        return ((asked.db, str(body["toCollection"])),)
    out = body.get("out")
    if type(out) is str:
        return ((asked.db, out),)
    if type(out) is dict and "inline" not in out:
        db = str(out.get("db", asked.db))
        return [(db, str(out[verb])) for verb in ("merge", "reduce", "replace") if verb in out]
    return ()


def _sources(asked: Asked) -> Iterable[Resource]:
    found = foreign_names(asked.body.get("pipeline"), asked.db)
    view_on = asked.body.get("viewOn")
    return [*found, *([(asked.db, view_on)] if type(view_on) is str else [])]


_RESOURCES: Final[dict[On, Callable[[Asked], Iterable[Resource]]]] = {
    On.CLUSTER: lambda _asked: (CLUSTER,),
    On.COLLECTION: lambda asked: (asked.collection,),
    On.DATABASE: lambda asked: ((asked.db, ""),),
    On.EVERYTHING: lambda _asked: (("", ""),),
    On.EXPLAINED: lambda _asked: (),
    On.NAMED: _named,
    On.OTHERS: lambda _asked: (),
    On.OUTPUT: _output,
    On.SOURCES: _sources,
    On.STATEMENTS: lambda _asked: (),
}


# -- actions that not every request needs --------------------------------------------------------


def _upserts(asked: Asked) -> bool:
    return any(one.get("upsert") for one in asked.statements("updates"))


_ONLY_IF: Final[dict[tuple[str, str], Callable[[Asked], Any]]] = {
    ("", "bypassDocumentValidation"): lambda asked: asked.body.get("bypassDocumentValidation"),
    ("findAndModify", "insert"): lambda asked: asked.body.get("upsert"),
    ("findAndModify", "remove"): lambda asked: asked.body.get("remove"),
    ("findAndModify", "update"): lambda asked: not asked.body.get("remove"),
    ("renameCollection", "dropCollection"): lambda asked: asked.body.get("dropTarget"),
    ("update", "insert"): _upserts,
}


# -- commands with rules of their own ------------------------------------------------------------


def _aggregate(asked: Asked) -> Iterator[Required]:
    pipeline = asked.body.get("pipeline")
    stages = (
        [one for one in pipeline if type(one) is dict and one] if type(pipeline) is list else []
    )
    first = next(iter(stages[0])) if stages else ""
    if first in _FIRST_STAGES:
        yield from _FIRST_STAGES[first](asked, stages[0][first])
    else:
        yield asked.collection, "find"
    yield from _within(asked, stages)
    written = {"$out": ("insert", "remove"), "$merge": ("insert", "update")}
    for stage in stages:
        kind = next(iter(stage))
        for resource in foreign_names([stage], asked.db):
            for action in written.get(kind, ("find",)):
                yield resource, action
    if asked.body.get("bypassDocumentValidation"):
        yield asked.collection, "bypassDocumentValidation"


def _within(asked: Asked, stages: Any) -> Iterator[Required]:
    """Return what the first stages of inner pipelines need: as much as outside."""
    for stage in stages if type(stages) is list else ():
        for kind, spec in stage.items() if type(stage) is dict else ():
            if type(spec) is not dict:
                continue
            if kind == "$facet":
                for part in spec.values():
                    yield from _within(asked, part)
            elif kind in ("$lookup", "$unionWith") and "pipeline" in spec:
                own = {key: value for key, value in spec.items() if key != "pipeline"}
                db, name = next(iter(foreign_names([{kind: own}], asked.db)), (asked.db, ""))
                inner = {"aggregate": name, "pipeline": spec["pipeline"]}
                yield from _aggregate(Asked(asked.command, db, inner, asked.message))


def _change_stream(asked: Asked, spec: Any) -> Iterator[Required]:
    whole = type(spec) is dict and spec.get("allChangesForCluster")
    resource = ("", "") if whole else asked.collection
    yield resource, "changeStream"
    yield resource, "find"


def _current_op(_asked: Asked, spec: Any) -> Iterator[Required]:
    if type(spec) is dict and spec.get("allUsers"):
        yield CLUSTER, "inprog"


def _cluster_catalog(asked: Asked, _spec: Any) -> Iterator[Required]:
    if asked.db == "admin":
        yield CLUSTER, "listClusterCatalog"
    else:
        yield (asked.db, ""), "listCollections"


def _sessions(_asked: Asked, spec: Any) -> Iterator[Required]:
    if type(spec) is dict and (spec.get("allUsers") or spec.get("users")):
        yield CLUSTER, "listSessions"


def _on_collection(action: str) -> Callable[[Asked, Any], Iterator[Required]]:
    def needed(asked: Asked, _spec: Any) -> Iterator[Required]:
        yield asked.collection, action

    return needed


def _on_cluster(action: str) -> Callable[..., Iterator[Required]]:
    return lambda *_: iter(((CLUSTER, action),))


_FIRST_STAGES: Final[dict[str, Callable[[Asked, Any], Iterator[Required]]]] = {
    "$changeStream": _change_stream,
    "$collStats": _on_collection("collStats"),
    "$currentOp": _current_op,
    "$documents": lambda _asked, _spec: iter(()),
    "$indexStats": _on_collection("indexStats"),
    "$listClusterCatalog": _cluster_catalog,
    "$listLocalSessions": _sessions,
    "$listSampledQueries": _on_cluster("listSampledQueries"),
    "$listSessions": _sessions,
    "$planCacheStats": _on_collection("planCacheRead"),
    "$querySettings": _on_cluster("querySettings"),
    "$queryStats": _on_cluster("queryStatsRead"),
    "$shardedDataDistribution": _on_cluster("shardedDataDistribution"),
}


def _bulk_write(asked: Asked) -> Iterator[Required]:
    namespaces = [str(one.get("ns", "")) for one in asked.statements("nsInfo")]
    actions = {"insert": "insert", "update": "update", "delete": "remove"}
    needed: dict[Required, None] = {}
    for one in asked.statements("ops"):
        kind = next(iter(one), "")
        number = one.get(kind)
        if kind in actions and type(number) is int and 0 <= number < len(namespaces):
            db, _, name = namespaces[number].partition(".")
            needed[(db, name), actions[kind]] = None
            if one.get("upsert"):
                needed[(db, name), "insert"] = None
            if asked.body.get("bypassDocumentValidation"):
                needed[(db, name), "bypassDocumentValidation"] = None
    yield from needed


def _current_op_command(asked: Asked) -> Iterator[Required]:
    if not asked.body.get("$ownOps"):
        yield CLUSTER, "inprog"


def _roles_in(asked: Asked, action: str) -> Iterator[Required]:
    roles = asked.body.get("roles")
    for role in roles if type(roles) is list else ():
        yield (str(role.get("db", "")) if type(role) is dict else asked.db, ""), action


def _with_roles(own: str | None, on_roles: str) -> Callable[[Asked], Iterator[Required]]:
    """Return the rule of a command that grants or revokes roles of any database."""

    def needed(asked: Asked) -> Iterator[Required]:
        if own is not None:
            yield (asked.db, ""), own
        yield from _roles_in(asked, on_roles)
        if asked.body.get("authenticationRestrictions"):
            yield (asked.db, ""), "setAuthenticationRestriction"

    return needed


def _update_user(asked: Asked) -> Iterator[Required]:
    for field, action in (("pwd", "changePassword"), ("customData", "changeCustomData")):
        if field in asked.body:
            yield (asked.db, ""), action
    if "roles" in asked.body:
        yield ("", ""), "revokeRole"  # of whatever database the roles are that it has
        yield from _roles_in(asked, "grantRole")
    if "authenticationRestrictions" in asked.body:
        yield (asked.db, ""), "setAuthenticationRestriction"


def _update_role(asked: Asked) -> Iterator[Required]:
    yield ("", ""), "revokeRole"
    yield from _privileges_in("grantRole")(asked)
    yield from _roles_in(asked, "grantRole")


def _users_info(asked: Asked) -> Iterator[Required]:
    everywhere = type(asked.target) is dict and "forAllDBs" in asked.target
    rows = asked.target if type(asked.target) is list else [asked.target]
    for row in rows:
        db = str(row.get("db", asked.db)) if type(row) is dict else asked.db
        yield CLUSTER if everywhere else (db, ""), "viewUser"


def _profile(asked: Asked) -> Iterator[Required]:
    sets = any(name in asked.body for name in ("filter", "sampleRate", "slowms"))
    if type(asked.target) in (int, float) and asked.target < 0 and not sets:
        yield (asked.db, "system.profile"), "find"
    else:
        yield (asked.db, ""), "enableProfiler"


def _privileges_in(action: str) -> Callable[[Asked], Iterator[Required]]:
    def needed(asked: Asked) -> Iterator[Required]:
        yield (asked.db, ""), action
        rows = asked.body.get("privileges")
        for row in rows if type(rows) is list else ():
            resource = row.get("resource") if type(row) is dict else None
            db = resource.get("db", "") if type(resource) is dict else ""
            yield (str(db), ""), action

    return needed


def _list_collections(asked: Asked) -> Iterator[Required]:
    if not (asked.body.get("nameOnly") and asked.body.get("authorizedCollections")):
        yield (asked.db, ""), "listCollections"


def _rename(asked: Asked) -> Iterator[Required]:
    source, target = next(iter(_named(asked))), next(iter(_output(asked)), ("", ""))
    if source[0] == target[0] and not asked.body.get("dropTarget"):
        yield source, "renameCollectionSameDB"
        return
    yield source, "find"
    yield source, "dropCollection"
    yield target, "insert"
    yield target, "createIndex"
    if asked.body.get("dropTarget"):
        yield target, "dropCollection"


def _nothing(_asked: Asked) -> Iterator[Required]:
    return iter(())


_SPECIAL: Final[dict[str, Callable[[Asked], Iterator[Required]]]] = {
    "aggregate": _aggregate,
    "bulkWrite": _bulk_write,
    "createRole": _with_roles("createRole", "grantRole"),
    "createUser": _with_roles("createUser", "grantRole"),
    "currentOp": _current_op_command,
    "getMore": _nothing,  # a cursor is its session's
    "grantPrivilegesToRole": _privileges_in("grantRole"),
    "grantRolesToRole": _with_roles(None, "grantRole"),
    "grantRolesToUser": _with_roles(None, "grantRole"),
    "killCursors": _nothing,
    "killOp": _on_cluster("killop"),
    "killSessions": _nothing,
    "listCollections": _list_collections,
    "listDatabases": _nothing,  # each sees those where it may do something
    "renameCollection": _rename,
    "revokePrivilegesFromRole": _privileges_in("revokeRole"),
    "revokeRolesFromRole": _with_roles(None, "revokeRole"),
    "revokeRolesFromUser": _with_roles(None, "revokeRole"),
    "profile": _profile,
    "updateRole": _update_role,
    "updateUser": _update_user,
    "usersInfo": _users_info,
}
