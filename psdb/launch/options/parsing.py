"""Parsing and validation of a server's command line."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from psdb.directory.shape import Shape
from psdb.launch import first_user
from psdb.launch.options import mongodb_options, tls_options
from psdb.launch.options.config_file import expanded, flag_value
from psdb.launch.options.server_options import parser_of
from psdb.terminal.arguments import refuse
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_error
from psdb.terminal.passwords import without_passwords
from psdb_base import mongodb_versions
from psdb_base.documents.values import Document
from psdb_base.limits import PROFILING_MODES

_COUNTS: Final = {
    "shards": "shards",
    "replicas": "replicas",
    "configsvrs": "config_servers",
    "routers": "routers",
}
"""The field of `Shape` that each flag of `psdb up` sets."""


def parse(
    argv: list[str],
    *,
    notify: bool = True,
    stored_shape: Callable[[Path], Shape | None] = lambda _: None,
) -> argparse.Namespace:
    """Parse a command line and its configuration file. Exits with code 2 if either is invalid.

    With `notify`, the options that have no effect are listed on stderr. `stored_shape` returns the
    topology in a data directory, which supplies the flags that `psdb up` was not given.
    """
    parser = parser_of(argv[0])
    try:
        argv, notices = expanded(argv)
        options, rest = parser.parse_known(argv[1:])
        if options.command == "up":
            stored = None if options.repair else stored_shape(Path(options.dbpath))
            _resolve_topology(options, stored)
            options.first_user = first_user.from_environment(os.environ)
        options.parameters = parameters_of(options)
        notices += mongodb_options.notices_for(rest, parser)
        if options.parameters:  # their table imports a part of the server
            from psdb_server.mongodb_parameters import remove_unimplemented  # noqa: PLC0415

            notices += remove_unimplemented(options.parameters)
        _resolve_addresses(options, flag_value(argv, "--bind_ip"))
        options.tls = tls_options.tls_options(options)
        if getattr(options, "notablescan", False):
            options.parameters = {"notablescan": "true", **(options.parameters or {})}
        _resolve_auth(options)
        _check_security(options)
        _check_topology(options)
        _check_process(options)
        _check_testing(options)
    except ValueError as error:  # that includes the errors of the parameters and of the version
        refuse(str(error))
    for notice in notices if notify else ():
        print_error(notice)
    return options


def parameters_of(options: argparse.Namespace) -> dict[str, str] | None:
    """Return the values of `--setParameter`, with the version of MongoDB if one is chosen."""
    parameters: dict[str, str] | None = options.parameters
    if not options.mongodb_version:
        return parameters
    return (parameters or {}) | {mongodb_versions.PARAMETER: options.mongodb_version}


def _resolve_topology(options: argparse.Namespace, stored: Shape | None) -> None:
    """Take the omitted counts from the stored shape, unless the flags request another kind."""
    if stored is not None and all(getattr(options, flag) is None for flag in _COUNTS):
        options.replset = options.replset or stored.replica_set
    if stored is None or stored.replica_set != options.replset:
        stored = Shape()
    for flag, field in _COUNTS.items():
        if getattr(options, flag) is None:
            setattr(options, flag, getattr(stored, field))


def _resolve_addresses(options: argparse.Namespace, given: str | None) -> None:
    options.bind_ip_all = options.bind_ip_all or given == "*"
    if options.ipv6 and options.bind_ip_all:
        options.bind_ip_all, options.bind_ip = False, "0.0.0.0,::"
    elif options.ipv6 and given in (None, "localhost"):
        options.bind_ip = "127.0.0.1,::1"


def _check_process(options: argparse.Namespace) -> None:
    if options.syslog and options.logpath:
        raise UsageError("--syslog cannot be used with --logpath")
    has_own_logs = options.command == "up" and not shape_of(options).is_one_process
    if options.fork and not (options.shutdown or options.logpath or options.syslog or has_own_logs):
        raise UsageError("--fork has to be used with --logpath or --syslog")


def _resolve_auth(options: argparse.Namespace) -> None:
    """Enable the authentication that other options imply. `mongod` cannot waive it."""
    has_certificate = options.tls is not None and options.tls.membership != "keyFile"
    options.authenticates_servers = bool(options.keyFile) or has_certificate
    if options.noauth and not options.asMongod:
        return
    has_administrator = getattr(options, "first_user", None) is not None
    if has_administrator or (options.authenticates_servers and not options.transitionToAuth):
        options.auth = True


def _check_security(options: argparse.Namespace) -> None:
    """Raise UsageError if the flags conflict, or leave the servers unable to authenticate."""
    if options.auth and options.noauth:
        raise UsageError("--noauth cannot be used when authentication is enabled")
    if getattr(options, "markSecured", False) and not options.auth:
        raise UsageError("--markSecured requires --auth")
    mode = "keyFile" if options.tls is None else options.tls.membership
    generates_key = options.command == "up"
    if mode in ("sendKeyFile", "sendX509") and not options.keyFile and not generates_key:
        raise UsageError(f"--clusterAuthMode {mode} requires --keyFile")
    if options.transitionToAuth and (options.auth or not options.keyFile):
        raise UsageError("--transitionToAuth must be used with keyFile, and without --auth")
    has_peers = options.command == "router" or getattr(options, "replSet", "")
    if options.auth and has_peers and not options.keyFile and mode != "x509":
        raise UsageError(
            "authentication on a router or replica set member requires --keyFile, "
            "so that the servers can authenticate to each other"
        )


def _check_topology(options: argparse.Namespace) -> None:
    if options.command == "router" and options.sharedPort == 0:
        raise UsageError("--sharedPort must not be 0: all routers have to use the same port")
    if options.command != "up":
        return
    shape = shape_of(options)
    shape.check()
    if options.keep and options.backupTo in (None, "none"):
        raise UsageError("--keep needs the destination of --backupTo")
    if options.grow and shape.is_one_process:
        raise UsageError("--grow needs a count above 1, such as --shards 2 or --replicas 3")
    if options.sharedPort is not None and (options.replset or shape.is_one_process):
        raise UsageError("--sharedPort requires separate router processes; try --routers 2")
    for flag, is_given in (
        ("--logpath", options.logpath),
        ("--logRotate reopen", options.logRotate == "reopen"),
        ("--syslog", options.syslog),
    ):
        if is_given and not shape.is_one_process:
            raise UsageError(
                f"{flag} cannot be used with multiple processes: each has its own log in --dbpath"
            )
    if options.shutdown and not shape.is_one_process:
        raise UsageError("--shutdown cannot be used with multiple processes: send SIGTERM instead")


def _check_testing(options: argparse.Namespace) -> None:
    enabled = (options.parameters or {}).get("enableTestCommands", "").lower() in ("1", "true")
    if options.testClock and not enabled:
        raise UsageError("--testClock requires --setParameter enableTestCommands=1")


def shape_of(options: argparse.Namespace) -> Shape:
    """Return the topology that the flags of `psdb up` request."""
    return Shape(
        options.replset, options.replicas, options.shards, options.configsvrs, options.routers
    )


def as_document(options: argparse.Namespace, argv: list[str]) -> Document:
    """Return the options as `getCmdLineOpts` shows them, in MongoDB's configuration names."""
    addresses = "*" if options.bind_ip_all else options.bind_ip
    compressors = options.networkMessageCompressors
    document: Document = {
        "argv": ["psdb", *without_passwords(argv)],
        "net": {
            "bindIp": addresses,
            "port": options.port,
            "compressors": [] if compressors == "disabled" else compressors.split(","),
        },
    }
    if getattr(options, "sharedPort", None):
        document["net"]["sharedPort"] = options.sharedPort
    if options.tls is not None:
        document["net"]["tls"] = tls_options.as_document(options)
    if options.verbose or options.quiet:
        document["systemLog"] = {"verbosity": options.verbose, "quiet": options.quiet}
    if options.parameters:
        document["setParameter"] = dict(options.parameters)
    if getattr(options, "dbpath", None):
        document["storage"] = _storage_document(options)
        if options.oplogSize is not None:
            document.setdefault("replication", {})["oplogSizeMB"] = options.oplogSize
    if getattr(options, "configdb", None):
        document["sharding"] = {"configDB": options.configdb}
        if options.waitForCatalog:
            document["sharding"]["waitForCatalog"] = True
    elif options.command in ("shardsvr", "configsvr") and not (
        options.noClusterRole or options.unsharded
    ):
        document["sharding"] = {"clusterRole": options.command}
    security = _security_document(options)
    if security:
        document["security"] = security
    if getattr(options, "replSet", ""):
        name = options.replSet.partition("/")[0]
        document["replication"] = {**document.get("replication", {}), "replSetName": name}
    if options.config:
        document["config"] = options.config
    profiling: Document = {}
    if options.slowms is not None:
        profiling["slowOpThresholdMs"] = options.slowms
    if getattr(options, "profile", None) is not None:
        profiling["mode"] = PROFILING_MODES[options.profile]
    if options.slowOpSampleRate is not None:
        profiling["slowOpSampleRate"] = options.slowOpSampleRate
    if profiling:
        document["operationProfiling"] = profiling
    if options.logpath:
        document["systemLog"] = {"destination": "file", "path": options.logpath}
    return document


def _security_document(options: argparse.Namespace) -> Document:
    security: Document = {}
    if options.keyFile:
        security["keyFile"] = options.keyFile
    if options.clusterAuthMode:
        security["clusterAuthMode"] = options.clusterAuthMode
    if options.transitionToAuth:
        security["transitionToAuth"] = True
    if options.auth or options.keyFile:  # explicit, because in MongoDB a key implies "enabled"
        security["authorization"] = "enabled" if options.auth else "disabled"
    if options.noscripting:
        security["javascriptEnabled"] = False
    return security


def _storage_document(options: argparse.Namespace) -> Document:
    storage: Document = {"dbPath": options.dbpath}
    if options.cacheSizeMB is not None:
        storage["cacheSizeMB"] = options.cacheSizeMB
    if options.wiredTigerCacheSizeGB is not None:
        engine: Document = {"engineConfig": {"cacheSizeGB": options.wiredTigerCacheSizeGB}}
        storage["wiredTiger"] = engine
    if options.durability is not None:
        storage["durability"] = options.durability
    if options.oplogMinRetentionHours is not None:
        storage["oplogMinRetentionHours"] = options.oplogMinRetentionHours
    return storage
