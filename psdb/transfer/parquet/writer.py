"""Writes documents as Parquet. The schema depends on all of them, so they are read twice.

Parquet allows more than pandas, Polars and DuckDB can read. An export stops at what any of them
would refuse or rename.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from itertools import accumulate
from typing import Any, BinaryIO, Final

import pyarrow as pa
from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from pyarrow import parquet

from psdb.transfer.cells.forms import PYTHON_DATES
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.extended_json.writer import to_json
from psdb.transfer.parquet import TYPE_KEY
from psdb.transfer.spool import Spool, in_blocks
from psdb_base.encoding import bson_codec
from psdb_query.describe import type_name

_GROUP_BYTES: Final = 32 * 1024 * 1024
_FIELDS_MAX: Final = 16_384
_DECIMAL_DIGITS_MAX: Final = 38
"""Polars reads no wider decimals, and DuckDB rounds them to doubles."""
_LEVELS_MAX: Final = 90
"""Arrow limits the depth of a schema, in which an array takes two levels."""
_DATES: Final = range(-9_223_372_022_400_000, 9_223_372_036_854_775)
"""DuckDB's timestamps, in milliseconds."""
_KINDS: Final = {
    bool: "bool",
    bytes: "binData",
    DatetimeMS: "date",
    Decimal128: "decimal",
    dict: "object",
    float: "double",
    int: "int",
    Int64: "long",
    list: "array",
    ObjectId: "objectId",
    str: "string",
}
_ARROW_TYPES: Final = {
    "binData": pa.binary(),
    "bool": pa.bool_(),
    "date": pa.timestamp("ms", "UTC"),
    "double": pa.float64(),
    "int": pa.int32(),
    "long": pa.int64(),
    "null": pa.null(),
    "string": pa.string(),
    "uuid": pa.uuid(),
}
_REMEDY: Final = "omit it with --fields, or export to JSON"


def write_parquet(documents: Iterable[bytes], out: BinaryIO) -> int:
    """Write the documents and return their number. A missing field becomes null."""
    root = _Field("", [])
    with Spool[bytes]() as spool:
        for raws in in_blocks(documents, len):
            root.add(bson_codec.decode_all(raws))
            spool.append(raws)
        schema = pa.schema([child.arrow_field(name) for name, child in root.children.items()])
        if spool.count and not root.children:
            raise TransferError("the documents have no fields, which Parquet cannot represent")
        schema = schema if root.children else pa.schema([pa.field("_id", pa.null())])
        with parquet.ParquetWriter(out, schema) as writer:
            group, size = [], 0
            for raws in spool.blocks():
                group.append(
                    pa.RecordBatch.from_struct_array(root.array(bson_codec.decode_all(raws)))
                )
                if (size := size + group[-1].nbytes) > _GROUP_BYTES:
                    writer.write_table(pa.Table.from_batches(group))
                    group, size = [], 0
            writer.write_table(pa.Table.from_batches(group, schema))
        return spool.count


