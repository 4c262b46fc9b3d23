"""The command line: mongod's and mongos's flags, and PSDB's own.

A flag that MongoDB has and PSDB does not honour yet is refused with exit code 2 and its name,
never accepted silently. A configuration file (`--config`) holds the same options in MongoDB's
YAML names (`psdb.cli.config_file`); flags of the command line win over it.
"""

from __future__ import annotations

import argparse
import os
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NoReturn

from psdb.cli import tls_options
from psdb.launch import first_user
from psdb_base.limits import CONNECTIONS_MAX, PROFILING_MODES
from psdb_base.values import Document

if TYPE_CHECKING:
    from psdb.launch.layout import Shape
    from psdb.tools.initiate import SetAddress

EXIT_BAD_OPTIONS: Final = 2
DEFAULT_PORTS: Final = {"up": 27017, "router": 27017, "shardsvr": 27018, "configsvr": 27019}

NOT_HONOURED: Final = (
    "--auditDestination",
    "--auditFilter",
    "--auditFormat",
    "--auditPath",
    "--clusterIpSourceAllowlist",
    "--configsvrMode",
    "--cpu",
    "--directoryperdb",
    "--enableMajorityReadConcern",
    "--filePermissions",
    "--fork",
    "--install",
    "--ipv6",
    "--journal",
    "--journalCommitInterval",
    "--logappend",
    "--logRotate",
    "--nojournal",
    "--noauth",
    "--notablescan",
    "--nounixsocket",
    "--objcheck",
    "--pidfilepath",
    "--redactClientLogData",
    "--repair",
    "--sslMode",
    "--storageEngine",
    "--syslog",
    "--timeStampFormat",
    "--timeZoneInfo",
    "--tlsCertificateSelector",
    "--tlsClusterAuthX509Attributes",
    "--tlsClusterAuthX509ExtensionValue",
    "--tlsClusterCertificateSelector",
    "--tlsFIPSMode",
    "--tlsLogVersions",
    "--unixSocketPrefix",
    "--upgrade",
)
STORAGE_FLAGS: Final = (
    "cacheSizeMB",
    "durability",
    "oplogMinRetentionHours",
    "oplogSize",
    "profile",
    "wiredTigerCacheSizeGB",
)
"""Settings of those that keep data, None where the default holds."""
_COUNTS: Final = {
    "configsvrs": "config servers",
    "replicas": "members of each shard, or of the replica set",
    "routers": "routers, or auto: one for each core, with a shared port",
    "shards": "shards",
}


class _Parser(argparse.ArgumentParser):
    """Prints errors as mongod does: one line, exit code 2."""

    def error(self, message: str) -> NoReturn:
        """End with exit code 2."""
        self.exit(EXIT_BAD_OPTIONS, f"Error parsing command line: {message}\n")


class _NotHonoured(argparse.Action):
    """A flag that MongoDB has and PSDB has not yet."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option_string: str | None = None,
    ) -> None:
        del namespace, values
        parser.error(f"the option '{option_string}' is not supported by PSDB yet")


class _SetParameter(argparse.Action):
    """`--setParameter name=value`, any number of times."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option_string: str | None = None,
    ) -> None:
        del option_string
        name, equals, value = values.partition("=")
        if not equals or not name:
            parser.error(
                "Illegal option assignment: setParameter must be given as name=value, got "
                f"'{values}'"
            )
        chosen = dict(getattr(namespace, self.dest) or {})
        chosen[name] = value
        setattr(namespace, self.dest, chosen)


class ByCores(int):
    """The number of routers that `--routers auto` stands for."""


def _routers(text: str) -> int:
    if text != "auto":
        if not text.lstrip("-").isdecimal():
            raise argparse.ArgumentTypeError(f"invalid int value: {text!r}")
        return int(text)
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    return ByCores(min(cores or 1, 8))


def _port(text: str) -> int:
    try:
        port = int(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"bad port '{text}'") from None
    if not 0 <= port <= 65535:
        raise argparse.ArgumentTypeError(f"bad port '{text}'")
    return port


