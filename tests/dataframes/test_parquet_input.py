"""Parquet files and directories as other programs write them."""

from __future__ import annotations

import io
import shlex
import subprocess
import sys
from datetime import datetime
from pathlib import Path
from typing import Any

import duckdb
import pandas
import polars
import pyarrow as pa
import pytest
from bson import Binary, Code, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from pyarrow import parquet

from dataframes.libraries import written
from psdb.transfer.errors import TransferError
from support.export_kit import psdb, run
from support.import_memory import peak_of_import
from support.merge_kit import store
from support.transfer_kit import check, read, same_bson


def without_ids(things: Any) -> list[dict[str, Any]]:
    return list(things.find({}, {"_id": 0}))


def follow(server: Any, path: Path, *flags: str) -> str:
    """Return the message of an import that stops, and run it again with the flags that it names."""
    done = psdb(server, "import", str(path), "-c", "things", *flags)
    assert done.returncode == 1
    advice = shlex.split(done.stderr.rpartition(" add ")[2])
    assert psdb(server, "import", str(path), "-c", "things", *flags, *advice).returncode == 0
    return done.stderr


def test_the_timestamps_of_spark() -> None:
    dates = [datetime(9999, 12, 31), datetime(1, 1, 1), datetime(1969, 12, 31, 23, 59, 59, 999_500)]
    imported = check(written(pa.table({"at": dates}), flavor="spark", store_schema=False), "")
    assert [one["at"] for one in imported.documents] == [
        *map(DatetimeMS, dates[:2]),
        DatetimeMS(-1),
    ]
    assert "cut to milliseconds" in imported.warnings[0]


FRAME = pandas.DataFrame({"_id": [1, 2, 3, 4], "x": list("abcd")})


@pytest.mark.parametrize(("frame", "ids"), [
    (FRAME.set_index("_id"), [1, 2, 3, 4]),
    (FRAME.set_index("_id").iloc[[0, 1, 3]], [1, 2, 4]),
    (FRAME.set_index("_id", drop=False), [1, 2, 3, 4]),
    (FRAME.set_index("x", drop=False), [1, 2, 3, 4]),
    (FRAME[FRAME.x != "c"], [1, 2, 4]),
])  # fmt: skip
def test_the_index_of_pandas(frame: Any, ids: list[int]) -> None:
    assert read(frame.to_parquet(), "") == [{"_id": n, "x": " abcd"[n]} for n in ids]


def test_an_unnamed_index_that_holds_data_is_kept() -> None:
    data = pandas.DataFrame({"x": [1]}, index=["mean"]).to_parquet()
    imported = check(data, "")
    assert imported.documents == [{"x": 1, "__index_level_0__": "mean"}]
    assert imported.warnings[0].endswith("add --omitColumn __index_level_0__")
    assert read(data, "", omitted_columns=["__index_level_0__"]) == [{"x": 1}]


@pytest.mark.parametrize(("frame", "values"), [
    (FRAME.groupby("x").agg({"x": "count"}), list("abcd")),
    (FRAME.iloc[[0, 1, 3]].groupby("_id").agg({"_id": "count"}), [1, 2, 4]),
    (pandas.concat({2024: FRAME[:1], 2025: FRAME[:1]}), [2024, 2025]),
])  # fmt: skip
def test_an_index_that_is_neither_a_copy_nor_row_numbers(frame: Any, values: list[Any]) -> None:
    imported = check(frame.to_parquet(), "")
    assert [one["__index_level_0__"] for one in imported.documents] == values
    assert imported.warnings[0].endswith("add --omitColumn __index_level_0__")


def test_a_range_with_the_name_of_another_column() -> None:
    frame = pandas.DataFrame({"year": [7, 9]}, pandas.RangeIndex(2024, 2026, name="year"))
    with pytest.raises(TransferError, match="'year' has the name of a column with other values"):
        read(frame.to_parquet(), "")


def test_an_index_that_no_longer_fits(server, things, tmp_path) -> None:
    path = tmp_path / "t.parquet"
    parquet.write_table(pa.Table.from_pandas(FRAME.set_index("_id")).slice(3), path)
    assert "'_id' has 4 values for 1 rows" in follow(server, path)
    assert without_ids(things) == [{"x": "d"}]


