"""Declarations of the internal commands that servers send to the config server."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.declarations.model import Resend, Role, internal

_request: Final = partial(internal, roles=Role.CONFIG, writes=True, resend=Resend.IDEMPOTENT)


COMMANDS: Final = (
    _request(
        "_configsvrAddShard",
        "Internal: register a shard.",
        (Field("host", "string", required=True), Field("name", "string")),
    ),
    _request(
        "_configsvrAlterCollection",
        "Internal: change the options or indexes of a collection on all shards.",
        (
            Field("uuid", "uuid", required=True),
            Field("command", "object", required=True),
            Field("partial", "bool"),
        ),
        target="string",
    ),
    _request(
        "_configsvrAwaitDrop",
        "Internal: wait for the drop that holds a critical section.",
        (Field("id", "uuid", required=True),),
    ),
    _request("_configsvrCheckMetadata", "Internal: check the catalog's consistency.", writes=False),
    _request(
        "_configsvrCommitMigration",
        "Internal: commit a range migration.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("range", "object", required=True),
            Field("fromShard", "string", required=True),
            Field("toShard", "string", required=True),
        ),
    ),
    _request(
        "_configsvrCreateIndexes",
        "Internal: build indexes on all shards of a collection.",
        (
            Field("uuid", "uuid", required=True),
            Field("key", "object", required=True),
            Field("command", "object", required=True),
        ),
        target="string",
    ),
    _request(
        "_configsvrDropCollection",
        "Internal: drop a sharded collection.",
        (Field("ns", "string", required=True), Field("uuid", "any")),
    ),
    _request(
        "_configsvrDropDatabase",
        "Internal: drop a database on all shards.",
        (Field("database", "string", required=True),),
    ),
    _request(
        "_configsvrFenceMigration",
        "Internal: finalize and return a migration's outcome.",
        (Field("id", "uuid", required=True),),
    ),
    _request(
        "_configsvrGetDatabase",
        "Internal: return a database's primary shard.",
        (
            Field("database", "string", required=True),
            Field("create", "bool"),
            Field("primaryShard", "string"),
        ),
        passes_lock=True,
        may_be_stale=True,  # shards reject requests with stale versions
    ),
    _request(
        "_configsvrGetOwnership",
        "Internal: return the ranges that a shard owns.",
        (
            Field("ns", "string", required=True),
            Field("shard", "string", required=True),
            Field("id", "uuid"),
            Field("timestamp", "timestamp"),
            Field("since", "timestamp"),
        ),
        passes_lock=True,
    ),
    _request(
        "_configsvrGetRouting",
        "Internal: return a collection's routing table.",
        (
            Field("ns", "string", required=True),
            Field("timestamp", "timestamp"),
            Field("since", "timestamp"),
        ),
        passes_lock=True,
        may_be_stale=True,  # shards reject requests with stale versions
    ),
    _request(
        "_configsvrGetShards",
        "Internal: list shards.",
        writes=False,
        read_preference=True,
        resend=Resend.ALWAYS,
    ),
    _request(
        "_configsvrGetTimeKey",
        "Internal: return the key that signs cluster times.",
        passes_lock=True,
    ),
    _request(
        "_configsvrLease",
        "Internal: grant a lease on a database's placement.",
        (Field("version", "object", required=True), Field("begun", "bool", required=True)),
        target="string",
        passes_lock=True,
    ),
    _request(
        "_configsvrReadRouting",
        "Internal: return a routing table, also from a secondary.",
        (
            Field("ns", "string", required=True),
            Field("timestamp", "timestamp"),
            Field("since", "timestamp"),
        ),
        writes=False,
        read_preference=True,
        resend=Resend.ALWAYS,
    ),
    _request(
        "_configsvrRenameCollection",
        "Internal: rename a collection on all shards.",
        (
            Field("id", "uuid", required=True),
            Field("to", "string", required=True),
            Field("dropTarget"),
            Field("collectionUUID", "uuid"),
            Field("stayTemp", "bool"),
            Field("targetDefinition", "object"),
        ),
        target="string",
    ),
    _request(
        "_configsvrReportRouter",
        "Internal: record a router's heartbeat.",
        (
            Field("id", "string", required=True),
            Field("created", required=True),
            Field("mongoVersion", "string", required=True),
            Field("ping", required=True),
            Field("up", "int", required=True),
        ),
    ),
)
