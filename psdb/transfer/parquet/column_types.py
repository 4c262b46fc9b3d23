"""The Parquet types that an import understands, and their conversion to BSON values.

Arrow returns the storage of a type that it does not know, such as the number of a month or the
bytes of a geometry. A column is therefore accepted only if `_TYPES` has a row for each of its
leaves, and all above them are plain structs, lists and maps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

import pyarrow as pa
from bson import Binary, Code, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from bson.errors import BSONError
from pyarrow import types

from psdb.transfer.cells.forms import PARSE_ERRORS, parse_object_id, parse_uuid
from psdb.transfer.cells.typed_values import Shape, restore
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.extended_json.values import parse_value
from psdb.transfer.parquet import TYPE_KEY
from psdb_base.documents.values import MISSING

type Converter = Callable[[Any], list[Any]]
"""Converts an Arrow array to BSON values."""

_NANOSECONDS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_INT96_MILLISECONDS_MAX: Final = 2**48
_TEXT: Final = (pa.string(), pa.large_string(), pa.string_view())
_BYTES: Final = (pa.binary(), pa.large_binary(), pa.binary_view())


class UnknownTypeError(Exception):
    """The argument is the name of the type."""


class _Leaf(NamedTuple):
    """A leaf of the schema, as a conversion sees it. `parameters` are those of its extension."""

    kind: Any
    parameters: bytes
    note_truncation: Callable[[], None]


def _each(values: list[Any], convert: Callable[[Any], Any]) -> list[Any]:
    return [None if one is None else convert(one) for one in values]


def _plain(array: Any, _leaf: _Leaf) -> Any:
    return array.to_pylist()


def _by(convert: Callable[[Any], Any]) -> Callable[[Any, _Leaf], list[Any]]:
    return lambda array, _leaf: _each(array.to_pylist(), convert)


def _integers(array: Any, leaf: _Leaf) -> Any:
    if leaf.kind.bit_width < 32 or types.is_int32(leaf.kind):
        return array.to_pylist()
    return _each(array.to_pylist(), lambda n: Int64(n) if n < 2**63 else Decimal128(str(n)))


def _decimal(number: Any) -> Decimal128:
    try:
        return Decimal128(number)
    except ArithmeticError:
        raise ValueError("it has more than 34 digits") from None


def _counts(array: Any) -> list[Any]:
    """Arrow's own conversion of times fails for nanoseconds, and outside the years 1 to 9999."""
    bits = array.type.bit_width
    counts: list[Any] = array.view(pa.int32() if bits == 32 else pa.int64()).to_pylist()
    # DuckDB's infinity. In milliseconds, it is also BSON's last date.
    if array.type != pa.timestamp("ms", getattr(array.type, "tz", None)):
        if (largest := 2 ** (bits - 1) - 1) in counts or -largest in counts:
            raise ValueError("it is infinite")
    return counts


def _dates(array: Any, leaf: _Leaf) -> list[Any]:
    unit = 86_400_000 if leaf.kind.bit_width == 32 else 1
    return _each(_counts(array), lambda count: DatetimeMS(count * unit))


