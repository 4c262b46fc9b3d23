"""Runs the import and export engines in process, without a server."""

from __future__ import annotations

import io
from typing import Any, NamedTuple

import xlwt

from psdb.transfer.exporting.exporter import export_documents
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ExportOptions, ReadOptions
from psdb_base.encoding import bson_codec


class Imported(NamedTuple):
    documents: list[dict[str, Any]]
    summary: str
    warnings: list[str]


def check(data: bytes | str, name: str = "table.csv", **options: Any) -> Imported:
    stream = io.BytesIO(data.encode() if isinstance(data, str) else data)
    with read_input(stream, ReadOptions(**options), name=name) as checked:
        documents = checked.preview(checked.count)
        return Imported(documents, checked.summary, list(map(str, checked.warnings)))


def read(data: bytes | str, name: str = "table.csv", **options: Any) -> list[dict[str, Any]]:
    return check(data, name, **options).documents


def export(documents: list[dict[str, Any]], **options: Any) -> bytes:
    out = io.BytesIO()
    result = export_documents(map(bson_codec.encode, documents), out, ExportOptions(**options))
    assert result.count == len(documents)
    return out.getvalue()


def xls(cells: dict[tuple[int, int], Any]) -> bytes:
    """Write an .xls file. A pair is a number with its format."""
    book, out = xlwt.Workbook(), io.BytesIO()
    sheet = book.add_sheet("Sheet1")
    for (row, column), cell in cells.items():
        if type(cell) is tuple:
            sheet.write(row, column, cell[0], xlwt.easyxf(num_format_str=cell[1]))
        elif str(cell).startswith("#"):
            sheet.row(row).set_cell_error(column, cell)
        else:
            sheet.write(row, column, xlwt.Formula(cell[1:]) if str(cell)[:1] == "=" else cell)
    book.save(out)
    return out.getvalue()


def same_bson(left: list[dict[str, Any]], right: list[dict[str, Any]]) -> bool:
    """Compare types and field order too, which `==` ignores."""
    return list(map(bson_codec.encode, left)) == list(map(bson_codec.encode, right))
