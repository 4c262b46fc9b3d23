"""Flags of `psdb import` and `psdb export`, a superset of the common ones of MongoDB's tools."""

from __future__ import annotations

import argparse
from typing import Any

from psdb.launch.options.tls_options import add_tool_flags
from psdb.terminal import argument_types as types


def _count(text: str) -> int:
    if not text.isdecimal() or len(text) > 18:
        raise argparse.ArgumentTypeError(f"expected a whole number, not '{text}'")
    return int(text)


def _worker_count(text: str) -> int:
    if _count(text) == 0:
        raise argparse.ArgumentTypeError("expected at least 1")
    return int(text)


def _delimiter(text: str) -> str:
    character = "\t" if text in ("tab", "\\t") else text
    if len(character) != 1 or character in '"\r\n':
        raise argparse.ArgumentTypeError(f"expected one character or 'tab', not {text!r}")
    return character


def _column_type(text: str) -> tuple[str, str]:
    name, _, type_name = text.rpartition("=")
    if not name:
        raise argparse.ArgumentTypeError(f"expected NAME=TYPE, such as zip=string, not '{text}'")
    return name, type_name


def _directory(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("the path is empty")
    return text


def add_dbpath(parser: Any) -> None:
    """Add the flag with which a tool serves a directory itself, to a parser or to a group."""
    parser.add_argument(
        "--dbpath",
        dest="served_directory",
        type=_directory,
        metavar="DIR",
        help="open this data directory or backup, instead of connecting to a server",
    )


def _add_common(parser: argparse.ArgumentParser, *, collection_required: bool) -> None:
    parser.add_argument("--uri", help="connection string (default: mongodb://127.0.0.1:27017/)")
    parser.add_argument(
        "--host", metavar="[SET/]HOST[:PORT],…", help="server to connect to, instead of --uri"
    )
    parser.add_argument("--port", type=types.port, help="port of --host (default: 27017)")
    add_dbpath(parser)
    parser.add_argument(
        "-d", "--db", metavar="NAME", help="database (default: the connection string's, or test)"
    )
    parser.add_argument(
        "-c",
        "--collection",
        metavar="NAME",
        required=collection_required,
        help="collection"
        + ("" if collection_required else " (default: the file's name, if it has no further dot)"),
    )
    parser.add_argument("-f", "--fields", metavar="NAMES", help="comma-separated field names")
    parser.add_argument("--fieldFile", metavar="FILE", help="read --fields from FILE, one per line")
    parser.add_argument("--quiet", action="store_true", help="print only errors")
    add_tool_flags(parser)


def add_export_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("positional_uri", nargs="?", metavar="URI", help="same as --uri")
    _add_common(parser, collection_required=True)

    selection = parser.add_argument_group("selection")
    add = selection.add_argument
    add("-q", "--query", metavar="JSON", help="export only documents that match this filter")
    add("--queryFile", metavar="FILE", help="read the --query filter from FILE")
    add(
        "--pipeline",
        metavar="JSON",
        help="export the results of this aggregation pipeline, which cannot have $out or $merge",
    )
    add("--sort", metavar="JSON", help="sort order, such as '{\"age\": -1}'")
    add("--skip", type=_count, default=0, metavar="N", help="skip the first N documents")
    add("--limit", type=int, default=0, metavar="N", help="export at most N documents")
    add("--readPreference", metavar="MODE|JSON", help="replica set members to read from")
    add("--forceTableScan", action="store_true", help="do not use an index")
    add = selection.add_mutually_exclusive_group().add_argument
    add("--assertExists", action="store_true", help="fail if the collection is missing (default)")
    add("--allowEmpty", action="store_true", help="export a missing collection as an empty one")

    add = parser.add_argument_group("output").add_argument
    add(
        "-o",
        "--out",
        metavar="FILE",
        help="output file; .bz2, .gz, .xz, .zip or .zst compresses it (default: stdout)",
    )
    add(
        "--type",
        choices=("csv", "json", "parquet", "tsv", "xlsx"),
        help="output format (default: from the extension of --out, otherwise json)",
    )
    add(
        "--jsonFormat",
        choices=("canonical", "relaxed"),
        default="relaxed",
        help="Extended JSON mode; canonical preserves every type (default: %(default)s)",
    )
    add("--jsonArray", action="store_true", help="write one array, not one document per line")
    add("--pretty", action="store_true", help="indent the JSON output")
    add("--noHeaderLine", action="store_true", help="omit a table's header line")
    add(
        "--escapeFormulas",
        action="store_true",
        default=None,
        help="in CSV and TSV, prefix an apostrophe to all text that a spreadsheet would evaluate "
        "(default: only to text that can call a function or a program)",
    )
    add(
        "--noEscapeFormulas",
        dest="escapeFormulas",
        action="store_false",
        default=None,
        help="in CSV and TSV, write all text as it is",
    )


def add_import_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "file",
        nargs="?",
        metavar="FILE",
        help="input file, possibly compressed, or a directory of Parquet files (default: stdin)",
    )
    # `mongoimport URI FILE`
    parser.add_argument("second_file", nargs="?", help=argparse.SUPPRESS)
    parser.set_defaults(positional_uri=None)
    _add_common(parser, collection_required=False)

    add = parser.add_argument_group("input").add_argument
    add("--file", dest="file_option", metavar="FILE", help="same as FILE")
    add(
        "--dry-run",
        "--dryRun",
        action="store_true",
        help="check the input and print the first documents, without contacting a server",
    )
    add(
        "--type",
        choices=("csv", "json", "psdb", "tsv"),
        help="format of a text file (default: detected); psdb is a file of a data directory",
    )
    add(
        "--encoding",
        metavar="NAME",
        type=types.encoding,
        help="text encoding, such as cp1252 (default: detect UTF-8 or UTF-16)",
    )
    add("--jsonArray", action="store_true", help="require the input to be a JSON array")
    add("--legacy", action="store_true", help="accept mongo shell notation, such as ISODate(…)")
    add(
        "--basicTypes",
        action="store_true",
        help="infer no dates, nulls or decimals, and ignore the collection's types when inserting",
    )
    add(
        "--omitColumn",
        action="append",
        default=[],
        metavar="NAME",
        help="do not import this column of a Parquet table; may be repeated",
    )
    _add_table_flags(parser)
    _add_write_flags(parser)


