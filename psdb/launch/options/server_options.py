"""Flags of the servers: `psdb up`, `router`, `shardsvr` and `configsvr`."""

from __future__ import annotations

import argparse
from functools import cache
from typing import Any, Final

from psdb.launch.options import tls_options
from psdb.launch.options.inheritance import Heirs, declaring
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags, Parser
from psdb_base import mongodb_versions
from psdb_base.limits import CONNECTIONS_MAX
from psdb_server.diagnostics.control_groups import cores_available

DEFAULT_PORTS: Final = {"up": 27017, "router": 27017, "shardsvr": 27018, "configsvr": 27019}
KEEP_HELP: Final = "keep this much time restorable, such as 12h (default: as before, or 7d)"
_AUTO_ROUTERS_MAX: Final = 8
_FACILITIES: Final = ("auth", "daemon", "user", *(f"local{number}" for number in range(8)))
ALL, NONE, SUPERVISED, TEMPORARY = Heirs.ALL, Heirs.NONE, Heirs.SUPERVISED, Heirs.TEMPORARY


class AutoRouterCount(int):
    """A router count from `--routers auto`, which also implies a shared port."""


def _router_count(text: str) -> int:
    if text != "auto":
        if not text.lstrip("-").isdecimal():
            raise argparse.ArgumentTypeError(f"invalid int value: {text!r}")
        return int(text)
    return AutoRouterCount(min(cores_available(), _AUTO_ROUTERS_MAX))


class _SetParameter(argparse.Action):
    """Collects repeated `--setParameter name=value` flags in a dictionary."""

    def __call__(self, parser: Any, namespace: Any, values: Any, *_: Any) -> None:
        name, equals, value = values.partition("=")
        if not equals or not name:
            parser.error(
                "Illegal option assignment: setParameter must be given as name=value, got "
                f"'{values}'"
            )
        setattr(namespace, self.dest, {**(getattr(namespace, self.dest) or {}), name: value})


def declare_up(flags: Flags) -> None:
    _declare_server(flags, "up")
    _declare_storage(flags, "psdb-data")
    topology = flags.section(
        "topology",
        "By default, one process runs a router, a config server and one shard. With --replset or "
        "any count above 1, each server runs in its own process.",
    )
    add = declaring(topology)
    for name, text in (
        ("shards", "shards"),
        ("replicas", "members in each shard, or in the --replset replica set"),
        ("configsvrs", "config servers"),
        ("routers", "routers, or 'auto' for one per CPU core behind a shared port"),
    ):
        text = f"number of {text} (default: as in --dbpath, or 1)"
        add(TEMPORARY, f"--{name} N", text, type=_router_count if name == "routers" else int)
    text = "start a replica set with this name instead of a sharded cluster"
    add(TEMPORARY, "--replset --replSet --replSetName NAME", text, default="")
    text = "turn the single process in --dbpath into a cluster of processes with the same data"
    add(NONE, "--grow", f"{text}; this cannot be undone")
    _declare_shared_port(topology)
    add = declaring(flags.section("continuous backup"))
    text = "keep a backup in this folder or at s3://BUCKET/PREFIX; none ends a former one"
    add(NONE, "--backupTo DEST", text, type=types.path)
    add(NONE, "--keep TIME", KEEP_HELP, type=types.duration)
    add = declaring(flags.section("dashboard"))
    text = "serve the web dashboard on localhost (default port: 8081)"
    add(NONE, "--dashboard PORT", text, type=types.port, nargs="?", const=0)
    text = "allow killOp, $out and $merge in the dashboard when authentication is disabled"
    add(NONE, "--dashboardWrites", text)


def declare_router(flags: Flags) -> None:
    _declare_server(flags, "router")
    add, text = declaring(flags), "addresses of the config servers"
    add(NONE, "--configdb [SET/]HOST:PORT,…", text, required=True, type=types.address)
    text = "do not listen until a config server has answered, so that drivers use other routers"
    add(NONE, "--waitForCatalog", text)
    add(NONE, "--router")
    flags.container.set_defaults(repair=False, shutdown=False)
    _declare_shared_port(flags)


