"""A guess that would lose information is not made, or is reported with the flag to override it."""

from __future__ import annotations

import io
import math
import random
import uuid
from typing import Any

import pytest
from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS

from psdb.transfer.errors import TransferError
from psdb.transfer.exporting.exporter import export_documents
from psdb.transfer.options import ExportOptions
from psdb_base.encoding import bson_codec
from support.transfer_kit import check, export, read, same_bson

ID = ObjectId("650000000000000000000e01")


@pytest.mark.parametrize("kind", ["csv", "tsv", "xlsx"])
def test_an_exported_object_id_is_an_object_id(kind: str) -> None:
    documents = [{"_id": ID, "other": ID}, {"_id": ID, "other": "none yet"}]
    imported = check(export(documents, format=kind), f"t.{kind}")
    assert (imported.documents, imported.warnings) == (documents, [])
    assert "objectId: _id" in imported.summary


@pytest.mark.parametrize("kind", ["csv", "tsv", "xlsx"])
def test_an_exported_nan_is_not_null(kind: str) -> None:
    documents = [{"_id": 1, "n": 1.5}, {"_id": 2, "n": None}, {"_id": 3, "n": math.nan}]
    *others, last = check(export(documents, format=kind), f"t.{kind}").documents
    assert others == documents[:2]
    assert math.isnan(last["n"])


def test_the_warnings_name_the_types_that_restore_an_export() -> None:
    key = Binary(uuid.UUID(int=5).bytes, 4)
    document = {"at": DatetimeMS(5), "ok": True, "tags": [ID, 1], "key": key, "zip": "10115"}
    types = {"ok": "boolean", "tags": "json"}
    data = export([document], format="csv")
    warnings = " ".join(check(data).warnings)
    assert all(f"--columnType {name}={kind}" in warnings for name, kind in types.items())
    assert same_bson(read(data, column_types=types | {"key": "uuid", "zip": "string"}), [document])
    raws = [bson_codec.encode(document | {"n": Int64(1), "name": "a", "_id": ID, "x": 1.5})]
    (warning,) = export_documents(raws, io.BytesIO(), ExportOptions(format="csv")).warnings
    assert "of ok (bool), tags (array), key (binData), zip (string), n (long);" in warning


@pytest.mark.parametrize("options", [{}, {"decimal": ","}, {"column_types": {"ip": "auto"}}])
@pytest.mark.parametrize(
    "text",
    ["ip;load\n192.168.100.200;0,5\n", "ip;a\n192.168.100.200;a\n", "ip,a\n192.168.100.200,1\n"],
)
def test_an_ip_address_is_text(text: str, options: dict[str, Any]) -> None:
    imported = check(text, **options)
    assert (imported.documents[0]["ip"], imported.warnings) == ("192.168.100.200", [])
    assert "number: ip" not in imported.summary


@pytest.mark.parametrize(("text", "value", "remedy"), [
    ("x,y\n0.12345678901234567891,1\n", 0.12345678901234568, "--columnType x=decimal"),
    ("x,y\n1e-400,1\n", 0.0, "--columnType x=decimal"),
    ("x;y\n123.456.789;0,5\n", 123456789, "--columnType x=string"),
    ("x,y\n1.234.567,1\n", "1.234.567", "the column stays text"),
    (f"x,y\n{ID},1\n", str(ID), "--columnType x=objectId"),
    ("x,y\n'-1+1,1\n", "'-1+1", "--unescapeFormulas"),
    ('x,"two\nlines"\n1,2\n', 1, "--literalNames"),
    (",x\n0,1\n", 1, "becomes field0; name it, or give --fields"),
    ("x,30,y\nbob,25,1\n", "bob", "give --fields"),
    ('{"x": 0.12345678901234567891}', 0.12345678901234568, "$numberDecimal"),
    ('{"x": 1, "x": 2}', 2, "the field 'x' is repeated"),
    ('{"x": "cut \\ud83d"}', "cut \ufffd", "U+FFFD"),
])  # fmt: skip
def test_a_lossy_guess_is_reported(text: str, value: Any, remedy: str) -> None:
    imported = check(text, "")
    assert imported.documents[0]["x"] == value
    (warning,) = imported.warnings
    assert remedy in warning


def test_the_remedies_work() -> None:
    types = {"a": "decimal", "b": "objectId"}
    text = f"a,b,'=c\n0.12345678901234567891,{ID},'=1+1\n"
    assert read(text, column_types=types, unescape_formulas=True) == [
        {"a": Decimal128("0.12345678901234567891"), "b": ID, "=c": "=1+1"}
    ]


def test_a_double_that_is_printed_in_full_loses_nothing() -> None:
    assert not check("x,y\n0.10000000000000001,1.5e300\n").warnings
    assert not check('{"x": 0.30000000000000004, "y": "\\ud83d\\ude00"}', "").warnings


def test_half_an_emoji_in_shell_notation_and_in_names() -> None:
    text = "{'a\\ud83d': ['\\ud83d\\ude00\\ude00']}"
    expected = [{"a\ufffd": ["😀\ufffd"]}]
    assert read(text, "", legacy=True) == read(text.replace("'", '"'), "") == expected


