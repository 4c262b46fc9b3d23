"""`psdb import`: JSON as mongoexport writes it, CSV or TSV, into a collection."""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, TextIO

from bson import json_util
from pymongo import DeleteOne, InsertOne, MongoClient, ReplaceOne, UpdateOne
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, PyMongoError

from psdb.cli.progress import Progress
from psdb.tools import tables
from psdb.tools.connecting import arguments
from psdb.tools.exporting import FORMATS, ToolError, names_of, open_collection
from psdb.tools.table_cells import Cells
from psdb.tools.text_files import open_text, why_not

_BATCH: Final = 1000
_READ_CHARACTERS: Final = 1024 * 1024


def import_(options: argparse.Namespace) -> int:
    """Read documents and write them; return the exit code."""
    name = options.file or options.file_option
    if options.file and options.file_option:
        sys.stderr.write("psdb import: the file is named twice\n")
        return 2
    _complete(options, Path(name) if name else None)
    if options.collection is None:
        sys.stderr.write("psdb import: name the collection with --collection\n")
        return 2
    if options.columnsHaveTypes and options.type == "json":
        sys.stderr.write("psdb import: --columnsHaveTypes is for CSV and TSV\n")
        return 2
    tally = Tally()
    failure: Exception | None = None
    try:
        with contextlib.ExitStack() as stack:
            source: TextIO = sys.stdin
            if name:
                file = stack.enter_context(Path(name).open("rb"))
                source = open_text(file, options.encoding)
            elif isinstance(getattr(sys.stdin, "buffer", None), io.BufferedReader):
                source = open_text(sys.stdin.buffer, options.encoding)  # type: ignore[arg-type]
            client = stack.enter_context(
                MongoClient[dict[str, Any]](
                    options.uri, serverSelectionTimeoutMS=10_000, **arguments()
                )
            )
            collection = open_collection(client, options)
            if options.drop:
                collection.drop()
            size = Path(name).stat().st_size if name else 0
            progress = stack.enter_context(Progress("psdb import", size, quiet=options.quiet))
            for _ in _write_all(collection, _documents(source, options), options, tally):
                progress.reach(file.tell() if size else tally.done)
    except (OSError, PyMongoError, ToolError, ValueError) as error:
        failure = error
        what = why_not(error) if isinstance(error, UnicodeDecodeError) else error
        sys.stderr.write(f"psdb import: {what}\n")
    if not options.quiet:
        sys.stderr.write(
            f"{tally.done} document(s) {'deleted' if options.mode == 'delete' else 'imported'} "
            f"successfully. {tally.failed} document(s) failed to import.\n"
        )
    stopped = tally.failed and (options.stopOnError or options.maintainInsertionOrder)
    return 1 if failure is not None or stopped else 0


def _complete(options: argparse.Namespace, file: Path | None) -> None:
    """Take from the file's name what the command line leaves open."""
    if file is not None and options.collection is None:
        options.collection = file.name.split(".")[0] or None
    if options.type is None:
        suffix = "" if file is None else file.suffix.lower().removeprefix(".")
        options.type = suffix if suffix in ("csv", "tsv") else "json"
        if options.type != "json" and not options.fields:
            options.headerline = True


class Tally:
    """How many documents were written and how many were not."""

    def __init__(self) -> None:
        self.done = 0
        self.failed = 0


# -- writing ---------------------------------------------------------------------------------------


def _write_all(
    collection: Collection[dict[str, Any]],
    documents: Iterator[dict[str, Any]],
    options: argparse.Namespace,
    tally: Tally,
) -> Iterator[None]:
    """Write documents in batches; yield after each."""
    ordered = options.stopOnError or options.maintainInsertionOrder
    batch: list[Any] = []
    for document in documents:
        batch.append(_operation(document, options))
        if len(batch) == _BATCH:
            if not _write(collection, batch, tally, ordered=ordered):
                return
            batch = []
            yield
    if batch:
        _write(collection, batch, tally, ordered=ordered)


def _operation(document: dict[str, Any], options: argparse.Namespace) -> Any:
    if options.mode == "insert":
        return InsertOne(document)
    query = {name: _at(document, name) for name in names_of(options.upsertFields)}
    if any(value is None for value in query.values()):
        if options.mode == "delete":
            return DeleteOne({"$expr": False})
        return InsertOne(document)
    if options.mode == "delete":
        return DeleteOne(query)
    if options.mode == "merge":
        changes = {name: value for name, value in document.items() if name not in query}
        return UpdateOne(
            query, {"$set": changes} if changes else {"$setOnInsert": query}, upsert=True
        )
    if "_id" not in query:
        document = {name: value for name, value in document.items() if name != "_id"}
    return ReplaceOne(query, document, upsert=True)


