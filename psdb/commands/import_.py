"""`psdb import` and `psdb export`: translate flags to options, run the engine and report."""

from __future__ import annotations

import argparse
import dataclasses
import sys
from collections.abc import Sequence
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any, Final

from pymongo.collection import Collection

from psdb.commands.common.transfers import open_collection
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_FAILED
from psdb.terminal.messages import print_error
from psdb.terminal.progress import Progress
from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.exporting.exporter import export_documents, find_documents, with_origin
from psdb.transfer.exporting.output_file import open_output, output_format
from psdb.transfer.extended_json.writer import to_json
from psdb.transfer.importing.loader import LoadResult, load
from psdb.transfer.importing.matching import check_keys
from psdb.transfer.importing.reader import CheckedInput, read_input
from psdb.transfer.options import ExportOptions, ReadOptions, WriteOptions, split_names
from psdb.transfer.sources import collection_name
from psdb_base.text_files import TextError, read_text_file

_PREVIEW_DOCUMENTS: Final = 5
_WARNINGS_MAX: Final = 20


def run(flags: argparse.Namespace) -> int:
    """Run `psdb import` or `psdb export` and return the exit code. `run_tool` reports failures."""
    try:
        return _import(flags) if flags.command == "import" else _export(flags)
    except UsageError as error:
        _report(flags, error)
        return EXIT_BAD_OPTIONS


def _report(flags: argparse.Namespace, message: object) -> None:
    print_error(" ".join(str(message).splitlines()), f"psdb {flags.command}")


def _read_file(name: str) -> str:
    try:
        return read_text_file(name)
    except TextError as error:
        raise TransferError(f"{name}: {error}") from None


def _options[T: (ExportOptions, ReadOptions, WriteOptions)](
    kind: type[T], flags: argparse.Namespace, **others: Any
) -> T:
    """Return options with the values of the flags of the same names, unless `others` has one."""
    given = {name.lower(): value for name, value in vars(flags).items()}
    names = {option.name: option.name.replace("_", "") for option in dataclasses.fields(kind)}
    return kind(**{name: given[flag] for name, flag in names.items() if flag in given} | others)


def _fields(flags: argparse.Namespace) -> tuple[str, ...]:
    if flags.fieldFile is None:
        return split_names(flags.fields)
    if flags.fields:
        raise UsageError("incompatible options: --fields and --fieldFile; give only one")
    return tuple(filter(None, map(str.strip, _read_file(flags.fieldFile).splitlines())))


# Import


def _import(flags: argparse.Namespace) -> int:
    path = _input_path(flags)
    name = flags.collection or (collection_name(path.name) if path else "")
    if not name and not flags.dry_run:
        reason = f", because {path.name} has several dots" if path and name is None else ""
        raise UsageError(f"name the collection with -c or --collection{reason}")
    write_options = _write_options(flags)
    read_options = _read_options(flags, write_options)
    with ExitStack() as stack:
        connecting = nullcontext() if flags.dry_run else open_collection(flags, name or "")
        collection, source = stack.enter_context(connecting), path or sys.stdin.buffer
        with Progress("psdb import: checking", 0, quiet=flags.quiet) as progress:
            checked = stack.enter_context(
                read_input(source, read_options, collection=collection, on_progress=progress.update)
            )
        if not flags.quiet:
            _report(flags, f"detected {checked.summary}")
            _report_warnings(flags, checked.warnings)
        if collection is None:
            check_keys(checked, write_options)
            return _dry_run(flags, checked)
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


def _input_path(flags: argparse.Namespace) -> Path | None:
    """Return the input file, or None for stdin. A positional connection string becomes --uri."""
    names = [name for name in (flags.file, flags.second_file, flags.file_option) if name]
    if names and names[0].startswith(("mongodb://", "mongodb+srv://")):
        flags.positional_uri = names.pop(0)
    if len(names) > 1:
        raise UsageError("more than one input file is named; import one file at a time")
    return Path(names[0]) if names and names[0] != "-" else None


