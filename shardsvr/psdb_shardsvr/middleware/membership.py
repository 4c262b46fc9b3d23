"""Protects a replica set's member while it runs as a standalone, for maintenance.

A log entry that the set lacks takes the member out of the set. That is the price of changing
documents, users or constraints, and the reply of such a command says so. Index changes need no
entry (`psdb_store.own_indexes`). A setting is not worth the member, so its command is refused.
"""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication.write_replies import with_fields
from psdb_store.engine import LEFT_SET
from psdb_store.own_indexes import TO_LEAVE_SET


def may_log(command: Command) -> bool:
    return command.writes or command.has_output is not None or command.changes_setting


def refusal(subject: str, remedy: str) -> MongoError:
    return MongoError(
        Code.ILLEGAL_OPERATION,
        f"{subject} would take this member out of its replica set, because it runs without "
        f"--replSet. {remedy}. {TO_LEAVE_SET}",
    )


class Membership:
    """The middleware of a server without `--replSet`, and the condition for skipping it."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def guarded(self, run: Run) -> Run:
        async def guard(request: Request) -> Reply:
            command = request.command
            if command.changes_setting and command.changes_files(request.body):
                raise refusal(command.name, "Run it on the set's primary")
            reply: Reply = await run(request)
            has_left = self._storage.engine.has_standalone_writes
            return with_fields(reply, {"warning": LEFT_SET}) if has_left else reply

        def choose(request: Request) -> Coroutine[Any, Any, Reply]:
            return guard(request) if self._storage.engine.keeps_membership else run(request)

        return choose

    def has_none(self, _template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return not self._storage.engine.keeps_membership
