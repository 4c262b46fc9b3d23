"""Forwards a client's message to one shard without re-encoding it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHECK, pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_router.catalog.attempts import note_confirmed
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.catalog.stale_retry import stale_placement
from psdb_router.cursors import CursorOwners
from psdb_router.transactions.sessions import RoutedTransaction, with_body
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declaration_of
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import cursor_id_of
from psdb_server.peers.messages import without_times
from psdb_server.peers.selection import may_retry
from psdb_server.peers.shards import Shard
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, Message


async def deliver(
    routing: RoutingTable, op: Operation, connection: Connection, channel: Shard, message: Message
) -> bytes | None:
    """Send a client's message or a subrequest to a shard, in its transaction if it has one."""
    op.targeted |= {channel}
    if message.routed is not None:
        note_confirmed()
    transaction: RoutedTransaction | None = op.transaction
    try:
        if transaction is None:
            return await channel.forward(connection, message)
        return await transaction.forward(connection, channel, message)
    except MongoError as error:
        # A removed shard may have been stopped, and then cannot report that the routing is stale.
        is_unsent = error.code == Code.FAILED_TO_SATISFY_READ_PREFERENCE
        if (is_unsent or error.code in RETRYABLE_CODES) and await routing.has_departed(channel):
            body = message.decoded or {}
            row = declaration_of(body)
            if row.kind is not Kind.CONTROL or message.routed is not None:
                if (is_unsent or may_retry(body)) and not row.uses_cursor:
                    raise stale_placement(op.ns) from error
        raise


@pausable
def _with_literal_let(request: Request) -> Message:
    """Return the client's message with the router's values of `let`, and their time."""
    CHECK.set(request.op.on_steps)
    query = request.node.contexts.of(request)
    if (let := query.literal_let()) is None:
        return request.message
    body = request.message.decoded or request.body
    if request.command.query_settings:
        body = body | {ORIGINAL_SHAPE_HASH: hash_of(shape_of_command(body, request.db))}
    body = body | {"let": let} | query.runtime_constants
    return replace(with_body(request.message, body), internal=True)


class Forwarder:
    """Sends a client's message on, and records the cursor that it opens."""

    def __init__(self, routing: RoutingTable, owners: CursorOwners) -> None:
        self._routing = routing
        self._owners = owners

    @pausable
    async def forward(
        self,
        request: Request,
        channel: Shard,
        routed: RoutingMetadata | None = None,
        *,
        opens_cursor: bool = False,
    ) -> bytes | None:
        """Send the client's message with the versions in `routed`; return the raw reply."""
        message = request.message
        if "let" in request.body and routed is not None:
            message = _with_literal_let(request)
        message.routed = routed
        reply = await deliver(self._routing, request.op, request.connection, channel, message)
        if reply is not None and opens_cursor:
            cursor = cursor_id_of(reply)
            if cursor:
                self._owners.remember(cursor, channel, request.generic.lsid)
        return reply

    async def forward_and_rewrite(
        self, request: Request, placement: ShardTarget, rewrite: Callable[[Document], Document]
    ) -> Any:
        """Forward a command and rewrite a successful reply; return an error reply unchanged."""
        reply = await self.forward(request, placement.channel, placement.routed)
        assert reply is not None, "the command expects a reply"
        document = bson_codec.decode(reply[BODY_AT:])
        if document.get("ok") != 1.0:
            return reply
        return rewrite(without_times(document))

    async def forward_to(
        self, request: Request, shard: str, chunk_map: ChunkMap, *, opens_cursor: bool = False
    ) -> bytes | None:
        """Forward the client's message to the named shard of a sharded collection."""
        channel = await self._routing.shard(shard)
        return await self.forward(
            request, channel, chunk_map.routed(shard), opens_cursor=opens_cursor
        )
