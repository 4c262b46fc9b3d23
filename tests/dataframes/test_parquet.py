"""Parquet and DataFrames, with the libraries that `make test-dataframes` installs."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import uuid
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pandas
import polars
import pyarrow
import pytest
from bson import Binary, Decimal128, Int64, ObjectId, Regex
from bson.datetime_ms import DatetimeMS
from pyarrow import parquet
from pymongo import MongoClient

from dataframes.libraries import written
from e2e.docs.code_blocks import DEFAULT_PORT, blocks
from psdb.transfer.errors import TransferError
from psdb.transfer.parquet import writer
from support.export_kit import psdb
from support.servers import Server
from support.transfer_kit import check, export, read, same_bson

ID = ObjectId("65a000000000000000000001")
KEY = uuid.UUID(int=7)
MOMENT = datetime(2026, 1, 31, 12, 0, 0, 250_000, UTC)
DOCUMENT = {
    "_id": ID,
    "int": 1,
    "long": Int64(2),
    "double": 1.5,
    "price": Decimal128("19.90"),
    "at": DatetimeMS(MOMENT),
    "text": "é",
    "yes": True,
    "data": b"\x01",
    "key": Binary(KEY.bytes, 4),
    "items": [{"id": ID, "tags": ["a", None], "at": DatetimeMS(-5)}, None],
    "place": {"at": [1.5, 2.5], "key": Binary(KEY.bytes, 4)},
    "none": None,
    "empty": {},
    "list": [],
    "pattern": Regex("^a", "i"),
}
NULLS = dict.fromkeys(DOCUMENT) | {"_id": ObjectId()}


def test_types_survive_a_round_trip() -> None:
    documents = [DOCUMENT, NULLS, {**DOCUMENT, "at": DatetimeMS(2**50)}]
    assert same_bson(read(export(documents, format="parquet"), ""), documents)
    assert read(export([], format="parquet"), "") == []


def test_a_late_field_and_wider_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "_GROUP_BYTES", 1)
    documents = [{"a": 1, "b": 1, "c": 1}] * 1500
    last = {"a": 1.5, "b": Int64(2**60), "c": Decimal128("0.25"), "d": [{"e": 1}]}
    data = export([*documents, last], format="parquet")
    first = {"a": 1.0, "b": Int64(1), "c": Decimal128("1.00"), "d": None}
    assert same_bson(read(data, ""), [first] * 1500 + [last])
    assert parquet.ParquetFile(io.BytesIO(data)).num_row_groups > 1


@pytest.mark.parametrize(("first", "second", "message"), [
    (1, "x", r"'a.b' has mixed types \(int, string\)"),
    ([1], [True], r"'a.b\[\]' has mixed types \(bool, int\)"),
    (1.5, Decimal128("1"), r"mixed types \(decimal, double\)"),
    (1.5, Int64(2**60 + 1), "a long that a double would round"),
    (None, Decimal128("NaN"), "has the decimal NaN"),
    (Decimal128("123456"), Decimal128("0." + "3" * 34), r"'a.b' .* \$round with at most 32 places"),
    (None, DatetimeMS(2**50), "'a.b' has a date beyond the range of pandas"),
    ({"c": 1}, {"C": 1}, "'a.b.C' differs from another only in case"),
    (None, {"": 1}, "has an empty name"),
])  # fmt: skip
def test_a_field_that_cannot_be_exported_is_named(first: Any, second: Any, message: str) -> None:
    with pytest.raises(TransferError, match=message):
        export([{"a": {"b": first}}] * 1500 + [{"a": {"b": second}}], format="parquet")


def test_other_programs_read_an_export(tmp_path: Path) -> None:
    path = tmp_path / "out.parquet"
    path.write_bytes(export([DOCUMENT, NULLS], format="parquet"))
    query = f"select _id, price, epoch_ms(\"at\"), key, items[1].tags, place.at from '{path}'"
    assert duckdb.sql(query).fetchall() == [
        (str(ID), Decimal("19.90"), int(DOCUMENT["at"]), KEY, ["a", None], [1.5, 2.5]),
        (str(NULLS["_id"]), *[None] * 5),
    ]
    for frame in (pandas.read_parquet(path), polars.read_parquet(path)):
        assert (frame["price"][0], frame["at"][0]) == (Decimal("19.90"), MOMENT)


def test_a_file_from_duckdb(tmp_path: Path) -> None:
    path = tmp_path / "in.parquet"
    duckdb.sql(
        "copy (select null::int as _id, 1 as n, 2::bigint as long, 19.90 as price, "
        f"date '1850-01-31' as day, time '01:02:03.5' as clock, uuid '{KEY}' as key, "
        "[{a: [1, null]}] as items, map {'k': 1} as labels, 18446744073709551615::ubigint as big"
        f") to '{path}'"
    )
    expected = {
        "n": 1,
        "long": Int64(2),
        "price": Decimal128("19.90"),
        "day": DatetimeMS(datetime(1850, 1, 31)),
        "clock": "01:02:03.5",
        "key": DOCUMENT["key"],
        "items": [{"a": [1, None]}],
        "labels": {"k": 1},
        "big": Decimal128("18446744073709551615"),
    }
    assert same_bson(read(path.read_bytes(), ""), [expected])


def test_files_from_pandas_and_polars() -> None:
    columns = {"at": [MOMENT, None], "x": [1.5, None], "tags": [["a"], None], "kind": ["a", "a"]}
    columns |= {"took": [timedelta(seconds=10.63), timedelta(0)], "day": [date(2026, 1, 31)] * 2}
    frame, out = pandas.DataFrame(columns).astype({"kind": "category"}), io.BytesIO()
    polars.DataFrame(columns).write_parquet(out)
    same = {"kind": "a", "day": DatetimeMS(datetime(2026, 1, 31))}
    for data in (frame.to_parquet(), out.getvalue()):
        assert read(data, "") == [
            {"at": DOCUMENT["at"], "x": 1.5, "tags": ["a"], "took": "0:00:10.63", **same},
            {"at": None, "x": None, "tags": None, "took": "0:00:00", **same},
        ]


def test_what_bson_cannot_hold() -> None:
    at = pyarrow.array([1_000_001], pyarrow.timestamp("ns"))
    imported = check(written(pyarrow.table({"at": at, "t": [time(1)]})), "")
    assert imported.documents == [{"at": DatetimeMS(1), "t": "01:00:00"}]
    assert "'at' is cut to milliseconds" in imported.warnings[0]
    wide = written(pyarrow.table({"n": [Decimal("1" * 38)]}))
    for data, message in ((wide, "more than 34 digits"), (wide[:-9], "cannot be read")):
        with pytest.raises(TransferError, match=message):
            read(data, "")


def test_a_file_that_pandas_has_edited_is_merged(server: Server, things, tmp_path: Path) -> None:
    path = str(tmp_path / "things.parquet")
    things.insert_one({"_id": ID, "x": 1.5})
    assert psdb(server, "export", "-c", "things", "-o", path).returncode == 0
    pandas.read_parquet(path).assign(x=2.5).to_parquet(path)
    assert psdb(server, "import", path, "--mode", "merge").returncode == 0
    assert list(things.find()) == [{"_id": ID, "x": 2.5}]


def test_the_guide(tmp_path: Path) -> None:
    page = "docs/guides/dataframes.md"
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        for language, heading in (
            ("sh", "Import the table"),
            ("python", "Query into a DataFrame"),
            ("sh", "Exchange Parquet files"),
        ):
            (text,) = blocks(page, language, heading)
            text = text.replace("-d shop", f"-d shop --uri {server.uri}")
            subprocess.run(
                [*(["bash", "-e"] if language == "sh" else [sys.executable]), "-c",
                 text.replace(DEFAULT_PORT, str(server.port))],
                cwd=tmp_path,
                env=os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
                check=True,
            )  # fmt: skip
        assert client.shop.lamps.distinct("gross") == [41, 63]
        assert {one["_id"]: one["total"] for one in client.shop.months.find()} == {1: 20.5, 2: 31.5}
        assert client.shop.first.distinct("day") == [datetime(2025, 1, 30)]
