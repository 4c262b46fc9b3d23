"""Flags of the subcommands that are not servers: administration, data transfer and testing."""

from __future__ import annotations

import argparse
import re
from typing import Any, Final

from psdb.cli.shell_options import add_shell_flags
from psdb.cli.transfer_options import add_dbpath, add_export_flags, add_import_flags
from psdb.client.addresses import addresses_of
from psdb.launch.options.server_options import add_set_parameter
from psdb.launch.options.tls_options import add_tool_flags
from psdb.recovery.times import parse_limit
from psdb.terminal import argument_types as types
from psdb_base.mongodb_versions import CHOICES, FLAG, LATEST

DEFAULT_URI: Final = "mongodb://127.0.0.1:27017/"
_DEFAULT_ADDRESS: Final = "127.0.0.1:27017"
_WATCH_SECONDS: Final = 2.0
_DURATION: Final = re.compile(r"[\d.,]+(?:ms|s|m|h)|\d+,\d+|")


class _DefaultSeeds(tuple[str, ...]):
    """argparse would convert a default string, and then take the result for a given address."""

    __slots__ = ()

    def __str__(self) -> str:
        return ",".join(self)


def add_tools(commands: Any) -> None:
    """Add the tool subcommands to the result of `add_subparsers`."""
    _add_initiate(commands)
    _add_scale(commands)
    _add_test_server(commands)
    link = _add_tool(commands, "link", "write mongod and mongos launchers that start PSDB")
    link.add_argument("directory", metavar="DIR", help="where to write them; created if necessary")
    _add_ping(commands)
    _add_status(commands)
    add_shell_flags(_add_tool(commands, "shell", "run queries and mongosh scripts"))
    _add_dashboard(commands)
    _add_undo(commands)
    _add_backup_and_restore(commands)
    _add_repair_and_journal(commands)
    verbose = "print all warnings, and a traceback for an error"
    add_export_flags(
        _add_tool(commands, "export", "export a collection as JSON, CSV, TSV or Excel", verbose)
    )
    add_import_flags(
        _add_tool(commands, "import", "import a JSON, CSV, TSV, Excel or ODS file", verbose)
    )
    _add_sync(commands)
    _add_compat(commands)


def _add_tool(
    commands: Any, name: str, summary: str, verbose: str = "print a traceback for an error"
) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = commands.add_parser(
        name, allow_abbrev=False, help=summary, description=summary
    )
    parser.add_argument("-v", "--verbose", action="count", help=verbose)
    return parser


def _add_seeds(
    parser: argparse.ArgumentParser,
    target: str,
    *,
    or_dbpath: bool = False,
    use: str = "tried in order",
) -> None:
    source = parser.add_mutually_exclusive_group() if or_dbpath else parser
    if or_dbpath:
        add_dbpath(source)
    source.add_argument(
        "addresses",
        nargs="?",
        default=_DefaultSeeds([_DEFAULT_ADDRESS]),
        type=types.seed_list,
        metavar="HOST:PORT[,…]|URI",
        help=f"address of {target}; multiple addresses are {use} (default: %(default)s)",
    )
    add_tool_flags(parser)


def _add_scale(commands: Any) -> None:
    parser = _add_tool(commands, "scale", "add shards to a cluster that psdb up is running")
    parser.add_argument(
        "--shards", type=int, required=True, metavar="N", help="new total number of shards"
    )
    parser.add_argument(
        "--dbpath",
        default="psdb-data",
        metavar="DIR",
        help="the cluster's data directory (default: %(default)s)",
    )


def _add_initiate(commands: Any) -> None:
    parser = _add_tool(
        commands, "initiate", "initiate replica sets on running servers and add them as shards"
    )
    parser.add_argument(
        "--configdb",
        type=types.set_address,
        metavar="SET/HOST:PORT,…",
        help="name and members of the config server replica set",
    )
    parser.add_argument(
        "--shard",
        type=types.set_address,
        action="append",
        default=[],
        dest="shards",
        metavar="SET/HOST:PORT,…",
        help="name and members of a shard's replica set; may be repeated",
    )
    parser.add_argument(
        "--router",
        type=types.address,
        metavar="HOST:PORT",
        help="router on which to run addShard; without it, the sets are only initiated",
    )
    parser.add_argument(
        "--timeout",
        type=float,
        default=120.0,
        metavar="SECONDS",
        help="time limit for the whole setup (default: %(default)g)",
    )
    parser.add_argument(
        "--keyFile",
        metavar="FILE",
        help="log in with the servers' key, and create the administrator that "
        "MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD name",
    )
    add_tool_flags(parser)


