"""Export: query a collection, and write documents as JSON or as the rows of a table."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any, BinaryIO, Final

from bson.raw_bson import RawBSONDocument
from pymongo.collection import Collection

from psdb.tools.notation import OldForms
from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.exporting.lost_types import LostTypes
from psdb.tools.transfer.extended_json.values import parse_either
from psdb.tools.transfer.extended_json.writer import write_json
from psdb.tools.transfer.options import ExportOptions
from psdb.tools.transfer.spool import DocumentSpool
from psdb.tools.transfer.tables.delimited_writer import DelimitedWriter
from psdb.tools.transfer.tables.field_paths import find_field
from psdb.tools.transfer.workbooks.writer import COLUMNS_MAX, write_workbook
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_BATCH_DOCUMENTS: Final = 5000
"""A full 16 MB batch of small documents would take over 100 MB in the driver."""


@dataclass
class ExportResult:
    count: int = 0
    warnings: list[str] = field(default_factory=list)


def find_documents(collection: Collection[Any], options: ExportOptions) -> Iterator[bytes]:
    """Return the BSON of the selected documents. PyMongo's decoder would alter some types."""
    query = parse_argument(options.query or "{}", "--query")
    cursor = collection.find_raw_batches(
        RawBSONDocument(query), _projection(options.fields), skip=options.skip, limit=options.limit
    )
    cursor.batch_size(_BATCH_DOCUMENTS)
    if sort := bson_codec.decode(parse_argument(options.sort or "{}", "--sort")):
        if not all(isinstance(order, int | float | dict) for order in sort.values()):
            raise TransferError("--sort takes 1 or -1 for each field, as in '{\"age\": -1}'")
        cursor.sort([(name, o if type(o) is dict else int(o)) for name, o in sort.items()])
    if options.force_table_scan:
        cursor.hint([("$natural", 1)])
    return (raw for batch in cursor for raw in bson_codec.split(batch))


def parse_argument(text: str, flag: str) -> bytes:
    """Parse a flag's value, a document in Extended JSON or mongo shell notation, to BSON."""
    try:
        return parse_either(text.strip(), 0, OldForms.DATE)
    except ValueError as error:
        raise TransferError(
            f"{flag} is not a valid JSON document ({error}); write it as in '{{\"a\": 1}}'"
        ) from error


def _projection(fields: Sequence[str]) -> dict[str, int] | None:
    """Return a projection that covers the fields. It can hold no array index or nested paths."""
    paths = {}
    for name in fields:
        first, *rest = name.split(".")
        paths[first, *takewhile(lambda part: not part.isdigit(), rest)] = 1
    outermost = [path for path in paths if not any(path[:n] in paths for n in range(1, len(path)))]
    return dict.fromkeys(map(".".join, outermost), 1) or None


def export_documents(
    documents: Iterable[bytes], out: BinaryIO, options: ExportOptions
) -> ExportResult:
    """Write BSON documents to a binary stream in constant memory. Text is always UTF-8."""
    if options.format == "json":
        return ExportResult(write_json(map(bson_codec.decode, documents), out, options))
    if options.fields:
        return _write_table(documents, options.fields, out, options)
    with DocumentSpool() as spool:  # the header depends on all documents
        columns = _ColumnTree()
        for raw in documents:
            columns.add(bson_codec.decode(raw))
            spool.append(0, raw)
        names = list(dict.fromkeys(map(".".join, columns.paths())))
        return _write_table((raw for _, raw in spool), names, out, options)


def _write_table(
    documents: Iterable[bytes], names: Sequence[str], out: BinaryIO, options: ExportOptions
) -> ExportResult:
    result = ExportResult()
    lost_types = LostTypes(names, is_worksheet=options.format == "xlsx")

    def rows() -> Iterator[Sequence[Any]]:
        if options.header_line and names:
            yield names
        for document in map(bson_codec.decode, documents):
            result.count += 1
            values = [find_field(document, name)[1] for name in names]
            lost_types.add(values)
            yield values

    if options.format == "xlsx":
        write_workbook(rows(), out, has_header=options.header_line)
    else:
        writer = DelimitedWriter(out, options)
        writer.write(rows())
        result.warnings = writer.warnings()
    result.warnings += lost_types.warnings()
    return result


class _ColumnTree:
    """The union of the fields of all documents, in order of first appearance.

    An embedded document is flattened into dotted columns, unless the same field holds another
    type elsewhere; the field is then one column.
    """

    def __init__(self) -> None:
        self.children: dict[str, _ColumnTree] = {}
        self.is_column = False
        self._size = 0

    def add(self, document: Document) -> int:
        """Add a document's fields, and return how many of them are new."""
        added = 0
        for name, value in document.items():
            child = self.children.get(name)
            if child is None:
                child = self.children[name] = _ColumnTree()
                added += 1
            if type(value) is dict:
                added += child.add(value)
            elif value is not None:
                child.is_column = True
        self._size += added
        if self._size > COLUMNS_MAX:
            raise TransferError(
                f"the documents have more than {COLUMNS_MAX:,} different fields; choose the "
                "columns with --fields, or export to JSON"
            )
        return added

    def paths(self) -> Iterator[tuple[str, ...]]:
        for name, child in self.children.items():
            if child.is_column or not child.children:
                yield (name,)
            else:
                yield from ((name, *path) for path in child.paths())
