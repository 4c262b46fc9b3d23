"""Export formats, and what the importer reads back from them."""

from __future__ import annotations

import io
import json
import zipfile
from typing import Any

import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from psdb.transfer.errors import TransferError
from psdb.transfer.workbooks import writer as workbook_writer
from psdb_base.documents.values import UNDEFINED, DBPointer, RawRegex, Symbol
from support.transfer_kit import export, read, same_bson

ID = ObjectId("64b0c0ffee0123456789abcd")
VALUES = [
    *(1, Int64(1), 1.0, -0.0, 1e300, float("nan"), float("-inf"), Decimal128("1.20")),
    *("é\0\u2028", "$5", True, None, ID, Timestamp(1, 2), MinKey(), MaxKey()),
    *(DatetimeMS(1500), DatetimeMS(-5), DatetimeMS(2**60)),
    *(b"\x01", Binary(b"a", 2), Binary(bytes(16), 4), Regex("a", "iu"), RawRegex("a", "g")),
    *(Code("x"), Code("x", {"a": UNDEFINED, "n": Int64(1)}), Code("x", {})),
    *(UNDEFINED, Symbol("s"), DBPointer("a.b", ID)),
    *({"$ref": "c", "$id": 1}, {"$regex": "a", "$options": "i"}, {}, [[]]),
]


@pytest.mark.parametrize("layout", [{}, {"json_array": True, "pretty": True}])
def test_canonical_json_preserves_every_type(layout: dict[str, bool]) -> None:
    documents = [{"value": value, "nested": [{"value": value}]} for value in VALUES]
    assert same_bson(read(export(documents, canonical=True, **layout), ""), documents)


@pytest.mark.parametrize(
    ("value", "cell"),
    [
        (None, ""),
        (" x", '" x"'),
        (Int64(5), "5"),
        (True, "true"),
        (float("inf"), "+Inf"),
        (DatetimeMS(1000), "1970-01-01T00:00:01.000Z"),
        (DatetimeMS(-5), "1969-12-31T23:59:59.995Z"),
        (ID, f"ObjectId({ID})"),
        (b"\x01\xab", "01AB"),
        (Regex("a", "i"), "/a/i"),
        (Decimal128("1.20"), "1.20"),
        (Code("x", {"a": 1}), "x"),
        (MinKey(), "$MinKey"),
        ({"b": 1, "c": [1, {}]}, '"{""b"":1,""c"":[1,{}]}"'),
    ],
)
def test_csv_cells_are_those_of_mongoexport(value: Any, cell: str) -> None:
    text = export([{"a": value, "b": [7]}], format="csv", fields=["a", "b.0"]).decode()
    assert text == f"a,b.0\n{cell},7\n"


def test_without_fields_every_field_gets_a_column() -> None:
    documents = [{"a": {"x": 1}, "b": {"y": 2}, "c": None}, {"a": None, "b": 3, "d.e": 4}]
    assert export(documents, format="tsv") == b'a.x\tb\tc\td.e\n1\t"{""y"":2}"\t\t\n\t3\t\t4\n'


CALLS = ["=1+1", "@SUM(A1)", "-2+cmd|' /C calc'!A0", "+A1!B", "-1+\nT.DIST (1)", "'=1", "''@f(1)"]
HARMLESS = ["+49 (30) 123", "-2+3", "@ada", "- item", "-", "a=b", "'quoted'", "\tx", "'-x"]


@pytest.mark.parametrize("kind", ["csv", "tsv"])
def test_text_that_can_call_something_is_escaped(kind: str) -> None:
    documents = [{"=h": cell, "n": -5} for cell in (*CALLS, *HARMLESS)]

    def cells(rule: bool | None) -> list[str]:
        data = export(documents, format=kind, escape_formulas=rule)
        assert read(data, f"t.{kind}", unescape_formulas=rule) == documents
        return [
            one["'=h" if rule is not False else "=h"] for one in read(data, unescape_formulas=False)
        ]

    assert cells(None) == [f"'{cell}" for cell in CALLS] + HARMLESS
    assert cells(False) == CALLS + HARMLESS
    assert [cell for cell in HARMLESS if cell in cells(True)] == ["-", "a=b", "'quoted'"]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("value", VALUES)
def test_compact_json_has_the_values_of_indented_json(value: Any) -> None:
    documents = [{"value": value, "nested": [{"value": value}], "none": None}]
    assert json.loads(export(documents)) == json.loads(export(documents, pretty=True))


def test_text_stays_text_in_a_workbook() -> None:
    texts = ["=1+1", "007", "12", "https://example.org/", " x ", "<r><f>1</f>&</r>", "_x0041_\x01"]
    texts += ["<r>first\r\nsecond</r>", f"<r>{'&' * 30_000}</r>"]
    documents = [{"text": text, "n": 1.5, "at": DatetimeMS(1500), "ok": True} for text in texts]
    data = export(documents, format="xlsx")
    assert same_bson(read(data), documents)
    assert b"<f>" not in zipfile.ZipFile(io.BytesIO(data)).read("xl/worksheets/sheet1.xml")


def test_a_workbook_stores_as_text_what_a_number_or_date_would_alter() -> None:
    document = {"long": Int64(2**60), "exact": Decimal128("1.5"), "old": DatetimeMS(-(10**13))}
    assert read(export([document], format="xlsx")) == [
        {"long": str(2**60), "exact": 1.5, "old": "1653-02-10T06:13:20.000Z"}
    ]


def test_a_workbook_is_never_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(TransferError, match="row 2, column 1 exceeds the 32,767 characters"):
        export([{"a": "x" * 32_768}], format="xlsx")
    with pytest.raises(TransferError, match="exceeds the 32,767 characters"):
        export([{"a": "😀" * 20_000}], format="xlsx")
    monkeypatch.setattr(workbook_writer, "ROWS_MAX", 3)
    with pytest.raises(TransferError, match="at most 3 rows"):
        export([{"a": 1}] * 3, format="xlsx")
