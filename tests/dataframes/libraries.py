"""Reading and writing Parquet with each library, and a common form for their values."""

from __future__ import annotations

import io
import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import duckdb
import numpy
import pandas
import polars
from bson import Binary, Decimal128
from bson.datetime_ms import DatetimeMS
from pyarrow import parquet, types

REWRITERS = {
    "duckdb": lambda old, new: duckdb.sql(f"copy (from '{old}') to '{new}'"),
    "pandas": lambda old, new: pandas.read_parquet(old).to_parquet(new),
    "polars": lambda old, new: polars.read_parquet(old).write_parquet(new),
}
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def written(table: Any, **settings: Any) -> bytes:
    out = io.BytesIO()
    parquet.write_table(table, out, **settings)
    return out.getvalue()


def rewritten(data: bytes, library: str, directory: Path) -> bytes:
    old, new = directory / "old.parquet", directory / "new.parquet"
    old.write_bytes(data)
    REWRITERS[library](old, new)
    return new.read_bytes()


def duckdb_rows(path: Path) -> list[dict[str, Any]]:
    """DuckDB needs another package for time zones, so its result passes through Arrow."""
    return arrow_rows(duckdb.sql(f"from '{path}'").to_arrow_table())


def arrow_rows(table: Any) -> list[dict[str, Any]]:
    columns = [
        list(map(_python_value, one)) if one.type.num_fields else one.to_pylist()
        for one in table.columns
    ]
    return [dict(zip(table.column_names, row, strict=True)) for row in zip(*columns, strict=True)]


def _python_value(scalar: Any) -> Any:
    """Arrow's own conversion makes pairs of a map, and fails after the year 9999."""
    kind = scalar.type
    if not scalar.is_valid:
        return None
    if types.is_struct(kind):
        return {name: _python_value(item) for name, item in scalar.items()}
    if types.is_timestamp(kind):
        return DatetimeMS(scalar.value // {"ms": 1, "us": 10**3, "ns": 10**6}[kind.unit])
    if not kind.num_fields:
        return scalar.as_py()
    items = list(map(_python_value, scalar.values))
    is_document = types.is_map(kind) and types.is_string(kind.key_type)
    return dict(one.values() for one in items) if is_document else items


def comparable(value: Any, *, nan: Any = "NaN") -> Any:
    """Return a value of BSON or of a library as the manual says that import stores it."""
    match value:
        case dict():
            return {name: comparable(item, nan=nan) for name, item in value.items()}
        case list() | numpy.ndarray():
            return [comparable(item, nan=nan) for item in value]
        case numpy.datetime64():
            return comparable(value.astype("datetime64[ms]").item())
        case numpy.generic():
            return comparable(value.item(), nan=nan)
        case _ if value is pandas.NaT or value is pandas.NA:
            return None
        case datetime():
            elapsed = value.replace(tzinfo=value.tzinfo or UTC) - _EPOCH
            return "date", elapsed // timedelta(milliseconds=1)
        case date():
            return comparable(datetime.combine(value, time()))
        case time():
            return value.isoformat("microseconds").rstrip("0").rstrip(".")
        case DatetimeMS():
            return "date", int(value)
        case Decimal128():
            return value.to_decimal()
        case Binary() if value.subtype == 4:
            return str(value.as_uuid())
        case UUID():
            return str(value)
        case bool():
            return "bool", value
        case float() | Decimal() if math.isnan(value):
            return nan
    return value
