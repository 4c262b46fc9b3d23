"""`psdb import`, whose flags are a superset of the common ones of mongoimport."""

from __future__ import annotations

import argparse
import sys
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any, Final

from psdb.client import target_flags
from psdb.commands.common.transfers import (
    declare_shared,
    fields_of,
    open_collection,
    options_from,
    report,
    report_warnings,
)
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.progress import Progress
from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.extended_json.writer import to_json
from psdb.transfer.importing.loader import LoadResult, load
from psdb.transfer.importing.matching import check_keys
from psdb.transfer.importing.reader import CheckedInput, read_input
from psdb.transfer.options import ReadOptions, WriteOptions, split_names
from psdb.transfer.sources import collection_name

_PREVIEW_DOCUMENTS: Final = 5


def _worker_count(text: str) -> int:
    if types.count(text) == 0:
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


def declare(flags: Flags) -> None:
    text = "input file, possibly compressed, or a directory of Parquet files (default: stdin)"
    flags.add("file FILE", text, nargs="?")
    flags.add("second_file", nargs="?")  # `mongoimport URI FILE`
    text = "collection (default: the file's name, if it has no further dot)"
    flags.add("-c --collection NAME", text)
    declare_shared(flags)

    add = flags.section("input").add
    add("--file FILE", "same as FILE", dest="file_option")
    text = "check the input and print the first documents, without contacting a server"
    add("--dry-run --dryRun", text)
    text = "format of a text file (default: detected); psdb is a file of a data directory"
    add("--type", text, choices=("csv", "json", "psdb", "tsv"))
    text = "text encoding, such as cp1252 (default: detect UTF-8 or UTF-16)"
    add("--encoding NAME", text, type=types.encoding)
    add("--jsonArray", "require the input to be a JSON array")
    add("--legacy", "accept mongo shell notation, such as ISODate(…)")
    text = "infer no dates, nulls or decimals, and ignore the collection's types when inserting"
    add("--basicTypes", text)
    add("--omitColumn NAME", "do not import this column of a Parquet table", repeats=True)
    _declare_tables(flags.section("CSV, TSV and workbooks"))
    _declare_writing(flags.section("writing"))


def _declare_tables(flags: Flags) -> None:
    add = flags.add
    text = "take field names from the header line; implied unless --type or --fields is given"
    add("--headerline", text)
    text = "skip exactly N lines at the top (default: detect title rows)"
    add("--skipLines N", text, type=types.count)
    add("--sheet NAME", "worksheet (default: the only one that holds a table)")
    add("--delimiter CHARACTER", "delimiter (default: detected)", type=_delimiter)
    add("--decimal", "decimal separator (default: detected)", choices=(".", ","))
    text = "whether 1/2/2024 has the day or the month first (default: detected in each column)"
    add("--dateOrder", text, choices=("dmy", "mdy"))
    text = "action for a row such as Total that holds the sums of others (default: %(default)s)"
    add("--totals", text, choices=("keep", "skip", "stop"), default="stop")
    text = "type of one column, such as zip=string, day=date or _id=objectId; the name * stands "
    text += "for all other columns (default: the field's type in the collection, or else inferred "
    add("--columnType NAME=TYPE", f"{text}from the whole column)", type=_column_type, repeats=True)
    text = "field names include a type, such as zip.string() or day.date(2006-01-02)"
    add("--columnsHaveTypes", text)
    text = "action when a value does not match its declared or stored type, or a formula has no "
    text += "result (default: %(default)s)"
    add("--parseGrace", text, choices=("autoCast", "skipField", "skipRow", "stop"), default="stop")
    add("--ignoreBlanks", "omit fields with empty values")
    add("--useArrayIndexFields", "read columns a.0,a.1 as an array")
    text = "keep column names as written: a.b and a[0] are not nested, and spaces remain"
    add("--literalNames", text)
    text = "remove the apostrophes that psdb export --escapeFormulas has added (default: those of "
    add("--unescapeFormulas", f"{text}a plain export)", default=None)
    text = "keep all apostrophes"
    add("--noUnescapeFormulas", text, dest="unescapeFormulas", action="store_false", default=None)


def _declare_writing(flags: Flags) -> None:
    add = flags.add
    add("--drop", "drop the collection once the input has been checked")
    add("--allowEmpty", "with --drop, accept an input without documents")
    text = "how to write each document: insert it, replace its match (upsert), set its fields in "
    text += "its match (merge), or delete its match (default: upsert with --upsertFields, "
    add("--mode", f"{text}otherwise insert)", choices=("delete", "insert", "merge", "upsert"))
    text = "comma-separated fields used to match existing documents (default: _id)"
    add("--upsertFields NAMES", text)
    text = "merge every cell of an exported workbook, even if its field has changed since"
    add("--overwrite", text)
    add("--stopOnError", "stop at the first error")
    add("--maintainInsertionOrder", "write documents in input order and stop at the first error")
    text = "number of concurrent insert batches (default: %(default)s)"
    add("-j --numInsertionWorkers N", text, type=_worker_count, default=1)
    add("--writeConcern W|JSON", "write concern, such as majority or '{w: 2}'")
    add("--bypassDocumentValidation", "skip the collection's validator")