def _add_test_server(commands: Any) -> None:
    parser = _add_tool(commands, "testserver", "start temporary servers for a test suite")
    parser.usage = "psdb testserver [OPTIONS] [-- COMMAND …]"
    topology = parser.add_mutually_exclusive_group()
    topology.add_argument(
        "--members",
        type=int,
        default=1,
        metavar="N",
        help="start a replica set with N members (default: %(default)s)",
    )
    topology.add_argument("--standalone", action="store_true", help="start a standalone server")
    topology.add_argument(
        "--shards", type=int, default=0, metavar="N", help="start a sharded cluster with N shards"
    )
    for name, text in (
        ("replicas", "members in each shard"),
        ("routers", "routers"),
        ("configsvrs", "config servers"),
    ):
        parser.add_argument(
            f"--{name}",
            type=int,
            default=1,
            metavar="N",
            help=f"with --shards, the number of {text} (default: %(default)s)",
        )
    parser.add_argument(
        "--port",
        type=types.port,
        default=0,
        metavar="PORT",
        help="port of the first server in the connection string (default: a free port)",
    )
    parser.add_argument(
        "--durability",
        choices=("disk", "none"),
        default="disk",
        help="'none' skips fsync, which speeds up writes (default: %(default)s)",
    )
    add_set_parameter(parser)
    parser.add_argument(
        "--user",
        type=types.test_user,
        action="append",
        default=[],
        dest="users",
        metavar="NAME:PASSWORD:ROLES",
        help="create a user, such as app:secret:readWrite@shop, and enforce authorization; may be "
        "repeated; the connection string has the first user",
    )
    parser.add_argument("--print-uri", action="store_true", help="print only the connection string")
    parser.add_argument(
        "program",
        nargs="*",
        metavar="COMMAND",
        help="command to run with MONGODB_URI and MONGOMS_SYSTEM_BINARY set; when it exits, the "
        "servers stop and their data is deleted",
    )


def _add_ping(commands: Any) -> None:
    parser = _add_tool(commands, "ping", "check that a server responds (exit code 0 or 1)")
    _add_seeds(parser, "the server")
    parser.add_argument(
        "--timeout",
        type=float,
        default=5.0,
        metavar="SECONDS",
        help="time to wait for a response (default: %(default)g)",
    )
    parser.add_argument(
        "--ready",
        action="store_true",
        help="fail unless the server can serve clients: a member must be primary or secondary, "
        "and a router must have a shard",
    )


def _add_status(commands: Any) -> None:
    parser = _add_tool(
        commands, "status", "show a cluster's problems, members, replication lag and chunks"
    )
    _add_seeds(parser, "a router or replica set member", use="all asked at once")
    parser.add_argument("--json", action="store_true", help="print one line of JSON")
    parser.add_argument(
        "--check", action="store_true", help="exit with 0 only if every set can commit a write"
    )
    parser.add_argument(
        "--watch",
        nargs="?",
        const=_WATCH_SECONDS,
        metavar="SECONDS",
        help="refresh at this interval until interrupted (default: %(const)g)",
    )


def resolve_watch(options: argparse.Namespace) -> None:
    """Convert the value of `--watch`. argparse also gives it an address that follows the flag."""
    try:
        options.watch = None if options.watch is None else float(options.watch)
    except ValueError:
        if not isinstance(options.addresses, _DefaultSeeds) or _DURATION.fullmatch(options.watch):
            raise ValueError(f"argument --watch: expected seconds, not '{options.watch}'") from None
        options.addresses, options.watch = addresses_of(options.watch), _WATCH_SECONDS


def _add_dashboard(commands: Any) -> None:
    parser = _add_tool(commands, "dashboard", "serve a web dashboard for a running cluster")
    _add_seeds(parser, "a router or replica set member", or_dbpath=True)
    parser.add_argument(
        "--port",
        type=types.port,
        metavar="PORT",
        help="HTTP port (default: 8081, or the next free port)",
    )
    parser.add_argument(
        "--bind_ip",
        default="127.0.0.1",
        metavar="ADDRESS",
        help="address to listen on (default: %(default)s)",
    )
    parser.add_argument(
        "--allowHost",
        action="append",
        default=[],
        metavar="[https://]HOST[:PORT]",
        help="additional host name under which browsers may open the dashboard; behind a TLS "
        "proxy, give the proxy's https:// URL; may be repeated",
    )
    parser.add_argument(
        "--allowWrites",
        action="store_true",
        help="allow killOp, $out and $merge in the dashboard when authentication is disabled",
    )
    parser.add_argument("--supervised", action="store_true", help=argparse.SUPPRESS)