def _number(text: str, low: float, high: float) -> float:
    try:
        value = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"bad number '{text}'") from None
    if not low <= value <= high:
        raise argparse.ArgumentTypeError(f"{text} is not between {low:g} and {high:g}")
    return value


def _megabytes(text: str) -> int:
    value = _number(text, 1, 10_240_000)
    if not value.is_integer():
        raise argparse.ArgumentTypeError(f"bad number '{text}', expected whole megabytes")
    return int(value)


def _cache_gigabytes(text: str) -> float:
    return _number(text, 0.25, 10_000)


def _milliseconds(text: str) -> int:
    return int(_number(text, 0, 2**31 - 1))


def _share(text: str) -> float:
    return _number(text, 0, 1)


def _connections(text: str) -> int:
    return int(_number(text, 5, 1_000_000))


def _hours(text: str) -> float:
    return _number(text, 0, 1e9)


def _address(text: str) -> str:
    """Check `host:port` or `set/host:port,…`."""
    for part in text.rpartition("/")[2].split(","):
        host, _, port = part.rpartition(":")
        if not host or not port.isdigit():
            raise argparse.ArgumentTypeError(f"bad address '{text}', expected HOST:PORT")
    return text


def _set(text: str) -> SetAddress:
    """Check `set/host:port,…`."""
    from psdb.tools.initiate import SetAddress

    try:
        return SetAddress.parse(_address(text))
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _server_flags(parser: argparse.ArgumentParser, command: str) -> None:
    """Add the flags that every server command takes."""
    parser.add_argument(
        "--port",
        type=_port,
        default=DEFAULT_PORTS[command],
        help="port to listen on (%(default)s; 0 takes a free one)",
    )
    parser.add_argument(
        "--bind_ip",
        default="127.0.0.1",
        metavar="ADDRESSES",
        help="addresses to listen on, by comma (%(default)s)",
    )
    parser.add_argument("--bind_ip_all", action="store_true", help="listen on all addresses")
    parser.add_argument("--logpath", metavar="FILE", help="write the log to a file")
    parser.add_argument(
        "-v", "--verbose", action="count", default=0, help="log debug lines as well"
    )
    parser.add_argument("--quiet", action="store_true", help="log no line for each connection")
    parser.add_argument(
        "--setParameter",
        action=_SetParameter,
        dest="parameters",
        metavar="NAME=VALUE",
        help="set a server parameter",
    )
    parser.add_argument(
        "-f", "--config", metavar="FILE", help="options in mongod's YAML; flags win over them"
    )
    parser.add_argument(
        "--slowms", type=_milliseconds, metavar="MS", help="log commands that take so long (100)"
    )
    parser.add_argument(
        "--slowOpSampleRate",
        type=_share,
        metavar="SHARE",
        help="and this share of them, 0 to 1 (1)",
    )
    parser.add_argument(
        "--metricsPort",
        type=_port,
        metavar="PORT",
        help="give Prometheus this server's figures there, over HTTP",
    )
    parser.add_argument("--supervised", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--faults", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument(
        "--noscripting",
        action="store_true",
        help="run no JavaScript ($where, $function, $accumulator, mapReduce)",
    )
    parser.add_argument(
        "--auth",
        action="store_true",
        help="let only users who have logged in do what their roles allow",
    )
    parser.add_argument(
        "--keyFile",
        metavar="FILE",
        help="the key by which the servers of a cluster know each other",
    )
    parser.add_argument(
        "--transitionToAuth",
        action="store_true",
        help="have a key, and work with servers that have none yet",
    )
    parser.add_argument(
        "--maxConns",
        type=_connections,
        default=CONNECTIONS_MAX,
        metavar="N",
        help="clients at once (%(default)s, or 80 %% of the open files allowed)",
    )
    parser.add_argument(
        "--networkMessageCompressors",
        default="snappy,zstd,zlib",
        metavar="NAMES",
        help="compressors to offer, or 'disabled'",
    )
    tls_options.add_server_flags(parser)
    for flag in NOT_HONOURED:
        parser.add_argument(flag, action=_NotHonoured, nargs="?", help=argparse.SUPPRESS)


