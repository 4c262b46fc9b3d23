"""The table of server parameters, with their types, defaults and bounds."""

from __future__ import annotations

import sys
from typing import Any, Final

from bson.int64 import Int64
from msgspec import Struct

from psdb_server.diagnostics.verbosity import DEFAULTS as VERBOSITY
from psdb_world.hybrid_clock import AHEAD_SECONDS_MAX


class Parameter(Struct, frozen=True):
    """The definition of a server parameter.

    Attributes:
        kind: The value's type, a key of `psdb_server.parameters.KINDS`.
        at_startup: `--setParameter` may set it.
        at_runtime: The `setParameter` command may set it.
        least: The inclusive lower bound.
        above: The exclusive lower bound.
        most: The inclusive upper bound. For a string, the maximum length in bytes.
        idle: The reason why the parameter has no effect, which setting it reports, or "".
    """

    default: Any
    kind: str
    at_startup: bool = True
    at_runtime: bool = True
    least: float | None = None
    above: float | None = None
    most: float | None = None
    idle: str = ""


FIXED_MEMORY: Final = "PSDB's memory limits for stages and operators are fixed"
OWN_PLANNER: Final = "it tunes MongoDB's query planner and execution engines"
OWN_SHARDING: Final = "it tunes MongoDB's implementation of sharding"
_DURABLE: Final = "acknowledged writes are already synced"
_INDEX_MEMORY: Final = "index builds have no memory limit of their own"
_NO_CHECKS: Final = "a shard's or config server's directory can always be started in another role"
_NO_FTDC: Final = "no diagnostic data is collected"
_NO_KEYS: Final = "cluster times are signed with the servers' key"
_NO_LAG: Final = "writes wait for a majority, which bounds replication lag"
_ONE_SHARD: Final = "it only tunes MongoDB's implementation of transactions"
_ONE_COPY: Final = "hedging is optional, and each read goes to one server"
_SAFE_LOG: Final = "the log contains no documents, and errors record their origin"


