"""Each library writes generated tables, and its own reading is the judge of an import."""

from __future__ import annotations

import os
import random
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pandas
import polars
import pyarrow as pa
import pytest
from pyarrow import parquet

from dataframes.libraries import arrow_rows, comparable, duckdb_rows
from psdb.transfer.errors import TransferError
from support.slices import size
from support.transfer_kit import read

FIRST = datetime(1, 1, 2)


def moment(r: random.Random) -> datetime:
    return FIRST + timedelta(r.choice([0, 3_652_056, r.randrange(3_652_056)]), r.randrange(86_400))


def integers(kind: Any) -> Any:
    low = -(2 ** (kind.bit_width - 1)) * pa.types.is_signed_integer(kind)
    high = low + 2**kind.bit_width - 1
    return lambda r: r.choice([low, high, r.randint(low, high), 1])


SCALARS = {
    **{
        kind: integers(kind)
        for bits in (8, 16, 32, 64)
        for kind in (pa.type_for_alias(f"int{bits}"), pa.type_for_alias(f"uint{bits}"))
    },
    pa.binary(): lambda r: r.randbytes(r.randrange(20)),
    pa.bool_(): lambda r: r.random() < 0.5,
    pa.date32(): lambda r: date.fromordinal(r.randint(1, 3_652_059)),
    pa.decimal128(9, 2): lambda r: Decimal(r.randrange(-(10**8), 10**8)).scaleb(-2),
    pa.decimal128(38, 10): lambda r: Decimal(r.randrange(10**25)).scaleb(-10),
    pa.float32(): lambda r: r.choice([0.1, -2.5, float("inf")]),
    pa.float64(): lambda r: r.choice([r.random(), 1e300, float("nan")]),
    pa.string(): lambda r: r.choice(["", "é", "007", "NA", "x" * 300]),
    pa.time64("us"): lambda r: time(r.randrange(24), 0, r.choice([0, 10]), r.choice([0, 500])),
    pa.timestamp("ms"): moment,
    pa.timestamp("ns"): lambda r: datetime(2026, 1, 31) + timedelta(0, r.random()),
    pa.timestamp("us", "UTC"): lambda r: moment(r).replace(tzinfo=UTC),
}
ONLY_AT_THE_TOP = (pa.timestamp("ns"), pa.uint64())
"""In a struct, pandas makes numbers of nanoseconds, and cannot write the largest integers."""


def column_type(r: random.Random, depth: int) -> Any:
    if depth == 0 or r.random() < 0.6:
        return r.choice([one for one in SCALARS if depth == 2 or one not in ONLY_AT_THE_TOP])
    if r.random() < 0.5:
        return pa.list_(column_type(r, depth - 1))
    return pa.struct({name: column_type(r, depth - 1) for name in "pq"[: r.randint(1, 2)]})


def value(r: random.Random, kind: Any) -> Any:
    if r.random() < 0.15:
        return None
    if pa.types.is_list(kind):
        return [value(r, kind.value_type) for _ in range(r.randrange(3))]
    if pa.types.is_struct(kind):
        return {field.name: value(r, field.type) for field in kind}
    return SCALARS[kind](r)


def by_duckdb(r: random.Random, table: Any, path: Path) -> Any:
    version = r.choice(["v1", "v2"])
    duckdb.from_arrow(table).query("t", f"copy t to '{path}' (parquet_version {version})")
    return duckdb_rows(path)


def by_pandas(r: random.Random, table: Any, path: Path) -> Any:
    frame = table.to_pandas().assign(kind=[r.choice("ab") for _ in range(len(table))])
    frame = frame.astype({"kind": "category"})
    frame = r.choice([
        frame,
        frame.sample(frac=0.7, random_state=0),
        frame.set_index("kind"),
        frame.rename_axis("key"),
        frame.rename_axis("key").iloc[::-2],
        frame.rename_axis("key").set_index("kind", append=True),
    ])  # fmt: skip
    frame.to_parquet(path, row_group_size=r.choice([7, 1000]))
    frame = pandas.read_parquet(path)
    return frame.reset_index(drop=frame.index.names == [None]).to_dict("records")


