"""Flags of the server subcommands: `psdb up`, `router`, `shardsvr` and `configsvr`."""

from __future__ import annotations

import argparse
from typing import Any, Final

from psdb.launch.options import tls_options
from psdb.terminal import argument_types as types
from psdb_base import mongodb_versions
from psdb_base.limits import CONNECTIONS_MAX

DEFAULT_PORTS: Final = {"up": 27017, "router": 27017, "shardsvr": 27018, "configsvr": 27019}
STORAGE_FLAGS: Final = (
    "cacheSizeMB",
    "durability",
    "oplogMinRetentionHours",
    "oplogSize",
    "profile",
    "wiredTigerCacheSizeGB",
)
"""Options of servers that store data. Each is None unless it is given."""


def add_servers(commands: Any) -> None:
    """Add the server subcommands to the result of `add_subparsers`."""
    add_up(commands)
    router = _add_server(commands, "router", "start a query router (like mongos)")
    router.add_argument(
        "--configdb",
        required=True,
        type=types.address,
        metavar="[SET/]HOST:PORT,…",
        help="addresses of the config servers",
    )
    router.add_argument(
        "--waitForCatalog",
        action="store_true",
        help="do not listen until a config server has answered, so that drivers use other routers",
    )
    router.add_argument("--router", action="store_true", help=argparse.SUPPRESS)
    router.set_defaults(repair=False, shutdown=False)
    _add_shared_port(router)
    for name, summary in (
        ("shardsvr", "start a shard, replica set member or standalone server (like mongod)"),
        ("configsvr", "start a config server (like mongod --configsvr)"),
    ):
        member = _add_server(commands, name, summary)
        _add_storage(member, "/data/db")
        member.add_argument(
            "--replSet",
            "--replSetName",
            metavar="NAME",
            default="",
            help="name of this server's replica set",
        )
        member.add_argument(f"--{name}", action="store_true", help=argparse.SUPPRESS)
        member.add_argument("--noClusterRole", action="store_true", help=argparse.SUPPRESS)
        # Like the previous flag, this one reports no role, but `addShard` still accepts the server.
        member.add_argument("--unsharded", action="store_true", help=argparse.SUPPRESS)


def authenticates_servers(options: argparse.Namespace) -> bool:
    """Return whether a server has a key or a certificate with which it proves its membership."""
    return bool(options.keyFile) or (
        options.tls is not None and options.tls.membership != "keyFile"
    )


def add_set_parameter(parser: Any) -> None:
    parser.add_argument(
        "--setParameter",
        action=types.SetParameter,
        dest="parameters",
        metavar="NAME=VALUE",
        help="set a server parameter; may be repeated",
    )
    parser.add_argument(
        mongodb_versions.FLAG,
        type=mongodb_versions.series,
        choices=list(mongodb_versions.CHOICES),
        help=f"behave as this version of MongoDB (default: {mongodb_versions.LATEST})",
    )


def add_up(commands: Any) -> None:
    parser = _add_server(commands, "up", "start a complete cluster on this machine")
    _add_storage(parser, "psdb-data")
    group = parser.add_argument_group(
        "topology",
        "By default, one process runs a router, a config server and one shard. With --replset or "
        "any count above 1, each server runs in its own process.",
    )
    for name, converter, text in (
        ("shards", int, "number of shards"),
        ("replicas", int, "number of members in each shard, or in the --replset replica set"),
        ("configsvrs", int, "number of config servers"),
        (
            "routers",
            types.router_count,
            "number of routers, or 'auto' for one per CPU core behind a shared port",
        ),
    ):
        group.add_argument(
            f"--{name}", type=converter, metavar="N", help=f"{text} (default: as in --dbpath, or 1)"
        )
    group.add_argument(
        "--replset",
        "--replSet",
        "--replSetName",
        metavar="NAME",
        default="",
        help="start a replica set with this name instead of a sharded cluster",
    )
    group.add_argument(
        "--grow",
        action="store_true",
        help="turn the single process in --dbpath into a cluster of processes with the same data; "
        "this cannot be undone",
    )
    _add_shared_port(group)
    group = parser.add_argument_group("dashboard")
    group.add_argument(
        "--dashboard",
        type=types.port,
        nargs="?",
        const=0,
        metavar="PORT",
        help="serve the web dashboard on localhost (default port: 8081)",
    )
    group.add_argument(
        "--dashboardWrites",
        action="store_true",
        help="allow killOp, $out and $merge in the dashboard when authentication is disabled",
    )