class _Field:
    """The type of the values at one path. Numbers of several types get the widest."""

    def __init__(self, path: str, all_paths: list[str], parents: tuple[str, ...] = ()) -> None:
        """`parents` has the kinds of the enclosing values, beginning with the document."""
        self._path, self._all_paths, self._parents = path, all_paths, parents
        if len(parents) + parents.count("array") > _LEVELS_MAX:
            raise self._error("is nested too deeply for Arrow")
        all_paths.append(path)
        if len(all_paths) > _FIELDS_MAX:
            raise self._error(f"is one of more than {_FIELDS_MAX:,} different fields")
        self._kinds: set[str] = set()
        self.children: dict[str, _Field] = {}
        """The fields of an object. The elements of an array have the name "element"."""
        self._lowercase_names: set[bytes] = set()
        self._has_wide_integer = False
        self._whole_digits, self._scale = 1, 0

    def _error(self, cause: str, remedy: str = "convert it with --pipeline") -> TransferError:
        return TransferError(f"the field {excerpt(self._path)} {cause}; {remedy}, {_REMEDY}")

    def _child(self, name: str, path: str) -> _Field:
        if name not in self.children:
            child = _Field(path, self._all_paths, (*self._parents, *self._kinds))
            lowercase = name.encode().lower()  # DuckDB ignores the case of ASCII letters only
            if not name or lowercase in self._lowercase_names:
                cause = "differs from another only in case" if name else "has an empty name"
                raise child._error(
                    f"{cause}, which DuckDB would change", "rename it with --pipeline"
                )
            self._lowercase_names.add(lowercase)
            self.children[name] = child
        return self.children[name]

    def add(self, values: list[Any]) -> None:
        values = [value for value in values if value is not None]
        self._kinds.update(_KINDS.get(type(value)) or _rare_kind(value) for value in values)
        others = self._kinds - {"int", "long"}
        if len(self._kinds) > 1 and others not in (set(), {"decimal"}, {"double"}):
            raise self._error(f"has mixed types ({', '.join(sorted(self._kinds))})")
        if "object" in others:
            for name in dict.fromkeys(name for value in values for name in value):
                path = f"{self._path}.{name}" if self._path else name
                self._child(name, path).add([value.get(name) for value in values])
        elif "array" in others:
            self._child("element", f"{self._path}[]").add([one for v in values for one in v])
        elif "date" in others:
            # In an embedded document, pandas makes a `datetime` of each date.
            dates = PYTHON_DATES if "object" in self._parents[1:] else _DATES
            if not all(int(value) in dates for value in values):
                raise self._error("has a date beyond the range of pandas or DuckDB")
        elif others <= {"decimal", "double"}:
            self._add_numbers(values)

    def _add_numbers(self, values: list[Any]) -> None:
        integers = [value for value in values if isinstance(value, int)]
        largest = max(map(abs, integers), default=0)
        self._whole_digits = max(self._whole_digits, len(str(largest)))
        self._has_wide_integer |= largest > 2**53 and any(float(n) != n for n in integers)
        if self._has_wide_integer and "double" in self._kinds:
            raise self._error("has mixed types (double, and a long that a double would round)")
        for number in (value.to_decimal() for value in values if type(value) is Decimal128):
            if not number.is_finite():
                raise self._error(f"has the decimal {number}, which Parquet cannot hold")
            self._whole_digits = max(self._whole_digits, number.adjusted() + 1)
            self._scale = max(self._scale, -int(number.as_tuple().exponent))
        if (digits := self._whole_digits + self._scale) > _DECIMAL_DIGITS_MAX:
            cause = (
                f"has decimals that span {digits} digits, and Polars reads {_DECIMAL_DIGITS_MAX}"
            )
            if (places := _DECIMAL_DIGITS_MAX - self._whole_digits) < 0:
                raise self._error(cause)
            raise self._error(cause, f"apply $round with at most {places} places in --pipeline")

    def _kind(self) -> str:
        """Parquet has no object without fields, so one is written as JSON."""
        widest = [one for one in ("decimal", "double", "long") if one in self._kinds]
        kind = next(iter([*widest, *self._kinds]), "null")
        if kind == "uuid" and "array" in self._parents:  # pandas cannot read a list of UUIDs
            return "uuid text"
        is_native = kind in _ARROW_TYPES or kind in ("decimal", "objectId") or self.children
        return kind if is_native else "json"

    def arrow_field(self, name: str) -> Any:
        kind = self._kind()
        fields = [child.arrow_field(name) for name, child in self.children.items()]
        if kind in ("array", "object"):
            return pa.field(name, pa.list_(*fields) if kind == "array" else pa.struct(fields))
        if kind in ("json", "objectId"):
            return pa.field(name, pa.string(), metadata={TYPE_KEY: kind})
        if kind == "uuid text":
            return pa.field(name, pa.string(), metadata={TYPE_KEY: "uuid"})
        if kind != "decimal":
            return pa.field(name, _ARROW_TYPES[kind])
        # The full precision leaves room for arithmetic, and gives similar exports one schema.
        return pa.field(name, pa.decimal128(_DECIMAL_DIGITS_MAX, self._scale))

    def array(self, values: list[Any]) -> Any:
        kind, field = self._kind(), self.arrow_field("")
        if kind in ("array", "object"):
            mask = pa.array([value is None for value in values], pa.bool_())
            return self._nested([value or {} for value in values], field.type, mask)
        if convert := _CONVERTERS.get(kind):
            values = [None if value is None else convert(value) for value in values]
        if kind == "uuid":
            return pa.ExtensionArray.from_storage(field.type, pa.array(values, pa.binary(16)))
        return pa.array(values, field.type)

    def _nested(self, values: list[Any], arrow_type: Any, mask: Any) -> Any:
        if "array" in self._kinds:
            offsets = pa.array(accumulate(map(len, values), initial=0), pa.int32())
            items = self.children["element"].array([item for value in values for item in value])
            return pa.ListArray.from_arrays(offsets, items, arrow_type, mask=mask)
        arrays = [one.array([v.get(name) for v in values]) for name, one in self.children.items()]
        return pa.StructArray.from_arrays(arrays, fields=list(arrow_type), mask=mask)


def _rare_kind(value: Any) -> str:
    if type(value) is Binary:
        return "uuid" if value.subtype == 4 and len(value) == 16 else f"binData {value.subtype}"
    return type_name(value)


_CONVERTERS: Final[dict[str, Callable[[Any], Any]]] = {
    "date": int,
    "decimal": lambda value: value.to_decimal() if type(value) is Decimal128 else Decimal(value),
    "double": float,
    "json": lambda value: to_json(value, canonical=True),
    "objectId": str,
    "uuid": bytes,
    "uuid text": lambda value: str(value.as_uuid()),
}