def run(flags: argparse.Namespace) -> int:
    address, path = _address_and_input(flags)
    # A dry run needs no password, and the input's first line would be taken for the missing one.
    logs_in = bool(flags.username or not flags.dry_run)
    target = target_flags.target_of(flags, address, is_strict=False, logs_in=logs_in)
    name = flags.collection or (collection_name(path.name) if path else "")
    if not name and not flags.dry_run:
        reason = f", because {path.name} has several dots" if path and name is None else ""
        raise UsageError(f"name the collection with -c or --collection{reason}")
    write_options = _write_options(flags)
    read_options = _read_options(flags, write_options)
    with ExitStack() as stack:
        connecting = nullcontext() if flags.dry_run else open_collection(flags, target, name or "")
        collection, source = stack.enter_context(connecting), path or sys.stdin.buffer
        with Progress("psdb import: checking", 0, quiet=flags.quiet) as progress:
            checked = stack.enter_context(
                read_input(source, read_options, collection=collection, on_progress=progress.update)
            )
        if not flags.quiet:
            report(flags, f"detected {checked.summary}")
            report_warnings(flags, checked.warnings)
        if collection is None:
            check_keys(checked, write_options)
            return _dry_run(flags, checked)
        if "password" in target.login and not checked.count:
            # If the password was forgotten, the input's only line has been taken for it.
            collection.database.command("ping")
        result = LoadResult()
        try:
            with Progress("psdb import", checked.count, "documents", quiet=flags.quiet) as progress:
                load(collection, checked, write_options, result, progress.reach)
        except BaseException:
            if result.written or result.failed:
                _report_result(flags, result, checked)
            raise
        _report_result(flags, result, checked)
    return EXIT_FAILED if result.failed or checked.damaged_lines else 0


def _address_and_input(flags: argparse.Namespace) -> tuple[str | None, Path | None]:
    """Return the positional connection string, and the input file or None for stdin."""
    names = [name for name in (flags.file, flags.second_file, flags.file_option) if name]
    has_address = names and names[0].startswith(("mongodb://", "mongodb+srv://"))
    address = names.pop(0) if has_address else None
    if len(names) > 1:
        raise UsageError("more than one input file is named; import one file at a time")
    return address, Path(names[0]) if names and names[0] != "-" else None


def _read_options(flags: argparse.Namespace, write_options: WriteOptions) -> ReadOptions:
    fields = fields_of(flags)
    if flags.type in ("csv", "tsv") and not (flags.headerline or fields):
        raise TransferError(
            "must specify --fields, --fieldFile or --headerline to import this file type"
        )
    return options_from(
        ReadOptions,
        flags,
        format=flags.type,
        fields=fields,
        column_types=dict(flags.columnType),
        omitted_columns=tuple(flags.omitColumn),
        array_index_fields=flags.useArrayIndexFields,
        keep_cells=write_options.mode != "insert" and not flags.dry_run,
    )


def _write_options(flags: argparse.Namespace) -> WriteOptions:
    keys = split_names(flags.upsertFields)
    if keys and flags.mode == "insert":
        raise UsageError("cannot use --upsertFields with --mode=insert; omit one of them")
    mode: Any = flags.mode or ("upsert" if keys else "insert")
    if flags.overwrite and mode not in ("merge", "upsert"):
        raise UsageError("--overwrite applies only to --mode merge or upsert; omit it")
    return WriteOptions(
        mode=mode,
        upsert_fields=keys or ("_id",),
        drop=flags.drop,
        allow_empty=flags.allowEmpty,
        overwrite=flags.overwrite,
        ordered=flags.stopOnError or flags.maintainInsertionOrder,
        bypass_validation=flags.bypassDocumentValidation,
        keeps_empty_timestamps=flags.type == "psdb",
        workers=flags.numInsertionWorkers,
    )


def _dry_run(flags: argparse.Namespace, checked: CheckedInput) -> int:
    for document in checked.preview(_PREVIEW_DOCUMENTS):
        sys.stdout.buffer.write(to_json(document).encode() + b"\n")
    sys.stdout.buffer.flush()
    for error in checked.errors:
        report(flags, error)
    if not flags.quiet:
        unseen = ", and the collection was not read, whose types would come first"
        report(flags, f"dry run: nothing was written{unseen if checked.column_types else ''}")
    return EXIT_FAILED if checked.errors else 0


def _report_result(flags: argparse.Namespace, result: LoadResult, checked: CheckedInput) -> None:
    for error in (*checked.damaged_lines, *result.errors):
        is_duplicate = error.message.startswith("E11000") and flags.mode in (None, "insert")
        remedy = "; to replace existing documents, add --mode upsert" if is_duplicate else ""
        report(flags, f"{error}{remedy}")
    if flags.quiet:
        return
    report_warnings(flags, result.warnings)
    verb, done = ("delete", "deleted") if flags.mode == "delete" else ("import", "imported")
    line = f"{result.written} document(s) {done} successfully. "
    line += f"{result.failed} document(s) failed to {verb}."
    if result.unchanged:
        line += f" {result.unchanged} document(s) were already up to date."
    if checked.damaged_lines:
        line += f" {len(checked.damaged_lines)} line(s) were damaged."
    remaining = checked.count - result.written - result.failed
    if remaining and flags.mode != "delete":
        line += f" The import stopped with {remaining} document(s) unconfirmed."
    sys.stderr.write(f"{line}\n")
