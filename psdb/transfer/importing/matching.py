"""Finds the stored document that each row of a table was exported from.

The type of a key is not known: the cell `10115` may stand for a string or for a number. The query
therefore asks for every reading of a cell.
"""

from __future__ import annotations

import operator
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, permutations, product
from math import factorial, prod
from typing import Any, Final, NamedTuple

from bson import Int64, ObjectId, Regex
from pymongo import ReadPreference
from pymongo.collection import Collection

from psdb.transfer.cells.forms import cell_text, is_cell_of, readings
from psdb.transfer.cells.typed_values import Comparison, Shape, convert, is_null, key_readings
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.importing.reader import CheckedInput
from psdb.transfer.options import WriteOptions
from psdb.transfer.raw_documents import read_raw
from psdb.transfer.spool import in_blocks
from psdb.transfer.tables.columns import Column
from psdb.transfer.tables.field_paths import FieldPath, set_path, value_at
from psdb_base.documents import order
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.encoding import bson_codec

type _Readings = dict[bytes, Any]
"""The values that a key may have, by their sort keys."""

_READINGS_MAX: Final = 200
"""Bounds the combinations for a key that spans several columns."""
_CANDIDATES_MAX: Final = 16
"""The number of documents that are compared with a row if its key is not unique."""
_VALUE_BYTES: Final = 50
"""The assumed size of a value in `$in`, which bounds a query."""
_UNCHECKED: Final = Comparison()
_PLAIN_IDS: Final = (int, Int64, ObjectId, str)


class NullStruct(NamedTuple):
    """The cell of a typed column whose enclosing struct, at `path`, is null."""

    path: FieldPath


class TableRow(NamedTuple):
    """A row's cells, and the values that a plain import makes of them. Either may be `MISSING`."""

    line: int
    cells: list[Any]
    values: list[Any]

    @classmethod
    def of(cls, line: int, cells: Any, document: Document, columns: Sequence[Column]) -> TableRow:
        """`cells` are those that the reader has kept, or None in a typed table."""
        values = [value_at(document, column.path) for column in columns]
        if cells is not None:
            return cls(line, [MISSING if cell is None else cell for cell in cells], values)
        cells = list(values)
        for at, column in enumerate(columns):
            for length in range(1, len(column.path)) if values[at] is MISSING else ():
                if value_at(document, column.path[:length]) is None:
                    cells[at] = NullStruct(column.path[:length])
        return cls(line, cells, values)


def is_blank_key(value: Any) -> bool:
    """Return whether a table's cell, or the value of a key that spans several, is blank."""
    if type(value) is dict:
        return all(map(is_blank_key, value.values()))
    return type(value) is NullStruct or is_null(value) or value == ""


def check_keys(table: CheckedInput, options: WriteOptions) -> None:
    """Stop if a table has no column for a key, because each of its rows would be taken for new."""
    if options.mode == "insert" or options.drop or not (table.columns and table.count):
        return
    for key in options.upsert_fields:
        if not _key_columns(table.columns, key):
            remedy = "" if options.mode == "delete" else ", or add the rows with --mode insert"
            raise TransferError(
                f"the table has no column for the key {excerpt(key)}; name the columns that "
                f"identify a document with --upsertFields{remedy}"
            )


def _key_columns(columns: Sequence[Column], key: str) -> list[int]:
    return [
        index
        for index, column in enumerate(columns)
        if column.name == key or (column.name.startswith(f"{key}.") and column.path[1:])
    ]