@pytest.mark.parametrize(("expression", "cause"), [
    ("interval 3 day", "(Interval)"),
    ("[{a: interval 3 day}]", "(Interval)"),
    ("1::variant", "(Variant)"),
    ("'infinity'::date", "infinite"),
    ("'-infinity'::timestamp", "infinite"),
    (f"{'1' * 38}::decimal(38)", "34 digits"),
])  # fmt: skip
def test_a_column_that_is_not_understood(server, things, tmp_path, expression, cause) -> None:
    path = tmp_path / "t.parquet"
    duckdb.sql(f"""copy (select {{a: 1}} "s (x)", {expression} "-odd one", 2 n) to '{path}'""")
    message = follow(server, path)
    assert ("-odd one" in message, cause in message) == (True, True)
    assert without_ids(things) == [{"s (x)": {"a": 1}, "n": 2}]


def test_all_extensions_that_are_not_understood_are_named(server, things, tmp_path) -> None:
    path, months = tmp_path / "t.parquet", pandas.period_range("2025-01", periods=1, freq="M")
    pandas.DataFrame({"m": months, "i": pandas.interval_range(0, 1), "n": 1}).to_parquet(path)
    assert "'m' (pandas.period), 'i' (pandas.interval)" in follow(server, path)
    assert without_ids(things) == [{"n": 1}]
    assert (
        run(
            "import", str(path), "--dry-run", "--omitColumn=m", "--omitColumn=i", "--omitColumn=x"
        ).returncode
        == 2
    )


