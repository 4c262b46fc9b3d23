"""Flags of the subcommands that are not servers: administration, data transfer and testing."""

from __future__ import annotations

import argparse
from typing import Any, Final

from psdb.cli import argument_types as types
from psdb.cli.server_options import add_set_parameter
from psdb.cli.tls_options import add_tool_flags

DEFAULT_URI: Final = "mongodb://127.0.0.1:27017/"


def add_tools(commands: Any) -> None:
    """Add the tool subcommands to the result of `add_subparsers`."""
    _add_initiate(commands)
    _add_test_server(commands)
    _add_ping(commands)
    _add_status(commands)
    _add_seeds(_add_tool(commands, "shell", "query and modify data interactively"), "the server")
    _add_dashboard(commands)
    _add_backup_and_restore(commands)
    _add_export(commands)
    _add_import(commands)
    _add_sync(commands)


def _add_tool(commands: Any, name: str, summary: str) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = commands.add_parser(
        name, allow_abbrev=False, help=summary, description=summary
    )
    return parser


def _add_seeds(parser: argparse.ArgumentParser, target: str) -> None:
    parser.add_argument(
        "addresses",
        nargs="?",
        default="127.0.0.1:27017",
        type=types.seed_list,
        metavar="HOST:PORT[,…]|URI",
        help=f"address of {target}; multiple addresses are tried in order (default: %(default)s)",
    )
    add_tool_flags(parser)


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
    add_tool_flags(parser)


def _add_test_server(commands: Any) -> None:
    parser = _add_tool(
        commands, "testserver", "start temporary servers for a test run in any language"
    )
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
    parser.add_argument("--print-uri", action="store_true", help="print only the connection string")
    parser.add_argument(
        "program",
        nargs="*",
        metavar="COMMAND",
        help="command to run with MONGODB_URI set; when it exits, the servers stop and their data "
        "is deleted",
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
        help="also require that a member is primary or secondary, or that a router has a shard",
    )


def _add_status(commands: Any) -> None:
    parser = _add_tool(
        commands, "status", "show a cluster's members, replication lag and chunk distribution"
    )
    _add_seeds(parser, "a router or replica set member")
    parser.add_argument("--json", action="store_true", help="print one line of JSON")
    parser.add_argument(
        "--watch",
        type=float,
        nargs="?",
        const=2.0,
        metavar="SECONDS",
        help="refresh at this interval until interrupted (default: %(const)g)",
    )


def _add_dashboard(commands: Any) -> None:
    parser = _add_tool(commands, "dashboard", "serve a web dashboard for a running cluster")
    _add_seeds(parser, "a router or replica set member")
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
        help="allow writes from the dashboard when authentication is disabled",
    )
    parser.add_argument("--supervised", action="store_true", help=argparse.SUPPRESS)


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
    source.add_argument("--dbpath", metavar="DIR", help="data directory of a stopped server")
    add_tool_flags(backup)

    restore = _add_tool(commands, "restore", "restore a backup into a new data directory")
    restore.add_argument("directory", metavar="DIR", help="directory written by psdb backup")
    restore.add_argument(
        "--dbpath",
        metavar="DIR",
        required=True,
        help="data directory to create; must be empty or not exist",
    )


def _add_collection(parser: argparse.ArgumentParser, *, required: bool) -> None:
    parser.add_argument(
        "--uri", default=DEFAULT_URI, help="connection string (default: %(default)s)"
    )
    parser.add_argument(
        "-d", "--db", metavar="NAME", help="database (default: the one in the connection string)"
    )
    parser.add_argument(
        "-c",
        "--collection",
        metavar="NAME",
        required=required,
        help="collection" if required else "collection (default: the file's base name)",
    )
    parser.add_argument("-f", "--fields", metavar="NAMES", help="comma-separated field names")
    parser.add_argument("--quiet", action="store_true", help="print only errors")
    add_tool_flags(parser)