def _add_table_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("CSV, TSV and workbooks").add_argument
    add(
        "--headerline",
        action="store_true",
        help="take field names from the header line; implied unless --type or --fields is given",
    )
    add(
        "--skipLines",
        type=_count,
        metavar="N",
        help="skip exactly N lines at the top (default: detect title rows)",
    )
    add("--sheet", metavar="NAME", help="worksheet (default: the only one that holds a table)")
    add("--delimiter", type=_delimiter, metavar="CHARACTER", help="delimiter (default: detected)")
    add("--decimal", choices=(".", ","), help="decimal separator (default: detected)")
    add(
        "--dateOrder",
        choices=("dmy", "mdy"),
        help="whether 1/2/2024 has the day or the month first (default: detected in each column)",
    )
    add(
        "--totals",
        choices=("keep", "skip", "stop"),
        default="stop",
        help="action for a row such as Total that holds the sums of others (default: %(default)s)",
    )
    add(
        "--columnType",
        type=_column_type,
        action="append",
        default=[],
        metavar="NAME=TYPE",
        help="type of one column, such as zip=string, day=date or _id=objectId; the name * "
        "stands for all other columns; may be repeated (default: the field's type in the "
        "collection, or else inferred from the whole column)",
    )
    add(
        "--columnsHaveTypes",
        action="store_true",
        help="field names include a type, such as zip.string() or day.date(2006-01-02)",
    )
    add(
        "--parseGrace",
        choices=("autoCast", "skipField", "skipRow", "stop"),
        default="stop",
        help="action when a value does not match its declared or stored type, or a formula has "
        "no result (default: %(default)s)",
    )
    add("--ignoreBlanks", action="store_true", help="omit fields with empty values")
    add("--useArrayIndexFields", action="store_true", help="read columns a.0,a.1 as an array")
    add(
        "--literalNames",
        action="store_true",
        help="keep column names as written: a.b and a[0] are not nested, and spaces remain",
    )
    add(
        "--unescapeFormulas",
        action="store_true",
        default=None,
        help="remove the apostrophes that psdb export --escapeFormulas has added (default: those "
        "of a plain export)",
    )
    add(
        "--noUnescapeFormulas",
        dest="unescapeFormulas",
        action="store_false",
        default=None,
        help="keep all apostrophes",
    )


def _add_write_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("writing").add_argument
    add("--drop", action="store_true", help="drop the collection once the input has been checked")
    add("--allowEmpty", action="store_true", help="with --drop, accept an input without documents")
    add(
        "--mode",
        choices=("delete", "insert", "merge", "upsert"),
        help="how to write each document: insert it, replace its match (upsert), set its fields "
        "in its match (merge), or delete its match (default: upsert with "
        "--upsertFields, otherwise insert)",
    )
    add(
        "--upsertFields",
        metavar="NAMES",
        help="comma-separated fields used to match existing documents (default: _id)",
    )
    add(
        "--overwrite",
        action="store_true",
        help="merge every cell of an exported workbook, even if its field has changed since",
    )
    add("--stopOnError", action="store_true", help="stop at the first error")
    add(
        "--maintainInsertionOrder",
        action="store_true",
        help="write documents in input order and stop at the first error",
    )
    add(
        "-j",
        "--numInsertionWorkers",
        type=_worker_count,
        default=1,
        metavar="N",
        help="number of concurrent insert batches (default: %(default)s)",
    )
    add("--writeConcern", metavar="W|JSON", help="write concern, such as majority or '{w: 2}'")
    add("--bypassDocumentValidation", action="store_true", help="skip the collection's validator")
