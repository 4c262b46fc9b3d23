"""Distinguishes the new rows with a blank key from those that an export has written.

A blank key identifies no document, so its row is inserted. The export of a document without a key
has such a row too, and a merge must not duplicate it. If the table has no `_id`, only the other
cells can show this: each stored document with a blank key accounts for one row that equals it.
"""

from __future__ import annotations

import math
from collections import Counter
from contextlib import suppress
from functools import cached_property
from typing import Any

from pymongo import ReadPreference
from pymongo.collection import Collection

from psdb.transfer.cells.forms import PARSE_ERRORS, cell_text
from psdb.transfer.cells.stored_types import read_as
from psdb.transfer.cells.typed_values import fingerprint
from psdb.transfer.importing.matching import TableRow
from psdb.transfer.importing.reader import CheckedInput
from psdb.transfer.raw_documents import read_raw
from psdb.transfer.tables.columns import Column
from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec


class KeylessDocuments:
    """The stored documents whose key columns are blank.

    They are read for the first row, which the rehearsal of a merge presents before any write. A
    new row is therefore never taken for the export of an equal one that an earlier batch inserted.
    """

    def __init__(
        self, collection: Collection[Any], table: CheckedInput, key_indexes: list[int]
    ) -> None:
        self._collection = collection.with_options(read_preference=ReadPreference.PRIMARY)
        self._table, self._key_indexes = table, key_indexes
        self._exported_lines: set[int] = set()

    def claim(self, row: TableRow) -> bool:
        """Return whether a row equals a document that no other row has claimed."""
        if row.line not in self._exported_lines and self._unclaimed[own := self._row_hash(row)]:
            self._unclaimed[own] -= 1
            self._exported_lines.add(row.line)
        return row.line in self._exported_lines

    @cached_property
    def _unclaimed(self) -> Counter[int]:
        names = (self._table.columns[at].name for at in self._key_indexes)
        query = {name: {"$in": [None, "", math.nan]} for name in names}
        documents = map(bson_codec.decode, read_raw(self._collection, query))
        return Counter(map(self._document_hash, documents))

    def _row_hash(self, row: TableRow) -> int:
        return hash(
            tuple(
                fingerprint(value, one.shape)
                if one.shape
                else _meaning(one, cell, one.type.decimal)
                for one, cell, value in zip(self._table.columns, row.cells, row.values, strict=True)
            )
        )

    def _document_hash(self, document: Document) -> int:
        cell_of = self._table.exported_cell
        pairs = ((one, one.find(document)[1]) for one in self._table.columns)
        return hash(
            tuple(
                fingerprint(value, one.shape) if one.shape else _meaning(one, cell_of(value), ".")
                for one, value in pairs
            )
        )


def _meaning(column: Column, cell: Any, decimal: str | None) -> Any:
    """Return what the spellings of a cell share, such as `19.90` and `19.9`, or `'=1` and `=1`."""
    if cell is MISSING or cell == "":
        return ""
    if type(cell) is float and cell.is_integer():  # a workbook does not distinguish 1.0 from 1
        cell = int(cell)
    if column.like is not MISSING and not isinstance(column.like, str):
        with suppress(*PARSE_ERRORS):
            return order.key(read_as(cell, column.like, decimal, column.type.date_order))
    return cell_text(cell).lstrip("'")
