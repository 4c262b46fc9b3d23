"""Declarations of the internal commands that servers send to a shard."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.declarations.model import InTransaction, Resend, internal

_step: Final = partial(internal, writes=True, resend=Resend.IDEMPOTENT)


COMMANDS: Final = (
    _step(
        "_shardsvrAdoptSearchIndexes",
        "Internal: adopt the search index definitions of the primary shard.",
        (Field("searchIndexes", "object", required=True),),
        admin_only=False,
        target="string",
    ),
    _step(
        "_shardsvrArrive",
        "Internal: begin or end the transfer of a database to this shard.",
        (
            Field("id", "uuid", required=True),
            Field("database", "string", required=True),
            Field("step", "string", required=True),
            Field("sharded", "array"),
        ),
    ),
    _step(
        "_shardsvrAutoSplit",
        "Internal: compute split points for a range.",
        (
            Field("ns", "string", required=True),
            Field("keyPattern", "object", required=True),
            Field("min", "object", required=True),
            Field("max", "object", required=True),
            Field("bytesMax", "int", required=True),
            Field("limit", "int"),
        ),
    ),
    _step(
        "_shardsvrBlock",
        "Internal: enter a critical section.",
        (Field("id", "uuid", required=True), Field("ns", "string", required=True)),
    ),
    _step(
        "_shardsvrCheckReachable",
        "Internal: report whether this shard can reach another shard, or the config servers.",
        (Field("host", "string", required=True), Field("shard", "string", required=True)),
        writes=False,
    ),
    _step(
        "_shardsvrClearIdentity", "Internal: remove the shard identity and the sharding metadata."
    ),
    _step(
        "_shardsvrCloneDatabase",
        "Internal: copy a database to its new primary shard.",
        (
            Field("id", "uuid", required=True),
            Field("database", "string", required=True),
            Field("toHost", "string", required=True),
            Field("sharded", "array", required=True),
        ),
    ),
    _step(
        "_shardsvrCountStranded",
        "Internal: count stranded documents.",
        (Field("ns", "string", required=True),),
    ),
    _step("_shardsvrDataSize", "Internal: return the size of this shard's data.", writes=False),
    _step(
        "_shardsvrDecideTransaction",
        "Internal: commit or abort a prepared transaction.",
        (Field("commitTimestamp", "timestamp"),),
        in_transaction=InTransaction.ENDS,
    ),
    _step(
        "_shardsvrDescribePart",
        "Internal: describe the local part of a collection.",
        (Field("ns", "string", required=True), Field("settled", "bool")),
    ),
    _step(
        "_shardsvrDescribeParts",
        "Internal: describe the local parts of collections, and count their stranded documents.",
        (Field("namespaces", "array", required=True),),
    ),
    _step(
        "_shardsvrDropDatabasePart",
        "Internal: drop the local part of a database.",
        (Field("id", "uuid", required=True), Field("database", "string", required=True)),
    ),
    _step(
        "_shardsvrDropPart",
        "Internal: drop the local part of a collection.",
        (Field("ns", "string", required=True), Field("uuid", "uuid")),
    ),
    _step(
        "_shardsvrFindForWrite",
        "Internal: find the target of a write without a shard key.",
        (
            Field("filter", "object", required=True),
            Field("sort", "object"),
            Field("collation", "object"),
            Field("hint", "hint"),
            Field("let", "object"),
        ),
        admin_only=False,
        in_transaction=InTransaction.STATEMENT,
        retryable=True,
    ),
    _step(
        "_shardsvrFinishDeparture",
        "Internal: if this shard has been removed, stop waiting for its last readers.",
        crosses_clusters=True,
    ),
    _step(
        "_shardsvrGiveSessions",
        "Internal: send retryable-write records to other shards.",
        (Field("toHosts", "array", required=True),),
    ),
    _step(
        "_shardsvrHoldWrites",
        "Internal: enter a critical section that admits reads.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("barrier", "string", required=True),
        ),
    ),
    _step(
        "_shardsvrLastEvent",
        "Internal: return the resume token of this shard's last change event.",
        writes=False,
    ),
    _step(
        "_shardsvrMakePart",
        "Internal: create the local part of a collection.",
        (
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("options", "object", required=True),
            Field("indexes", "objects", required=True),
            Field("id", "uuid"),
        ),
    ),
    _step("_shardsvrMayLeave", "Internal: report whether all migrations have finished."),
    _step(
        "_shardsvrMedian",
        "Internal: find the median key of a range.",
        (
            Field("ns", "string", required=True),
            Field("keyPattern", "object", required=True),
            Field("min", "object", required=True),
            Field("max", "object", required=True),
        ),
    ),
    _step(
        "_shardsvrMoveRange",
        "Internal: move a range to another shard.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("range", "object", required=True),
            Field("keyPattern", "object", required=True),
            Field("toShard", "string", required=True),
            Field("toHost", "string", required=True),
            Field("bytesMax", "int"),
            Field("forceJumbo", "bool"),
            Field("waitForDelete", "bool"),
        ),
        resend=Resend.NEVER,
        awaits_range_deletion=True,
    ),
    _step("_shardsvrOrphans", "Internal: count owned and orphaned documents."),
    _step(
        "_shardsvrPassTime",
        "Internal: advance the log past a cluster time.",
        (Field("time", "timestamp", required=True),),
    ),
    _step(
        "_shardsvrPrepareTransaction",
        "Internal: vote on the commit of a transaction.",
        in_transaction=InTransaction.ENDS,
    ),
    _step(
        "_shardsvrReadStranded",
        "Internal: read a batch of stranded documents.",
        (Field("ns", "string", required=True),),
    ),
    _step(
        "_shardsvrReceiveBatch",
        "Internal: apply a batch of a chunk migration.",
        (
            Field("id", "uuid", required=True),
            Field("documents", required=True),
            Field("removed", "objects", required=True),
            Field("sessions", "objects", required=True),
            Field("origins", "array"),
        ),
    ),
    _step(
        "_shardsvrReceiveEnd",
        "Internal: apply the outcome of a chunk migration.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("committed", "bool", required=True),
        ),
    ),
    _step(
        "_shardsvrReceiveStart",
        "Internal: start receiving a chunk migration.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("options", "object", required=True),
            Field("indexes", "objects", required=True),
            Field("key", "object", required=True),
            Field("range", "object", required=True),
            Field("fromShard", "string", required=True),
            Field("epoch", required=True),
            Field("timestamp", "timestamp", required=True),
        ),
        awaits_range_deletion=True,
    ),
    _step(
        "_shardsvrRefresh",
        "Internal: refresh metadata from the config server.",
        (Field("namespaces", "array", required=True),),
    ),
    _step(
        "_shardsvrReleaseStranded",
        "Internal: delete stranded documents that have been recovered.",
        (
            Field("ns", "string", required=True),
            Field("rids", "array", required=True),
            Field("documents", required=True),
        ),
    ),
    _step(
        "_shardsvrRenameIfUnchanged",
        "Internal: replace the target of $out, if it has kept its options and indexes.",
        (
            Field("to", "string", required=True),
            Field("dropTarget", "bool"),
            Field("targetDefinition", "object", required=True),
        ),
        target="string",
    ),
    _step(
        "_shardsvrReshardBegin",
        "Internal: create the temporary collection for resharding.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("options", "object", required=True),
            Field("indexes", "objects", required=True),
        ),
    ),
    _step(
        "_shardsvrReshardDiscard",
        "Internal: drop the temporary collection for resharding.",
        (Field("id", "uuid", required=True), Field("ns", "string", required=True)),
    ),
    _step(
        "_shardsvrReshardFinish",
        "Internal: finish cloning for resharding.",
        (Field("id", "uuid", required=True),),
    ),
    _step(
        "_shardsvrReshardRead",
        "Internal: read a batch of documents for resharding.",
        (
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("plan", "object", required=True),
            Field("position", "object"),
        ),
    ),
    _step(
        "_shardsvrReshardTake",
        "Internal: apply a batch of documents for resharding.",
        (
            Field("id", "uuid", required=True),
            Field("number", "int", required=True),
            Field("donor", "string", required=True),
            Field("changed", "array", required=True),
            Field("origins", "array", required=True),
            Field("documents", required=True),
        ),
    ),
    _step(
        "_shardsvrSampleKeys",
        "Internal: sample the values of a shard key.",
        (
            Field("ns", "string", required=True),
            Field("uuid", "uuid", required=True),
            Field("key", "object", required=True),
            Field("rate", "number", required=True),
            Field("after", "int", required=True),
        ),
    ),
    _step(
        "_shardsvrSetIdentity",
        "Internal: set the shard's name and config servers.",
        (Field("shardName", "string", required=True), Field("configsvrConnectionString", "string")),
    ),
    _step(
        "_shardsvrSetSecurity",
        "Internal: adopt the cluster's rule for direct access and its key for times.",
        (Field("twoShards", "bool", required=True), Field("timeKey", "bool", required=True)),
    ),
    _step(
        "_shardsvrTakeCopies",
        "Internal: apply a batch of a database transfer.",
        (
            Field("id", "uuid", required=True),
            Field("ns", "string", required=True),
            Field("documents"),
            Field("sessions", "objects"),
        ),
    ),
    _step(
        "_shardsvrTakeSessions",
        "Internal: store another shard's retryable-write records.",
        (Field("sessions", "objects", required=True),),
    ),
    _step(
        "_shardsvrUnblock",
        "Internal: leave a critical section.",
        (Field("id", "uuid", required=True), Field("ns", "string", required=True)),
    ),
)
