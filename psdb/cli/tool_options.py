"""The command line of the tools: backup and restore, export and import."""

from __future__ import annotations

import argparse
import codecs
from typing import Any, Final

from psdb.cli.tls_options import add_tool_flags

DEFAULT_URI: Final = "mongodb://127.0.0.1:27017/"


def add_tools(commands: Any) -> None:
    """Add the parsers of `psdb backup`, `restore`, `export` and `import`."""
    backup = commands.add_parser(
        "backup", allow_abbrev=False, help="copy a running or stopped server's data"
    )
    backup.add_argument("folder", metavar="DIR", help="where the backup goes; empty or not there")
    source = backup.add_mutually_exclusive_group()
    source.add_argument("--uri", default=DEFAULT_URI, help="a running server (%(default)s)")
    source.add_argument("--dbpath", metavar="DIR", help="the dbpath of a server that is stopped")
    add_tool_flags(backup)

    restore = commands.add_parser("restore", allow_abbrev=False, help="make a dbpath of a backup")
    restore.add_argument("folder", metavar="DIR", help="a backup")
    restore.add_argument(
        "--dbpath", metavar="DIR", required=True, help="where the data go; empty or not there"
    )
    _add_export(commands)
    _add_import(commands)
    _add_sync(commands)


def _encoding(name: str) -> str:
    try:
        return codecs.lookup(name).name
    except LookupError:
        raise argparse.ArgumentTypeError(f"unknown encoding '{name}'") from None


def _where(parser: argparse.ArgumentParser, *, must_name: bool) -> None:
    parser.add_argument("--uri", default=DEFAULT_URI, help="the server (%(default)s)")
    parser.add_argument("-d", "--db", metavar="NAME", help="the database; else the URI's")
    parser.add_argument(
        "-c",
        "--collection",
        metavar="NAME",
        required=must_name,
        help=None if must_name else "the collection; else the file's name",
    )
    parser.add_argument("-f", "--fields", metavar="NAMES", help="fields, by comma")
    parser.add_argument("--quiet", action="store_true", help="say nothing but errors")
    add_tool_flags(parser)


def _add_export(commands: Any) -> None:
    export = commands.add_parser(
        "export", allow_abbrev=False, help="write a collection as mongoexport's JSON or CSV"
    )
    _where(export, must_name=True)
    export.add_argument("-q", "--query", metavar="JSON", help="which documents")
    export.add_argument("--queryFile", metavar="FILE", help="the same, from a file")
    export.add_argument("--sort", metavar="JSON", help="in which order")
    export.add_argument("--skip", type=int, default=0, metavar="N")
    export.add_argument("--limit", type=int, default=0, metavar="N")
    export.add_argument("--type", choices=("csv", "json"), default="json")
    export.add_argument("--jsonFormat", choices=("canonical", "relaxed"), default="relaxed")
    export.add_argument("--jsonArray", action="store_true", help="one array, not a line each")
    export.add_argument("--pretty", action="store_true", help="indented, for people")
    export.add_argument("--noHeaderLine", action="store_true", help="CSV without names")
    export.add_argument("-o", "--out", metavar="FILE", help="a file; else stdout")


def _add_import(commands: Any) -> None:
    into = commands.add_parser(
        "import", allow_abbrev=False, help="read mongoexport's JSON, or CSV, into a collection"
    )
    _where(into, must_name=False)
    into.add_argument("file", nargs="?", metavar="FILE", help="what to read; else stdin")
    into.add_argument("--file", dest="file_option", metavar="FILE", help="the same")
    into.add_argument(
        "--type",
        choices=("csv", "json", "tsv"),
        help="else the file's name tells it; of what is neither, json",
    )
    into.add_argument("--jsonArray", action="store_true", help="the file is one array")
    into.add_argument(
        "--headerline",
        action="store_true",
        help="the first line names the fields, "
        "as it does in a file named .csv or .tsv without --type and --fields",
    )
    into.add_argument(
        "--columnsHaveTypes",
        action="store_true",
        help="columns are named as zip.string() or day.date(2006-01-02)",
    )
    into.add_argument(
        "--parseGrace",
        choices=("autoCast", "skipField", "skipRow", "stop"),
        default="stop",
        help="for a cell that is not of its type (%(default)s)",
    )
    into.add_argument("--ignoreBlanks", action="store_true", help="leave out empty values of CSV")
    into.add_argument(
        "--delimiter", metavar="CHARACTER", help="what parts the cells; else the file shows it"
    )
    into.add_argument(
        "--decimal",
        choices=(".", ","),
        help="how fractions are written; else as the file's separator suggests",
    )
    into.add_argument(
        "--encoding",
        metavar="NAME",
        type=_encoding,
        help="of a file that is neither UTF-8 nor UTF-16, for example cp1252",
    )
    into.add_argument("--drop", action="store_true", help="drop the collection first")
    into.add_argument("--mode", choices=("delete", "insert", "merge", "upsert"), default="insert")
    into.add_argument(
        "--upsertFields",
        metavar="NAMES",
        default="_id",
        help="by which documents are found again (%(default)s)",
    )
    into.add_argument("--stopOnError", action="store_true")
    into.add_argument(
        "--maintainInsertionOrder",
        action="store_true",
        help="in the order of the file, to the first error",
    )


def _add_sync(commands: Any) -> None:
    sync = commands.add_parser(
        "sync", allow_abbrev=False, help="copy a live deployment to another, and switch over"
    )
    sync.add_argument(
        "action",
        nargs="?",
        help="of a sync that was begun",
        choices=("commit", "pause", "resume", "reverse", "status", "verify"),
    )
    sync.add_argument("--from", dest="source", metavar="URI", help="begin a sync: what is copied")
    sync.add_argument("--to", dest="target", metavar="URI", help="where it goes")
    sync.add_argument(
        "--state",
        metavar="DIR",
        default="psdb-sync",
        help="where the progress is kept (%(default)s)",
    )
    for name, text in (
        ("include", "only these namespaces, such as 'shop.*'"),
        ("exclude", "all but these"),
        ("omit", "leave a field out: shop.customers:address.street"),
        ("mask", "hide a field's values, but keep their form"),
    ):
        sync.add_argument(f"--{name}", action="append", default=[], metavar="PATTERN", help=text)
    sync.add_argument(
        "--withoutRefused", action="store_true", help="leave out what the target cannot hold"
    )
    sync.add_argument(
        "--writesStopped",
        action="store_true",
        help="nobody writes to the source: copy it once, without its change stream",
    )
    sync.add_argument("--reverse", action="store_true", help="the same as the action reverse")
    sync.add_argument("--json", action="store_true", help="status as JSON")


def run(options: argparse.Namespace) -> int:
    """Run the tool that a command line asks for; return the exit code."""
    if options.command == "backup":
        from psdb.tools.backup import backup

        return backup(options.folder, options.uri, options.dbpath)
    if options.command == "restore":
        from psdb.tools.backup import restore

        return restore(options.folder, options.dbpath)
    if options.command == "export":
        from psdb.tools.exporting import export

        return export(options)
    from psdb.tools.importing import import_

    return import_(options)
