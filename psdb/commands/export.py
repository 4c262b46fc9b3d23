"""`psdb export`, whose flags are a superset of the common ones of mongoexport."""

from __future__ import annotations

import argparse
import sys
from typing import Any

from pymongo.collection import Collection

from psdb.client import target_flags
from psdb.commands.common.transfers import (
    declare_shared,
    fields_of,
    open_collection,
    options_from,
    read_file,
    report_warnings,
)
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.progress import Progress
from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.exporting.exporter import export_documents, find_documents, with_origin
from psdb.transfer.exporting.output_file import open_output, output_format
from psdb.transfer.options import ExportOptions


def declare(flags: Flags) -> None:
    flags.add("address URI", "same as --uri", nargs="?")
    flags.add("-c --collection NAME", "collection", required=True)
    declare_shared(flags)

    selection = flags.section("selection")
    add = selection.add
    add("-q --query JSON", "export only documents that match this filter")
    add("--queryFile FILE", "read the --query filter from FILE")
    text = "export the results of this aggregation pipeline, which cannot have $out or $merge"
    add("--pipeline JSON", text)
    add("--sort JSON", "sort order, such as '{\"age\": -1}'")
    add("--skip N", "skip the first N documents", type=types.count, default=0)
    add("--limit N", "export at most N documents", type=int, default=0)
    add("--readPreference MODE|JSON", "replica set members to read from")
    add("--forceTableScan", "do not use an index")
    add = selection.exclusive().add
    add("--assertExists", "fail if the collection is missing (default)")
    add("--allowEmpty", "export a missing collection as an empty one")

    add = flags.section("output").add
    text = "output file; .bz2, .gz, .xz, .zip or .zst compresses it (default: stdout)"
    add("-o --out FILE", text)
    text = "output format (default: from the extension of --out, otherwise json)"
    add("--type", text, choices=("csv", "json", "parquet", "tsv", "xlsx"))
    text = "Extended JSON mode; canonical preserves every type (default: %(default)s)"
    add("--jsonFormat", text, choices=("canonical", "relaxed"), default="relaxed")
    add("--jsonArray", "write one array, not one document per line")
    add("--pretty", "indent the JSON output")
    add("--noHeaderLine", "omit a table's header line")
    text = "in CSV and TSV, prefix an apostrophe to all text that a spreadsheet would evaluate "
    text += "(default: only to text that can call a function or a program)"
    add("--escapeFormulas", text, default=None)
    text = "in CSV and TSV, write all text as it is"
    add("--noEscapeFormulas", text, dest="escapeFormulas", action="store_false", default=None)


def run(flags: argparse.Namespace) -> int:
    options = _export_options(flags)
    target = target_flags.target_of(flags, flags.address, is_strict=False)
    with open_collection(flags, target, flags.collection) as collection:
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
        report_warnings(flags, result.warnings)
        sys.stderr.write(f"exported {result.count} record{'' if result.count == 1 else 's'}\n")
    return 0


def _exists(collection: Collection[Any]) -> bool:
    # These options need no privilege beyond reading the collection.
    names = collection.database.list_collections(
        filter={"name": collection.name}, nameOnly=True, authorizedCollections=True
    )
    return any(names) or collection.find_one({}, {"_id": 1}) is not None


def _export_options(flags: argparse.Namespace) -> ExportOptions:
    fields, kind = fields_of(flags), output_format(flags.out or "", flags.type)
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
    return options_from(
        ExportOptions,
        flags,
        query=read_file(flags.queryFile) if flags.queryFile else flags.query,
        fields=fields,
        format=kind,
        canonical=flags.jsonFormat == "canonical",
        header_line=not flags.noHeaderLine,
    )
