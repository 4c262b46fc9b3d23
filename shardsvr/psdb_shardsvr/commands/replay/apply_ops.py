"""`applyOps`: applies oplog entries, which is how `mongorestore` replays an oplog.

Each entry is executed as the equivalent commands, so it is logged and committed like any other
write. The privileges of all entries are checked before the first one is applied, and the commands
run with the resulting grants.

A dump is newer than the start of its oplog. It can lack a document that an entry updates, or have
a validator that came later. MongoDB 8.3 fails such a restore. PSDB completes it for entries that
come from an oplog (`Entry.is_logged`), and gives MongoDB's errors for all others.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_server.auth.grants import Access
from psdb_server.auth.resources import ANY_ACTION, ANY_RESOURCE, CLUSTER
from psdb_server.auth.rules import Check, Rule
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.dispatch.nested import nested_request
from psdb_shardsvr.catalog.collections import VIEWS
from psdb_shardsvr.commands.replay import catalog
from psdb_shardsvr.commands.replay.documents import BYPASS, apply_write
from psdb_shardsvr.commands.replay.entries import Entry, checked_operations, parse_entry
from psdb_shardsvr.member import Member

_ACTIONS: Final = {"d": ("remove",), "i": ("insert",), "u": ("insert", "update")}
"""An update can insert the document if it is missing."""
_MODES: Final = ("ApplyOps", "InitialSync", "Recovering", "Secondary")
_OPERATION_DOCUMENTS: Final = 8
"""An operation runs as a command, which takes as long as scanning at least this many documents."""


async def apply_ops(request: Request[Member]) -> Reply:
    operations, args = request.once(_operations), request.args
    if "preCondition" in args:
        raise MongoError(6711600, "applyOps command no longer supports the 'preCondition' option")
    if args.get("alwaysUpsert") and not Former.APPLY_OPS_UPSERTS.applies(
        request.node.parameters.version
    ):
        raise MongoError(6711601, "applyOps command no longer supports the 'alwaysUpsert' option")
    if (mode := args.get("oplogApplicationMode", "ApplyOps")) not in _MODES:
        raise MongoError(Code.FAILED_TO_PARSE, f"Invalid oplog application mode provided: {mode}")
    return await _apply_all(request, operations, is_logged=False)


def _operations(request: Request) -> list[Document]:
    return checked_operations(request.target)


async def _apply_all(
    request: Request[Member], operations: list[Document], *, is_logged: bool
) -> Document:
    """Apply operations in order. An error ends the command, but a missing target does not."""
    results: list[bool] = []
    for operation in operations:
        if operation["op"] == "n":
            continue
        try:
            results.append(await _apply(request, parse_entry(operation, is_logged=is_logged)))
        except MongoError as error:
            raise MongoError(error.code, error.message, extra=_reply([*results, False])) from error
        await request.op.yield_point(_OPERATION_DOCUMENTS)
    if not all(results):
        message = "applyOps had one or more errors applying ops"
        raise MongoError(Code.UNKNOWN_ERROR, message, extra=_reply(results))
    return _reply(results)


def _reply(results: list[bool]) -> Document:
    return {"applied": len(results), "results": results}


async def _apply(request: Request[Member], entry: Entry) -> bool:
    if entry.verb == "applyOps":
        await _apply_all(request, entry.nested(), is_logged=entry.is_logged)
        return True
    apply = catalog.apply_change if catalog.changes_catalog(entry) else apply_write
    return await apply(request, entry)


def _require_privileges(request: Request[Member], check: Check) -> None:
    """Require `applyOps`, and for each entry the privileges of the equivalent command."""
    check.require(CLUSTER, "applyOps")
    _require_all(request, request.once(_operations), check)


def _require_all(request: Request[Member], operations: list[Document], check: Check) -> None:
    if not operations:
        check.require(ANY_RESOURCE, ANY_ACTION)  # as MongoDB does
    for operation in operations:
        if operation["op"] == "n":
            check.require(CLUSTER, "appendOplogNote")
            continue
        entry = parse_entry(operation, is_logged=False)
        if entry.uuid is not None:
            check.require(CLUSTER, "useUUID")
        if entry.verb == "applyOps":
            _require_all(request, entry.nested(), check)
        elif catalog.changes_catalog(entry):
            _require_catalog_change(request, entry, check)
        else:
            collection = entry.db, entry.name
            check.require(collection, *_ACTIONS[entry.op])
            check.grants.imply(*collection, Access.READ)  # an insert replaces an existing document
            if request.args.get(BYPASS) or check.has(collection, BYPASS):
                check.require(collection, BYPASS)


def _require_catalog_change(request: Request[Member], entry: Entry, check: Check) -> None:
    if entry.verb == "create" and entry.change["create"] == VIEWS:  # which changes nothing
        return
    step = catalog.own_step(request.node, entry)
    nested = nested_request(request, step.db, step.command)
    nested.command.rule.requires(nested, check)
    if (uuid := catalog.new_uuid(entry)) is not None:
        check.require(CLUSTER, "forceUUID")
    # The entry also affects these collections, whatever names it mentions.
    action = "createCollection" if entry.verb == "create" else "dropCollection"
    for identifier in (uuid, entry.change.get("dropTarget")):
        if (c := catalog.by_uuid(request.node, identifier)) is not None:
            check.require((c.db, c.name), action)


# The rule extends the declared one, because an entry may name its collection by a catalog UUID.
COMMANDS = (replace(bind("applyOps", apply_ops), rule=Rule(_require_privileges)),)