def _storage_flags(parser: argparse.ArgumentParser, default: str) -> None:
    """Add the flags of the commands that keep data."""
    parser.add_argument(
        "--dbpath", default=default, metavar="DIR", help="where the data are kept (%(default)s)"
    )
    cache = parser.add_mutually_exclusive_group()
    cache.add_argument(
        "--cacheSizeMB",
        type=_megabytes,
        metavar="MB",
        help="memory for records that are saved; others are read back from disk "
        "(half of the memory beyond 1 GB, at least 256)",
    )
    cache.add_argument(
        "--wiredTigerCacheSizeGB",
        type=_cache_gigabytes,
        metavar="GB",
        help="the same in MongoDB's words",
    )
    parser.add_argument(
        "--oplogSize",
        type=_megabytes,
        metavar="MB",
        help="the journal keeps the last so many megabytes (990)",
    )
    parser.add_argument(
        "--profile",
        type=int,
        choices=(0, 1, 2),
        metavar="LEVEL",
        help="profile databases without a level of their own: 0 nothing, 1 what is slow, 2 all (0)",
    )
    parser.add_argument(
        "--durability",
        choices=("disk", "none"),
        help="none: acknowledge writes before they are on the disk, for tests "
        "whose data nobody keeps (disk)",
    )
    parser.add_argument(
        "--oplogMinRetentionHours",
        type=_hours,
        metavar="HOURS",
        help="and what is younger than this, whatever its size (0)",
    )


@cache
def build_parser() -> argparse.ArgumentParser:
    """Return the parser of `psdb`, which forks of one process make once."""
    from psdb_base.version import PSDB_VERSION

    parser = _Parser(
        prog="psdb",
        allow_abbrev=False,
        description="A MongoDB-wire-compatible sharded document database in Python.",
    )
    parser.add_argument("--version", action="version", version=f"psdb {PSDB_VERSION}")
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)

    up = commands.add_parser("up", allow_abbrev=False, help="start a cluster on this machine")
    _server_flags(up, "up")
    _storage_flags(up, "psdb-data")
    for name, text in _COUNTS.items():
        up.add_argument(
            f"--{name}",
            type=_routers if name == "routers" else int,
            default=1,
            metavar="N",
            help=f"number of {text} (%(default)s); more are processes of their own",
        )
    up.add_argument(
        "--replset",
        metavar="NAME",
        default="",
        help="start a plain replica set of this name, without a router",
    )
    up.add_argument(
        "--dashboard",
        type=_port,
        nargs="?",
        const=0,
        metavar="PORT",
        help="show the cluster in the browser, on loopback (8081)",
    )
    up.add_argument(
        "--dashboardWrites",
        action="store_true",
        help="let the dashboard change things where nobody has to log in",
    )

    router = commands.add_parser("router", allow_abbrev=False, help="start a router (mongos)")
    _server_flags(router, "router")
    router.add_argument(
        "--configdb", required=True, type=_address, metavar="HOST:PORT", help="the config server"
    )
    for one in (up, router):
        one.add_argument(
            "--sharedPort",
            type=_port,
            metavar="PORT",
            help="a port of all routers together, for clients with loadBalanced=true",
        )

    for name, text in (
        ("shardsvr", "start a shard (mongod --shardsvr)"),
        ("configsvr", "start a config server (mongod --configsvr)"),
    ):
        member = commands.add_parser(name, allow_abbrev=False, help=text)
        _server_flags(member, name)
        _storage_flags(member, "/data/db")
        member.add_argument(
            "--replSet", metavar="NAME", default="", help="belong to the replica set of this name"
        )
        member.add_argument(f"--{name}", action="store_true", help=argparse.SUPPRESS)

    initiate = commands.add_parser(
        "initiate",
        allow_abbrev=False,
        help="make replica sets of running members, and shards of replica sets",
    )
    initiate.add_argument(
        "--configdb",
        type=_set,
        metavar="SET/HOST:PORT,…",
        help="the config servers, to be made a replica set",
    )
    initiate.add_argument(
        "--shard",
        type=_set,
        action="append",
        default=[],
        dest="shards",
        metavar="SET/HOST:PORT,…",
        help="a shard's members; may be repeated",
    )
    initiate.add_argument(
        "--router",
        type=_address,
        metavar="HOST:PORT",
        help="the router through which the shards are added",
    )
    initiate.add_argument(
        "--timeout",
        type=float,
        default=120.0,
        metavar="SECONDS",
        help="how long to wait for all of it (%(default)s)",
    )

    tls_options.add_tool_flags(initiate)
    _add_test_server(commands)
    _add_views(commands)
    from psdb.cli.tool_options import add_tools

    add_tools(commands)
    return parser


