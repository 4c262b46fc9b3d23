"""Workbook import: cell types, the choice of a sheet, and the size limits."""

from __future__ import annotations

import io
import struct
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


def rewrite(data: bytes, member: str, old: str, new: str) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(data)) as source, zipfile.ZipFile(out, "w") as target:
        assert old.encode() in source.read(member)
        for name in source.namelist():
            content = source.read(name)
            target.writestr(
                name, content.replace(old.encode(), new.encode()) if name == member else content
            )
    return out.getvalue()


def test_uncalculated_formulas_are_reported() -> None:
    data = xlsx([["a", "b", "c"], [2, 3, "=A2*B2"]])
    saved = rewrite(data, "xl/workbook.xml", ' fullCalcOnLoad="1"', "")
    for doubtful in (data, rewrite(saved, "xl/worksheets/sheet1.xml", "</f><v>0</v>", "</f><v/>")):
        (warning,) = check(doubtful).warnings
        assert warning.startswith("line 2: 1 formula(s) have not been calculated")
    assert not check(saved).warnings


def test_a_date_before_1900() -> None:
    data = xlsx([["n", "day"], [-1, date(2024, 1, 31)]], origin=(2, 1))
    data = rewrite(data, "xl/worksheets/sheet1.xml", "<v>45322</v>", "<v>-18134.75</v>")
    assert read(data) == [{"n": -1, "day": DatetimeMS(datetime(1850, 5, 6, 6))}]


def test_displayed_leading_zeros_are_reported() -> None:
    out = io.BytesIO()
    with Workbook(out, {"in_memory": True}) as workbook:
        sheet = workbook.add_worksheet()
        sheet.write_row(0, 0, ["zip", "n"])
        sheet.write_row(1, 0, [2134, 1], workbook.add_format({"num_format": "00000"}))
    assert "line 2: a number loses the leading zeros" in check(out.getvalue()).warnings[0]


def repeated_row(rows: int, columns: int, content: str) -> str:
    return (
        f'<table:table-row table:number-rows-repeated="{rows}"><table:table-cell '
        f'office:value-type="string" table:number-columns-repeated="{columns}">'
        f"<text:p>{content}</text:p></table:table-cell></table:table-row>"
    )


def xls(*records: tuple[int, bytes], strings: tuple[bytes, ...] = ()) -> bytes:
    """Build a compound file whose one stream has one sheet with the given records."""

    def join(*parts: tuple[int, bytes]) -> bytes:
        return b"".join(struct.pack("<HH", kind, len(data)) + data for kind, data in parts)

    def bof(kind: int) -> tuple[int, bytes]:
        return 0x809, struct.pack("<HH12x", 0x600, kind)

    table = [(0x3C if n else 0xFC, part) for n, part in enumerate(strings)]
    size = len(join(bof(5), (0x85, bytes(9)), *table, (0xA, b"")))
    sheet = (0x85, struct.pack("<IHBB", size, 0, 1, 0) + b"S")
    stream = join(bof(5), sheet, *table, (0xA, b""), bof(0x10), *records, (0xA, b""))
    sectors = max(8, -(-len(stream) // 512))
    tables = sectors // 126 + 1
    chain = [-3] * tables + [-2, *range(tables + 2, tables + 1 + sectors), -2]
    header = b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1" + bytes(16)
    header += struct.pack(
        "<5H6x9i", 0x3E, 3, 0xFFFE, 9, 6, 0, tables, tables, 0, 4096, -2, 0, -2, 0
    )
    header += struct.pack("<109i", *range(tables), *[-1] * (109 - tables))

    def entry(name: str, kind: int, child: int, start: int, length: int) -> bytes:
        text = name.encode("utf-16-le")
        return struct.pack(
            "<64sHBB3i36xiQ", text, len(text) + 2, kind, 1, -1, -1, child, start, length
        )

    directory = entry("Root Entry", 5, 1, -2, 0) + entry(
        "Workbook", 2, -1, tables + 1, 512 * sectors
    )
    allocation = struct.pack(f"<{len(chain)}i", *chain).ljust(512 * tables, b"\xff")
    return header + allocation + directory.ljust(512, b"\0") + stream.ljust(512 * sectors, b"\0")


def xls_text(row: int, column: int, index: int) -> tuple[int, bytes]:
    return 0xFD, struct.pack("<HHHI", row, column, 0, index)


XLS_STRINGS = (
    struct.pack("<IIHB", 2, 2, 1, 0) + b"a" + struct.pack("<HB", 8002, 0) + b"x" * 8000,
    b"\1y\0z\0",
)


def test_xls() -> None:
    data = xls(xls_text(0, 0, 0), xls_text(1, 0, 1), strings=XLS_STRINGS)
    assert read(data) == [{"a": "x" * 8000 + "yz"}]


SHEET = "xl/worksheets/sheet1.xml"
EXPANDING = {
    "a repeated long text": lambda: ods(repeated_row(1_000_000, 1, "x" * 2000)),
    "a repeated block": lambda: ods(repeated_row(1_000_000, 9, "x")),
    "repeated spaces": lambda: ods(repeated_row(1, 1, '<text:s text:c="2000000000"/>')),
    "several sparse sheets": lambda: ods(
        '</table:table><table:table table:name="Next">'.join(
            ['<table:table-row table:number-rows-repeated="999999"/>' + repeated_row(1, 9, "x")] * 8
        )
    ),
    "a shared string": lambda: rewrite(
        xlsx([["x"]] * 300), "xl/sharedStrings.xml", ">x<", f">{'x' * 10**6}<"
    ),
    "cells without references": lambda: rewrite(
        xlsx([[1]]),
        SHEET,
        "</sheetData>",
        f'<row r="999999">{"<c><v>1</v></c>" * 20}</row></sheetData>',
    ),
    "a distant cell in .xls": lambda: xls(xls_text(65535, 65535, 0), strings=XLS_STRINGS),
    "a shared string in .xls": lambda: xls(
        *(xls_text(n, 0, 1) for n in range(26_000)), strings=XLS_STRINGS
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", EXPANDING)
def test_a_small_workbook_that_expands_is_not_loaded(case: str, monkeypatch) -> None:
    monkeypatch.setattr("python_calamine.CalamineWorkbook", None)
    with pytest.raises(TransferError, match="save the sheet as CSV"):
        read(EXPANDING[case]())
