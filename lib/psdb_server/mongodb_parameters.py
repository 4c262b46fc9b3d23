"""MongoDB's server parameters that PSDB does not implement, in families.

A row of `parameter_table` takes precedence. No refused pattern matches one that can be set at
startup. The same lists apply at startup and to `setParameter`.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from typing import Final

from psdb_server.parameter_table import FIXED_MEMORY, OWN_PLANNER, OWN_SHARDING, PARAMETERS

WITHOUT_EFFECT: Final = {
    "PSDB does not use WiredTiger": """
        wiredTiger* spillWiredTiger* spillTable* storageEngine* throughputProbing* executionControl*
        cachePressure* CachePressure* temporarilyUnavailable* writeConflictRetry* minimalWrite*
        traceWriteConflict* enableAutoCompaction takeUnstableCheckpoint* useReadOnceCursors*""",
    "PSDB has another memory allocator": """
        tcmalloc* heapProfiling* operationMemoryPool* lockCodeSegments*""",
    "PSDB does not collect these diagnostics": """
        diagnosticDataCollectionDirectoryPath diagnosticDataCollectionDiscard* *LatencyHistograms
        diagnosticDataCollection[MSV]* enableDiagnosticLogging enableDetailedConnectionHealth*
        enableCompoundWildcardIndexLog enableQueryKilledByRangeDeletionLog backtraceLogFile
        *LogIntervalSeconds delinquent* overdueInterrupt* slowConnection* slowService* slowTotal*
        throwLogging* httpVerboseLogging ramLog* signalHandler* messageSizeErrorRateSec
        disableNonSSLConnectionLogging disableNonTLSConnectionLogging suppressNoTLSPeer*
        tlsX509ExpirationWarning* reportOpWriteConcern* procFileSizeLimit""",
    "PSDB sizes its connection pools itself": """
        ShardingTaskExecutorPool* taskExecutorPoolSize connPool* globalConnPool* warmMin*
        mongotConnectionPool* pinTaskExec* tcpFastOpen* grpcKeepAlive*""",
    "it tunes MongoDB's implementation of replication": """
        flowControl[DFMS]* flowControlThreshold* flowControlTicket* replBatch* replWriter* bgSync*
        initialSync[IOTW]* numInitialSync* fileBasedInitialSync* collectionCloner* collectionBulk*
        oplog[BFINRST]* m??OplogTruncation* skipOplogSampling changeSyncSource* syncSource*
        maxNumSyncSource* maxSyncSource* rollbackRemote* mirrorReads* heartBeatFrequencyMs
        replicaSetMonitorProtocol localThresholdMs waitForSecondary* preImagesCollection*
        useSlowCollectionTruncate* *InSingleOplogEntry*""",
    OWN_SHARDING: """
        balancer* chunkMigration* chunkDefragmentation* migrateClone* migrationLock*
        useBatchedDeletes* receiveChunk* autoMergerMax* autoMergerThrottling*
        catalogCache* routingTableCache* persistedChunkCache* loadRoutingTable* enableFinerGrained*
        metadataRefresh* find*OnConfigTimeoutMS *hardedIndexConsistencyCheck* minNumChunks*
        multiUpdateCoordinator* shardRetryToken* resharding*Batch* resharding*ThreadCount
        reshardingOplog* reshardingExponential* reshardingRemaining*""",
    "it tunes MongoDB's implementation of indexes, deletions and sessions": """
        maxIndexBuild* maxNumActiveUserIndexBuilds primaryDrivenIndexBuild* resumableIndexBuild*
        maxIterators* maxValidate* batchedDeletes* batchUserMultiDeletes ttlIndexDelete*
        ttlMonitor[BM]* ttlMonitorSubPass* planCacheSize authorizationManagerCacheSize
        *RenameAcrossDatabases* disableLogicalSessionCacheRefresh sessionMaxBatchSize KillSessions*
        clientCursorMonitor* AbortExpiredTransactions* *hutdownTimeoutMillisForSignaledShutdown""",
    FIXED_MEMORY: """
        internalQueryMax*Bytes internal*MaxMemoryBytes internal*IntermediateDocumentMaxSizeBytes
        internalQueryFacet* internalQueryTopNAccumulatorBytes internalDocumentSourceLookupCache*""",
    OWN_PLANNER: """
        internalQueryCache* internalQueryPlan* internalQueryEnumeration* internalQueryExecYield*
        internalQuerySlotBased* internalQueryCollectionMax* internalQueryMaxScansToExplode
        internalDocumentSourceCursor*""",
    "every start replays the whole log": "recoverFromOplogAsStandalone startupRecoveryForRestore",
    "only the owner can read PSDB's files": "honorSystemUmask",
}
"""Maps a reason to the `fnmatch` patterns of the parameters that are accepted with a notice."""

REFUSED: Final = {
    "it is a security setting that PSDB cannot enforce": """
        allowRolesFromX509Certificates clientSourceAuthentication*
        enforceUserClusterSeparation enableAccessToUserRoles sasl* aws* ocsp* openssl* sslWithhold*
        tlsCATrusts tlsCluster* tlsOCSP* tlsX509Cluster* javascriptProtection
        enableExternalScripting processUmask preAuth* capMemory* startupAuthSchemaValidation
        disabledSecureAllocatorDomains proxy*""",
    "PSDB cannot enforce this limit": """
        ingressAdmission* ingressRequest* ingressConnectionEstablishmentRateLimiterBypass js*
        maxBSONDepth maxConcurrentMultiDocumentTransactions transactionSizeLimitBytes maxLogSizeKB
        indexMaxNum* indexBuild*DiskSpace* bsonMax* bulkWriteMax* watchdogPeriodSeconds""",
    "PSDB has search built in, and no separate search process": """
        mongotHost searchIndexManagement* searchTLSMode skipAuthenticationTo* useGrpcForSearch""",
    "PSDB exports metrics through --metricsPort": "open[Tt]elemetry*",
    "PSDB stores time series without buckets": """
        timeseries* performTimeseries* allowDirectSystemBucketsAccess""",
    "PSDB has no feature flags": "featureFlag*",
}
"""The same for refused parameters. The server refuses all others that it does not implement."""


def reason_for(name: str, families: dict[str, str]) -> str:
    """Return the reason of the family that includes a parameter, or ""."""
    for reason, patterns in families.items():
        if any(_matches(name, pattern) for pattern in patterns.split()):
            return reason
    return ""


def _matches(name: str, pattern: str) -> bool:
    # `fnmatchcase` compiles its pattern. For all of them, that would slow each start by 20 ms.
    literals = re.split(r"[*?]|\[.*?\]", pattern)
    return all(literal in name for literal in literals) and fnmatchcase(name, pattern)


def notice_for(name: str) -> str:
    """Return the notice for a parameter that is accepted without effect, or ""."""
    reason = PARAMETERS[name].idle if name in PARAMETERS else reason_for(name, WITHOUT_EFFECT)
    return reason and f"'{name}' has no effect: {reason}"


def remove_unimplemented(parameters: dict[str, str]) -> list[str]:
    """Return the notices for the parameters without effect, and remove those without a row.

    Raises ValueError for a refused parameter.
    """
    notices = []
    for name in list(parameters):
        if reason := reason_for(name, REFUSED):
            raise ValueError(f"the parameter '{name}' is not supported: {reason}")
        if notice := notice_for(name):
            notices.append(notice)
            if name not in PARAMETERS:
                del parameters[name]
    return notices