def _add_shared_port(parser: Any) -> None:
    parser.add_argument(
        "--sharedPort",
        type=types.port,
        metavar="PORT",
        help="additional port shared by all routers, for clients that use loadBalanced=true",
    )


def _add_server(commands: Any, name: str, summary: str) -> argparse.ArgumentParser:
    """Add a subcommand with the flags that every server takes."""
    parser: argparse.ArgumentParser = commands.add_parser(
        name, allow_abbrev=False, help=summary, description=summary, usage="%(prog)s [OPTIONS]"
    )
    parser.add_argument(
        "-f",
        "--config",
        metavar="FILE",
        help="read options from a mongod configuration file; flags take precedence",
    )
    add_set_parameter(parser)
    parser.add_argument("--supervised", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--faults", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--asMongod", action="store_true", help=argparse.SUPPRESS)
    # This requests what PSDB does by default.
    parser.add_argument("--nounixsocket", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--enableMajorityReadConcern", choices=("true",), help=argparse.SUPPRESS)
    _add_network(parser, DEFAULT_PORTS[name])
    _add_process(parser)
    _add_logging(parser)
    _add_security(parser)
    tls_options.add_server_flags(parser)
    _add_testing(parser)
    return parser


def _add_network(parser: argparse.ArgumentParser, port: int) -> None:
    group = parser.add_argument_group("network")
    group.add_argument(
        "--port",
        type=types.port,
        default=port,
        help="port to listen on; 0 selects a free port (default: %(default)s)",
    )
    group.add_argument(
        "--bind_ip",
        default="127.0.0.1",
        metavar="ADDRESSES",
        help="comma-separated addresses to listen on (default: %(default)s)",
    )
    group.add_argument("--bind_ip_all", action="store_true", help="listen on all IPv4 addresses")
    group.add_argument(
        "--ipv6", action="store_true", help="also listen on ::1, or on :: with --bind_ip_all"
    )
    group.add_argument(
        "--maxConns",
        type=types.connection_limit,
        default=CONNECTIONS_MAX,
        metavar="N",
        help="maximum number of client connections, capped at 80%% of the open-file limit "
        "(default: %(default)s)",
    )
    group.add_argument(
        "--networkMessageCompressors",
        default="snappy,zstd,zlib",
        metavar="NAMES",
        help="comma-separated wire compressors, or 'disabled' (default: %(default)s)",
    )


def _add_process(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("process management")
    group.add_argument(
        "--fork",
        action="store_true",
        help="continue in the background once ready; a single process needs --logpath or --syslog",
    )
    group.add_argument("--pidfilepath", metavar="FILE", help="write the process id to FILE")


def _add_logging(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("logging and monitoring")
    group.add_argument("--logpath", metavar="FILE", help="write the log to FILE instead of stdout")
    group.add_argument(
        "--logappend",
        action="store_false",
        dest="rotates_log",
        default=False,
        help="append to an existing log; only the launchers and the image rename it by default",
    )
    group.add_argument(
        "--nologappend", action="store_true", dest="rotates_log", help=argparse.SUPPRESS
    )
    group.add_argument(
        "--logRotate",
        choices=("rename", "reopen"),
        help="what logRotate and SIGUSR1 do with the log file (default: rename)",
    )
    group.add_argument("--syslog", action="store_true", help="write the log to syslog")
    group.add_argument(
        "--syslogFacility",
        choices=("auth", "daemon", "user", *(f"local{number}" for number in range(8))),
        default="user",
        metavar="NAME",
        help="facility for --syslog (default: %(default)s)",
    )
    group.add_argument(
        "-v", "--verbose", action="count", default=0, help="log debug messages; repeat for more"
    )
    group.add_argument("--quiet", action="store_true", help="do not log individual connections")
    group.add_argument(
        "--slowms",
        type=types.milliseconds,
        metavar="MS",
        help="log operations that take at least MS milliseconds (default: 100)",
    )
    group.add_argument(
        "--slowOpSampleRate",
        type=types.fraction,
        metavar="FRACTION",
        help="fraction of slow operations to log, from 0 to 1 (default: 1)",
    )
    group.add_argument(
        "--metricsPort",
        type=types.port,
        metavar="PORT",
        help="serve Prometheus metrics over HTTP on this port",
    )


def _add_security(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("security")
    group.add_argument(
        "--auth", action="store_true", help="require clients to authenticate, and enforce roles"
    )
    group.add_argument(
        "--noauth",
        action="store_true",
        help="serve clients without a login for this start, despite a key file or a secured "
        "directory; servers still use their key",
    )
    group.add_argument(
        "--keyFile",
        metavar="FILE",
        help="shared key with which servers authenticate to each other; implies --auth",
    )
    group.add_argument(
        "--transitionToAuth",
        action="store_true",
        help="accept both authenticated and unauthenticated servers and clients, to enable "
        "authentication without downtime; requires --keyFile",
    )
    group.add_argument(
        "--noscripting",
        action="store_true",
        help="disable server-side JavaScript ($where, $function, $accumulator, mapReduce)",
    )


def _add_testing(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--scanReport", help=argparse.SUPPRESS)
    parser.add_argument_group("testing").add_argument(
        "--testClock",
        metavar="FILE",
        help="let the _psdbClock command move $$NOW and TTL expiry; servers with the same FILE "
        "share one clock; requires --setParameter enableTestCommands=1",
    )


def _add_storage(parser: argparse.ArgumentParser, dbpath: str) -> None:
    group = parser.add_argument_group("storage")
    group.add_argument(
        "--dbpath", default=dbpath, metavar="DIR", help="data directory (default: %(default)s)"
    )
    group.add_argument(
        "--markSecured",
        action="store_true",
        help="mark --dbpath as secured even without a user or a key, and also as mongod",
    )
    parser.set_defaults(marks_at_first_user=False)
    group.add_argument(
        "--repair", action="store_true", help="run psdb repair on --dbpath, and exit"
    )
    group.add_argument(
        "--shutdown", action="store_true", help="stop the server that runs on --dbpath, and exit"
    )
    cache = group.add_mutually_exclusive_group()
    cache.add_argument(
        "--cacheSizeMB",
        type=types.megabytes,
        metavar="MB",
        help="each server's memory for documents and indexes (default: half of RAM above 1 GB, at "
        "least 256, or a quarter of less than 1 GB, which the servers of one psdb up share)",
    )
    cache.add_argument(
        "--wiredTigerCacheSizeGB",
        type=types.cache_gigabytes,
        metavar="GB",
        help="same as --cacheSizeMB, in gigabytes",
    )
    group.add_argument(
        "--oplogSize", type=types.megabytes, metavar="MB", help="size of the oplog (default: 990)"
    )
    group.add_argument(
        "--oplogMinRetentionHours",
        type=types.hours,
        metavar="HOURS",
        help="keep oplog entries at least this long, even beyond --oplogSize (default: 0)",
    )
    group.add_argument(
        "--profile",
        type=int,
        choices=(0, 1, 2),
        metavar="LEVEL",
        help="default profiler level: 0 off, 1 slow operations, 2 all operations (default: 0)",
    )
    group.add_argument(
        "--notablescan",
        action="store_true",
        help="reject queries that would scan a whole collection (the notablescan parameter)",
    )
    group.add_argument(
        "--durability",
        choices=("disk", "none"),
        help="'none' skips fsync, so a crash can lose acknowledged writes; use it only for tests "
        "(default: disk)",
    )
