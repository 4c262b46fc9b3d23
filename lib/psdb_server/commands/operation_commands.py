"""The `currentOp` and `killOp` commands, and the documents that `$currentOp` returns."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.filters import compile_filter
from psdb_server.arguments.fields import CHECKS, is_number
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.auth.listings import own_rows
from psdb_server.diagnostics.queues import QueueReport
from psdb_server.diagnostics.truncation import truncated
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.sessions.cursors import Cursor

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_server.node_base import NodeBase
    from psdb_wire.connection import Connection

OWN_FIELDS: Final = frozenset({"currentOp", "$all", "$ownOps"})
_COMMAND_BYTES_MAX: Final = 1000
"""With `truncateOps`, a larger command is reported as a prefix of its text."""


def operation_rows(node: NodeBase, options: Document, *, forwarded: bool = True) -> list[Document]:
    """Return the documents of `$currentOp`: running operations, then the requested idle entries.

    Args:
        options: The stage's `idleConnections`, `idleCursors`, `idleSessions` and `truncateOps`.
        forwarded: Include operations that a router forwarded to shards, which also report them.
    """
    running = node.operations.running.values()
    queues = QueueReport(running, is_router=node.role == "mongos")
    rows = [
        describe(node, op) | queues.fields(op) for op in running if forwarded or not op.forwarded
    ]
    in_use = {c.user.opid: c for c in node.cursors.open.values() if c.user is not None}
    for row in rows:
        if (cursor := in_use.get(row["opid"])) is not None:
            row["cursor"] = _cursor(node, cursor) | {"operationUsingCursorId": Int64(row["opid"])}
    if options.get("idleConnections") and node.server is not None:
        busy = {op.connection.id for op in node.operations.running.values() if op.connection}
        rows += [
            _idle_connection(node, connection)
            for connection in node.server.connections
            if connection.id not in busy
        ]
    if options.get("idleCursors"):
        cursors = node.cursors.open.values()
        rows += [_idle_cursor(node, cursor) for cursor in cursors if not cursor.in_use]
    if options.get("idleSessions", True):
        rows += node.idle_session_rows()
    if options.get("truncateOps"):
        for row in rows:
            _truncate(row)
    return rows


def describe(node: NodeBase, op: Operation) -> Document:
    """Describe a running operation, including its plan details."""
    row = op.describe(node.host)
    row |= node.slow_fields(op)
    return row


def _idle_connection(node: NodeBase, connection: Connection) -> Document:
    row: Document = {
        "type": "op",
        "host": node.host,
        "desc": f"conn{connection.id}",
        "connectionId": connection.id,
        "client": connection.peer_name,
    }
    if connection.client:
        row["appName"] = connection.client.get("application", {}).get("name", "")
        row["clientMetadata"] = connection.client
    if connection.account is not None:
        row["effectiveUsers"] = [connection.account.user_document]
    row["active"] = False
    return row


def _cursor(node: NodeBase, cursor: Cursor) -> Document:
    clock = node.world.clock
    idle_ms = int((clock.monotonic() - cursor.last_use) * 1000)
    return {
        "cursorId": Int64(cursor.id),
        "createdDate": DatetimeMS(cursor.created_ms),
        "lastAccessDate": DatetimeMS(max(cursor.created_ms, clock.now_ms() - idle_ms)),
        "nDocsReturned": Int64(cursor.returned),
        "nBatchesReturned": Int64(cursor.batches),
        "noCursorTimeout": cursor.no_timeout,
        "tailable": cursor.tailable,
        "awaitData": cursor.await_data,
        "originatingCommand": {
            name: value for name, value in cursor.command.items() if name != "$clusterTime"
        },
    }


def _idle_cursor(node: NodeBase, cursor: Cursor) -> Document:
    row: Document = {"type": "idleCursor", "host": node.host, "ns": cursor.ns}
    row |= node.cursor_fields(cursor) | {"cursor": _cursor(node, cursor)}
    if cursor.lsid is not None:
        row["lsid"] = cursor.lsid.reported
    return row


def _truncate(row: Document) -> None:
    for holder, name in ((row, "command"), (row.get("cursor", {}), "originatingCommand")):
        if name in holder:
            holder[name] = truncated(holder[name], _COMMAND_BYTES_MAX)


def filtered(request: Request, rows: list[Document]) -> list[Document]:
    """Filter the rows by the remaining fields of a `currentOp` command."""
    spec = {
        name: value
        for name, value in request.body.items()
        if name not in OWN_FIELDS and name not in GENERIC_FIELDS
    }
    if not spec:
        return rows
    query = request.node.contexts.of(request)
    context = query.compiling(None, scripts=False)
    chosen, env = compile_filter(spec, context), query.env(context)
    return [row for row in rows if chosen.matches(row, env)]


def stage_options(body: Document) -> Document:
    """Translate a `currentOp` command into the options of `$currentOp`."""
    return {"idleConnections": bool(body.get("$all")), "truncateOps": True}


async def current_op(request: Request) -> Reply:
    """List running operations. Unrecognized command fields form a filter."""
    node = request.node
    rows = own_rows(
        request.op.grants,
        operation_rows(node, stage_options(request.body)),
        all_users=not request.body.get("$ownOps"),
    )
    reply: Document = {"inprog": filtered(request, rows)}
    return reply | node.lock_fields()


def check_opid(given: Any) -> int:
    """Validate and return the 32-bit operation id given to `killOp`."""
    if given is MISSING:
        raise MongoError(Code.NO_SUCH_KEY, 'Missing expected field "op"')
    if not is_number(given):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f'Expected field "op" to have numeric type, but found {type_name(given)}',
        )
    opid = CHECKS["whole"](given, "killOp.op")
    if not -(2**31) <= opid < 2**31:
        raise MongoError(26823, f"invalid op : {opid}. Op ID cannot be represented with 32 bits")
    return int(opid)


async def kill_op(request: Request) -> Reply:
    """Interrupt an operation. Succeeds even if the operation has already ended."""
    opid = check_opid(request.body.get("op", MISSING))
    if opid == request.op.opid:
        raise MongoError(Code.ILLEGAL_OPERATION, "an operation cannot kill itself")
    request.node.operations.kill(opid)
    return {"info": "attempting to kill op"}


COMMANDS = (bind("currentOp", current_op), bind("killOp", kill_op))
