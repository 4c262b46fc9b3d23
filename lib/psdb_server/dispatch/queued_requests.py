"""The command layer's part of `psdb_wire.admission`: flows, and the operations of queued requests.

Most drivers put the command at the start of a message, and its documents after it. Others embed the
documents in the command, or compress the message, so that only the whole shows the options.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Final

from psdb_base.documents.repeated_names import keep_last
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_server.arguments.generic import parse_lsid
from psdb_server.auth.grants import Grants
from psdb_server.auth.session_ownership import bind_sessions
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.error_labels import labeled
from psdb_server.dispatch.operations import Operation, Operations
from psdb_server.dispatch.replies import close_body
from psdb_server.sessions.logical import LogicalSessions
from psdb_wire.admission import READS, TRANSACTIONS, WRITES, RequestPolicy, Summary
from psdb_wire.budget import Ticket
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, OP_MSG, Message, opening_of, parse
from psdb_wire.states import PeerKind

_FIELDS_MAX: Final = 100
_SHORT_BYTES_MAX: Final = 1024
_STATEMENTS: Final = ("documents", "updates", "deletes")
_FIRST_ELEMENT_AT: Final = 7
"""The offset of an array's first value: after the size, a type and the name "0"."""
_ANY_REQUEST: Final = Message(b"", 0, 0, OP_MSG, 0, b"")


class QueuedRequests(RequestPolicy):
    def __init__(
        self,
        table: CommandTable,
        operations: Operations,
        sessions: LogicalSessions,
        error_message: Callable[[Exception, Message], bytes | None],
        fail_statement: Callable[[SessionId, MongoError], None],
        expected_shard: Callable[[str, Callable[[], Document]], str],
    ) -> None:
        self._table = table
        self._operations = operations
        self._sessions = sessions
        self._error_message = error_message
        self._fail_statement = fail_statement
        self._expected_shard = expected_shard

    def summarize(self, connection: Connection, data: bytes) -> Summary | None:
        fields: Document = {}
        is_complete = False
        with suppress(MongoError):  # the dispatcher reports it
            fields, is_complete = _visible_fields(data)
        name = next(iter(fields), "")
        if name.startswith("_") and connection.kind is PeerKind.SERVER:
            return None
        command = self._table.get(name) if name else None
        kind = READS if command is not None and command.ends_on_disconnect else WRITES
        if "autocommit" in fields:
            kind = TRANSACTIONS
        db, namespace, w = str(fields.get("$db", "")), _namespace(fields), ""
        # A router holds a write until it is acknowledged, and cannot see why a shard delays it.
        if type(concern := fields.get("writeConcern")) is dict and "w" in concern:
            w = f" with w: {concern['w']}"
        shard = None
        with suppress(MongoError):
            shard = self._expected_shard(namespace, lambda: _first_selector(data, fields))
        is_complete &= shard is not None
        return Summary(kind, namespace + w, fields, is_complete, (shard or "", w, db))

    async def wait(self, connection: Connection, summary: Summary, ticket: Ticket) -> bytes | None:
        """Wait as an operation, so that `currentOp`, the kill commands and `maxTimeMS` apply."""
        operations, fields, woken = self._operations, summary.command, asyncio.Event()
        op = operations.show(connection, next(iter(fields), ""), str(fields.get("$db", "")))
        op.ns, op.command, op.queued_with = _namespace(fields), fields, ticket
        op.on_kill = woken.set
        self._identify(op, connection)
        ticket.granted.add_done_callback(lambda _: woken.set())
        # A wait that is no fault of a transaction should not abort it.
        limit = None if summary.kind == TRANSACTIONS else fields.get("maxTimeMS")
        if isinstance(limit, int | float) and 0 < limit < 2**31:
            op.limit_seconds(limit / 1000 - connection.queued_seconds)
        try:
            while not ticket.granted.done():
                with suppress(TimeoutError):
                    left = op.remaining_seconds()
                    async with asyncio.timeout(left and max(left, 0.001)):
                        await woken.wait()
                op.check()
        except MongoError as error:
            if summary.kind == TRANSACTIONS and op.lsid is not None:
                self._fail_statement(op.lsid, error)
            return self._error_message(labeled(error, fields), _ANY_REQUEST)
        finally:
            op.connection = None  # it has not run, and so has no latency to count
            operations.end(op)
        return None

    def _identify(self, op: Operation, connection: Connection) -> None:
        """Record the user and the session, by which the kill commands find an operation."""
        fields, account, command = op.command, connection.account, self._table.get(op.name)
        if command is None:
            return
        with suppress(MongoError):  # the dispatcher reports it
            if account is not None and connection.kind is not PeerKind.SERVER:
                op.grants = Grants(account.name, account.effective.roles, [])
                fields, _ = bind_sessions(command, fields, account.digest)
            if "lsid" in fields:
                op.lsid = parse_lsid(fields["lsid"])
                self._sessions.touch(op.lsid)


def _namespace(fields: Document) -> str:
    names = fields.get("$db"), next(iter(fields.values()), None)
    return ".".join(name for name in names if type(name) is str)


def _visible_fields(data: bytes) -> tuple[Document, bool]:
    """Return the short fields that a message or its start shows, and whether those are all."""
    if opening_of(data).opcode != OP_MSG:
        return {}, False
    if not data.startswith(b"\0", BODY_AT - 1):  # the documents come first
        return short_fields(parse(data).body), True
    end = BODY_AT + int.from_bytes(data[BODY_AT : BODY_AT + 4], "little")
    if end <= len(data):
        return short_fields(data[BODY_AT:end]), True
    return short_fields(close_body(data[BODY_AT + 4 : _SHORT_BYTES_MAX]), 1), False


def _first_selector(data: bytes, fields: Document) -> Document:
    """Return the short fields of a request's first document, or its first filter if that is short.

    Raises MongoError if the statement is malformed, or has not wholly arrived.
    """
    selector = fields.get("query")
    if selector is None and data.startswith(b"\0", BODY_AT - 1):
        body = _document_at(data, BODY_AT)
        if len(data) > (end := BODY_AT + len(body)):  # a sequence: its kind, size and name
            selector = short_fields(_document_at(data, data.find(b"\0", end + 5) + 1))
        for name, _, value, _ in islice(bson_codec.iterate(body), _FIELDS_MAX):
            if name in _STATEMENTS:
                selector = short_fields(_document_at(body, value + _FIRST_ELEMENT_AT))
        if selector is not None and "insert" not in fields:
            selector = selector.get("q")
    return selector if type(selector) is dict else {}


def _document_at(data: bytes, start: int) -> bytes:
    end = start + int.from_bytes(data[start : start + 4], "little")
    if not start + 4 < end <= len(data):
        raise MongoError(Code.INVALID_BSON, "the document is incomplete")
    return data[start:end]


def short_fields(body: bytes, count: int = _FIELDS_MAX) -> Document:
    """Decode the name and the options of a command, but none of its long values."""
    elements, start = [], 4
    for _, _, value, end in islice(bson_codec.iterate(body), count):
        if end - start <= _SHORT_BYTES_MAX:
            elements.append(body[start:end])
        elif start == 4:
            elements.append(b"\x0a" + body[start + 1 : value])  # the name, with a null value
        start = end
    return keep_last(bson_codec.decode(close_body(b"".join(elements))))  # see `as_forwarded`
