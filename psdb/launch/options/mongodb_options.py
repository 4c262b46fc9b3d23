"""The table of `mongod` and `mongos` options, for `psdb`, the launchers and the container image.

Each option is implemented, accepted with a notice because it only tunes something that PSDB lacks,
or refused with a reason. An option that restricts access is never accepted without effect.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from psdb.terminal.arguments import Parser
from psdb.terminal.errors import UsageError


class Option(NamedTuple):
    """One option.

    Attributes:
        spelling: Its flag, followed by `=` if that takes a value; "" if it has no flag.
        setting: Its dotted name in a YAML configuration file; "" if it has none.
        reason: Why it has no effect or is refused; "" if it is implemented.
    """

    spelling: str
    setting: str = ""
    reason: str = ""

    @property
    def flag(self) -> str:
        return self.spelling.removesuffix("=")

    @property
    def takes_value(self) -> bool:
        return self.spelling.endswith("=")


def _options(reason: str, *rows: str) -> list[Option]:
    """Parse rows of the form `FLAG SETTING`, either of which may be absent."""
    pairs = (row.partition(" ") if row.startswith("-") else ("", "", row) for row in rows)
    return [Option(spelling, setting, reason) for spelling, _, setting in pairs]


_COLLECTIONS: Final = "storage.wiredTiger.collectionConfig"
_ENGINE: Final = "storage.wiredTiger.engineConfig"

IMPLEMENTED: Final = _options(
    "",
    "--auth security.authorization",
    "--bind_ip= net.bindIp",
    "--bind_ip_all net.bindIpAll",
    "--cacheSizeMB= storage.cacheSizeMB",
    "--clusterAuthMode= security.clusterAuthMode",
    "--config=",
    "--configdb= sharding.configDB",
    "--configsvr sharding.clusterRole",
    "--dbpath= storage.dbPath",
    "--durability= storage.durability",
    "--enableMajorityReadConcern= replication.enableMajorityReadConcern",
    "--fork processManagement.fork",
    "--help",
    "--ipv6 net.ipv6",
    "--keyFile= security.keyFile",
    "--logappend systemLog.logAppend",
    "--logpath= systemLog.path",
    "--logRotate= systemLog.logRotate",
    "--maxConns= net.maxIncomingConnections",
    "--metricsPort= net.metricsPort",
    "--networkMessageCompressors= net.compression.compressors",
    "--noauth",
    "--noscripting security.javascriptEnabled",
    "--notablescan",
    "--nounixsocket",
    "--oplogMinRetentionHours= storage.oplogMinRetentionHours",
    "--oplogSize= replication.oplogSizeMB",
    "--pidfilepath= processManagement.pidFilePath",
    "--port= net.port",
    "--profile= operationProfiling.mode",
    "--quiet systemLog.quiet",
    "--repair",
    "--replSet= replication.replSet",
    "--replSetName= replication.replSetName",
    "--setParameter= setParameter",
    "--shardsvr sharding.clusterRole",
    "--sharedPort= net.sharedPort",
    "--shutdown",
    "--slowms= operationProfiling.slowOpThresholdMs",
    "--slowOpSampleRate= operationProfiling.slowOpSampleRate",
    "--syslog systemLog.destination",
    "--syslogFacility= systemLog.syslogFacility",
    "--tlsAllowConnectionsWithoutCertificates net.tls.allowConnectionsWithoutCertificates",
    "--tlsAllowInvalidCertificates net.tls.allowInvalidCertificates",
    "--tlsAllowInvalidHostnames net.tls.allowInvalidHostnames",
    "--tlsCAFile= net.tls.CAFile",
    "--tlsCertificateKeyFile= net.tls.certificateKeyFile",
    "--tlsCertificateKeyFilePassword= net.tls.certificateKeyFilePassword",
    "--tlsClusterCAFile= net.tls.clusterCAFile",
    "--tlsClusterFile= net.tls.clusterFile",
    "--tlsClusterPassword= net.tls.clusterPassword",
    "--tlsCRLFile= net.tls.CRLFile",
    "--tlsDisabledProtocols= net.tls.disabledProtocols",
    "--tlsMode= net.tls.mode",
    "--tlsOnNormalPorts",
    "--transitionToAuth security.transitionToAuth",
    "--verbose systemLog.verbosity",
    "--version",
    "--waitForCatalog sharding.waitForCatalog",
    f"--wiredTigerCacheSizeGB= {_ENGINE}.cacheSizeGB",
    "systemLog.component",
)

WITHOUT_EFFECT: Final = [
    *_options(
        "PSDB listens on no Unix domain socket",
        "--filePermissions= net.unixDomainSocket.filePermissions",
        "--proxyUnixSocketFileGroupId= net.proxyUnixDomainSocket.fileGroupId",
        "--unixSocketPrefix= net.unixDomainSocket.pathPrefix",
        "net.unixDomainSocket.enabled",
    ),
    *_options("PSDB chooses the backlog itself", "--listenBacklog= net.listenBacklog"),
    *_options("PSDB has no gRPC listener", "--grpcServerMaxThreads= net.grpc.serverMaxThreads"),
    *_options("PSDB has no HTTP status page", "--nohttpinterface"),
    *_options("requests are always validated", "--objcheck net.wireObjectCheck"),
    *_options(
        "a router has a fixed latency window of 15 ms",
        "--localThreshold= replication.localPingThresholdMs",
    ),
    *_options("PSDB bundles the time zones", "--timeZoneInfo= processManagement.timeZoneInfo"),
    *_options("the log has UTC times", "--timeStampFormat= systemLog.timeStampFormat"),
    *_options(
        "internal errors always log their stack", "--traceExceptions systemLog.traceAllExceptions"
    ),
    *_options(
        "PSDB does not write these log lines",
        "--cpu",
        "--defaultSlowInProgMS= operationProfiling.slowOpInProgressThresholdMs",
        "--slowTaskWaitTimeProfilingMs= taskExecutorProfiling.slowTaskWaitTimeProfilingMs",
        "--tlsLogVersions= net.tls.logVersions",
    ),
    *_options(
        "PSDB has one storage engine, which keeps its data in --dbpath",
        "--storageEngine= storage.engine",
    ),
    *_options(
        "PSDB always uses one directory per database", "--directoryperdb storage.directoryPerDB"
    ),
    *_options("the journal is always on", "--journal storage.journal.enabled"),
    *_options(
        "PSDB syncs the journal before it acknowledges a write",
        "--journalCommitInterval= storage.journal.commitIntervalMs",
    ),
    *_options("PSDB schedules checkpoints itself", "--syncdelay= storage.syncPeriodSecs"),
    *_options(
        "data files grow with their content",
        "--noprealloc storage.mmapv1.preallocDataFiles",
        "--smallfiles storage.mmapv1.smallFiles",
    ),
    *_options(
        "the data files and the journal are uncompressed JSON lines",
        f"--wiredTigerCollectionBlockCompressor= {_COLLECTIONS}.blockCompressor",
        f"--wiredTigerJournalCompressor= {_ENGINE}.journalCompressor",
        f"--zstdDefaultCompressionLevel= {_ENGINE}.zstdCompressionLevel",
    ),
    *_options(
        "indexes have a fixed place and format",
        f"--wiredTigerDirectoryForIndexes {_ENGINE}.directoryForIndexes",
        "--wiredTigerIndexPrefixCompression= storage.wiredTiger.indexConfig.prefixCompression",
    ),
    *_options(
        "use --cacheSizeMB or --wiredTigerCacheSizeGB",
        f"--wiredTigerCacheSizePct= {_ENGINE}.cacheSizePct",
    ),
    *_options(
        "PSDB does not use WiredTiger",
        f"--wiredTigerEngineConfigString= {_ENGINE}.configString",
        f"--wiredTigerLiveRestoreReadSizeMB= {_ENGINE}.liveRestoreReadSizeMB",
        f"--wiredTigerLiveRestoreThreads= {_ENGINE}.liveRestoreThreads",
        f"--wiredTigerStatisticsSetting= {_ENGINE}.statistics",
    ),
]

REFUSED: Final = [
    *_options(
        "PSDB cannot enforce this restriction of cluster members",
        "--clusterIpSourceAllowlist= security.clusterIpSourceAllowlist",
        "--clusterIpSourceWhitelist= security.clusterIpSourceWhitelist",
        "--tlsClusterAuthX509Attributes= net.tls.clusterAuthX509.attributes",
        "--tlsClusterAuthX509ExtensionValue= net.tls.clusterAuthX509.extensionValue",
    ),
    *_options(
        "PSDB has no such listener",
        "--grpcPort= net.grpc.port",
        "--priorityPort= net.priorityPort",
        "--proxyPort= net.proxyPort",
        "--proxyUnixSocketPrefix= net.proxyUnixDomainSocket.pathPrefix",
        "--secondaryPort= net.secondaryPort",
    ),
    *_options(
        "use the options whose names have tls in place of ssl",
        "--sslAllowConnectionsWithoutCertificates net.ssl.allowConnectionsWithoutCertificates",
        "--sslCAFile= net.ssl.CAFile",
        "--sslMode= net.ssl.mode",
        "--sslOnNormalPorts",
        "--sslPEMKeyFile= net.ssl.PEMKeyFile",
    ),
    *_options(
        "PSDB reads certificates only from files",
        "--tlsCertificateSelector= net.tls.certificateSelector",
        "--tlsClusterCertificateSelector= net.tls.clusterCertificateSelector",
    ),
    *_options("PSDB has no FIPS mode", "--tlsFIPSMode net.tls.FIPSMode"),
    *_options(
        "PSDB has no audit log",
        "--auditDestination= auditLog.destination",
        "--auditFilter= auditLog.filter",
        "--auditFormat= auditLog.format",
        "--auditPath= auditLog.path",
    ),
    *_options(
        "PSDB has no log redaction, and logs no filters or documents",
        "--redactClientLogData security.redactClientLogData",
    ),
    *_options("PSDB has no AWS authentication", "--awsIamSessionToken="),
    *_options("PSDB runs no commands and requests from a configuration file", "--configExpand="),
    *_options(
        "PSDB has no extensions",
        "--extensionsSignaturePublicKeyPath= processManagement.extensionsSignaturePublicKeyPath",
        "--loadExtensions= processManagement.loadExtensions",
    ),
    *_options(
        "give the filter to the profile command instead",
        "--profileFilter= operationProfiling.filter",
    ),
    *_options(
        "PSDB has no such mode",
        "--configOnly sharding.configOnly",
        "--configsvrMode=",
        "--maintenanceMode=",
        "--replicaSetConfigShardMaintenanceMode",
        "--serverless= replication.serverless",
        "--test",
    ),
    *_options("the journal is always on; see --durability", "--nojournal"),
    *_options(
        "use psdb restore",
        "--restore",
        f"--wiredTigerLiveRestoreSource= {_ENGINE}.liveRestoreSource",
    ),
    *_options("use psdb repair --dry-run, or the validate command", "--validate"),
    *_options("a server opens the files of earlier versions without it", "--upgrade"),
    *_options("use the hostInfo command", "--sysinfo"),
    *_options("use the getCmdLineOpts command", "--outputConfig"),
    *_options("PSDB does not install itself as a Windows service", "--install"),
]

BY_FLAG: Final = {one.flag: one for one in (*IMPLEMENTED, *WITHOUT_EFFECT, *REFUSED) if one.flag}
BY_SETTING: Final = {
    one.setting: one for one in (*IMPLEMENTED, *WITHOUT_EFFECT, *REFUSED) if one.setting
}
_CHOICES: Final = {
    "--storageEngine": ("wiredTiger", "inMemory", "ephemeralForTest"),
    "--timeStampFormat": ("iso8601-utc", "iso8601-local"),
}
SILENT_VALUES: Final = ("wiredTiger", "iso8601-utc", "false")
"""Values of options without effect that need no notice, because they request nothing unusual."""


def notices_for(arguments: list[str], parser: Parser) -> list[str]:
    """Return the notices for the arguments that a server's parser has left over.

    Raises UsageError unless they are all flags without effect. The parser does not have these
    flags, because adding them would lengthen every startup.
    """
    notices, remaining = [], iter(arguments)
    for argument in remaining:
        flag, equals, value = argument.partition("=")
        option = BY_FLAG.get(flag)
        if option in REFUSED:
            raise UsageError(f"the option '{flag}' is not supported: {option.reason}")
        if option not in WITHOUT_EFFECT or (equals and not option.takes_value):
            parser.refuse_unknown([argument, *remaining])
        if option.takes_value and not equals and (value := next(remaining, "--"))[:2] == "--":
            raise UsageError(f"argument {flag}: expected one argument")
        if value not in _CHOICES.get(flag, (value,)):
            raise UsageError(f"argument {flag}: must be one of {', '.join(_CHOICES[flag])}")
        if value not in SILENT_VALUES:
            notices.append(f"'{flag}' has no effect: {option.reason}")
    return notices