def by_polars(r: random.Random, table: Any, path: Path) -> Any:
    kinds = polars.Series([r.choice("ab") for _ in range(len(table))], dtype=polars.Categorical)
    frame = polars.from_arrow(table).with_columns(kind=kinds, kinds=polars.concat_list(kinds))
    frame.write_parquet(path, row_group_size=r.choice([7, 1000]))
    return polars.read_parquet(path).to_dicts()


def by_spark(r: random.Random, table: Any, path: Path) -> Any:
    parquet.write_table(
        table, path, flavor="spark", store_schema=False, use_dictionary=r.random() < 0.5
    )
    return table.to_pylist()


@pytest.mark.parametrize("write", [by_duckdb, by_pandas, by_polars, by_spark])
@pytest.mark.parametrize("seed", range(size(10, 150)))
def test_an_import_has_the_values_that_the_writer_reads(tmp_path, write, seed) -> None:
    r = random.Random(seed)
    kinds, count = [column_type(r, 2) for _ in range(5)], r.choice([1, 3, 40])
    columns = [pa.array([value(r, kind) for _ in range(count)], kind) for kind in kinds]
    expected = write(r, pa.table(columns, list("abcde")), path := tmp_path / "t.parquet")
    nan = None if write is by_pandas else "NaN"
    try:
        found = read(path.read_bytes(), "")
    except TransferError:
        # Arrow cannot read some columns of DuckDB's second version, such as one without a value.
        assert write is by_duckdb
        with pytest.raises(OSError, match=r"end of stream|delta bit width"):
            parquet.read_table(path)
    else:
        assert comparable(found, nan=nan) == comparable(expected, nan=nan)


CORPUS = Path(os.environ.get("PARQUET_TESTING", "parquet-testing"), "data")
BEYOND_DUCKDB = (
    "alp_extended.zstd.parquet",
    "byte_stream_split_extended.gzip.parquet",
    "map_no_value.parquet",
)
REFUSED = {
    "alp_": "an encoding that pyarrow",
    "bson": r"'bson_field' \(BSON\)",
    "corrupt-checksum": "checksum verification failed.*damaged",
    "crs-": r"\((Geo|geoarrow)",
    "empty_data_pages": "reads 0 of the 3 rows",
    "encrypted": "is encrypted",
    "file_reference": "a type or an encoding that pyarrow",
    "finite_vector": "a type or an encoding that pyarrow",
    "flba12": "a type or an encoding that pyarrow",
    "geo": r"\((Geo|geoarrow)",
    "incorrect_map_schema": "Map keys must be annotated as required",
    "int32_with_uuid": r"UUID cannot be applied|\(Undefined\)",
    "int96_from_spark": "far outside the years 1 to 9999",
    "large_string_map": "larger than a document",
    "unknown-logical-type": "the type of the column 'column with unknown type'",
}


@pytest.mark.skipif(not CORPUS.is_dir(), reason="PARQUET_TESTING must name apache/parquet-testing")
@pytest.mark.parametrize(
    "path",
    sorted([*CORPUS.rglob("*.parquet"), *CORPUS.rglob("*.encrypted")]) or [CORPUS],
    ids=lambda p: p.name,
)
def test_the_files_of_the_parquet_project(path: Path) -> None:
    try:
        found = read(path.read_bytes(), "")
    except TransferError as error:
        cause = next(cause for name, cause in REFUSED.items() if name in path.name)
        with pytest.raises(TransferError, match=cause):
            raise error from None
    else:
        is_judged = path.name not in BEYOND_DUCKDB
        expected = duckdb_rows(path) if is_judged else arrow_rows(parquet.read_table(path))
        assert comparable(found) == comparable(expected)