def _add_undo(commands: Any) -> None:
    parser = _add_tool(commands, "undo", "reverse a command or a script, and keep later writes")
    parser.add_argument(
        "name",
        nargs="?",
        metavar="NAME",
        help="the operation to reverse: its name in the list, or its time in psdb journal "
        "(default: list the recent operations)",
    )
    parser.add_argument(
        "--dbpath",
        action="append",
        metavar="DIR",
        help="data directory, whose server may be running; repeat it for the servers of a cluster "
        "(default: psdb-data)",
    )
    listing = parser.add_argument_group("without NAME")
    _add_journal_filters(listing, "single updates, and transactions", ("insert", "ttl"))
    listing.add_argument(
        "--last",
        type=int,
        metavar="N",
        help="list this many operations, or with 0 all (default: 20)",
    )
    ranging = parser.add_argument_group("instead of NAME")
    ranging.add_argument(
        "--since",
        type=parse_limit,
        metavar="TIME",
        help="reverse all writes to each --namespace from this time on, or those of each "
        "--operation; a cluster time from the list, or an ISO 8601 time (UTC by default)",
    )
    ranging.add_argument(
        "--until",
        type=parse_limit,
        metavar="TIME",
        help="the first time that --since does not include (default: now)",
    )
    undoing = parser.add_argument_group("with NAME or --since")
    undoing.add_argument(
        "--ignoreField",
        action="append",
        default=[],
        metavar="PATH",
        help="leave this field as it is, so that later writes to it are no conflict; may be "
        "repeated",
    )
    undoing.add_argument(
        "-y", "--yes", action="store_true", default=None, help="do not ask for confirmation"
    )
    undoing.add_argument(
        "--backup",
        metavar="DIR",
        help="a backup from before the operation, for documents that are older than the journal",
    )
    undoing.add_argument(
        "--out",
        metavar="DIR",
        help="directory for the earlier versions of the documents that cannot return (default: "
        "the current directory)",
    )
    undoing.add_argument(
        "--uri", help="connection string of the directory's server (default: found automatically)"
    )
    add_tool_flags(parser)


def _add_backup_and_restore(commands: Any) -> None:
    backup = _add_tool(commands, "backup", "back up a running server or a stopped server's files")
    backup.add_argument(
        "directory", metavar="DIR", help="directory for the backup; must be empty or not exist"
    )
    source = backup.add_mutually_exclusive_group()
    source.add_argument(
        "--uri",
        default=DEFAULT_URI,
        help="connection string of a running server (default: %(default)s)",
    )
    source.add_argument(
        "--dbpath", metavar="DIR", help="data directory of a stopped server, or of psdb.open"
    )
    backup.add_argument(
        "--skipExternalShards",
        action="store_true",
        help="exit with 0 although the backup lacks the databases of external shards",
    )
    add_tool_flags(backup)

    restore = _add_tool(commands, "restore", "restore a backup into a new data directory")
    restore.add_argument(
        "directory",
        nargs="?",
        metavar="BACKUP",
        help="directory written by psdb backup; not needed if the journal of --replayFrom reaches "
        "back to the beginning",
    )
    restore.add_argument(
        "--dbpath",
        metavar="DIR",
        required=True,
        help="data directory to create; must be empty or not exist",
    )
    restore.add_argument(
        "--replayFrom",
        metavar="DIR",
        action="append",
        default=[],
        help="roll the backup forward with the journal of this data directory, which is only read; "
        "repeat it for the servers of a cluster",
    )
    restore.add_argument(
        "--until",
        metavar="TIME",
        type=parse_limit,
        help="stop just before this time: a cluster time from psdb journal, or an ISO 8601 date "
        "and time, in UTC unless it has an offset (default: the end of the journal)",
    )
    _add_placement(restore)


def _add_placement(restore: argparse.ArgumentParser) -> None:
    restore.add_argument(
        "--address",
        metavar="NAME/HOST:PORT,…",
        type=types.set_address,
        action="append",
        default=[],
        help="new addresses of the members of a shard or replica set, or with the name config of "
        "the config servers; repeat it for each (default: the original addresses)",
    )
    restore.add_argument(
        "--port",
        type=types.port,
        help="give the servers without an --address consecutive ports on 127.0.0.1, from this one",
    )
    restore.add_argument(
        "--externalShard",
        metavar="NAME",
        action="append",
        default=[],
        help="let the restored cluster use this external shard, which the original must no longer "
        "use; may be repeated",
    )


def _add_repair_and_journal(commands: Any) -> None:
    repair = _add_tool(commands, "repair", "keep what is intact in a damaged data directory")
    _add_directory(repair, "data directory of a stopped server, or with --dry-run a backup")
    repair.add_argument(
        "--dry-run",
        action="store_true",
        help="report the damage and what a repair would lose, and change nothing",
    )
    summary = "list the journal's drops, renames, deletes and bulk updates with their times"
    text = "data directory, which is only read; repeat it for the servers of a cluster"
    journal = _add_tool(commands, "journal", summary)
    _add_directory(journal, text, "append")
    _add_journal_filters(journal, "only transactions")


