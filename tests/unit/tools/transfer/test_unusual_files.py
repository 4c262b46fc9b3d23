"""Files that are read as their writer meant them, or refused for their real cause."""

from __future__ import annotations

import io
import re
import zipfile
from datetime import datetime
from typing import Any

import pytest
import zstandard
from bson import Binary
from bson.datetime_ms import DatetimeMS
from xlsxwriter import Workbook

from psdb.transfer.errors import TransferError
from psdb.transfer.extended_json import reader as json_reader
from support.import_memory import peak_of_import
from support.transfer_kit import check, export, read, same_bson, xls


def day(month: int, number: int) -> dict[str, Any]:
    return {"a": DatetimeMS(datetime(2025, month, number))}


@pytest.mark.parametrize("types", [{}, {"a": "date"}])
def test_the_order_of_dotted_dates(types: dict[str, str]) -> None:
    table = "a\n03.04.2025\n"
    assert read(table, column_types=types) == [day(4, 3)]
    assert read(f"{table}01.31.2025\n", column_types=types, date_order="mdy") == [
        day(3, 4),
        day(1, 31),
    ]
    assert read(f"{table}1/31/2025\n", column_types=types) == [day(4, 3), day(1, 31)]
    with pytest.raises(TransferError, match=r"line 3: '31\.01\.2025'"):
        read(f"{table}31.01.2025\n", column_types=types, date_order="mdy")


@pytest.mark.parametrize(
    "table",
    ["a,n,x\np,5,1.5\nq,7,2.5\n,12,2.0\n", "n,a\n5,p\n7,q\n12,\n", "year,n\n2024,5\n2025,7\n,12\n"],
)
def test_a_last_row_of_sums_without_a_label(table: str) -> None:
    with pytest.raises(TransferError, match="line 4: the last row holds the sums"):
        read(table)
    assert [one["n"] for one in read(table, totals="skip")] == [5, 7]


@pytest.mark.parametrize("table", [
    "n,a\n1,p\n2,q\n3,\n", "a,n\np,5\n,7\n,12\n", "a,n\np,5\nq,7\n,20\n", "_id,a\n5,p\n7,q\n12,\n",
    "x,y\n5,1\n7,1\n12,\n",
])  # fmt: skip
def test_a_last_row_that_is_data(table: str) -> None:
    assert len(read(table)) == 3


@pytest.mark.parametrize("date_1904", [False, True])
def test_negative_times(date_1904: bool) -> None:
    cells = [(-0.25, "hh:mm"), (-1.25, 20), (-0.25, "[h]:mm"), (-0.25, "0.00 \\h"), (0.25, "hh:mm")]
    cells.append((-0.25, "[mm]"))
    with Workbook(out := io.BytesIO(), {"in_memory": True, "date_1904": date_1904}) as book:
        sheet = book.add_worksheet()
        sheet.write_row(0, 0, list("abcdef"))
        for column, (number, code) in enumerate(cells):
            sheet.write_number(1, column, number, book.add_format({"num_format": code}))
    (row,) = read(out.getvalue(), "")
    assert list(row.values()) == [
        "-6:00:00",
        "-30:00:00",
        "-6:00:00",
        -0.25,
        "06:00:00",
        "-6:00:00",
    ]


def test_a_negative_time_in_xls() -> None:
    assert read(xls({(0, 0): "a", (1, 0): (-0.25, "hh:mm")}), "") == [{"a": "-6:00:00"}]


def test_text_that_resembles_the_escapes_of_a_workbook() -> None:
    documents = [{"Due_x0020_x0031_": text} for text in ("_x0020_x0031_", "_x0020\r_", "_x005F_")]
    assert read(export(documents, format="xlsx"), "") == documents


def test_text_that_is_no_escape_is_written_as_it_is() -> None:
    archive = zipfile.ZipFile(io.BytesIO(export([{"a": "logo_x1080.png"}], format="xlsx")))
    assert b">logo_x1080.png<" in archive.read("xl/worksheets/sheet1.xml")


@pytest.mark.parametrize("folder", ["", "book/"])
def test_a_workbook_in_another_folder(folder: str) -> None:
    source = zipfile.ZipFile(io.BytesIO(export([day(1, 31)], format="xlsx")))
    with zipfile.ZipFile(out := io.BytesIO(), "w") as moved:
        for name in source.namelist():
            content = re.sub(rb'(?<=["/])xl/', folder.encode(), source.read(name))
            moved.writestr(name.replace("xl/", folder), content)
    assert read(out.getvalue(), "") == [day(1, 31)]


def test_encrypted_workbooks() -> None:
    plain = xls({(0, 0): "a"})
    package = plain.replace(
        "Workbook".encode("utf-16-le") + bytes(16), "EncryptedPackage".encode("utf-16-le")
    )
    with zipfile.ZipFile(ods := io.BytesIO(), "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("content.xml", b"\x93\x01")
        archive.writestr("META-INF/manifest.xml", "<manifest:encryption-data/>")
    for data in (package, ods.getvalue()):
        with pytest.raises(TransferError, match="the workbook is encrypted"):
            read(data, "")


def test_zstandard_with_a_long_window_or_a_skippable_frame() -> None:
    frame = zstandard.ZstdCompressor().compressobj()
    data = bytearray(frame.compress(b"a\n1\n") + frame.flush())
    skippable = b"\x50\x2a\x4d\x18\x04\0\0\0" + len(data).to_bytes(4, "little")
    assert read(skippable + data) == [{"a": 1}]
    data[5] = (31 - 10) << 3  # the window's descriptor
    assert read(bytes(data)) == [{"a": 1}]
    data[5] = (32 - 10) << 3
    with pytest.raises(TransferError, match="a window of more than 2 GiB"):
        read(bytes(data))


def test_json_is_refused_only_if_its_bson_is_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    """Escapes, indentation and types make the text of a document far longer than its BSON."""
    monkeypatch.setattr(json_reader, "_CHUNK_CHARACTERS", 16)
    for value in ("\0" * 900, Binary(bytes(900), 128), [1.2345678901234567e-300] * 75, [{}] * 100):
        text = export(documents := [{"a": value}], canonical=True, pretty=True)
        monkeypatch.setattr(json_reader, "DOCUMENT_BYTES_MAX", 1000)
        assert same_bson(check(text, "").documents, documents)
    with pytest.raises(TransferError, match="document 1 is larger than 16 MB"):
        read('{"data": [' + '{"name": "lamp"}, ' * 1000 + "{}]}", "")


@pytest.mark.long
@pytest.mark.parametrize(("start", "line"), [
    ('{"data": [', '{"name": "lamp", "price": 20.5, "tags": ["a", "b"]},\n'),
    ('a,b\n"', "a cell of some length,and another one beside it\n"),
])  # fmt: skip
def test_an_endless_record_is_refused_early(tmp_path, start: str, line: str) -> None:
    with (path := tmp_path / "input").open("w") as file:
        file.writelines([start, *[line * 2**14] * 256])
    peak, code = peak_of_import(path, "--dry-run")
    assert (code, peak < 450 * 2**20) == (1, True)
