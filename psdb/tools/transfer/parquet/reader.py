"""Converts the rows of a Parquet file to documents, in batches and a column at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from itertools import islice
from typing import Any, BinaryIO, Final

import pyarrow as pa
from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from pyarrow import parquet, types

from psdb.tools.transfer.cells.forms import parse_object_id
from psdb.tools.transfer.cells.stored_types import typical_value
from psdb.tools.transfer.errors import Problem, TransferError, excerpt
from psdb.tools.transfer.extended_json.values import parse_value
from psdb.tools.transfer.parquet import TYPE_KEY
from psdb.tools.transfer.tables.field_paths import find_field
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError

_BATCH_ROWS: Final = 2000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_NANOSECONDS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_STRINGS: Final = (pa.string(), pa.large_string(), pa.string_view())
_MARKED: Final[dict[bytes, Callable[[Any], Any]]] = {
    b"objectId": parse_object_id,
    b"json": parse_value,
}


def read_parquet(
    file: BinaryIO, sample: list[Document], warnings: list[Problem]
) -> Iterator[tuple[int, bytes]]:
    """Yield the number and the BSON of each row.

    Other programs drop the mark of an ObjectId, so the stored documents of `sample` replace it.
    """
    number, converter = 0, _Converter(sample)
    try:
        source = parquet.ParquetFile(file, buffer_size=_BATCH_BYTES // 64, pre_buffer=False)
        for column in source.schema:
            if column.converted_type == "INTERVAL":  # Arrow would return its 12 bytes
                raise TransferError(
                    f"the column {excerpt(column.path)} holds intervals, which BSON lacks; cast it "
                    "to a string or a number"
                )
        for index in range(source.num_row_groups):
            group = source.metadata.row_group(index)
            rows = min(
                _BATCH_ROWS, 1 + _BATCH_BYTES * group.num_rows // (1 + group.total_byte_size)
            )
            for batch in source.iter_batches(rows, row_groups=[index], use_threads=False):
                for document in converter.documents(source.schema_arrow, batch.columns, ""):
                    if document.get("_id", 0) is None:
                        del document["_id"]
                    number += 1
                    yield number, bson_codec.encode(document)
    except (pa.ArrowException, OSError) as error:
        cause = str(error).strip().splitlines()[0]
        raise TransferError(
            f"the Parquet file cannot be read ({cause}); get a complete, unencrypted copy"
        ) from error
    except MongoError as error:
        raise TransferError(f"{error.message}; correct the file", number) from error
    for name in converter.truncated:
        message = f"the column {excerpt(name)} is cut to milliseconds, as BSON stores a date"
        warnings.append(Problem(None, message))


class _Converter:
    def __init__(self, sample: list[Document]) -> None:
        self._typical = cache(
            lambda name: typical_value(find_field(one, name)[1] for one in sample)
        )
        self.truncated: set[str] = set()

    def documents(self, fields: Any, arrays: list[Any], prefix: str) -> list[dict[str, Any]]:
        names = [field.name for field in fields]
        if len(set(names)) < len(names):
            name = prefix + max(names, key=names.count)
            raise TransferError(f"several columns have the name {excerpt(name)}; rename one")
        columns = [
            self._values(field, array, prefix + field.name)
            for field, array in zip(fields, arrays, strict=True)
        ]
        return [dict(zip(names, row, strict=True)) for row in zip(*columns, strict=True)]

    def _values(self, field: Any, array: Any, name: str) -> list[Any]:
        kind = array.type
        if types.is_dictionary(kind):
            return self._values(field, array.dictionary_decode(), name)
        if kind == pa.uuid():
            return _each(array.storage.to_pylist(), lambda data: Binary(data, 4))
        if isinstance(kind, pa.BaseExtensionType):
            return self._values(field, array.storage, name)
        if types.is_struct(kind):
            documents = self.documents(kind, array.flatten(), f"{name}.")
            are_valid = array.is_valid().to_pylist()
            return [one if valid else None for one, valid in zip(documents, are_valid, strict=True)]
        if types.is_map(kind):
            entries = pa.list_(pa.struct([kind.key_field, kind.item_field]))
            maps = self._values(field, array.cast(entries), name)
            return _each(maps, _from_entries) if kind.key_type in _STRINGS else maps
        if types.is_nested(kind):
            items = iter(self._values(kind.value_field, array.flatten(), name))
            return _each(array.value_lengths().to_pylist(), lambda n: list(islice(items, n)))
        if types.is_temporal(kind):
            return self._times(array, name)
        values = array.to_pylist()
        if kind in _STRINGS and type(self._typical(name)) is ObjectId:
            return _each(values, lambda text: ObjectId(text) if ObjectId.is_valid(text) else text)
        try:
            return _each(values, _scalar_converter(field, kind))
        except (ArithmeticError, ValueError) as error:
            raise TransferError(
                f"the column {excerpt(name)} ({kind}) has a value that is invalid or has more "
                "than 34 digits; correct it, or cast the column to a double or a string"
            ) from error

    def _times(self, array: Any, name: str) -> list[Any]:
        """Arrow's own conversion fails for nanoseconds, and outside the years 1 to 9999."""
        kind = array.type
        counts = array.view(pa.int32() if kind.bit_width == 32 else pa.int64()).to_pylist()
        if types.is_date(kind):
            unit = 86_400_000 if kind.bit_width == 32 else 1
            return _each(counts, lambda count: DatetimeMS(count * unit))
        scale = _NANOSECONDS[kind.unit]
        if not types.is_timestamp(kind):  # BSON has no type for a time of day or a duration
            width = 2 if types.is_time(kind) else 1
            return _each(counts, lambda count: _clock_text(count * scale, width))
        if any(count * scale % 10**6 for count in filter(None, counts)):
            self.truncated.add(name)
        return _each(counts, lambda count: DatetimeMS(count * scale // 10**6))


def _each(values: list[Any], convert: Callable[[Any], Any] | None) -> list[Any]:
    return [None if one is None else convert(one) for one in values] if convert else values


def _scalar_converter(field: Any, kind: Any) -> Callable[[Any], Any] | None:
    mark = (field.metadata or {}).get(TYPE_KEY, b"")
    if mark in _MARKED and kind in _STRINGS:
        return _MARKED[mark]
    if types.is_decimal(kind):
        return Decimal128
    if types.is_int64(kind) or types.is_uint32(kind) or types.is_uint64(kind):
        return lambda number: Int64(number) if number < 2**63 else Decimal128(str(number))
    return None


def _from_entries(entries: list[dict[str, Any]]) -> dict[str, Any]:
    return dict(entry.values() for entry in entries)  # type: ignore[misc]


def _clock_text(nanoseconds: int, hour_digits: int) -> str:
    seconds, fraction = divmod(abs(nanoseconds), 10**9)
    hours = f"{'-' * (nanoseconds < 0)}{seconds // 3600:0{hour_digits}}"
    return f"{hours}:{seconds // 60 % 60:02}:{seconds % 60:02}" + f".{fraction:09}".rstrip(".0")
