"""Release of a large write's documents, so that its wait for replication costs no memory."""

from __future__ import annotations

from typing import Any

from psdb_base.scheduling.large_requests import take_retained
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.diagnostics.slow_queries import selecting_fields
from psdb_server.dispatch.command import Request
from psdb_world.collector import release_later


def release_payload(request: Request) -> None:
    """Reduce an executed write to what its reply and the slow-query log need, and free its ticket.

    Several frames refer to the request and its dictionaries, which are therefore changed in place.
    """
    message, op, ticket = request.message, request.op, request.connection.ticket
    if ticket is None or request.received is None or op.profiled:
        return
    kept = selecting_fields(request.body)
    dropped: list[Any] = [message.sequences, request.sequences, request.parsed, *take_retained()]
    for fields in (request.received, message.decoded or {}, request.body, request.args):
        dropped += [fields.pop(name) for name in list(fields)[1:] if name not in GENERIC_FIELDS]
    request.body.update(kept)
    message.raw = message.body = b""
    message.sequences, request.sequences, request.parsed = [], {}, None
    release_later(dropped)
    ticket.release()
    request.connection.ticket = None
