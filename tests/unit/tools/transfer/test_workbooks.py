"""Workbook import: cell types, the choice of a sheet, and the size limits."""

from __future__ import annotations

import io
import sys
import zipfile
from datetime import date, datetime
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from xlsxwriter import Workbook

from psdb.transfer.errors import TransferError
from psdb.transfer.workbooks import reader
from support.transfer_kit import check, read, same_bson, xls

ROWS = [
    ["name", "price", "zip", "day", "sold"],
    ["lamp", 1.5, "02134", date(2024, 1, 31), True],
    ["bed", 200, 80202, datetime(2024, 2, 1, 17, 5), False],
]
DOCUMENTS = [
    {"name": "lamp", "price": 1.5, "zip": "02134", "day": DatetimeMS(1706659200000), "sold": True},
    {"name": "bed", "price": 200, "zip": "80202", "day": DatetimeMS(1706807100000), "sold": False},
]
NAMESPACES = 'xmlns:calcext="urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0"'
for prefix in ("office", "table", "text"):
    NAMESPACES += f' xmlns:{prefix}="urn:oasis:names:tc:opendocument:xmlns:{prefix}:1.0"'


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
            f"<office:document-content {NAMESPACES}><office:body><office:spreadsheet>"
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
        sheet.write_row(2, 0, [3, 4])
    imported = check(out.getvalue())
    assert imported.documents == [{"a": 2, "b": None}, {"a": 3, "b": 4}]
    assert "1 cell(s) hold an error" in imported.warnings[0]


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


def test_uncalculated_formulas_stop_the_import() -> None:
    data = xlsx([["a", "b", "c"], [2, 3, "=A2*B2"]], origin=(0, 1))
    saved = rewrite(data, "xl/workbook.xml", ' fullCalcOnLoad="1"', "")
    for doubtful in (data, rewrite(saved, "xl/worksheets/sheet1.xml", "</f><v>0</v>", "</f><v/>")):
        with pytest.raises(TransferError, match=r"line 2: 1 formula.* --parseGrace skipField"):
            read(doubtful)
        assert read(doubtful, parse_grace="skipField") == [{"a": 2, "b": 3}]
    assert not check(saved).warnings


def test_a_date_before_1900() -> None:
    data = xlsx([["n", "day"], [-1, date(2024, 1, 31)]], origin=(2, 1))
    data = rewrite(data, "xl/worksheets/sheet1.xml", "<v>45322</v>", "<v>-18134.75</v>")
    assert read(data) == [{"n": -1, "day": DatetimeMS(datetime(1850, 5, 6, 6))}]


@pytest.mark.parametrize(("layout", "number", "value"), [
    ("00000", 2134, "02134"), ("00000\\-0000", 21340001, "02134-0001"), ("00000", 80202, "80202"),
    ("[h]:mm:ss.00", 10.63 / 86400, "0:00:10.63"), ("[h]:mm", 1.5, "36:00:00"), ("0.00", 2, 2),
    ("0", 2, 2), ("00000_)", 2134, "02134"), ("0#########", 2134, "02134"), ('"0"#', 21, "021"),
    ("[<=99999]00000;00000-0000", 2134, "02134"), ("[<=999]000;000-00", 2134, "021-34"),
])  # fmt: skip
def test_leading_zeros_and_durations(layout: str, number: float, value: Any) -> None:
    out = io.BytesIO()
    with Workbook(out, {"in_memory": True}) as workbook:
        sheet = workbook.add_worksheet()
        sheet.write_row(1, 1, ["a", "n"])
        sheet.write(2, 1, number, workbook.add_format({"num_format": layout}))
        sheet.write(2, 2, 1)
    old = xls({(1, 1): "a", (1, 2): "n", (2, 1): (number, layout), (2, 2): 1})
    assert read(out.getvalue()) == read(old) == [{"a": value, "n": 1}]


def test_leading_zeros_and_errors_in_ods() -> None:
    rows = ods_row('"string" office:string-value="zip"', '"string" office:string-value="n"')
    rows += (
        '<table:table-row><table:table-cell office:value-type="float" office:value="2134">'
        '<text:p>02134</text:p></table:table-cell><table:table-cell office:value-type="string" '
        'office:string-value="" calcext:value-type="error"><text:p>#DIV/0!</text:p>'
        "</table:table-cell></table:table-row>"
    )
    rows += ods_row('"float" office:value="80202"', '"float" office:value="2"')
    assert read(ods(rows)) == [{"zip": "02134", "n": None}, {"zip": "80202", "n": 2}]


def repeated_row(rows: int, columns: int, content: str) -> str:
    return (
        f'<table:table-row table:number-rows-repeated="{rows}"><table:table-cell '
        f'office:value-type="string" table:number-columns-repeated="{columns}">'
        f"<text:p>{content}</text:p></table:table-cell></table:table-row>"
    )


def test_errors_and_formulas_in_xls() -> None:
    data = xls({(0, 0): "a", (0, 1): "b", (1, 0): "#DIV/0!", (1, 1): "=1+1", (1, 2): ""})
    assert read(data) == [{"a": "#DIV/0!", "b": ""}]
    with pytest.raises(TransferError, match="line 2: 1 formula"):
        read(data, keep_cells=True)


EXPANDING = {
    "a repeated long text": lambda: ods(repeated_row(1_000_000, 1, "x" * 2000)),
    "a repeated block": lambda: ods(repeated_row(1_000_000, 90, "x")),
    "a distant cell": lambda: xlsx([[1], *[[]] * 90_000, [None] * 1000 + [1]]),
    "a shared string": lambda: rewrite(
        xlsx([["x"]] * 300), "xl/sharedStrings.xml", ">x<", f">{'x' * 10**6}<"
    ),
    "a distant cell in .xls": lambda: xls({(0, 0): "a", (65535, 255): "a"}),
    "a shared string in .xls": lambda: xls({(n, 0): "x" * 8000 for n in range(26_000)}),
}


@pytest.mark.sweep("a distant cell")
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the memory of a process")
@pytest.mark.parametrize("case", EXPANDING)
def test_a_small_workbook_that_expands_is_refused(case: str, monkeypatch) -> None:
    monkeypatch.setattr(reader, "MEMORY_BYTES", 150 * 2**20)
    assert read(xlsx(ROWS)) == DOCUMENTS
    with pytest.raises(TransferError, match=r"within 150 MiB .* save the sheet as CSV"):
        read(EXPANDING[case]())
