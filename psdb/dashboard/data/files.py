"""API calls that transfer files, using the engine of `psdb import` and `psdb export`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, BinaryIO, Final

from pymongo.collection import Collection
from pymongo.errors import PyMongoError

from psdb.dashboard import changes
from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.collection_info import list_collections
from psdb.dashboard.data.display import display_text
from psdb.dashboard.data.queries import WHOLE_RESULT_MS, collection_of, new_name, query_of
from psdb.dashboard.errors import BadRequestError, describe_failure
from psdb.dashboard.sessions import Session
from psdb.transfer.errors import Problem, TransferError
from psdb.transfer.exporting.exporter import export_documents, with_origin
from psdb.transfer.importing.loader import LoadResult, load
from psdb.transfer.importing.matching import check_keys
from psdb.transfer.importing.reader import CheckedInput, read_input
from psdb.transfer.options import ExportOptions, ReadOptions, WriteOptions, split_names
from psdb_base.documents.values import Document

UPLOAD_BYTES_MAX: Final = 256 * 2**20
"""The limit of an uploaded file, before and after decompression."""
_PREVIEW_DOCUMENTS: Final = 5
_PROBLEMS_MAX: Final = 10
_COLUMN_TYPE: Final = "columnType."
"""The prefix of the parameters that declare a type, as in `columnType.day=date`."""
_DECLARED_AS: Final = {
    "array": "json",
    "binData": "binary(base64)",
    "bool": "boolean",
    "long": "int64",
    "mixed": "auto",
    "number": "double",
    "object": "json",
    "text": "string",
}
"""The names that detection gives to types, with the closest type that can be declared."""
_SWITCHES: Final = {
    "basicTypes": "basic_types",
    "headerline": "header_line",
    "ignoreBlanks": "ignore_blanks",
    "legacy": "legacy",
    "literalNames": "literal_names",
    "useArrayIndexFields": "array_index_fields",
}
_UNESCAPING: Final = {"": None, "all": True, "none": False}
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
    query = query_of(session, request)
    # A projection may compute values, which a merge must not take for stored ones.
    is_stored = query.pipeline is None and all(one in (0, 1) for one in query.projection.values())
    if options.format == "xlsx":
        options = with_origin(options, query.collection, is_computed=not is_stored)
    export_documents(query.results(time_ms=WHOLE_RESULT_MS), out, options)


def import_file(session: Session, request: Document, file: BinaryIO) -> Document:
    """Check a whole file, then write its documents unless `preview` is set."""
    collection = collection_of(session, request)
    name, write_options = str(request.get("name") or ""), _write_options(request)
    keep_cells = write_options.mode != "insert"
    read_options = replace(_read_options(request), keep_cells=keep_cells)
    exists = bool(list_collections(collection.database, {"name": collection.name}))
    if not exists:
        new_name(request, "collection")
    with _reading(file, read_options, collection, name) as checked:
        check_keys(checked, write_options)  # a preview must not announce a merge that will stop
        reply = {
            "summary": checked.summary,
            "count": checked.count,
            "warnings": _texts(checked.warnings),
            "columns": list(checked.column_types.items()),
        }
        if request.get("preview"):
            documents = list(map(display_text, checked.preview(_PREVIEW_DOCUMENTS)))
            stored = exists and read_part(lambda: {"count": collection.estimated_document_count()})
            errors = _texts(checked.errors)
            return reply | {"documents": documents, "errors": errors, "existing": stored}
        result = LoadResult()
        try:
            load(collection, checked, write_options, result)
        except (PyMongoError, TransferError) as error:
            is_open = isinstance(error, PyMongoError) and changes.leaves_outcome_open(error)
            if not (result.written or is_open):
                raise
            reason = describe_failure(error) if isinstance(error, PyMongoError) else str(error)
            made = f"{result.written:,} documents were imported; it is unknown whether more were."
            raise changes.incomplete(reason, made) from None
    return reply | {
        "written": result.written,
        "unchanged": result.unchanged,
        "failed": result.failed,
        "errors": _texts(result.errors),
        "writeWarnings": _texts(result.warnings),
    }


@contextmanager
def _reading(
    file: BinaryIO, options: ReadOptions, collection: Collection[Document], name: str
) -> Iterator[CheckedInput]:
    """Check a file. A column's type may also be declared by a name that the preview shows."""
    read = partial(read_input, file, collection=collection, name=name, size_limit=UPLOAD_BYTES_MAX)
    types = {column: text.strip() for column, text in options.column_types.items() if text.strip()}
    if _DECLARED_AS.keys() & types.values():
        # Such a name confirms the detection, if that agrees: `number` keeps integers as they are.
        others = {column: text for column, text in types.items() if text not in _DECLARED_AS}
        with read(replace(options, column_types=others)) as checked:
            detected = checked.column_types
        file.seek(0)
        types = others | {
            column: _DECLARED_AS[text]
            for column, text in types.items()
            if column not in others and text != detected.get(column)
        }
    with read(replace(options, column_types=types)) as checked:
        yield checked


def _texts(problems: list[Problem]) -> list[str]:
    texts = [str(problem) for problem in problems[:_PROBLEMS_MAX]]
    return texts + [f"and {len(problems) - len(texts)} more"] * (len(problems) > len(texts))


def _choice(request: Document, name: str, choices: tuple[str, ...]) -> Any:
    """Return a parameter that must be one of the choices. The first is the default."""
    value = request.get(name) or choices[0]
    if value not in choices:
        raise BadRequestError(f"{name}: expected one of {', '.join(filter(None, choices))}")
    return value


def _names(request: Document, name: str) -> tuple[str, ...]:
    return split_names(str(request.get(name) or ""))


def _write_options(request: Document) -> WriteOptions:
    mode, keys = (
        _choice(request, "mode", ("insert", "merge", "upsert")),
        _names(request, "upsertFields"),
    )
    if keys and mode == "insert":
        raise BadRequestError("upsertFields: documents are matched only by merge and upsert")
    return WriteOptions(
        mode=mode, upsert_fields=keys or ("_id",), overwrite=bool(request.get("overwrite"))
    )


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
    if len(given.get("delimiter", ",")) != 1:
        if given["delimiter"] not in ("tab", "\\t"):
            raise BadRequestError("delimiter: expected one character or tab")
        given["delimiter"] = "\t"
    given |= {option: bool(request.get(flag)) for flag, option in _SWITCHES.items()}
    return ReadOptions(
        **given,
        fields=_names(request, "fields"),
        date_order=_choice(request, "dateOrder", ("", "dmy", "mdy")) or None,
        totals=_choice(request, "totals", ("stop", "keep", "skip")),
        unescape_formulas=_UNESCAPING[_choice(request, "unescapeFormulas", tuple(_UNESCAPING))],
        column_types={
            name.removeprefix(_COLUMN_TYPE): str(value)
            for name, value in request.items()
            if name.startswith(_COLUMN_TYPE)
        },
        parse_grace=_choice(request, "parseGrace", ("stop", "autoCast", "skipField", "skipRow")),
    )