def _add_test_server(commands: Any) -> None:
    """Add `psdb testserver`."""
    tests = commands.add_parser(
        "testserver",
        allow_abbrev=False,
        help="servers for a test run in any language: they end with it and leave nothing",
        usage="psdb testserver [FLAGS] [-- COMMAND …]",
    )
    kind = tests.add_mutually_exclusive_group()
    kind.add_argument(
        "--members",
        type=int,
        default=1,
        metavar="N",
        help="a replica set of so many members (%(default)s)",
    )
    kind.add_argument("--standalone", action="store_true", help="one server without a replica set")
    kind.add_argument(
        "--shards", type=int, default=0, metavar="N", help="a sharded cluster of so many shards"
    )
    for name, text in (
        ("replicas", "members of each shard"),
        ("routers", "routers"),
        ("configsvrs", "config servers"),
    ):
        tests.add_argument(
            f"--{name}",
            type=int,
            default=1,
            metavar="N",
            help=f"number of {text} of the cluster (%(default)s)",
        )
    tests.add_argument(
        "--port",
        type=_port,
        default=0,
        metavar="PORT",
        help="port of the first server that clients use (any free one)",
    )
    tests.add_argument(
        "--durability",
        choices=("disk", "none"),
        default="disk",
        help="none: acknowledge writes before they are on the disk (%(default)s)",
    )
    tests.add_argument(
        "--setParameter",
        action=_SetParameter,
        dest="parameters",
        metavar="NAME=VALUE",
        help="set a server parameter",
    )
    tests.add_argument(
        "--print-uri",
        action="store_true",
        help="print nothing but the connection string, on a line of its own",
    )
    tests.add_argument(
        "program",
        nargs="*",
        metavar="COMMAND",
        help="run this with the connection string in MONGODB_URI, then end",
    )


def _add_views(commands: Any) -> None:
    """Add what looks at a running cluster: `psdb ping`, `status`, `shell` and `dashboard`."""
    ping = commands.add_parser("ping", allow_abbrev=False, help="ask a server whether it answers")
    _add_server(ping, "the server")
    ping.add_argument("--timeout", type=float, default=5.0, metavar="SECONDS")
    ping.add_argument("--ready", action="store_true", help="and whether a client can work there")
    status = commands.add_parser(
        "status", allow_abbrev=False, help="show members, roles, lag and chunks of a cluster"
    )
    _add_server(status, "a router, or a member of a replica set")
    status.add_argument("--json", action="store_true", help="as one line of JSON")
    status.add_argument(
        "--watch",
        type=float,
        nargs="?",
        const=2.0,
        metavar="SECONDS",
        help="again and again (every %(const)s s)",
    )
    shell = commands.add_parser(
        "shell", allow_abbrev=False, help="look at data and change it, in a few words"
    )
    _add_server(shell, "a server")
    dashboard = commands.add_parser(
        "dashboard", allow_abbrev=False, help="show a running cluster in the browser"
    )
    _add_server(dashboard, "a router, or a member of a replica set")
    dashboard.add_argument(
        "--port",
        type=_port,
        metavar="PORT",
        help="where browsers find it (8081, or the next free one)",
    )
    dashboard.add_argument(
        "--bind_ip",
        default="127.0.0.1",
        metavar="ADDRESS",
        help="address to listen on (%(default)s)",
    )
    dashboard.add_argument(
        "--allowHost",
        action="append",
        default=[],
        metavar="HOST[:PORT]",
        help="a further name by which browsers reach it; may be repeated",
    )
    dashboard.add_argument(
        "--allowWrites",
        action="store_true",
        help="let the page change things where nobody has to log in",
    )
    dashboard.add_argument("--supervised", action="store_true", help=argparse.SUPPRESS)


