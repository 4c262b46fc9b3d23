"""The refusal of a locale that this installation cannot order, because it lacks ICU.

Only the server that the client talks to refuses, so replication, migrations and stored definitions
keep every collation. A client may also name a collation that its collection or one of the indexes
already has: it could not use the index otherwise, nor repeat its `createIndexes` at each start.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from psdb_base import optional
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode_all
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.collation import spec as collations
from psdb_server.declarations.model import Declaration
from psdb_server.dispatch.command import Request
from psdb_wire.channel import LocalChannel

_LISTS: Final = ("deletes", "indexes", "ops", "updates")
"""The arguments whose elements have collations of their own."""
COLLATION_FIELD: Final = b"\x03collation\0"
"""Occurs in every message that has a collation."""


def may_name_locale(command: Declaration) -> bool:
    """Return False for a command whose statements are documents, which may have any field."""
    return command.has_expressions or not command.statements


def check_locales(request: Request) -> Awaitable[None] | None:
    """Raise NotImplemented (238) for a client's new collation that would sort wrongly."""
    if request.is_from_server or COLLATION_FIELD not in request.message.raw:
        return None
    return _check(request)


@pausable
def _check(request: Request) -> Awaitable[None] | None:
    command = request.target if request.name == "explain" else _whole_command(request)
    if type(command) is not dict or not command:
        return None
    unordered: dict[tuple[str, collations.Collation], None] = {}
    for statement in _with_collations(command):
        with suppress(MongoError):  # the command reports an invalid collation, in its own order
            collation = collations.Collation.parse(statement["collation"])
            if collation is not None and not collation.is_supported:
                unordered[_namespace(request, command, statement), collation] = None
    return _require_existing(request, unordered) if unordered else None


def _whole_command(request: Request) -> Document:
    """Return the command with its sequences, which a router forwards without decoding them."""
    command = request.body | request.args
    for name, raws in request.message.sequences:
        if name not in command:
            with suppress(MongoError):  # a shard reports a malformed statement
                command[name] = decode_all(raws)
    return command


def _with_collations(command: Document) -> Iterator[Document]:
    for statements in ([command], *map(command.get, _LISTS)):
        if type(statements) is list:
            yield from (
                one for one in paced(statements, 5) if type(one) is dict and "collation" in one
            )


def _namespace(request: Request, command: Document, statement: Document) -> str:
    if "nsInfo" in command:  # a statement of `bulkWrite` starts with an index into this list
        with suppress(LookupError, TypeError, ValueError):
            return str(command["nsInfo"][int(next(iter(statement.values())))]["ns"])
    return f"{request.db}.{next(iter(command.values()))}"


async def _require_existing(
    request: Request[Any], unordered: Iterable[tuple[str, collations.Collation]]
) -> None:
    channel = LocalChannel(request.node.handle, lambda: 0)
    for ns, collation in unordered:
        if collation.document() not in await _existing_collations(channel, ns):
            message = f"the locale '{collation.locale}' needs ICU; {optional.INSTALL_ICU}"
            raise MongoError(Code.NOT_IMPLEMENTED, message)


async def _existing_collations(channel: LocalChannel, ns: str) -> list[Document | None]:
    db, _, name = ns.partition(".")

    async def rows(command: Document) -> list[Document]:
        anywhere = {"$readPreference": {"mode": "primaryPreferred"}}
        return list((await channel.command(db, command | anywhere))["cursor"]["firstBatch"])

    found = []
    for row in await rows({"listCollections": 1, "filter": {"name": name}}):
        indexes = [] if row["type"] == "view" else await rows({"listIndexes": name})
        found += [owner.get("collation") for owner in (row["options"], *indexes)]
    return found