def test_the_types_of_pymongoarrow(server, things, tmp_path) -> None:
    key, path = ObjectId(), tmp_path / "t.parquet"
    fields = {"price": Decimal128("19.90"), "data": Binary(b"a", 128), "code": Code("f()")}
    documents = [{"_id": key, **fields, "in": {"id": key}, "ids": [key]}]
    store(things, documents)
    program = (
        "import pyarrow.parquet, pymongo, pymongoarrow.api\n"
        f"things = pymongo.MongoClient({server.uri!r}).tools.things\n"
        f"pyarrow.parquet.write_table(pymongoarrow.api.find_arrow_all(things, {{}}), {str(path)!r})"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
    assert same_bson(read(path.read_bytes(), ""), documents)


def test_maps() -> None:
    named, numbered = pa.map_(pa.string(), pa.int32()), pa.map_(pa.int32(), pa.int32())
    table = pa.table(
        {"a": pa.array([[("k", 1)], None], named), "b": pa.array([[(1, 2)], []], numbered)}
    )
    expected = [{"a": {"k": 1}, "b": [{"key": 1, "value": 2}]}, {"a": None, "b": []}]
    assert read(written(table), "") == expected
    with pytest.raises(TransferError, match="a map in 'a' repeats a key"):
        read(written(pa.table({"a": pa.array([[("k", 1), ("k", 2)]], named)})), "")


def test_a_page_that_fails_its_checksum() -> None:
    data = written(pa.table({"a": ["intact"]}), compression=None, write_page_checksum=True)
    with pytest.raises(TransferError, match="checksum verification failed"):
        read(data.replace(b"intact", b"broken", 1), "")


def test_a_type_that_arrow_lacks() -> None:
    out = io.BytesIO()
    polars.DataFrame({"n": polars.Series([1], dtype=polars.Int128)}).write_parquet(out)
    with pytest.raises(TransferError, match=r"has a type or an encoding that pyarrow .* lacks"):
        read(out.getvalue(), "")


def test_an_encrypted_file(tmp_path: Path) -> None:
    data = b"PARE" + written(pa.table({"a": [1]}))[4:-4] + b"PARE"
    with pytest.raises(TransferError, match="the Parquet file is encrypted"):
        read(data, "")


# Directories

SALES = {"_id": [1, 2, 3], "year": [2024, 2025, None], "place": ["a/b c", "007", "é=1"]}
PARTITIONERS = {
    "arrow": lambda path: parquet.write_to_dataset(pa.table(SALES), path, ["year", "place"]),
    "duckdb": lambda path: duckdb.from_arrow(pa.table(SALES)).query(
        "t", f"copy t to '{path}' (format parquet, partition_by (year, place))"
    ),
    "polars": lambda path: polars.DataFrame(SALES).write_parquet(
        path, partition_by=["year", "place"]
    ),
}


@pytest.mark.parametrize("library", sorted(PARTITIONERS))
def test_a_directory_is_one_table(server, things, tmp_path, library) -> None:
    PARTITIONERS[library](path := tmp_path / "things")
    for name in ("_SUCCESS", ".part-0.parquet.crc"):
        (path / name).write_text("x")
    rows = pa.table(SALES).to_pylist()
    assert psdb(server, "import", str(path)).returncode == 0
    assert list(things.find().sort("_id")) == rows
    assert "3 document(s) were already" in psdb(server, "import", str(path), "--mode=merge").stderr
    for part in (path / "year=2024", next(path.glob("year=2024/*/*.parquet"))):
        assert psdb(server, "import", str(part), "-c", "things", "--drop").returncode == 0
        assert list(things.find()) == rows[:1]


def write_parts(directory: Path, parts: dict[str, dict[str, Any]]) -> Path:
    for name, row in parts.items():
        (directory / name).mkdir(parents=True, exist_ok=True)
        parquet.write_table(pa.Table.from_pylist([row]), directory / name / "part-0.parquet")
    return directory


def test_partitions_are_typed_as_cells(server, things, tmp_path) -> None:
    path = write_parts(tmp_path / "things", {"zip=10115/day=01-02-2025": {"n": 1}})
    assert "add --dateOrder dmy" in psdb(server, "import", str(path)).stderr
    assert (
        psdb(server, "import", str(path), "--dateOrder=dmy", "--columnType=zip=string").returncode
        == 0
    )
    assert psdb(server, "import", str(path), "--dateOrder=mdy").returncode == 0
    days = [datetime(2025, 2, 1), datetime(2025, 1, 2)]
    assert without_ids(things) == [{"n": Int64(1), "zip": "10115", "day": day} for day in days]
    write_parts(path, {"zip=1/day=never": {"n": 1}})
    assert "'never' in column 'day' is not a valid date" in follow(server, path, "--dateOrder=dmy")


def test_parts_with_other_columns(server, things, tmp_path) -> None:
    path = write_parts(tmp_path / "t", {"p=10": {"a": 2, "b": 1}, "p=2": {"a": 1}})
    assert "its columns differ" in follow(server, path)
    assert without_ids(things) == [{"a": 1, "p": 2}, {"a": 2, "p": 10}]
    (path / "notes.csv").write_text("a\n1\n")
    assert "notes.csv: the file is not Parquet" in run("import", str(path), "--dry-run").stderr


@pytest.mark.parametrize("inside", ["", "data", "data/p=1"])
@pytest.mark.parametrize(("log", "kind"), [
    ("_delta_log/0.json", "Delta"), (".hoodie/a", "Hudi"), ("metadata/v1.metadata.json", "Iceberg")
])  # fmt: skip
def test_a_table_with_a_log_is_refused(tmp_path, inside, log, kind) -> None:
    write_parts(tmp_path, {"data/p=1": {"a": 1}})
    (tmp_path / log).parent.mkdir()
    (tmp_path / log).touch()
    done = run("import", str(tmp_path / inside), "--dry-run")
    assert (done.returncode, f"is a table of {kind}" in done.stderr) == (1, True)


# Memory


def repeated(text: str, *, short: int = 0) -> Any:
    return pa.DictionaryArray.from_arrays([0] * short + [1] * 1000, ["", text])


@pytest.mark.long
@pytest.mark.parametrize(("short", "store_schema"), [(0, False), (5000, False), (5000, True)])
def test_memory_does_not_depend_on_the_encoding(tmp_path, short, store_schema) -> None:
    small, large = tmp_path / "small.parquet", tmp_path / "large.parquet"
    for path, length in ((small, 1), (large, 500_000)):
        table = pa.table({"a": repeated("x" * length, short=short)})
        parquet.write_table(table, path, store_schema=store_schema)
    (base, _), (peak, code) = (peak_of_import(path, "--dry-run") for path in (small, large))
    assert (code, peak - base < 150 * 2**20) == (0, True)


def test_a_row_beyond_the_limit_stops_the_import() -> None:
    with pytest.raises(TransferError, match="a row is larger than a document"):
        read(written(pa.table({"a": repeated("x" * 17 * 2**20)}), store_schema=False), "")
