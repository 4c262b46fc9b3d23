"""API calls that transfer files, using the engine of `psdb import` and `psdb export`."""

from __future__ import annotations

from typing import Any, BinaryIO, Final

from pymongo.errors import PyMongoError

from psdb.cli.messages import error_summary
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.queries import collection_of, query_of
from psdb.dashboard.sessions import Session
from psdb.tools.transfer.exporting.exporter import export_documents
from psdb.tools.transfer.extended_json.writer import to_json
from psdb.tools.transfer.importing.loader import LoadResult, load
from psdb.tools.transfer.importing.reader import read_input
from psdb.tools.transfer.options import ExportOptions, ReadOptions, WriteOptions
from psdb_base.values import Document

UPLOAD_BYTES_MAX: Final = 256 * 2**20
"""The limit of an uploaded file, before and after decompression."""
_DOWNLOAD_MS: Final = 300_000
_PREVIEW_DOCUMENTS: Final = 5
_PROBLEMS_MAX: Final = 10
_DOWNLOADS: Final = {
    "canonical": ExportOptions(canonical=True, json_array=True, pretty=True),
    "csv": ExportOptions(format="csv", escape_formulas=True),
    "json": ExportOptions(json_array=True, pretty=True),
    "xlsx": ExportOptions(format="xlsx"),
}


def download(session: Session, request: Document, out: BinaryIO) -> None:
    """Write all results of a query to `out` in the request's `format`."""
    options = _DOWNLOADS.get(str(request.get("format")))
    if options is None:
        raise BadRequestError(f"format: expected one of {', '.join(_DOWNLOADS)}")
    export_documents(query_of(session, request).results(time_ms=_DOWNLOAD_MS), out, options)


def import_file(session: Session, request: Document, file: BinaryIO) -> Document:
    """Check a whole file, then insert its documents unless `preview` is set."""
    collection = collection_of(session, request)
    name = str(request.get("name") or "")
    with read_input(
        file, _read_options(request), name=name, size_limit=UPLOAD_BYTES_MAX
    ) as checked:
        reply = {
            "summary": checked.summary,
            "count": checked.count,
            "warnings": [str(problem) for problem in checked.warnings[:_PROBLEMS_MAX]],
        }
        if request.get("preview"):
            return reply | {
                "documents": [
                    to_json(d, canonical=True) for d in checked.preview(_PREVIEW_DOCUMENTS)
                ],
                "errors": [str(problem) for problem in checked.errors[:_PROBLEMS_MAX]],
            }
        result = LoadResult()
        try:
            load(collection, checked, WriteOptions(), result)
        except PyMongoError as error:
            if not result.written:
                raise
            message = f"{error_summary(error)} (after {result.written} documents were imported)"
            raise BadRequestError(message) from None
    errors = [str(problem) for problem in result.errors]
    return reply | {"written": result.written, "failed": result.failed, "errors": errors}


def _read_options(request: Document) -> ReadOptions:
    """Return the options that override detection. They are named as the flags of `psdb import`."""
    given: dict[str, Any] = {
        name: str(request[name])
        for name in ("decimal", "delimiter", "encoding", "sheet")
        if request.get(name)
    }
    if given.get("decimal", ".") not in (".", ","):
        raise BadRequestError("decimal: expected a period or a comma")
    if "encoding" in given:
        try:
            "a".encode(given["encoding"])
        except LookupError:
            raise BadRequestError(f"encoding: {given['encoding']} is unknown") from None
    if skip_lines := str(request.get("skipLines") or ""):
        if not skip_lines.isdecimal():
            raise BadRequestError("skipLines: expected a number of lines")
        given["skip_lines"] = int(skip_lines)
    return ReadOptions(**given, ignore_blanks=bool(request.get("ignoreBlanks")))
