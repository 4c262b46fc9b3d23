"""Workbook import: cell types, the choice of a sheet, and the size limits."""

from __future__ import annotations

import io
import zipfile
from datetime import date, datetime
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from xlsxwriter import Workbook

from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.workbooks import limits
from support.transfer_kit import check, read, same_bson

ROWS = [
    ["name", "price", "zip", "day", "sold"],
    ["lamp", 1.5, "02134", date(2024, 1, 31), True],
    ["bed", 200, 80202, datetime(2024, 2, 1, 17, 5), False],
]
DOCUMENTS = [
    {"name": "lamp", "price": 1.5, "zip": "02134", "day": DatetimeMS(1706659200000), "sold": True},
    {"name": "bed", "price": 200, "zip": "80202", "day": DatetimeMS(1706807100000), "sold": False},
]


def xlsx(*sheets: list[list[Any]], origin: tuple[int, int] = (0, 0), **settings: Any) -> bytes:
    out = io.BytesIO()
    settings |= {"in_memory": True, "default_date_format": "yyyy-mm-dd hh:mm"}
    with Workbook(out, settings) as workbook:
        for rows in sheets:
            sheet = workbook.add_worksheet()
            for number, cells in enumerate(rows):
                sheet.write_row(origin[0] + number, origin[1], cells)
    return out.getvalue()


def ods(rows: str) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", "<manifest:manifest/>")
        archive.writestr(
            "content.xml",
            "<office:document-content><office:body><office:spreadsheet>"
            f'<table:table table:name="Prices">{rows}</table:table>'
            "</office:spreadsheet></office:body></office:document-content>",
        )
    return out.getvalue()


def ods_row(*cells: str) -> str:
    padding = '<table:table-cell table:number-columns-repeated="16000"/>'
    content = "".join(f"<table:table-cell office:value-type={cell}/>" for cell in cells)
    return f"<table:table-row>{content}{padding}</table:table-row>".replace(
        "/>", "></table:table-cell>"
    )


@pytest.mark.parametrize(
    ("sheets", "settings"),
    [
        ([ROWS], {}),
        ([ROWS], {"date_1904": True}),
        ([ROWS], {"origin": (2, 1)}),
        ([[["Prices, March"], [], *ROWS[:2], [], ROWS[2]]], {}),
        ([[["Notes"], ["None yet"]], ROWS, []], {}),
    ],
    ids=["plain", "1904 dates", "offset", "title", "notes sheet"],
)
def test_variants_give_the_same_documents(sheets: list[Any], settings: dict[str, Any]) -> None:
    imported = check(xlsx(*sheets, **settings), "")
    assert same_bson(imported.documents, DOCUMENTS)
    assert not imported.warnings


def test_ods() -> None:
    rows = ods_row('"string" office:string-value="zip"', '"string" office:string-value="n"')
    rows += ods_row('"string" office:string-value="007"', '"float" office:value="2"')
    rows += '<table:table-row table:number-rows-repeated="1048000"><table:table-cell/>'
    imported = check(ods(rows + "</table:table-row>"), "prices.ods")
    assert same_bson(imported.documents, [{"zip": "007", "n": 2}])
    assert imported.summary.startswith("ODS workbook, sheet 'Prices', header on line 1")


def test_several_tables_need_a_choice() -> None:
    data = xlsx([["a", "b"], [1, 2]], ROWS)
    with pytest.raises(TransferError, match=r"\('Sheet1', 'Sheet2'\); choose one with --sheet"):
        read(data)
    with pytest.raises(TransferError, match="no sheet 'Other'; its sheets are 'Sheet1', 'Sheet2'"):
        read(data, sheet="Other")
    assert read(data, sheet="Sheet2") == DOCUMENTS


@pytest.mark.parametrize(
    ("cell", "type_name", "value"),
    [("12", "double", 12.0), ("2024-01-31", "date", DatetimeMS(1706659200000))],
)
def test_text_stays_text_unless_a_type_is_declared(cell: str, type_name: str, value: Any) -> None:
    data = xlsx([["a", "b"], [cell, 1]])
    imported = check(data)
    assert imported.documents == [{"a": cell, "b": 1}]
    assert f"--columnType a={type_name}" in imported.warnings[0]
    assert read(data, column_types={"a": type_name}) == [{"a": value, "b": 1}]


def test_formulas_give_their_saved_result() -> None:
    out = io.BytesIO()
    with Workbook(out, {"in_memory": True}) as workbook:
        sheet = workbook.add_worksheet()
        sheet.write_row(0, 0, ["a", "b"])
        sheet.write_formula(1, 0, "=1+1", None, 2)
        sheet.write_formula(1, 1, "=1/0", None, "#DIV/0!")
    imported = check(out.getvalue())
    assert imported.documents == [{"a": 2, "b": ""}]
    assert "1 cell(s) of the workbook hold an error" in imported.warnings[0]


def test_limits_apply_before_a_sheet_is_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("python_calamine.CalamineWorkbook", None)
    with pytest.raises(TransferError, match="spans 90,001 rows and 1,001 columns"):
        read(xlsx([[1]], origin=(90_000, 1000)))
    repeated = ods_row('"float" office:value="1" table:number-columns-repeated="90"')
    repeated = repeated.replace("-row>", '-row table:number-rows-repeated="1000000">', 1)
    with pytest.raises(TransferError, match="spans 1,000,000 rows and 90 columns"):
        read(ods(repeated))
    data = xlsx(ROWS)
    monkeypatch.setattr(limits, "WORKBOOK_BYTES_MAX", len(data) + 1)
    with pytest.raises(TransferError, match="uncompressed, and the limit is"):
        read(data)


def test_damaged_workbooks() -> None:
    for data in (xlsx(ROWS)[:-200], b"\xd0\xcf\x11\xe0" + bytes(600), ods("<table:table-row")):
        with pytest.raises(TransferError, match=r"cannot be read|no visible sheet"):
            read(data, "book.xlsx")