def declare_shardsvr(flags: Flags, role: str = "shardsvr") -> None:
    _declare_server(flags, role)
    _declare_storage(flags, "/data/db")
    add = declaring(flags)
    add(NONE, "--replSet --replSetName NAME", "name of this server's replica set", default="")
    add(NONE, f"--{role}")
    add(NONE, "--noClusterRole")
    add(NONE, "--unsharded")  # it too reports no role, but `addShard` still accepts the server


def declare_configsvr(flags: Flags) -> None:
    declare_shardsvr(flags, "configsvr")


@cache
def parser_of(role: str) -> Parser:
    """Return a server's parser. It is cached so that the fork server builds it for all children."""
    parser = Parser(prog=f"psdb {role}", usage="%(prog)s [OPTIONS]")
    parser.set_defaults(command=role)
    declarations = (declare_up, declare_router, declare_shardsvr, declare_configsvr)
    dict(zip(DEFAULT_PORTS, declarations, strict=True))[role](Flags(parser))
    return parser


def declare_parameters(flags: Flags) -> None:
    add, text = declaring(flags), "set a server parameter; may be repeated"
    add(ALL, "--setParameter NAME=VALUE", text, action=_SetParameter, dest="parameters")
    text = f"behave as this version of MongoDB (default: {mongodb_versions.LATEST})"
    choices = list(mongodb_versions.CHOICES)
    # This flag, like --notablescan, is passed on as a parameter.
    add(NONE, mongodb_versions.FLAG, text, type=mongodb_versions.series, choices=choices)


def _declare_shared_port(flags: Flags) -> None:
    text = "additional port shared by all routers, for clients that use loadBalanced=true"
    declaring(flags)(SUPERVISED, "--sharedPort PORT", text, type=types.port)


def _declare_server(flags: Flags, role: str) -> None:
    """Declare the flags that every server takes."""
    add, text = declaring(flags), "read options from a mongod configuration file"
    add(NONE, "-f --config FILE", f"{text}; flags take precedence")
    declare_parameters(flags)
    add(NONE, "--supervised")
    add(NONE, "--asMongod")
    add(NONE, "--nounixsocket")  # these two request what PSDB does by default
    add(NONE, "--enableMajorityReadConcern", choices=("true",))
    _declare_network(flags.section("network"), DEFAULT_PORTS[role])

    add = declaring(flags.section("process management"))
    text = "continue in the background once ready; a single process needs --logpath or --syslog"
    add(NONE, "--fork", text)
    add(NONE, "--pidfilepath FILE", "write the process id to FILE")
    _declare_logging(flags.section("logging and monitoring"))
    _declare_security(flags.section("security"))
    tls_options.declare(flags.section("TLS"))

    add = declaring(flags.section("testing"))
    add(ALL, "--faults")
    add(ALL, "--scanReport PATH")
    add(
        ALL,
        "--testClock FILE",
        "let the _psdbClock command move $$NOW and TTL expiry; servers with the same FILE "
        "share one clock; requires --setParameter enableTestCommands=1",
    )


def _declare_network(flags: Flags, port: int) -> None:
    add, text = declaring(flags), "port to listen on; 0 selects a free port (default: %(default)s)"
    add(NONE, "--port PORT", text, type=types.port, default=port)
    text = "comma-separated addresses to listen on (default: %(default)s)"
    add(SUPERVISED, "--bind_ip ADDRESSES", text, default="127.0.0.1")
    add(SUPERVISED, "--bind_ip_all", "listen on all IPv4 addresses")
    add(NONE, "--ipv6", "also listen on ::1, or on :: with --bind_ip_all")  # it extends --bind_ip
    text = "maximum number of client connections, capped at 80%% of the open-file limit"
    text += " (default: %(default)s)"
    add(ALL, "--maxConns N", text, type=types.connection_limit, default=CONNECTIONS_MAX)
    text = "comma-separated wire compressors, or 'disabled' (default: %(default)s)"
    add(ALL, "--networkMessageCompressors NAMES", text, default="snappy,zstd,zlib")


