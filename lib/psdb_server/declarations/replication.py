"""Declarations of the commands that administer a replica set, and of those between its members."""

from __future__ import annotations

from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import on_cluster
from psdb_server.declarations.model import FirstError, Role, control, internal

COMMANDS: Final = (
    internal(
        "_replSetAdvance",
        "Internal: advance the log to a cluster time.",
        target="timestamp",
        quiet=True,
    ),
    internal("_replSetHeartbeat", "Internal: exchange member status.", strict=False, quiet=True),
    internal(
        "_replSetPart",
        "Internal: deliver a fragment of a large Raft message.",
        (
            Field("offset", "int", required=True),
            Field("total", "int", required=True),
            Field("data", required=True),
        ),
        target="int",
        quiet=True,
    ),
    internal("_replSetRaft", "Internal: deliver a Raft message.", strict=False, quiet=True),
    internal(
        "_replSetSeed",
        "Internal: start a forced configuration from this member's log.",
        (Field("term", "int", required=True),),
        target="object",
    ),
    internal(
        "_replSetSnapshot",
        "Internal: deliver a piece of a snapshot.",
        (
            Field("from", "string", required=True),
            Field("file", "int", required=True),
            Field("offset", "int", required=True),
            Field("data", required=True),
        ),
        target="int",
        quiet=True,
    ),
    internal(
        "_replSetSnapshotEnd",
        "Internal: verify and install a transferred snapshot.",
        (Field("from", "string", required=True), Field("m", "object", required=True)),
        target="int",
        quiet=True,
    ),
    internal(
        "_replSetTransferLeadership", "Internal: make another member the primary.", target="string"
    ),
    internal(
        "_replSetWritesAfter",
        "Internal: report whether the log may have writes after a position.",
        (Field("term", "int", required=True),),
        target="int",
    ),
    control(
        "appendOplogNote",
        "Add a no-op entry to the oplog.",
        (Field("data", "object", required=True), Field("maxClusterTime", "timestamp")),
        rule=on_cluster("appendOplogNote"),
        first_error=FirstError.DATABASE,
        admin_only=True,
        writes=True,
        write_concern=True,
        changes_setting=True,
    ),
    control(
        "replSetAbortPrimaryCatchUp",
        "Not supported: a new primary has no catch-up phase.",
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetFreeze",
        "Prevent this member from standing for election for a number of seconds.",
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetGetConfig",
        "Return the replica set's configuration.",
        (Field("commitmentStatus", "safe bool"),),
        rule=on_cluster("replSetGetConfig"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetGetStatus",
        "Describe the replica set as this member sees it.",
        (Field("initialSync", "number"),),
        rule=on_cluster("replSetGetStatus"),
        admin_only=True,
    ),
    control(
        "replSetInitiate",
        "Initiate a replica set.",
        rule=on_cluster("replSetConfigure"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetMaintenance",
        "Enter or leave maintenance mode, in which a secondary serves no reads.",
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetReconfig",
        "Change the replica set's configuration.",
        (Field("force", "safe bool"), Field("maxTimeMS", "number")),
        rule=on_cluster("replSetConfigure"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetResizeOplog",
        "Change how much of the oplog this member keeps.",
        (Field("size", "number"), Field("minRetentionHours", "number")),
        rule=on_cluster("replSetResizeOplog"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetStepDown",
        "Step down and remain a secondary for a number of seconds.",
        (Field("force", "safe bool"), Field("secondaryCatchUpPeriodSecs", "count")),
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetStepUp",
        "Make this member the primary.",
        (Field("skipDryRun", "bool"),),
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
    control(
        "replSetSyncFrom",
        "Not supported: every member replicates from the primary.",
        rule=on_cluster("replSetStateChange"),
        roles=Role.MEMBER,
        admin_only=True,
    ),
)