PARAMETERS: Final[dict[str, Parameter]] = {
    "KeysRotationIntervalSec": Parameter(
        7_776_000, "int", at_runtime=False, least=1, idle=_NO_KEYS
    ),
    "allowDiskUseByDefault": Parameter(True, "bool"),
    "allowMultipleArbiters": Parameter(False, "bool", at_runtime=False),
    "authSchemaVersion": Parameter(5, "int", at_startup=False, at_runtime=False),
    "authenticationMechanisms": Parameter(
        ["MONGODB-X509", "SCRAM-SHA-1", "SCRAM-SHA-256"], "mechanisms", at_runtime=False
    ),
    "autoMergerIntervalSecs": Parameter(3600, "int"),
    "automationServiceDescriptor": Parameter("", "string", most=64),
    "buildInfoAuthMode": Parameter("requiresAuth", "build info mode"),
    "clusterAuthMode": Parameter("undefined", "cluster auth mode", at_startup=False),
    "coordinateCommitReturnImmediatelyAfterPersistingDecision": Parameter(
        False, "bool", idle=_ONE_SHARD
    ),
    "cursorTimeoutMillis": Parameter(Int64(600_000), "long"),
    "diagnosticDataCollectionDirectorySizeMB": Parameter(250, "int", least=10, idle=_NO_FTDC),
    "diagnosticDataCollectionEnabled": Parameter(False, "bool", idle=_NO_FTDC),
    "diagnosticDataCollectionFileSizeMB": Parameter(10, "int", least=1, idle=_NO_FTDC),
    "diagnosticDataCollectionPeriodMillis": Parameter(1000, "int", least=100, idle=_NO_FTDC),
    "disableJavaScriptJIT": Parameter(True, "bool", idle="the JavaScript engine has no JIT"),
    "disableResumableRangeDeleter": Parameter(False, "bool"),
    "disableSplitHorizonIPCheck": Parameter(False, "bool", at_runtime=False),
    "disabledOptimizations": Parameter([], "optimizations"),
    "enableFlowControl": Parameter(True, "bool", idle=_NO_LAG),
    "enableIndexSkipScans": Parameter(False, "bool"),
    "enableLocalhostAuthBypass": Parameter(True, "bool", at_runtime=False),
    "enableSearch": Parameter(True, "bool", at_runtime=False),
    "enableTestCommands": Parameter(False, "bool", at_runtime=False),
    "enableVectorizedExecution": Parameter(True, "bool"),
    "featureCompatibilityVersion": Parameter(
        {"version": "8.3"}, "object", at_startup=False, at_runtime=False
    ),
    "flowControlTargetLagSeconds": Parameter(10, "int", above=0, idle=_NO_LAG),
    "flowControlWarnThresholdSeconds": Parameter(10, "int", least=0, idle=_NO_LAG),
    "idleCursorMemoryMB": Parameter(128, "int", least=1),
    "ingressConnectionEstablishmentBurstCapacitySecs": Parameter(
        sys.float_info.max, "double", above=0
    ),
    "ingressConnectionEstablishmentMaxQueueDepth": Parameter(0, "int", least=0),
    "ingressConnectionEstablishmentRateLimiterEnabled": Parameter(False, "bool"),
    "ingressConnectionEstablishmentRatePerSec": Parameter(2**31 - 1, "int", least=1),
    "internalLookupStageIntermediateDocumentMaxSizeBytes": Parameter(
        Int64(100 * 1024 * 1024), "long", above=0, idle=FIXED_MEMORY
    ),
    "internalQueryFrameworkControl": Parameter("trySbeRestricted", "framework", idle=OWN_PLANNER),
    "internalQueryMaxBlockingSortMemoryUsageBytes": Parameter(100 * 1024 * 1024, "int", least=0),
    "internalQueryMaxPushBytes": Parameter(100 * 1024 * 1024, "int", above=0, idle=FIXED_MEMORY),
    "journalCommitInterval": Parameter(100, "int", least=1, most=500, idle=_DURABLE),
    "localLogicalSessionTimeoutMinutes": Parameter(30, "int", at_runtime=False),
    "logComponentVerbosity": Parameter(VERBOSITY, "verbosity"),
    "logLevel": Parameter(0, "level"),
    "logicalSessionRefreshMillis": Parameter(300_000, "int", at_runtime=False),
    "maxAcceptableLogicalClockDriftSecs": Parameter(
        Int64(AHEAD_SECONDS_MAX), "long", at_runtime=False, above=0
    ),
    "maxBlocksSizeMB": Parameter(-1, "int", least=-1),
    "maxCatchUpPercentageBeforeBlockingWrites": Parameter(
        10, "int", least=0, most=100, idle=OWN_SHARDING
    ),
    "maxIndexBuildMemoryUsageMegabytes": Parameter(200.0, "double", idle=_INDEX_MEMORY),
    "maxSessions": Parameter(1_000_000, "int", at_runtime=False, least=1),
    "maxTimeMSForHedgedReads": Parameter(150, "int", least=0, idle=_ONE_COPY),
    "maxTransactionLockRequestTimeoutMillis": Parameter(5, "int"),
    "minSnapshotHistoryWindowInSeconds": Parameter(300, "int", least=0),
    "mongodbVersion": Parameter("8.3", "string", at_runtime=False),
    "notablescan": Parameter(False, "bool"),
    "orphanCleanupDelaySecs": Parameter(3600, "int"),
    "periodicNoopIntervalSecs": Parameter(10, "int", at_runtime=False, least=1),
    "quiet": Parameter(False, "bool"),
    "rangeDeleterBatchDelayMS": Parameter(20, "int", least=0),
    "rangeDeleterBatchSize": Parameter(2**31 - 1, "int", least=0),
    "readHedgingMode": Parameter("on", "hedging", idle=_ONE_COPY),
    "redactEncryptedFields": Parameter(True, "bool", idle=_SAFE_LOG),
    "requireApiVersion": Parameter(False, "bool", at_startup=False, at_runtime=False),
    "reshardingMinimumOperationDurationMillis": Parameter(0, "int", least=0),
    "scramIterationCount": Parameter(10_000, "int", least=5000),
    "scramSHA256IterationCount": Parameter(15_000, "int", least=5000),
    "searchVisibilityDelayMillis": Parameter(0, "int", least=0),
    "skipShardingConfigurationChecks": Parameter(False, "bool", at_runtime=False, idle=_NO_CHECKS),
    "slowMS": Parameter(100, "int", at_startup=False, at_runtime=False, least=0),
    "stallLogMillis": Parameter(250, "int", at_runtime=False, least=10),
    "syncdelay": Parameter(60.0, "double", least=0, most=3600, idle=_DURABLE),
    "tlsMode": Parameter("disabled", "tls mode", at_startup=False),
    "tlsUseSystemCA": Parameter(False, "bool", at_runtime=False),
    "tlsWithholdClientCertificate": Parameter(False, "bool", at_runtime=False),
    "traceExceptions": Parameter(False, "bool", at_startup=False, idle=_SAFE_LOG),
    "transactionLifetimeLimitSeconds": Parameter(60, "int", least=1),
    "transactionTooLargeForCacheThreshold": Parameter(0.75, "double", least=0, most=1),
    "ttlMonitorEnabled": Parameter(True, "bool"),
    "ttlMonitorSleepSecs": Parameter(60, "int", above=0),
    "userCacheInvalidationIntervalSecs": Parameter(30, "int", least=1, most=86_400),
    "writePeriodicNoops": Parameter(True, "bool"),
}
"""Sorted by name. `mongodb_parameters` covers MongoDB's other parameters."""