def _add_server(parser: argparse.ArgumentParser, what: str) -> None:
    parser.add_argument(
        "addresses",
        nargs="?",
        default="127.0.0.1:27017",
        type=_addresses,
        metavar="HOST:PORT[,…]|URI",
        help=f"{what} (%(default)s), of several the first to answer",
    )
    tls_options.add_tool_flags(parser)


def _addresses(text: str) -> list[str]:
    from psdb.tools.addresses import addresses_of

    try:
        return addresses_of(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse(argv: list[str]) -> argparse.Namespace:
    """Parse a command line; bad ones exit with code 2."""
    from psdb.cli.config_file import ConfigError, expanded

    parser = build_parser()
    try:
        argv = expanded(argv)
    except ConfigError as error:
        parser.error(str(error))
    options = parser.parse_args(argv)
    if options.command == "up":
        try:
            options.first_user = first_user.named(os.environ)
        except ValueError as error:
            parser.error(str(error))
        options.auth = options.auth or options.first_user is not None
    if options.command == "router" and options.sharedPort == 0:
        parser.error("--sharedPort 0 names no port that other routers could share")
    if options.command in DEFAULT_PORTS:
        _check_security(parser, options)
    if options.command == "up":
        try:
            shape_of(options).check()
        except ValueError as error:
            parser.error(str(error))
        if options.sharedPort is not None and (options.replset or shape_of(options).is_one_process):
            parser.error("--sharedPort needs routers that are processes of their own: --routers 2")
        if options.logpath and not shape_of(options).is_one_process:
            parser.error(
                "--logpath does not go with several processes: each has its log in the dbpath"
            )
    return options


def _check_security(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Read the flags of TLS into `options.tls`, and see that servers can know each other."""
    try:
        options.tls = tls_options.tls_options(options)
    except ValueError as error:
        parser.error(str(error))
    membership = "keyFile" if options.tls is None else options.tls.membership
    both = membership in ("sendKeyFile", "sendX509")
    if both and not options.keyFile and options.command != "up":  # which makes a key
        parser.error(f"--clusterAuthMode {membership} needs --keyFile")
    if options.transitionToAuth and (options.auth or not options.keyFile):
        parser.error("--transitionToAuth must be used with keyFile, and without --auth")
    needs_key = options.command == "router" or getattr(options, "replSet", "")
    if options.auth and needs_key and not options.keyFile and membership != "x509":
        parser.error(
            "--auth needs --keyFile where servers work together: by it they know each other"
        )


def shape_of(options: argparse.Namespace) -> Shape:
    """Return the shape of the cluster that `psdb up` is asked for."""
    from psdb.launch.layout import Shape

    return Shape(
        options.replset, options.replicas, options.shards, options.configsvrs, options.routers
    )


def as_document(options: argparse.Namespace, argv: list[str]) -> Document:
    """Return the options as `getCmdLineOpts` shows them, in MongoDB's configuration names."""
    addresses = "*" if options.bind_ip_all else options.bind_ip
    compressors = options.networkMessageCompressors
    document: Document = {
        "argv": ["psdb", *tls_options.without_passwords(argv)],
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
    elif options.command in ("shardsvr", "configsvr"):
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
    if options.auth or options.keyFile:  # who reads of a key alone takes it for "enabled"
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