def test_a_point_between_digits_does_not_nest() -> None:
    imported = check("city,PM2.5,PM2,air.PM2.5\na,12,20,3\n")
    assert imported.documents == [{"city": "a", "PM2.5": 12, "PM2": 20, "air": {"PM2.5": 3}}]
    assert imported.summary.endswith("; nested: air.PM2.5 (--literalNames keeps the names)")


def test_literal_names() -> None:
    imported = check("a,a.b,t[0],two  words\n1,2,3,4\n", literal_names=True)
    assert imported == ([{"a": 1, "a.b": 2, "t[0]": 3, "two  words": 4}], imported.summary, [])


def test_arrays_from_compass() -> None:
    text = (
        "tags[0],tags[1],items[0].n,items[1].n,m[0][0],m[0][1],tags,Weight[1]\n"
        "007,12,1,2,3,4,,5\nx,,1,,,4,,5\n,,,,,,none,5\n"
    )
    assert read(text) == [
        {"tags": ["007", "12"], "items": [{"n": 1}, {"n": 2}], "m": [[3, 4]], "Weight[1]": 5},
        {"tags": ["x"], "items": [{"n": 1}], "m": [[None, 4]], "Weight[1]": 5},
        {"tags": "none", "Weight[1]": 5},
    ]
    assert read("t[0],t[1]\n1,2\n", column_types={"t[]": "string"}) == [{"t": ["1", "2"]}]
    with pytest.raises(TransferError, match="line 2: 't' has values in several columns"):
        read("t[0],t\n1,2\n")


def test_the_summary_names_the_flag_that_keeps_a_consumed_row() -> None:
    assert "(if there is none, give --fields)" in check("ann,Bern\nbob,Oslo\n").summary
    assert read("_id\na;b\nc;d\n") == [{"_id": "a;b"}, {"_id": "c;d"}]


@pytest.mark.parametrize("legacy", [False, True])
def test_a_wide_integer_is_a_decimal(legacy: bool) -> None:
    numbers = ["12345678901234567891", "12345678901234567892", "-9223372036854775809"]
    (document,) = read(f'{{"a": [{", ".join(numbers)}]}}', "", legacy=legacy)
    assert document["a"] == list(map(Decimal128, numbers))


@pytest.mark.parametrize("rows", [
    "lamp,2,1.5\nbed,5,2.25\nTotal,7,3.75", "lamp,1,4\nbed,2,6\nGrand total:,3,",
    "lamp,2,4\nbed,5,6\nSum,7,5", "Total,7,10\nlamp,2,4\nbed,5,6",
    "lamp,2,4\nNorth Total,2,4\nbed,5,6\nSouth Total,5,6\nTotal,7,10",
    "lamp,2,1.33\nbed,5,21.33\nTotal,,22.67", "lamp,a,33\nbed,b,66\nTotal,,100",
    'lamp,a,"$1,200.50"\nbed,b,($200.00)\nTotal,,"$1,000.50"', "lamp,a,1.3\nbed,b,2.3\nTotal,,3.7",
    'lamp,a,"1.200,50 €"\nbed,b,"7,25 €"\nTotal,,"1.207,75 €"',
    "lamp,a,40 %\nbed,b,59 %\nSum,,100 %",
])  # fmt: skip
def test_a_row_of_sums_stops_the_import(rows: str) -> None:
    table = f"item,n,price\n{rows}\n"
    with pytest.raises(TransferError, match=r"line \d: the row .* holds the sums .* --totals skip"):
        read(table)
    assert [one["item"] for one in read(table, totals="skip")] == ["lamp", "bed"]
    assert len(read(table, totals="keep")) == len(rows.splitlines())


@pytest.mark.parametrize("seed", range(20))
def test_a_company_named_total_is_data_among_amounts_with_signs(seed: int) -> None:
    rng = random.Random(seed)
    rows = [
        f"{name},{rng.gauss(0, 1.5):.2f}\n" for name in ("Shell", "BP", "Total SA", "Eni") * 250
    ]
    assert len(read("company,change\n" + "".join(rows), totals="skip")) == len(rows)


@pytest.mark.parametrize("count", [2, 3, 10, 100, 1000])
def test_a_total_may_differ_from_the_sum_by_rounding_only(count: int) -> None:
    rng = random.Random(count)
    for _ in range(10):
        amounts = [rng.uniform(10, 100) for _ in range(count)]
        table = "item,price\n" + "".join(f"lamp,{amount:.1f}\n" for amount in amounts)
        assert len(read(f"{table}Total,{sum(amounts):.1f}\n", totals="skip")) == count
        assert len(read(f"{table}Total,{sum(amounts) + 10:.1f}\n")) == count + 1


def test_a_total_is_data_unless_it_holds_the_sums() -> None:
    assert len(read("id,company,sales\n1,Shell,100\n2,BP,80\n3,Total,70\n")) == 3
    for amounts in (("2", "3", "4"), ("$40", "$28", "$70")):
        assert len(read("company,sales\nShell,{}\nBP,{}\nTotal,{}\n".format(*amounts))) == 3
    documents = read("day,n\n2024-01-31,2\n2024-02-01,5\nTotal,7\n", totals="skip")
    assert [type(one["day"]) for one in documents] == [DatetimeMS] * 2
