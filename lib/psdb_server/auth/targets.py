"""Request targets: the namespaces that a request uses, each with its kind of access.

`request.db` and `request.target` do not show what `$out`, `bulkWrite` or `renameCollection` writes.
The privilege rule does, so it is also evaluated without a user, and what it demands is recorded.
Write blocks, transactions, the `local` database and the profiler thereby agree with authorization.

Targets are computed on first use. A router that only forwards a request never asks for them.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_query.stages.table import row_of
from psdb_server.arguments.namespaces import series_name
from psdb_server.arguments.writes import bulk_namespaces
from psdb_server.auth.accounts import Account, EffectiveRoles, Name
from psdb_server.auth.grants import Access
from psdb_server.auth.resources import CLUSTER, Privilege, Resource
from psdb_server.auth.rules import Check
from psdb_server.declarations.model import Kind
from psdb_server.dispatch.command import Command, Request

_ACCESS: Final = {
    "find": Access.READ,
    "insert": Access.WRITE,
    "remove": Access.WRITE,
    "update": Access.WRITE,
}
_ANONYMOUS: Final = Account(Name("", ""), [], EffectiveRoles([], {}, []))


class AccessTarget(NamedTuple):
    """A collection, or a whole database if `name` is empty."""

    db: str
    name: str
    access: Access


class _Recorder(Check):
    """Grants every demand. Its user has no privileges, so no rule takes a shortcut."""

    def require(self, resource: Resource, *actions: str) -> None:
        self.grants.required += [(resource, action) for action in actions]


def targets_of(request: Request) -> list[AccessTarget]:
    """Return a request's targets, up to its first invalid argument, which the handler reports."""
    return request.once(_derive)


def placed_as(command: Command, name: str) -> str:
    """Return the collection whose placement a command uses: for a dump of buckets, their series."""
    return series_name(name) if command.is_query and not command.uses_others else name


def means_series(request: Request) -> bool:
    """Return whether a request on the buckets of a time series applies to the series itself.

    That holds if it concerns them all: PSDB stores measurements, and has no single bucket.
    """
    command, args = request.command, request.args
    if type(stages := args.get("pipeline")) is list and command.is_query:
        first = row_of(stages[0] if stages else None)
        return first.on_every_shard and not first.searches  # it returns statistics
    if command.op == "remove":
        sequence = dict(request.message.sequences).get(command.statements)  # a router skips it
        rows = list(map(bson_codec.decode, sequence)) if sequence else args.get(command.statements)
        return type(rows) is list and all(map(_deletes_all, rows))
    return command.on_series


def _deletes_all(statement: object) -> bool:
    return type(statement) is dict and (statement.get("q"), statement.get("limit")) == ({}, 0)


def written_namespaces(request: Request) -> list[Resource]:
    """Return the collections and databases whose documents or definitions a request changes."""
    return [(db, name) for db, name, access in targets_of(request) if access is Access.WRITE]


def targets_in(privileges: Iterable[Privilege], kind: Kind) -> list[AccessTarget]:
    """Return the targets of a command that has demanded these privileges."""
    other = Access.WRITE if kind is Kind.DDL else Access.METADATA
    targets = (
        AccessTarget(*resource, _ACCESS.get(action, other)) for resource, action in privileges
    )
    return [target for target in dict.fromkeys(targets) if target.db != CLUSTER[0]]


def _derive(request: Request) -> list[AccessTarget]:
    command = request.command
    if command.kind is Kind.WRITE:
        return _of_write(request)
    if command.uses_cursor or (command.kind is Kind.CONTROL and not command.names_collection):
        return []
    check = _Recorder(request, _ANONYMOUS)
    with suppress(MongoError):
        command.rule.requires(request, check)
    return targets_in(check.grants.required, command.kind)


def _of_write(request: Request) -> list[AccessTarget]:
    """Skip the rule, which reads every statement only to distinguish the write privileges."""
    if request.command.names_collection:
        name = request.target
        return [AccessTarget(request.db, name, Access.WRITE)] if type(name) is str else []
    with suppress(MongoError):
        return [
            AccessTarget(db, name, Access.WRITE) for db, name, _ in request.once(bulk_namespaces)
        ]
    return []
