"""Fast path for a collection that lives on one shard in another process.

Requests are relayed without decoding (see `psdb_server.dispatch.templates`). Only the router may
check privileges and attach shard versions, so this path is limited to unauthenticated clients and
to messages whose variable bytes are exactly one filter or one statement. A request that the shard
rejects as stale is retried on the general path.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, cast

from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_router.catalog.routing_table import REROUTE_CODES, RoutingTable, Target
from psdb_router.query_sampler import QuerySampler
from psdb_router.servers.messages import NOT_OK, interrupted_write
from psdb_router.servers.shards import LocalShard
from psdb_router.writes.statements import REROUTE_WRITE_CODES
from psdb_server.dispatch.error_labels import labeled
from psdb_server.dispatch.operations import Operations
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import Answer, RequestTemplate
from psdb_server.sessions.logical import LogicalSessions
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, OP_MSG, Message, parse

_WRITES: Final = ("insert", "update")


def may_relay(template: RequestTemplate) -> bool:
    """Return whether a template's requests qualify: they leave no cursor or transaction here."""
    return (
        template.account is None
        and template.generic.autocommit is None
        and template.db not in ("admin", "config")
        and (template.name in _WRITES or template.body.get("singleBatch") is True)
    )


class Relay:
    """Relays templated requests to remote shards.

    Args:
        error_message: Builds the reply to a request that failed.
        handle: Answers a message on the general path.

    """

    def __init__(
        self,
        routing: RoutingTable,
        sessions: LogicalSessions,
        operations: Operations,
        sampler: QuerySampler,
        *,
        error_message: Callable[[BaseException, Message], bytes | None],
        handle: Callable[[Connection, Message], Awaitable[object]],
    ) -> None:
        self._routing = routing
        self._sessions = sessions
        self._operations = operations
        self._sampler = sampler
        self._error_message = error_message
        self._handle = handle

    def answer(self, template: RequestTemplate, connection: Connection) -> Answer:
        """Relay a request, or return None if it must take the general path."""
        target = self._routing.known(template.db, template.target)
        if (
            type(target) is not Target
            or target.is_foreign
            or type(target.channel) is LocalShard  # the database has moved into this process
            or target.moved
            or self._sampler.analyzers
        ):
            return None
        if template.name not in _WRITES:
            if not template.elements.startswith(b"\x03filter\0"):
                return None
        elif template.is_batch or (template.varying and template.only_element() is None):
            return None
        if template.after is not None or not self._sessions.renew(template.lsid):
            return None
        return self._send(target, template, connection)

    async def _send(
        self, target: Target, template: RequestTemplate, connection: Connection
    ) -> bytes | None:
        message = Message(
            template.raw,
            template.request_id,
            0,
            OP_MSG,
            0,
            b"",
            decoded=template.body,
            routed=target.routed,
        )
        operations = self._operations
        op = operations.begin(connection, template.name, template.db)
        op.ns, op.command, op.lsid, op.forwarded = template.ns, template.body, template.lsid, True
        op.task = asyncio.current_task()
        op.limit(template.body.get("maxTimeMS") or 0)
        try:
            reply = await target.channel.forward(connection, message)
        except MongoError as error:
            return self._error_message(labeled(error, template.body), message)
        except asyncio.CancelledError as canceled:
            cause = op.cause_of(canceled)
            if template.name not in _WRITES:
                return self._error_message(cause, message)
            elements = document_elements(interrupted_write(template.name, cause))
            return template.node.success(template.request_id, elements)
        finally:
            operations.end(op)
        assert reply is not None, "the command expects a reply"
        if _needs_rerouting(reply, written=template.name in _WRITES):
            return cast("bytes", await self._handle(connection, parse(template.raw)))
        if template.name in _WRITES:
            operations.counters.attempted(template.name)
        return reply


def _needs_rerouting(reply: bytes, *, written: bool) -> bool:
    """Return whether a shard left a read, or a single-statement write, for the router to redo."""
    if reply[25:37] == NOT_OK:
        return bson_codec.decode(reply[BODY_AT:]).get("code") in REROUTE_CODES
    if not written or b"\x04writeErrors\x00" not in reply:
        return False
    errors = bson_codec.decode(reply[BODY_AT:]).get("writeErrors", ())
    return any(row.get("code") in REROUTE_WRITE_CODES for row in errors)
