"""JSON input: layouts, Extended JSON values and mongo shell notation."""

from __future__ import annotations

import gzip
import json
from typing import Any

import pytest
from bson import Decimal128, Int64, MinKey, Regex, Timestamp, encode
from bson.datetime_ms import DatetimeMS

from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.extended_json import reader as json_reader
from psdb_base.documents.values import UNDEFINED
from support.transfer_kit import check, read, same_bson

DOCUMENTS = [{"a": 1, "b": [True, None, -1.5e10]}, {"a": 'é "x" ] }'}]
LINES = "".join(json.dumps(document) + "\n" for document in DOCUMENTS)
SAME = {
    "lines": LINES,
    "CR": LINES.replace("\n", "\r"),
    "concatenated": LINES.replace("\n", ""),
    "array": json.dumps(DOCUMENTS),
    "indented array": json.dumps(DOCUMENTS, indent=2),
    "trailing comma": json.dumps(DOCUMENTS)[:-1] + ",]",
    "byte order mark": LINES.encode("utf-8-sig"),
    "UTF-16": LINES.encode("utf-16"),
    "gzip": gzip.compress(LINES.encode()),
}


@pytest.mark.parametrize("file_name", ["", "a.json", "misnamed.csv"])
@pytest.mark.parametrize("variant", SAME)
def test_variants_give_the_same_documents(variant: str, file_name: str) -> None:
    assert read(SAME[variant], file_name) == DOCUMENTS


@pytest.mark.parametrize("legacy", [False, True])
def test_a_chunk_may_end_anywhere(monkeypatch: pytest.MonkeyPatch, legacy: bool) -> None:
    text = json.dumps(DOCUMENTS, indent=1)
    if legacy:
        text = "// first\n/* second */" + text.replace('"a": 1', "a: /* one */ NumberInt(1)")
    for size in range(1, len(text)):
        monkeypatch.setattr(json_reader, "_CHUNK_CHARACTERS", size)
        assert read(text, "a.json", legacy=legacy) == DOCUMENTS, size


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('{"$regex":"a"}', {"$regex": "a"}),
        ('{"$regex":"^a","note":"keep"}', {"$regex": "^a", "note": "keep"}),
        ('{"$id":1,"$ref":"a"}', {"$id": 1, "$ref": "a"}),
        ("12345678901234567890", Decimal128("12345678901234567890")),
        ('[18446744073709551615,{"$numberLong":"1"}]', [Decimal128(str(2**64 - 1)), Int64(1)]),
        ("9223372036854775807", Int64(2**63 - 1)),
        ('{"$date":1000}', DatetimeMS(1000)),
        ('{"$date":"2020-01-02T03:04:05+0100"}', DatetimeMS(1577930645000)),
        ('{"\\u0024numberLong":"1"}', Int64(1)),
    ],
)
def test_values_are_read_as_mongoimport_reads_them(text: str, value: Any) -> None:
    assert same_bson(read(f'{{"a":{text}}}', "a.json"), [{"a": value}])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{}\n{"a":{"$oid":"x"}}', r"line 2: document 2 cannot be imported: .*\$oid"),
        ('{}\n{"a":{"$date":"soon"}}', r"line 2: document 2 cannot be imported: .*soon"),
        ('{"a":' + "9" * 400 + "}", r"document 1 cannot be imported: .* has more than 34 digits"),
        ('{"a":' * 190 + "1" + "}" * 190, r"line 1: .*depth"),
        ('{"a":' * 100_000, r"nested too deeply"),
        ('{"a":1}\n{"a":2\r\n\n', r"line 2: document 2 .* the input ends inside it"),
        ('{}\n{"a":2\n{}\n', r"line 3: document 2 .* starts on line 2"),
        ('[{"a":1},\n{"a":2},\n', r"line 2: the JSON array has no closing"),
        ("[1, 2]", r"document 1 .* not an object"),
        ('[{"a":1},\n{"a":2}', r"line 2: the JSON array has no closing"),
        ('[{"a":1} {"a":2}]', r"expected ',' or '\]' after document 1"),
        ('{"a":1}\n{"a":', r"line 2: document 2 is not valid JSON: the input ends inside it"),
        ('{"a":1}\n{"a":\n1 2}\n{}', r"line 3: document 2 is not valid JSON: expecting ','"),
        ('{"d": ISODate("2020-01-02")}', r"add --legacy"),
        ("```json\n{}\n```", r"Markdown code fence"),
    ],
    ids=lambda value: value[:30],
)
def test_errors_name_the_line_and_the_document(text: str, message: str) -> None:
    with pytest.raises(TransferError, match=message):
        read(text, "a.json")


def test_legacy_notation() -> None:
    text = """{d: ISODate("2020-01-02T03:04:05Z"), "n": NumberLong(5), u: undefined, r: /a/i,
        m: MinKey, t: Timestamp(1, 2), w: new Date(5), s: 'x', h: 0x10, i: -Infinity,
        b: Boolean(1), v1: {"$regex": "a", "$options": "i"}, c: {"$date": {"$numberLong": "7"}},
        k: {"$regex": "a", note: 1}}"""
    expected = {
        "d": DatetimeMS(1577934245000),
        "n": Int64(5),
        "u": UNDEFINED,
        "r": Regex("a", "i"),
        "m": MinKey(),
        "t": Timestamp(1, 2),
        "w": DatetimeMS(5),
        "s": "x",
        "h": 16,
        "i": float("-inf"),
        "b": True,
        "v1": Regex("a", "i"),
        "c": DatetimeMS(7),
        "k": {"$regex": "a", "note": 1},
    }
    assert same_bson(read(text, "", legacy=True), [expected])
    with pytest.raises(TransferError, match=r"document 1 .*NumberDecimal"):
        read('{a: NumberDecimal("x")}', "", legacy=True)


def test_an_empty_export_is_valid() -> None:
    for text in ("", "[]\n"):
        assert check(text, "").warnings == ["the input contains no documents"]


def test_options_of_another_format_are_rejected() -> None:
    with pytest.raises(UsageError, match="cannot use --ignoreBlanks when the input is JSON"):
        read(LINES, "", ignore_blanks=True)
    with pytest.raises(UsageError, match="cannot use --skipLines when the input is JSON"):
        read(LINES, "", skip_lines=0)
    with pytest.raises(TransferError, match="omit --jsonArray"):
        read(LINES, "", json_array=True)


@pytest.mark.parametrize(
    "data", [encode({"a": 1}) * 2, gzip.compress(encode({}), mtime=0), b"m\xe2\x99\x81"]
)
def test_a_dump_is_referred_to_mongorestore(data: bytes) -> None:
    with pytest.raises(TransferError, match="mongorestore"):
        read(data, "")
