"""The restriction of clients that connect to a shard instead of a router.

A shard holds a part of the data, so a direct read is incomplete, and a direct write can land in a
range that no router looks at. As in MongoDB 8.3, a user without `issueDirectShardOperations` may:

| The cluster | Direct DDL | Direct reads and writes |
|---|---|---|
| Has always had one shard | No | Yes, so that a replica set's applications can move over |
| Has had a second shard | No | No |

Collections that each shard keeps for itself are exempt.
"""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.auth.accounts import Account
from psdb_server.auth.resources import CLUSTER, Resource, allows
from psdb_server.auth.targets import targets_in
from psdb_server.declarations.model import Direct
from psdb_server.dispatch.command import Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.replies import write_error
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage

_CATALOG: Final = frozenset(
    {
        "changelog", "chunks", "collections", "databases", "mongos", "shards", "system.sessions",
        "tags", "version",
    }
)  # fmt: skip
"""The collections in `config` that belong to the whole cluster."""
_ADVICE: Final = "Please connect to the cluster via a router (mongos)."


class DirectAccess:
    """Middleware that refuses direct operations with Unauthorized (13)."""

    def __init__(self, identity: ShardIdentity, storage: Storage) -> None:
        self._identity = identity
        self._storage = storage

    def restricted(self, run: Run) -> Run:
        def checked(request: Request) -> Coroutine[Any, Any, Reply]:
            is_restricted = self._restricts(request.connection.account)
            return self._run_if_allowed(run, request) if is_restricted else run(request)

        return checked

    def allows(self, template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return not (self._restricts(template.account) and self._identity.has_had_two_shards)

    def _restricts(self, account: Account | None) -> bool:
        return (
            account is not None
            and self._identity.is_shard
            and not allows(account.effective.privileges, CLUSTER, "issueDirectShardOperations")
        )

    async def _run_if_allowed(self, run: Run, request: Request) -> Reply:
        name, reply = request.command.name, None
        on_data = request.command.direct is Direct.DATA
        is_ddl = not on_data or not self._identity.has_had_two_shards
        if is_ddl and on_data:
            targets = self._created_implicitly(request)
        elif name == "listDatabases":  # it opens only those databases whose sizes it reports
            reply = await run(request)
            targets = [(row["name"], "") for row in reply["databases"] if "sizeOnDisk" in row]
        else:
            targets = self._targets(request)
        if (target := next(filter(_is_shared, targets), None)) is not None:
            return _refuse(request, ".".join(filter(None, target)), is_ddl=is_ddl)
        result: Reply = reply or await run(request)
        return result

    def _created_implicitly(self, request: Request) -> list[Resource]:
        grants, engine = request.op.grants, self._storage.engine
        required = grants.required if grants is not None and request.command.retryable else ()
        return [
            one for one, verb in required if verb == "insert" and engine.collection(*one) is None
        ]

    def _targets(self, request: Request) -> list[Resource]:
        """Return the databases and collections that authorization has found a command to open."""
        name, grants = request.command.name, request.op.grants
        if request.command.direct is Direct.REFUSED or grants is None:
            return [("", "")]
        if name == "validateDBMetadata" and "db" not in request.args:
            return [(db, "") for db in self._storage.engine.databases()]
        actions = {action for _, action in grants.required}
        if "changeStream" in actions and not _looks_up(request):
            return []  # it reads the oplog
        if "listClusterCatalog" in actions:
            return [("config", "collections")]
        targets = targets_in((*grants.required, *grants.implied), request.command.kind)
        return [(target.db, target.name) for target in targets]


def _looks_up(request: Request) -> bool:
    spec = (request.args.get("pipeline") or [{}])[0].get("$changeStream")
    return type(spec) is dict and spec.get("fullDocument") == "updateLookup"


def _is_shared(resource: Resource) -> bool:
    db, name = resource
    if db == "config":
        return name in _CATALOG
    is_system = name.startswith("system.") and not name.startswith("system.buckets.")
    return db not in ("admin", "local") and not is_system


def _refuse(request: Request, ns: str, *, is_ddl: bool) -> Reply:
    """Raise the error, or return it for the commands that fail statement by statement."""
    command = request.command
    reason = f"DDL operations are not allowed via direct shard connection. {_ADVICE}"
    if not is_ddl:
        reason = (
            "You are connecting to a sharded cluster improperly by connecting directly to a shard. "
            f"{_ADVICE} Command: {command.name},"
        )
    error = MongoError(Code.UNAUTHORIZED, f"{reason} Namespace: {ns}")
    if not (command.statements and command.query_fields) or request.generic.autocommit is not None:
        raise error
    count = 1 if request.args.get("ordered", True) else len(request.args[command.statements])
    errors = [write_error(index, error) for index in range(count)]
    return {"n": 0, "writeErrors": errors, **(command.empty_reply or {})}