def _timestamps(array: Any, leaf: _Leaf) -> list[Any]:
    counts, scale = _counts(array), _NANOSECONDS[leaf.kind.unit]
    if any(count * scale % 10**6 for count in filter(None, counts)):
        leaf.note_truncation()
    return _each(counts, lambda count: DatetimeMS(count * scale // 10**6))


def _int96_timestamps(array: Any, leaf: _Leaf) -> list[Any]:
    """Spark supports the years 1 to 9999. Far beyond them, its values or Arrow's overflow."""
    dates = _timestamps(array, leaf)
    if any(date is not None and abs(int(date)) > _INT96_MILLISECONDS_MAX for date in dates):
        raise ValueError("it is far outside the years 1 to 9999")
    return dates


def _clock_texts(array: Any, leaf: _Leaf) -> list[Any]:
    """BSON has no type for a time of day or a duration."""
    scale, hour_digits = _NANOSECONDS[leaf.kind.unit], 2 if types.is_time(leaf.kind) else 1

    def text(count: int) -> str:
        seconds, fraction = divmod(abs(count) * scale, 10**9)
        hours = f"{'-' * (count < 0)}{seconds // 3600:0{hour_digits}}"
        return f"{hours}:{seconds // 60 % 60:02}:{seconds % 60:02}" + f".{fraction:09}".rstrip(".0")

    return _each(_counts(array), text)


def _binaries(array: Any, leaf: _Leaf) -> list[Any]:
    subtype = int(leaf.parameters.removeprefix(b"subtype="))
    return _each(array.to_pylist(), lambda data: Binary(data, subtype))


def _is_text(kind: Any) -> bool:
    return kind in _TEXT


def _is_bytes(kind: Any) -> bool:
    return kind in _BYTES or (types.is_fixed_size_binary(kind) and not types.is_decimal(kind))


_UUIDS: Final = _by(lambda data: Binary(data, 4))
_TYPES: Final[list[tuple[str, str, Callable[[Any], bool], Callable[[Any, _Leaf], list[Any]]]]] = [
    # The logical type, the extension or PSDB's mark, the type that Arrow reads, and the conversion
    ("DATE", "", types.is_date, _dates),
    ("DECIMAL", "", types.is_decimal, _by(_decimal)),
    ("ENUM", "", _is_bytes, _by(bytes.decode)),
    ("ENUM", "", _is_text, _plain),
    ("FLOAT16", "", types.is_floating, _by(float)),
    ("INT", "", types.is_duration, _clock_texts),
    ("INT", "", types.is_integer, _integers),
    ("JSON", "", _is_text, _plain),
    ("JSON", "arrow.json", _is_text, _plain),
    ("NONE", "", _is_bytes, _plain),
    ("NONE", "", types.is_boolean, _plain),
    ("NONE", "", types.is_duration, _clock_texts),
    ("NONE", "", types.is_floating, _plain),
    ("NONE", "", types.is_integer, _integers),
    ("NONE", "", types.is_timestamp, _int96_timestamps),
    ("NONE", "arrow.uuid", _is_bytes, _UUIDS),
    ("NONE", "pymongoarrow.binary", _is_bytes, _binaries),
    ("NONE", "pymongoarrow.decimal128", _is_bytes, _by(Decimal128.from_bid)),
    ("NONE", "pymongoarrow.objectid", _is_bytes, _by(ObjectId)),
    ("STRING", "", _is_text, _plain),
    ("STRING", "arrow.json", _is_text, _plain),
    ("STRING", "psdb.json", _is_text, _by(parse_value)),
    ("STRING", "psdb.objectId", _is_text, _by(parse_object_id)),
    ("STRING", "psdb.uuid", _is_text, _by(parse_uuid)),
    ("STRING", "pymongoarrow.code", _is_text, _by(Code)),
    ("TIME", "", types.is_time, _clock_texts),
    ("TIMESTAMP", "", types.is_timestamp, _timestamps),
    ("UNKNOWN", "", types.is_null, _plain),
    ("UUID", "", _is_bytes, _UUIDS),
    ("UUID", "arrow.uuid", _is_bytes, _UUIDS),
]
_LISTS: Final = (
    *(types.is_list, types.is_large_list, types.is_fixed_size_list),
    *(types.is_list_view, types.is_large_list_view),
)


def nested_fields(field: Any) -> Iterator[Any]:
    """Yield a field and all below it, depth first, which is the order of Parquet's leaves."""
    yield field
    kind = getattr(field.type, "storage_type", field.type)
    for index in range(kind.num_fields):
        yield from nested_fields(kind.field(index))


def leaf_count(field: Any) -> int:
    kinds = (getattr(one.type, "storage_type", one.type) for one in nested_fields(field))
    return sum(not kind.num_fields for kind in kinds)


class Converters:
    """Makes the converters of columns.

    Args:
        restores: A value whose mark another program has dropped gets the stored type.

    Attributes:
        truncated: The columns whose dates have lost digits.
    """

    def __init__(self, *, restores: bool) -> None:
        self._restores = restores
        self.truncated: set[str] = set()

    def make(self, field: Any, leaves: Iterator[Any], shape: Shape) -> Converter:
        """`leaves` has the Parquet columns that store the field. Raises UnknownTypeError."""
        kind, (extension, parameters) = field.type, _extension(field)
        if isinstance(kind, pa.BaseExtensionType):
            kind = kind.storage_type
        if types.is_dictionary(kind):
            kind = kind.value_type
        if not kind.num_fields:
            convert = self._leaf(next(leaves), kind, extension, parameters, shape)
        elif extension:
            raise UnknownTypeError(extension)
        elif types.is_struct(kind):
            convert = self._struct(kind, leaves, shape)
        elif types.is_map(kind):
            convert = self._map(kind, leaves, shape)
        elif any(is_list(kind) for is_list in _LISTS):
            convert = partial(_lists, self.make(kind.value_field, leaves, shape.items))
        else:
            raise UnknownTypeError(str(kind))
        return lambda array: convert(_storage(array))

    def _leaf(
        self, column: Any, kind: Any, extension: str, parameters: bytes, shape: Shape
    ) -> Converter:
        logical = column.logical_type
        rows = (row for row in _TYPES if row[:2] == (logical.type, extension) and row[2](kind))
        if (row := next(rows, None)) is None:
            name = str(kind if logical.type == "NONE" else logical).partition("(")[0]
            raise UnknownTypeError(extension or name)
        leaf = _Leaf(kind, parameters, partial(self.truncated.add, shape.name))
        is_restored = self._restores and not extension and (_is_text(kind) or _is_bytes(kind))
        like = shape.like if is_restored and type(shape.like) not in (bytes, str) else MISSING

        def convert(array: Any) -> list[Any]:
            try:
                values = row[3](array, leaf)
            except (BSONError, *PARSE_ERRORS) as error:
                cause = f"a value of {excerpt(shape.name)} cannot be stored ({error})"
                raise TransferError(cause) from error
            return values if like is MISSING else _each(values, lambda one: restore(one, like))

        return convert

    def _struct(self, kind: Any, leaves: Iterator[Any], shape: Shape) -> Converter:
        fields = {one.name: self.make(one, leaves, shape.add_field(one.name)) for one in kind}
        if len(fields) < kind.num_fields:
            raise UnknownTypeError("struct with a repeated name")

        def convert(array: Any) -> list[Any]:
            pairs = zip(fields.values(), array.flatten(), strict=True)
            rows = zip(*(convert_field(values) for convert_field, values in pairs), strict=True)
            return [
                dict(zip(fields, row, strict=True)) if is_valid else None
                for row, is_valid in zip(rows, array.is_valid().to_pylist(), strict=True)
            ]

        return convert

    def _map(self, kind: Any, leaves: Iterator[Any], shape: Shape) -> Converter:
        """A map is a document if its keys are text, and otherwise a list of its entries."""
        entries = pa.list_(pa.struct([kind.key_field, kind.item_field]))
        if not _is_text(kind.key_type):
            convert_entries = self._struct(entries.value_type, leaves, shape.items)
            return lambda array: _lists(convert_entries, array.cast(entries))
        keys = self.make(kind.key_field, leaves, Shape(shape.name, []))
        items = self.make(kind.item_field, leaves, shape.items)

        def pairs(array: Any) -> list[Any]:
            names, values = array.flatten()
            return list(zip(keys(names), items(values), strict=True))

        def document(one: list[Any]) -> dict[str, Any]:
            if len(fields := dict(one)) < len(one):
                raise TransferError(f"a map in {excerpt(shape.name)} repeats a key")
            return fields

        return lambda array: _each(_lists(pairs, array.cast(entries)), document)


def _extension(field: Any) -> tuple[str, bytes]:
    """Arrow leaves an extension in the metadata unless its library has been imported."""
    kind, metadata = field.type, field.metadata or {}
    if isinstance(kind, pa.ExtensionType):
        return kind.extension_name, kind.__arrow_ext_serialize__()
    if isinstance(kind, pa.BaseExtensionType):
        return kind.extension_name, b""
    name = metadata.get(b"ARROW:extension:name", b"")
    if not name and TYPE_KEY in metadata and _is_text(kind):
        name = b"psdb." + metadata[TYPE_KEY]
    return name.decode(errors="replace"), metadata.get(b"ARROW:extension:metadata", b"")


def _storage(array: Any) -> Any:
    array = array.storage if isinstance(array.type, pa.BaseExtensionType) else array
    return array.dictionary_decode() if types.is_dictionary(array.type) else array


def _lists(convert_items: Converter, array: Any) -> list[Any]:
    items = iter(convert_items(array.flatten()))
    return _each(array.value_lengths().to_pylist(), lambda length: list(islice(items, length)))