class Matcher:
    """Finds stored documents by their keys.

    If the stored keys have leading zeros, a key that has lost them is found too, so that the
    merge stops instead of adding a second document.
    """

    def __init__(
        self, collection: Collection[Any], table: CheckedInput, options: WriteOptions
    ) -> None:
        columns, keys = table.columns, options.upsert_fields
        sample = [] if options.mode == "delete" else table.sample
        stored = (key_value(document, key) for document in sample for key in keys)
        self._code_widths = {len(one) for one in stored if type(one) is str and one[:1] == "0"}
        self._collection = collection.with_options(read_preference=ReadPreference.PRIMARY)
        self._columns = columns
        self._keys = list(keys)
        self.key_columns = {key: _key_columns(columns, key) for key in {"_id", *keys}}
        self.key_indexes = [index for key in keys for index in self.key_columns[key]]
        self._blank_ids: dict[bytes, int] = {}

    def has_blank_key(self, row: TableRow) -> bool:
        return all(is_blank_key(row.cells[at]) for at in self.key_indexes)

    def is_claimed(self, row: TableRow, stored: Document) -> bool:
        """Only the first row with a blank `_id` is the document whose `_id` is null or empty."""
        if self._keys != ["_id"] or not self.has_blank_key(row):
            return False
        return self._blank_ids.setdefault(order.key(stored["_id"]), row.line) != row.line

    def stored_bson(self, documents: list[Document]) -> set[bytes]:
        """Return the stored documents with these `_id`s, which takes far less than `candidates`.

        A repeated `_id` is omitted, because an earlier row may change its document.
        """
        ids = Counter(key for one in documents if type(key := one.get("_id")) in _PLAIN_IDS)
        query = {"_id": {"$in": [key for key, count in ids.items() if count == 1]}}
        is_useful = ids and self._keys == ["_id"]
        return set(read_raw(self._collection, query)) if is_useful else set()

    def candidates(self, rows: Sequence[TableRow]) -> dict[int, list[Document]]:
        """Return the documents that have each row's key by its line, the most similar one first."""
        found: dict[int, list[Document]] = {row.line: [] for row in rows}
        for keys, read in self._attempts():
            searches = [(row, one) for row in rows if not found[row.line] and (one := read(row))]
            for block in in_blocks(searches, lambda search: len(search[1][0]) * _VALUE_BYTES):
                for row, document in self._search(keys, block):
                    if keys == self._keys or self._has_key(row, document):
                        found[row.line].append(document)
        self._rank([(row, found[row.line]) for row in rows if len(found[row.line]) > 1])
        return found

    def _attempts(self) -> Iterator[tuple[list[str], Callable[[TableRow], list[_Readings]]]]:
        """Yield the fields of each query, and a function that returns a row's values for them."""
        id_names = [self._columns[index].name for index in self.key_columns["_id"]]
        # `_id` identifies the document even if the key is blank or not unique.
        if id_names:
            yield ["_id"], lambda row: [self._readings(row, "_id")]
        if len(id_names) > 1:
            yield ["_id"], lambda row: [self._readings(row, "_id", reorder=True)]
            yield id_names, self._id_field_readings
        if self._keys != ["_id"] and self.key_indexes:
            yield self._keys, self._key_readings

    def _key_readings(self, row: TableRow) -> list[_Readings]:
        """A key identifies no document if all of its cells are blank."""
        return [] if self.has_blank_key(row) else [self._readings(row, key) for key in self._keys]

    def _id_field_readings(self, row: TableRow) -> list[_Readings]:
        """Search by field only if a row has too many combinations, because that needs a scan."""
        choices = [self._cell_readings(row, index) for index in self.key_columns["_id"]]
        if prod(map(len, choices)) * factorial(len(choices)) <= _READINGS_MAX:
            return []
        return list(map(_by_sort_key, choices))

    def _rank(self, contested: list[tuple[TableRow, list[Document]]]) -> None:
        """Sort the candidates of each row. A document that equals another row comes last."""
        width = len(self._columns)
        scores = [{id(one): self._similarity(row, one) for one in docs} for row, docs in contested]
        taken = {key for own in scores for key, score in own.items() if score >= width}
        for (_, matches), own in zip(contested, scores, strict=True):
            ranks = {key: width * (s < width and key in taken) - s for key, s in own.items()}
            matches.sort(key=lambda one: ranks[id(one)])

    def _readings(self, row: TableRow, key: str, *, reorder: bool = False) -> _Readings:
        indexes = self.key_columns[key]
        is_null_id = key == "_id" and all(
            self._columns[at].shape and row.cells[at] is MISSING for at in indexes
        )
        if not indexes or is_null_id:
            values: Any = [None]
        elif self._columns[indexes[0]].name == key:
            values = self._cell_readings(row, indexes[0], [None])
        else:
            values = self._documents(row, indexes, key.count(".") + 1, reorder=reorder)
        return _by_sort_key(islice(values, _READINGS_MAX))

    def _cell_readings(self, row: TableRow, index: int, blanks: Any = (MISSING, None)) -> list[Any]:
        cell, value = row.cells[index], row.values[index]
        column = self._columns[index]
        if column.shape:
            return self._value_readings(value, column.shape, blanks)
        if cell is MISSING or cell == "":
            return [*blanks, ""]
        # A placeholder such as `NA` is read as null, but must not match the documents with no key.
        values = [] if cell in column.type.nulls and value is None else [value]
        if not column.has_declared_type:
            values += readings(cell)
        if not column.declared and (text := cell_text(cell)).isdigit():
            values += map(text.zfill, self._code_widths)
        return list({order.key(one): one for one in reversed(values)}.values())[::-1]

    def _value_readings(self, value: Any, shape: Shape, blanks: Any) -> list[Any]:
        """A typed value has only the readings that the stored keys or a dropped mark suggest."""
        if value is None or value is MISSING:
            return list(blanks)
        values = key_readings(value, shape)
        may_be_code = self._code_widths and type(value) is not str
        if may_be_code and type(text := convert(value, "")) is str and text.isdigit():
            values += map(text.zfill, self._code_widths)
        return list({order.key(one): one for one in values if one is not None}.values())

    def _documents(
        self, row: TableRow, indexes: list[int], depth: int, *, reorder: bool
    ) -> Iterator[Document]:
        """Yield the readings of a key that is a document, with a column for each field."""
        for values in product(*(self._cell_readings(row, index) for index in indexes)):
            document: Document = {}
            for index, value in zip(indexes, values, strict=True):
                if value is not MISSING:
                    set_path(document, self._columns[index].path[depth:], value, row.line, pad=True)
            # Equality depends on the order of the fields, which a table does not record.
            yield from map(dict, permutations(document.items())) if reorder else [document]

    def _search(
        self, keys: list[str], searches: list[tuple[TableRow, list[_Readings]]]
    ) -> Iterator[tuple[TableRow, Document]]:
        """Yield each row with the documents that have one of its readings in every key."""
        query, by_first_key, counts = {}, defaultdict(list), Counter[int]()
        for at, key in enumerate(keys):
            values = {code: value for _, wanted in searches for code, value in wanted[at].items()}
            query[key] = {"$in": list(values.values())}
        for row, (firsts, *others) in searches:
            for first in firsts:
                by_first_key[first].append((row, others))
        for raws in in_blocks(read_raw(self._collection, query), len):
            for document in bson_codec.decode_all(raws):
                first, *rest = (order.key(key_value(document, key)) for key in keys)
                waiting = by_first_key.get(first, [])
                for row, others in waiting:
                    if all(map(operator.contains, others, rest)):
                        counts[row.line] += 1
                        yield row, document
                waiting[:] = (one for one in waiting if counts[one[0].line] < _CANDIDATES_MAX)

    def _has_key(self, row: TableRow, document: Document) -> bool:
        indexes = self.key_indexes
        return bool(indexes) and all(self._is_unedited(row, index, document) for index in indexes)

    def _similarity(self, row: TableRow, document: Document) -> float:
        """Count the equal cells. In a tie, the key that has the inferred type wins."""
        score = sum(self._is_unedited(row, index, document) for index in range(len(row.cells)))
        return score + 0.5 * all(
            order.equal(row.values[index], self._columns[index].find(document)[1])
            for index in self.key_indexes
        )

    def _is_unedited(self, row: TableRow, index: int, document: Document) -> bool:
        column, cell = self._columns[index], row.cells[index]
        stored = column.find(document)[1]
        if column.shape:
            return _UNCHECKED.is_unedited(row.values[index], stored, column.shape)
        return cell is MISSING or is_cell_of(cell, stored)


def _by_sort_key(values: Iterable[Any]) -> _Readings:
    """Omit the values that `$in` rejects, or would take for operators or patterns."""
    return {
        order.key(value): value
        for value in values
        if value is not UNDEFINED and value is not MISSING and type(value) is not Regex
        if not (type(value) is dict and next(iter(value), "")[:1] == "$" and "$ref" not in value)
    }


def key_value(document: Document, path: str) -> Any:
    value = value_at(document, tuple(path.split(".")))
    return None if value is MISSING else value
