"""Writer of Extended JSON v2, including the deprecated BSON types that PyMongo cannot represent."""

from __future__ import annotations

import json
import math
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timedelta
from typing import Any, BinaryIO, Final

import orjson
from bson import Binary, Decimal128, Int64, ObjectId, json_util
from bson.code import Code
from bson.codec_options import DatetimeConversion
from bson.datetime_ms import DatetimeMS

from psdb.transfer.options import ExportOptions
from psdb.transfer.spool import in_blocks
from psdb_base.documents.values import DBPointer, Document, RawRegex, Symbol, Undefined
from psdb_base.encoding import bson_codec, decimal_bits

_MODES: Final = {
    canonical: mode.with_options(datetime_conversion=DatetimeConversion.DATETIME_MS)
    for canonical, mode in (
        (True, json_util.CANONICAL_JSON_OPTIONS),
        (False, json_util.RELAXED_JSON_OPTIONS),
    )
}
_WRAPPERS: Final[dict[type, Callable[[Any], Any]]] = {
    DBPointer: lambda value: {
        "$dbPointer": {"$ref": value.namespace, "$id": {"$oid": str(value.id)}}
    },
    RawRegex: lambda value: {
        "$regularExpression": {"pattern": value.pattern, "options": value.options}
    },
    Symbol: lambda value: {"$symbol": value.name},
    Undefined: lambda _: {"$undefined": True},
}
_PASS_THROUGH: Final = orjson.OPT_PASSTHROUGH_SUBCLASS | orjson.OPT_PASSTHROUGH_DATACLASS
_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 -- the text gets a Z
_YEAR_10000: Final = 253_402_300_800_000
_COMPACT: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))
_PRETTY: Final = json.JSONEncoder(ensure_ascii=False, indent="\t")


def to_json(value: Any, *, canonical: bool = False, pretty: bool = False) -> str:
    return (_PRETTY if pretty else _COMPACT).encode(_wrap(value, canonical))


def _wrap(value: Any, canonical: bool) -> Any:
    """Replace the values that JSON lacks with their Extended JSON wrappers."""
    kind = type(value)
    if kind is str or kind is bool or value is None:
        return value
    if kind is dict:
        return {name: _wrap(item, canonical) for name, item in value.items()}
    if kind is list:
        return [_wrap(item, canonical) for item in value]
    if not canonical and isinstance(value, int | float) and math.isfinite(value):
        return value
    if kind is Code and value.scope is not None:
        return {"$code": str(value), "$scope": _wrap(value.scope, canonical)}
    if kind in _WRAPPERS:
        return _WRAPPERS[kind](value)
    return json_util.default(value, _MODES[canonical])


def _default(value: Any) -> Any:
    """Wrap a value for orjson, with shortcuts for the types that most collections have."""
    kind = type(value)
    if kind is ObjectId:
        return {"$oid": value.binary.hex()}
    if kind is DatetimeMS and 0 <= (ms := int(value)) < _YEAR_10000:
        moment = _EPOCH + timedelta(milliseconds=ms)
        return {"$date": moment.isoformat("T", "milliseconds" if ms % 1000 else "seconds") + "Z"}
    if kind is Decimal128:
        return {"$numberDecimal": decimal_bits.text(decimal_bits.parts(value))}
    if kind is Binary:
        return {"$binary": {"base64": b64encode(value).decode(), "subType": f"{value.subtype:02x}"}}
    return int(value) if kind is Int64 else _wrap(value, False)


def _compact(raw: bytes, document: Document) -> bytes:
    """Return what `to_json` does, several times as fast. Exponents may be spelled differently."""
    try:
        text = orjson.dumps(document, _default, _PASS_THROUGH)
    except TypeError:  # a repeated field name, or undefined
        return to_json(document).encode()
    if b"null" in text and bson_codec.may_be_non_finite(raw):  # orjson writes NaN as null
        return to_json(document).encode()
    return text


def _texts(raws: list[bytes], options: ExportOptions) -> Iterator[bytes]:
    documents, canonical, pretty = bson_codec.decode_all(raws), options.canonical, options.pretty
    if canonical or pretty:
        return (to_json(one, canonical=canonical, pretty=pretty).encode() for one in documents)
    return map(_compact, raws, documents)


def write_json(documents: Iterable[bytes], out: BinaryIO, options: ExportOptions) -> int:
    """Write BSON documents in mongoexport's layout and return their number."""
    separator = (b",\n" if options.pretty else b",") if options.json_array else b"\n"
    count = 0
    out.write(b"[" * options.json_array)
    for raws in in_blocks(documents, len):
        out.write(separator * (count > 0) + separator.join(_texts(raws, options)))
        count += len(raws)
    out.write(b"]\n" if options.json_array else b"\n" * (count > 0))
    return count