def _at(document: Any, path: str) -> Any:
    for name in path.split("."):
        document = document.get(name) if type(document) is dict else None
    return document


def _write(
    collection: Collection[dict[str, Any]], batch: list[Any], tally: Tally, *, ordered: bool
) -> bool:
    """Write a batch; False when the import is to stop."""
    deletes = type(batch[0]) is DeleteOne
    try:
        result = collection.bulk_write(batch, ordered=ordered)
    except BulkWriteError as error:
        details: Any = error.details
        errors = details["writeErrors"]
        for row in errors[:10]:
            sys.stderr.write(f"psdb import: {row['errmsg']}\n")
        tally.failed += len(errors)
        tally.done += _done(details, deletes=deletes)
        return not ordered
    tally.done += result.deleted_count if deletes else len(batch)
    return True


def _done(details: dict[str, Any], *, deletes: bool) -> int:
    names = ("nRemoved",) if deletes else ("nInserted", "nMatched", "nUpserted")
    return sum(details[name] for name in names)


# -- reading ---------------------------------------------------------------------------------------


def _documents(source: TextIO, options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    if options.type != "json":
        return _rows(source, options)
    return _values(source, is_array=options.jsonArray)


_BETWEEN: Final = " \t\r\n\ufeff"
_BETWEEN_ELEMENTS: Final = _BETWEEN + "[,]"
_PLAIN: Final = json.JSONDecoder()


def _is_plain(text: str) -> bool:
    """Tell whether JSON has none of the extended forms, so that C reads it alone."""
    return "$" not in text and "\\u0024" not in text


def _values(source: TextIO, *, is_array: bool) -> Iterator[dict[str, Any]]:
    """Yield the documents of a text: one array, or one after another however they are set."""
    form = FORMATS["canonical"]
    decoder = extended = json.JSONDecoder(
        object_pairs_hook=lambda pairs: json_util.object_pairs_hook(pairs, form)
    )
    text, at, number = "", 0, 0
    skipped = _BETWEEN_ELEMENTS if is_array else _BETWEEN
    while True:
        while at < len(text) and text[at] in skipped:
            at += 1
        if at == len(text):
            text, at = source.read(_READ_CHARACTERS), 0
            if not text:
                return
            decoder = _PLAIN if _is_plain(text) else extended
            continue
        try:
            value, end = decoder.raw_decode(text, at)
        except ValueError as error:
            more = source.read(_READ_CHARACTERS)
            if not more:
                raise ToolError(f"document {number + 1} is no valid JSON: {error}") from None
            text, at = text[at:] + more, 0
            decoder = _PLAIN if _is_plain(text) else extended
            continue
        if type(value) is not dict:
            raise ToolError(
                f"document {number + 1} is no object; is --jsonArray missing or too much?"
            )
        number += 1
        yield value
        at = end


def _rows(source: TextIO, options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Yield the rows of CSV or TSV as documents; names with points make documents within."""
    default = "\t" if options.type == "tsv" else ","
    separator, table = tables.rows(source, options.delimiter, default)
    names = names_of(options.fields)
    if options.headerline and names:
        raise ToolError("incompatible options: --fields and --headerline")
    header: tables.Header | None = None
    if options.headerline:
        header, table = tables.header_of(table)
    elif not names:
        raise ToolError("must specify --fields or --headerline to import this file type")
    cells = Cells(options, separator)
    if header is not None:
        cells.look_at(header)
    for row in table:
        values = cells.read(row[0], header.of(row) if header is not None else _by_place(names, row))
        if values is not None:
            document: dict[str, Any] = {}
            for name, value in values:
                _put(document, name, value, row[0])
            yield document


def _by_place(names: list[str], row: tables.Row) -> Iterator[tuple[str, str]]:
    for at, cell in enumerate(row[1]):
        yield names[at] if at < len(names) else f"field{at}", cell


def _put(document: dict[str, Any], path: str, value: Any, line: int) -> None:
    *outer, last = path.split(".")
    for name in outer:
        document = document.setdefault(name, {})
        if type(document) is not dict:
            raise tables.TableError(line, f"{name!r} is a value, and {path!r} a part of it")
    document[last] = value