def _add_journal_filters(parser: Any, omitted: str, more_kinds: tuple[str, ...] = ()) -> None:
    kinds = ("delete", "drop", "dropDatabase", "dropIndexes", "renameCollection", "update")
    parser.add_argument(
        "--operation",
        action="append",
        default=[],
        choices=sorted((*kinds, *more_kinds)),
        help="list only this kind of operation; may be repeated",
    )
    parser.add_argument(
        "--namespace",
        action="append",
        default=[],
        metavar="DB[.COLLECTION]",
        help="list only the operations on this database or collection; may be repeated",
    )
    parser.add_argument(
        "--minDocuments",
        type=int,
        metavar="N",
        help=f"omit updates and deletes of fewer documents (default: omit {omitted} that "
        "do nothing but update fewer than 10)",
    )


def _add_directory(parser: argparse.ArgumentParser, text: str, action: str = "store") -> None:
    group = parser.add_mutually_exclusive_group(required=True)
    group.add_argument("directory", nargs="?", metavar="DIR", help="the same as --dbpath DIR")
    group.add_argument("--dbpath", metavar="DIR", action=action, help=text)


def _add_sync(commands: Any) -> None:
    parser = _add_tool(
        commands, "sync", "migrate a live deployment to another one (like mongosync)"
    )
    parser.add_argument(
        "action",
        nargs="?",
        choices=("commit", "pause", "resume", "reverse", "status", "verify"),
        help="action on an existing sync: commit (finish the cutover), pause, resume, reverse "
        "(sync from the target back to the source), status, or verify (compare both sides)",
    )
    parser.add_argument(
        "--from",
        dest="source",
        metavar="URI",
        help="connection string of the source; starts a new sync",
    )
    parser.add_argument(
        "--to", dest="target", metavar="URI", help="connection string of the target"
    )
    parser.add_argument(
        "--state",
        metavar="DIR",
        default="psdb-sync",
        help="directory that stores the sync's progress (default: %(default)s)",
    )
    for name, text in (
        ("include", "copy only matching namespaces, such as 'shop.*'"),
        ("exclude", "skip matching namespaces"),
        ("omit", "do not copy a field, such as shop.customers:address.street"),
        (
            "mask",
            "replace a field's values with pseudonyms of the same format; same syntax as --omit",
        ),
    ):
        parser.add_argument(
            f"--{name}",
            action="append",
            default=[],
            metavar="PATTERN",
            help=f"{text}; may be repeated",
        )
    parser.add_argument(
        "--users",
        action="store_true",
        help="also copy users and roles with their credentials, except those that the target has",
    )
    parser.add_argument(
        "--withoutRefused",
        action="store_true",
        help="skip collections and indexes that the target does not support instead of failing",
    )
    parser.add_argument(
        "--writesStopped",
        action="store_true",
        help="state that the source receives no writes: a new sync copies once, without a change "
        "stream, and commit does not block the source",
    )
    for name, text in (
        ("allowUnmatched", "start although a pattern or a field matches nothing yet"),
        ("allowRenames", "copy the values that a reported rename has exposed"),
        ("allowLateWrites", "commit or reverse although users such as root bypass the write block"),
        ("blockSource", "commit a copy with --mask or --omit, and block the source's writes"),
        ("keepSourceOpen", "commit while the source continues to receive writes"),
    ):
        parser.add_argument(f"--{name}", action="store_true", help=text)
    parser.add_argument("--reverse", action="store_true", help="same as the reverse action")
    parser.add_argument("--json", action="store_true", help="print the status as JSON")


def _add_compat(commands: Any) -> None:
    parser = _add_tool(commands, "compat", "score a server against MongoDB's recorded answers")
    parser.add_argument(
        "uri",
        nargs="?",
        default=DEFAULT_URI,
        metavar="URI",
        help="connection string of any MongoDB-compatible server; the suite creates and drops "
        "the database psdb_compat (default: %(default)s)",
    )
    parser.add_argument(
        FLAG,
        choices=list(CHOICES),
        default=str(LATEST),
        help="expect the answers of this version of MongoDB (default: %(default)s)",
    )
    parser.add_argument(
        "--area",
        action="append",
        default=[],
        dest="areas",
        metavar="NAME",
        help="run only this area, such as queries or transactions; may be repeated",
    )
    parser.add_argument(
        "--show",
        type=int,
        default=0,
        metavar="N",
        help="print the first N differences of each area",
    )
    parser.add_argument("--json", action="store_true", help="print one line of JSON")
    add_tool_flags(parser)