def _read_options(flags: argparse.Namespace, write_options: WriteOptions) -> ReadOptions:
    fields = _fields(flags)
    if flags.type in ("csv", "tsv") and not (flags.headerline or fields):
        raise TransferError(
            "must specify --fields, --fieldFile or --headerline to import this file type"
        )
    return _options(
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


def _report_warnings(flags: argparse.Namespace, warnings: Sequence[object]) -> None:
    shown = warnings if flags.verbose else warnings[:_WARNINGS_MAX]
    for warning in shown:
        _report(flags, f"warning: {warning}")
    if len(shown) < len(warnings):
        _report(flags, f"{len(warnings) - len(shown)} more warning(s); see --verbose")


def _dry_run(flags: argparse.Namespace, checked: CheckedInput) -> int:
    for document in checked.preview(_PREVIEW_DOCUMENTS):
        sys.stdout.buffer.write(to_json(document).encode() + b"\n")
    sys.stdout.buffer.flush()
    for error in checked.errors:
        _report(flags, error)
    if not flags.quiet:
        unseen = ", and the collection was not read, whose types would come first"
        _report(flags, f"dry run: nothing was written{unseen if checked.column_types else ''}")
    return EXIT_FAILED if checked.errors else 0


def _report_result(flags: argparse.Namespace, result: LoadResult, checked: CheckedInput) -> None:
    for error in (*checked.damaged_lines, *result.errors):
        is_duplicate = error.message.startswith("E11000") and flags.mode in (None, "insert")
        remedy = "; to replace existing documents, add --mode upsert" if is_duplicate else ""
        _report(flags, f"{error}{remedy}")
    if flags.quiet:
        return
    _report_warnings(flags, result.warnings)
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


# Export


def _export(flags: argparse.Namespace) -> int:
    options = _export_options(flags)
    with open_collection(flags, flags.collection) as collection:
        documents = find_documents(collection, options)
        if not (flags.allowEmpty or _exists(collection)):
            raise TransferError(
                f"collection '{collection.full_name}' does not exist; check --db and --collection, "
                "or add --allowEmpty"
            )
        if options.format == "xlsx":
            options = with_origin(options, collection, is_computed=options.pipeline is not None)
        quiet = flags.quiet or not flags.out
        is_partial = options.query or options.pipeline or options.skip or options.limit
        total = 0 if quiet or is_partial else collection.estimated_document_count()
        with (
            open_output(flags.out, is_binary=options.format in ("parquet", "xlsx")) as out,
            Progress("psdb export", total, "documents", quiet=quiet) as progress,
        ):
            result = export_documents(progress.over(documents), out, options)
    if not flags.quiet:
        _report_warnings(flags, result.warnings)
        sys.stderr.write(f"exported {result.count} record{'' if result.count == 1 else 's'}\n")
    return 0


def _exists(collection: Collection[Any]) -> bool:
    # These options need no privilege beyond reading the collection.
    names = collection.database.list_collections(
        filter={"name": collection.name}, nameOnly=True, authorizedCollections=True
    )
    return any(names) or collection.find_one({}, {"_id": 1}) is not None


def _export_options(flags: argparse.Namespace) -> ExportOptions:
    fields, kind = _fields(flags), output_format(flags.out or "", flags.type)
    if flags.type == "csv" and not fields:
        raise TransferError(
            "CSV mode requires a field list: give --fields, or omit --type and name the output "
            "file *.csv to export all fields"
        )
    has_json_flags = flags.jsonArray or flags.pretty or flags.jsonFormat == "canonical"
    if kind != "json" and has_json_flags and (flags.type is None or kind == "parquet"):
        raise UsageError(f"the JSON flags do not apply to {kind}; omit them, or export to .json")
    if flags.escapeFormulas is not None and kind not in ("csv", "tsv"):
        raise UsageError("--escapeFormulas and its opposite apply only to CSV and TSV; omit it")
    if kind == "parquet" and flags.noHeaderLine:
        raise UsageError("--noHeaderLine does not apply to Parquet; omit it")
    if kind in ("parquet", "xlsx") and not flags.out and sys.stdout.isatty():
        raise UsageError(f"{kind} cannot be written to a terminal; name a file with --out")
    for name in ("query", "queryFile", "sort", "skip", "limit", "forceTableScan"):
        if flags.pipeline is not None and getattr(flags, name):
            raise UsageError(f"incompatible options: --pipeline and --{name}; add a stage instead")
    if flags.query and flags.queryFile:
        raise TransferError("incompatible options: --query and --queryFile; give only one")
    return _options(
        ExportOptions,
        flags,
        query=_read_file(flags.queryFile) if flags.queryFile else flags.query,
        fields=fields,
        format=kind,
        canonical=flags.jsonFormat == "canonical",
        header_line=not flags.noHeaderLine,
    )
