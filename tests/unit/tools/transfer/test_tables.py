"""CSV and TSV as people save them: the clean file's documents, or an error that names the cause."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import zipfile
from typing import Any

import pytest
import zstandard

from psdb.transfer.errors import TransferError
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ReadOptions
from support.transfer_kit import check, read, same_bson

CLEAN = "name,price,code\nlamp,1.5,007\nbed,200,12\n"
SEMICOLONS = "name;price;code\nlamp;1,5;007\nbed;200;12\n"
DOCUMENTS = [
    {"name": "lamp", "price": 1.5, "code": "007"},
    {"name": "bed", "price": 200, "code": "12"},
]


def zipped(*names: str) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        for name in names:
            archive.writestr(name, CLEAN)
    return out.getvalue()


SAME = {
    "clean": CLEAN,
    "CRLF": CLEAN.replace("\n", "\r\n"),
    "CR": CLEAN.replace("\n", "\r"),
    "no final newline": CLEAN.rstrip(),
    "byte order mark": CLEAN.encode("utf-8-sig"),
    "UTF-16": CLEAN.encode("utf-16"),
    "UTF-16LE without a mark": CLEAN.encode("utf-16-le"),
    "UTF-16BE without a mark": CLEAN.encode("utf-16-be"),
    "semicolons": SEMICOLONS,
    "semicolons and decimal points": CLEAN.replace(",", ";"),
    "tabs": CLEAN.replace(",", "\t"),
    "pipes": CLEAN.replace(",", "|"),
    "Excel directive": "sep=;\r\n" + CLEAN.replace(",", ";"),
    "blank lines": CLEAN.replace("\n", "\n\n"),
    "rows of delimiters": CLEAN + ",,\n , ,\n",
    "title": "Prices of 2026\n\n" + CLEAN,
    "padded title": "Prices of 2026,,\n,,\n" + CLEAN,
    "padded title with a comma": "Sales, March 2026;;\n" + SEMICOLONS,
    "title with a comma": "Sales, March 2026\n" + SEMICOLONS,
    "title with a comma, set apart": "Sales, March 2026\n\n" + CLEAN,
    "export details": "Exported:,2026-03-01\nSource:,shop\n" + CLEAN,
    "comments": "# Exported on Monday, May 4\n# Source: shop\n" + CLEAN,
    "code fence": f"```csv\n{CLEAN}```\n",
    "spaces around names": CLEAN.replace("name,price,code", " name , price,code "),
    "spaces after delimiters": CLEAN.replace(",", ", "),
    "spaces around values": CLEAN.replace(",", " , "),
    "all quoted": '"name","price","code"\n"lamp","1.5","007"\n"bed","200","12"\n',
    "spaces around quotes": '"name" , "price","code"\n"lamp" ,"1.5","007" \nbed,200,12\n',
    "empty columns": "".join(f",{line},,\n" for line in CLEAN.splitlines()),
    "trailing zero": CLEAN.replace("1.5", "1.50"),
    "gzip": gzip.compress(CLEAN.encode("utf-16")),
    "bzip2": bz2.compress(CLEAN.encode()),
    "xz": lzma.compress(CLEAN.encode()),
    "Zstandard": b"".join(map(zstandard.compress, (CLEAN[:20].encode(), CLEAN[20:].encode()))),
    "zip": zipped("prices.csv", "__MACOSX/._prices.csv"),
}


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("file_name", ["table.csv", ""])
@pytest.mark.parametrize("variant", SAME)
def test_variants_give_the_same_documents(variant: str, file_name: str) -> None:
    imported = check(SAME[variant], file_name)
    assert imported.documents == DOCUMENTS
    assert same_bson(imported.documents, DOCUMENTS)
    assert not imported.warnings


def test_the_summary_states_what_was_detected() -> None:
    data = gzip.compress(f"Prices\n\n{SEMICOLONS}".encode("utf-16"))
    assert check(data, "prices.CSV.gz").summary == (
        "CSV, gzip, UTF-16, delimiter ';', decimal comma, header on line 3 (1 title row(s) "
        "skipped; --skipLines 0 keeps them), 2 document(s); text: name, code; number: price"
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Name;Preis (EUR, netto)\nLampe;12,5\n", [{"Name": "Lampe", "Preis (EUR, netto)": 12.5}]),
        ("Name;Ort, Land\nAda;Bern, CH\n", [{"Name": "Ada", "Ort, Land": "Bern, CH"}]),
        ("name,tags\nlamp,a;b;c\nbed,d;e;f\n", [{"tags": "a;b;c"}, {"tags": "d;e;f"}]),
        ("name, tags\nlamp, a|b\nbed, c|d\n", [{"tags": "a|b"}, {"tags": "c|d"}]),
        ("a,b\n1,2;3\n4,5;6\n", [{"a": 1, "b": "2;3"}, {"a": 4, "b": "5;6"}]),
        ('"a,1";"b,2"\nx;y\n', [{"a,1": "x", "b,2": "y"}]),
        ("a,b\tc\nx,y\tz\n", [{"a,b": "x,y", "c": "z"}]),
        ('item\tn\n"Big" lamp\t1\n"x"\t2\n', [{"item": '"Big" lamp'}, {"item": '"x"'}]),
        ('item\tn\n"two\nlines"\t1\n', [{"item": "two\nlines", "n": 1}]),
        ('a,b\n" x ",5" disk\n', [{"a": " x ", "b": '5" disk'}]),
        (",a\n0,x\n1,y\n", [{"field0": 0, "a": "x"}, {"field0": 1, "a": "y"}]),
        ("#,name\n1,x\n", [{"#": 1, "name": "x"}]),
        ("GDP\ncountry,2024,2025\nCH,1,2\n", [{"country": "CH", "2024": 1, "2025": 2}]),
        ("a,b,c\n1\n1,2,3\n", [{"a": 1}, {"c": 3}]),
        ("No.,Avg. price,Size (in.)\n1,3.5,2\n", [{"No.": 1, "Avg. price": 3.5, "Size (in.)": 2}]),
        ("a.b,a.0,c\n1,2,3\n", [{"a": {"b": 1, "0": 2}, "c": 3}]),
    ],
)
def test_layouts(text: str, expected: list[dict[str, Any]]) -> None:
    documents = read(text)
    assert [
        {name: got[name] for name in want} for got, want in zip(documents, expected, strict=True)
    ] == expected


REJECTED = {
    "unclosed quote": ('a,b\n1,2\n3,"x\n4,5\n', r"line 3: a quote .* never closes"),
    "text after a quote": ('a,b\n"Big" lamp,1\n', r"line 2: text follows a closing quote"),
    "duplicate name": ("a,b,a\n1,2,3\n", r"line 1: columns 1 and 3 have the same name, 'a'"),
    "unnamed value": ("a,b\n1,2\n1,2,3\n", r"line 3: column 3 has the value '3'"),
    "unnamed value after the sample": ("a,b\n" + "1,2\n" * 300 + "1,2,3\n", r"line 302: column 3"),
    "short header": ("a,b\nx,y,z\nx,y,z\n", r"line 2: column 3 has the value 'z'"),
    "two header rows": ("Item,Values,\n" + CLEAN, r"line 2: column 3 .* --skipLines"),
    "thousands or decimals": ("a;b\n1.234;x\n", r"line 2: the point in '1.234' .* --decimal"),
    "two delimiters": ("a,b;c\nx,y;z\n", r"',' or by ';'; choose one with --delimiter"),
    "field inside a value": ("a,a.b\n1,2\n", r"line 1: the columns 'a' and 'a.b' are incompatible"),
    "value over a field": ("a.b,a\n1,2\n", r"line 1: the columns 'a.b' and 'a' are incompatible"),
    "NUL in a name": ("ab\0,c\n1,2\n", r"null byte; correct the header"),
    "code page": ("a\ncaf\xe9\n".encode("cp1252"), r"--encoding cp1252 if 'café' looks right"),
    "truncated gzip": (gzip.compress(CLEAN.encode())[:-9], r"gzip data cannot be read"),
    "truncated Zstandard": (zstandard.compress(CLEAN.encode())[:-2], r"data cannot be read"),
    "several files": (zipped("a.csv", "b.csv"), r"holds 2 files"),
    "PDF": (b"%PDF-1.7\n", r"is a PDF document"),
    "web page": ("<!DOCTYPE html>\n<p>Not found</p>\n", r"is HTML or XML"),
    "empty": ("", r"the input is empty"),
}


@pytest.mark.parametrize("case", REJECTED)
def test_malformed_or_ambiguous_input_is_rejected(case: str) -> None:
    data, message = REJECTED[case]
    with pytest.raises(TransferError, match=message) as caught:
        read(data)
    assert "\n" not in str(caught.value)


def test_unnamed_text_must_look_like_a_table() -> None:
    for text in ("error: connection refused, retrying\n", "one\ntwo\n"):
        with pytest.raises(TransferError, match=r"not recognized; give --type json"):
            read(text, "")


@pytest.mark.parametrize("text", [
    "1,1\n3,4\n", "lamp,1.5\nbed,2.5\n", "ann,1990\nbob,1985\n", "ann,Bern\nbob,Bern\n",
    "lamp,2000,1.5\nbed,150,2\n",
    "ann,a@example.org\nbob,b@example.org\n", "2024-01-31,NA,02134\n2024-02-01,2,80202\n",
    "ann,$30\nbob,$25\n", "ann,10:30\nbob,9:00\n",
])  # fmt: skip
def test_a_header_that_fits_its_columns_stops_the_import(text: str) -> None:
    with pytest.raises(TransferError, match=r"line 1: the first row looks like data.* --fields"):
        read(text)
    assert len(read(text, fields=["a", "b", "c"])) == 2


def test_a_header_with_numbers_or_dates() -> None:
    assert not check("country,2024,2025\nCH,1,2\n").warnings
    assert read("name,age,10\nann,30,1\n") == [{"name": "ann", "age": 30, "10": 1}]
    assert read("country,1/22/2020\nCH,1\n") == [{"country": "CH", "1/22/2020": 1}]
    assert len(read("name,city\nann,Bern\nname,city\n")) == 2
    assert read("0,1\n5,6\n", header_line=True) == [{"0": 5, "1": 6}]


def test_a_date_whose_offset_leads_before_the_year_1_stays_text() -> None:
    imported = check("n,at\n1,0001-01-01T00:00:00+01:00\n")
    assert imported.documents == [{"n": 1, "at": "0001-01-01T00:00:00+01:00"}]
    assert "is not a valid date" in imported.warnings[0]


def test_progress_only_advances() -> None:
    stream, reports = io.BytesIO(b"a,b\n" + b"lamp,2\n" * 5000), []
    with read_input(stream, ReadOptions(), on_progress=lambda *both: reports.append(both)):
        assert reports == sorted(set(reports))
        assert [done == total for done, total in reports] == [False] * (len(reports) - 1) + [True]


def test_options_override_detection() -> None:
    assert read("a;b\n1.234;0,5\n", decimal=",") == [{"a": 1234, "b": 0.5}]
    assert read("a;b\n1.234;0,5\n", decimal=".") == [{"a": 1.234, "b": "0,5"}]
    assert read("a|b;c\n1|2\n", delimiter="|") == [{"a": 1, "b;c": 2}]
    assert read("a\ncaf\xe9\n".encode("cp1252"), encoding="cp1252") == [{"a": "café"}]
    assert read("Item,Values,\n" + CLEAN, skip_lines=1) == DOCUMENTS
    assert read("1,x;y,3\n", fields=["a", "b"]) == [{"a": 1, "b": "x;y", "field2": 3}]


def test_array_index_fields() -> None:
    documents = read("at.0,at.1,p.0.x,p.1.x,p.1.y,0\n1,2,3,4,5,6\n", array_index_fields=True)
    assert documents == [{"at": [1, 2], "p": [{"x": 3}, {"x": 4, "y": 5}], "0": 6}]
    with pytest.raises(TransferError, match=r"line 1: 'at.1' .* must start from 0"):
        read("at.1,at.0\n1,2\n", array_index_fields=True)
    with pytest.raises(TransferError, match=r"'a.0' and 'a.b' are incompatible"):
        read("a.0,a.b\n1,2\n", array_index_fields=True)
    with pytest.raises(TransferError, match=r"line 2: 'a.2' would leave a gap"):
        read("a.0,a.1,a.2\n1,,3\n", array_index_fields=True, ignore_blanks=True)


def test_the_size_limit_applies_after_decompression() -> None:
    stream = io.BytesIO(gzip.compress(b"a,b\n" + b"1,2\n" * 100_000))
    with (
        pytest.raises(TransferError, match="larger than 10,000 bytes"),
        read_input(stream, ReadOptions(), size_limit=10_000),
    ):
        pass
