"""Export: query a collection, and write documents as JSON or as the rows of a table."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from itertools import chain, takewhile
from operator import itemgetter
from threading import Thread
from typing import Any, BinaryIO, Final

from bson.raw_bson import RawBSONDocument
from pymongo.collection import Collection

from psdb.notation.parser import Dialect
from psdb.transfer import parquet
from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.exporting.lost_types import LostTypes
from psdb.transfer.extended_json.values import parse_either
from psdb.transfer.extended_json.writer import write_json
from psdb.transfer.options import ExportOptions
from psdb.transfer.raw_documents import collection_uuid, encode_document
from psdb.transfer.spool import Spool, in_blocks
from psdb.transfer.tables.delimited_writer import write_delimited
from psdb.transfer.tables.field_paths import find_field
from psdb.transfer.workbooks.writer import COLUMNS_MAX, write_workbook
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec

_BATCH_DOCUMENTS: Final = 5000
"""A full 16 MB batch of small documents would take over 100 MB in the driver."""


@dataclass
class ExportResult:
    count: int = 0
    warnings: list[str] = field(default_factory=list)


def find_documents(collection: Collection[Any], options: ExportOptions) -> Iterator[bytes]:
    """Return the BSON of the selected documents. PyMongo's decoder would alter some types."""
    if options.pipeline is not None:
        stages = _parse_pipeline(options.pipeline)
        stages += [{"$project": paths} for paths in [_projection(options.fields)] if paths]
        batches = collection.aggregate_raw_batches(
            list(map(encode_document, stages)), batchSize=_BATCH_DOCUMENTS
        )
        return _documents_of(batches)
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
    return _documents_of(cursor)


def _documents_of(batches: Iterator[Any]) -> Iterator[bytes]:
    """Request each batch while the previous one is being written."""
    pending = _in_background(batches)
    while (batch := pending.result()) is not None:
        pending = _in_background(batches)
        yield from bson_codec.split(batch)


def _in_background(batches: Iterator[Any]) -> Future[Any]:
    """An executor would make Ctrl-C wait for the server's reply."""
    future: Future[Any] = Future()

    def fetch() -> None:
        try:
            future.set_result(next(batches, None))
        except Exception as error:  # noqa: BLE001 -- `result` raises it
            future.set_exception(error)

    Thread(target=fetch, daemon=True).start()
    return future


def _parse_pipeline(text: str) -> list[Document]:
    example = 'write it as in \'[{"$match": {"a": 1}}]\''
    try:
        stages = bson_codec.decode(parse_either(f'{{"":{text}\n}}', 0, Dialect.OLD_DATE))[""]
    except ValueError as error:
        raise UsageError(f"--pipeline is not valid JSON ({error}); {example}") from error
    if type(stages) is not list or not all(type(stage) is dict for stage in stages):
        raise UsageError(f"--pipeline is not an array of stages; {example}")
    for name in {"$merge", "$out"}.intersection(chain(*stages)):
        raise UsageError(f"--pipeline cannot have {name}, because an export only reads; remove it")
    return stages


def parse_argument(text: str, flag: str) -> bytes:
    """Parse a flag's value, a document in Extended JSON or mongo shell notation, to BSON."""
    try:
        return parse_either(text.strip(), 0, Dialect.OLD_DATE)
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


def with_origin(
    options: ExportOptions, collection: Collection[Any], *, is_computed: bool
) -> ExportOptions:
    """Add what a workbook records about the source of its cells. A view has no UUID."""
    uuid = collection_uuid(collection)
    return replace(options, uuid=uuid, is_computed=is_computed or uuid is None)


def export_documents(
    documents: Iterable[bytes], out: BinaryIO, options: ExportOptions
) -> ExportResult:
    """Write BSON documents to a binary stream in constant memory. Text is always UTF-8."""
    if options.format == "json":
        return ExportResult(write_json(documents, out, options))
    if options.format == "parquet":
        return ExportResult(parquet.writer.write_parquet(_selected(documents, options.fields), out))
    if options.fields:
        return _write_table(in_blocks(documents, len), options.fields, out, options)
    with Spool[bytes]() as spool:  # the header depends on all documents
        columns = _ColumnTree()
        for raws in in_blocks(documents, len):
            for document in bson_codec.decode_all(raws):
                columns.add(document)
            spool.append(raws)
        names = list(dict.fromkeys(map(".".join, columns.paths())))
        return _write_table(spool.blocks(), names, out, options)


def _selected(documents: Iterable[bytes], names: Sequence[str]) -> Iterable[bytes]:
    """Give each document exactly the top-level fields of the names, in their order."""
    if not names:
        return documents
    roots = [name.partition(".")[0] for name in names]
    decoded = map(bson_codec.decode, documents)
    return (bson_codec.encode({root: one.get(root) for root in roots}) for one in decoded)


def _write_table(
    blocks: Iterable[list[bytes]], names: Sequence[str], out: BinaryIO, options: ExportOptions
) -> ExportResult:
    result = ExportResult()
    lost_types = LostTypes(names, is_worksheet=options.format == "xlsx")

    def columns() -> Iterator[list[list[Any]]]:
        if options.header_line and names:
            yield [[name] for name in names]
        for documents in map(bson_codec.decode_all, blocks):
            result.count += len(documents)
            block = [_column(documents, name) for name in names]
            lost_types.add(block)
            yield block or [[MISSING] * len(documents)]

    if options.format == "xlsx":
        rows = (row for block in columns() for row in zip(*block, strict=True))
        write_workbook(rows, out, options)
    else:
        result.warnings = write_delimited(columns(), out, options)
    result.warnings += lost_types.warnings()
    return result


def _column(documents: list[Document], name: str) -> list[Any]:
    try:
        return list(map(itemgetter(name), documents))
    except KeyError:
        return [one[name] if name in one else find_field(one, name)[1] for one in documents]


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