def _add_export(commands: Any) -> None:
    parser = _add_tool(commands, "export", "export a collection as JSON or CSV (like mongoexport)")
    _add_collection(parser, required=True)
    parser.add_argument(
        "-q", "--query", metavar="JSON", help="export only documents that match this filter"
    )
    parser.add_argument("--queryFile", metavar="FILE", help="read the --query filter from FILE")
    parser.add_argument("--sort", metavar="JSON", help="sort order, such as '{\"age\": -1}'")
    parser.add_argument(
        "--skip", type=int, default=0, metavar="N", help="skip the first N documents"
    )
    parser.add_argument(
        "--limit", type=int, default=0, metavar="N", help="export at most N documents"
    )
    parser.add_argument(
        "--type",
        choices=("csv", "json"),
        default="json",
        help="output format (default: %(default)s)",
    )
    parser.add_argument(
        "--jsonFormat",
        choices=("canonical", "relaxed"),
        default="relaxed",
        help="Extended JSON mode (default: %(default)s)",
    )
    parser.add_argument(
        "--jsonArray",
        action="store_true",
        help="write one JSON array instead of one document per line",
    )
    parser.add_argument("--pretty", action="store_true", help="indent the JSON output")
    parser.add_argument("--noHeaderLine", action="store_true", help="omit the CSV header line")
    parser.add_argument("-o", "--out", metavar="FILE", help="output file (default: stdout)")


def _add_import(commands: Any) -> None:
    parser = _add_tool(
        commands, "import", "import JSON, CSV or TSV into a collection (like mongoimport)"
    )
    _add_collection(parser, required=False)
    parser.add_argument("file", nargs="?", metavar="FILE", help="input file (default: stdin)")
    parser.add_argument("--file", dest="file_option", metavar="FILE", help="same as FILE")
    parser.add_argument(
        "--type",
        choices=("csv", "json", "tsv"),
        help="input format (default: from the file extension, otherwise json)",
    )
    parser.add_argument("--jsonArray", action="store_true", help="the input is one JSON array")
    parser.add_argument(
        "--encoding",
        metavar="NAME",
        type=types.encoding,
        help="text encoding, such as cp1252 (default: detect UTF-8 or UTF-16)",
    )
    parser.add_argument("--drop", action="store_true", help="drop the collection before importing")
    parser.add_argument(
        "--mode",
        choices=("delete", "insert", "merge", "upsert"),
        default="insert",
        help="insert each document, or delete, merge into or replace the existing document that "
        "matches it (default: %(default)s)",
    )
    parser.add_argument(
        "--upsertFields",
        metavar="NAMES",
        default="_id",
        help="comma-separated fields used to match existing documents (default: %(default)s)",
    )
    parser.add_argument("--stopOnError", action="store_true", help="stop at the first error")
    parser.add_argument(
        "--maintainInsertionOrder",
        action="store_true",
        help="write documents in input order and stop at the first error",
    )
    _add_table_import(parser)


def _add_table_import(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("CSV and TSV")
    group.add_argument(
        "--headerline",
        action="store_true",
        help="take field names from the first line (the default for a .csv or .tsv file unless "
        "--type or --fields is given)",
    )
    group.add_argument(
        "--columnsHaveTypes",
        action="store_true",
        help="field names include a type, such as zip.string() or day.date(2006-01-02)",
    )
    group.add_argument(
        "--parseGrace",
        choices=("autoCast", "skipField", "skipRow", "stop"),
        default="stop",
        help="action when a value does not match its column's type (default: %(default)s)",
    )
    group.add_argument("--ignoreBlanks", action="store_true", help="omit fields with empty values")
    group.add_argument(
        "--delimiter", metavar="CHARACTER", help="column delimiter (default: detected)"
    )
    group.add_argument(
        "--decimal",
        choices=(".", ","),
        help="decimal separator (default: inferred from the column delimiter)",
    )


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
        "--withoutRefused",
        action="store_true",
        help="skip collections and indexes that the target does not support instead of failing",
    )
    parser.add_argument(
        "--writesStopped",
        action="store_true",
        help="copy once without following a change stream; the source must receive no writes",
    )
    parser.add_argument("--reverse", action="store_true", help="same as the reverse action")
    parser.add_argument("--json", action="store_true", help="print the status as JSON")
