"""MongoDB's server flags that PSDB has no setting for. `--help` does not list them.

A flag is accepted if it requests what PSDB always does, or, with a notice, if it only tunes
MongoDB's storage engine. Every other flag is rejected by name.
"""

from __future__ import annotations

import argparse
from typing import Any, Final

from psdb.cli import argument_types as types
from psdb.cli.messages import print_error

_NO_SOCKET: Final = "PSDB listens on no Unix domain socket"
WITHOUT_EFFECT: Final[dict[str, tuple[str | None, str]]] = {
    "net.listenBacklog": ("--listenBacklog=", "PSDB chooses the backlog itself"),
    "net.unixDomainSocket.filePermissions": ("--filePermissions=", _NO_SOCKET),
    "net.unixDomainSocket.pathPrefix": ("--unixSocketPrefix=", _NO_SOCKET),
    "processManagement.timeZoneInfo": ("--timeZoneInfo=", "PSDB bundles a time zone database"),
    "storage.directoryPerDB": ("--directoryperdb", "PSDB always uses one directory per database"),
    "storage.engine": (None, "PSDB has one storage engine"),
    "storage.journal.commitIntervalMs": (
        "--journalCommitInterval=",
        "PSDB syncs the journal before it acknowledges a write",
    ),
    "storage.journal.enabled": (None, "the journal is always on"),
    "storage.syncPeriodSecs": ("--syncdelay=", "PSDB schedules checkpoints itself"),
    "storage.wiredTiger.collectionConfig.blockCompressor": (
        "--wiredTigerCollectionBlockCompressor=",
        "data files are uncompressed JSON lines",
    ),
    "storage.wiredTiger.engineConfig.cacheSizePct": (
        "--wiredTigerCacheSizePct=",
        "use --cacheSizeMB or --wiredTigerCacheSizeGB",
    ),
    "storage.wiredTiger.engineConfig.configString": (
        "--wiredTigerEngineConfigString=",
        "PSDB does not use WiredTiger",
    ),
    "storage.wiredTiger.engineConfig.directoryForIndexes": (
        "--wiredTigerDirectoryForIndexes",
        "indexes are kept in memory",
    ),
    "storage.wiredTiger.engineConfig.journalCompressor": (
        "--wiredTigerJournalCompressor=",
        "the journal is uncompressed JSON lines",
    ),
    "storage.wiredTiger.engineConfig.zstdCompressionLevel": (
        "--zstdDefaultCompressionLevel=",
        "data files are uncompressed JSON lines",
    ),
    "storage.wiredTiger.indexConfig.prefixCompression": (
        "--wiredTigerIndexPrefixCompression=",
        "indexes are kept in memory",
    ),
    "systemLog.traceAllExceptions": ("--traceExceptions", "internal errors always log their stack"),
}
"""For each configuration file option: its flag (with `=` if it takes a value), and the reason."""

PARAMETERS_WITHOUT_EFFECT: Final = {
    "honorSystemUmask": "only the owner can read PSDB's files",
    "wiredTigerConcurrentReadTransactions": "PSDB does not use WiredTiger",
    "wiredTigerConcurrentWriteTransactions": "PSDB does not use WiredTiger",
}

_ALWAYS: Final = {
    "--enableMajorityReadConcern": "true",
    "--logRotate": "rename",
    "--timeStampFormat": "iso8601-utc",
}
"""The one value of each flag that describes PSDB."""

_UNSUPPORTED: Final = (
    "--auditDestination",
    "--auditFilter",
    "--auditFormat",
    "--auditPath",
    "--clusterIpSourceAllowlist",
    "--configsvrMode",
    "--cpu",
    "--fork",
    "--install",
    "--ipv6",
    "--journal",
    "--nojournal",
    "--objcheck",
    "--pidfilepath",
    "--redactClientLogData",
    "--repair",
    "--sslMode",
    "--syslog",
    "--tlsCertificateSelector",
    "--tlsClusterAuthX509Attributes",
    "--tlsClusterAuthX509ExtensionValue",
    "--tlsClusterCertificateSelector",
    "--tlsFIPSMode",
    "--tlsLogVersions",
    "--upgrade",
)


class _Notice(argparse.Action):
    """Explains why a flag has no effect. `const` is the reason."""

    def __call__(self, _parser: Any, _options: Any, value: Any, flag: str | None = None) -> None:
        if value != "wiredTiger":  # the default, which launchers pass without being asked to
            print_error(f"'{flag}' has no effect: {self.const}")


def drop_idle_parameters(parameters: dict[str, str]) -> None:
    for name, reason in PARAMETERS_WITHOUT_EFFECT.items():
        if parameters.pop(name, None) is not None:
            print_error(f"'{name}' has no effect: {reason}")


def add_flags(parser: argparse.ArgumentParser) -> None:
    def add(flag: str, **settings: Any) -> None:
        parser.add_argument(flag, help=argparse.SUPPRESS, **settings)

    for flag in ("--logappend", "--noauth", "--nounixsocket"):
        add(flag, action="store_true")
    for flag, value in _ALWAYS.items():
        add(flag, choices=(value,))
    for spelling, reason in WITHOUT_EFFECT.values():
        if spelling is not None:
            flag, takes_value, _ = spelling.partition("=")
            add(flag, action=_Notice, const=reason, nargs=None if takes_value else 0)
    add(
        "--storageEngine",
        action=_Notice,
        const="PSDB has one storage engine, which keeps its data in --dbpath",
        choices=("wiredTiger", "inMemory", "ephemeralForTest"),
    )
    for flag in _UNSUPPORTED:
        add(flag, action=types.RejectUnsupported, nargs="?")