def _declare_logging(flags: Flags) -> None:
    add = declaring(flags)
    add(NONE, "--logpath FILE", "write the log to FILE instead of stdout")
    text = "append to an existing log; only the launchers and the image rename it by default"
    add(NONE, "--logappend", text, action="store_false", dest="rotates_log", default=False)
    add(NONE, "--nologappend", dest="rotates_log")
    text = "what logRotate and SIGUSR1 do with the log file (default: rename)"
    add(NONE, "--logRotate", text, choices=("rename", "reopen"))
    add(NONE, "--syslog", "write the log to syslog")
    text = "facility for --syslog (default: %(default)s)"
    add(NONE, "--syslogFacility NAME", text, choices=_FACILITIES, default="user")
    add(ALL, "-v --verbose", "log debug messages; repeat for more", action="count", default=0)
    add(ALL, "--quiet", "do not log individual connections")
    text = "log operations that take at least MS milliseconds (default: 100)"
    add(ALL, "--slowms MS", text, type=types.milliseconds)
    text = "fraction of slow operations to log, from 0 to 1 (default: 1)"
    add(ALL, "--slowOpSampleRate FRACTION", text, type=types.fraction)
    text = "serve Prometheus metrics over HTTP on this port"
    add(NONE, "--metricsPort PORT", text, type=types.port)


def _declare_security(flags: Flags) -> None:
    add = declaring(flags)
    add(NONE, "--auth", "require clients to authenticate, and enforce roles")
    text = "serve clients without a login for this start, despite a key file or a secured directory"
    add(NONE, "--noauth", f"{text}; servers still use their key")
    text = "shared key with which servers authenticate to each other; implies --auth"
    add(SUPERVISED, "--keyFile FILE", text)
    add(
        SUPERVISED,
        "--transitionToAuth",
        "accept both authenticated and unauthenticated servers and clients, to enable "
        "authentication without downtime; requires --keyFile",
    )
    text = "disable server-side JavaScript ($where, $function, $accumulator, mapReduce)"
    add(ALL, "--noscripting", text)


def _declare_storage(flags: Flags, dbpath: str) -> None:
    flags.container.set_defaults(marks_at_first_user=False)
    storage = flags.section("storage")
    add = declaring(storage)
    add(TEMPORARY, "--dbpath DIR", "data directory (default: %(default)s)", default=dbpath)
    text = "mark --dbpath as secured even without a user or a key, and also as mongod"
    add(SUPERVISED, "--markSecured", text)
    add(NONE, "--repair", "run psdb repair on --dbpath, and exit")
    add(NONE, "--shutdown", "stop the server that runs on --dbpath, and exit")
    add_cache = declaring(storage.exclusive())
    text = "each server's memory for documents and indexes (default: half of RAM above 1 GB, at "
    text += "least 256, or a quarter of less than 1 GB, which the servers of one psdb up share)"
    add_cache(ALL, "--cacheSizeMB MB", text, type=types.megabytes)
    text = "same as --cacheSizeMB, in gigabytes"
    add_cache(ALL, "--wiredTigerCacheSizeGB GB", text, type=types.cache_gigabytes)
    add(ALL, "--oplogSize MB", "size of the oplog (default: 990)", type=types.megabytes)
    text = "keep oplog entries at least this long, even beyond --oplogSize (default: 0)"
    add(ALL, "--oplogMinRetentionHours HOURS", text, type=types.hours)
    text = "default profiler level: 0 off, 1 slow operations, 2 all operations (default: 0)"
    add(ALL, "--profile LEVEL", text, type=int, choices=(0, 1, 2))
    text = "reject queries that would scan a whole collection (the notablescan parameter)"
    add(NONE, "--notablescan", text)
    text = "'none' skips fsync, so a crash can lose acknowledged writes; use it only for tests"
    add(ALL, "--durability", f"{text} (default: disk)", choices=("disk", "none"))
