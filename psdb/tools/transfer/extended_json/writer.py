"""Writer of Extended JSON v2, including the deprecated BSON types that PyMongo cannot represent."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterable
from typing import Any, BinaryIO, Final

from bson import json_util
from bson.code import Code
from bson.codec_options import DatetimeConversion

from psdb.tools.transfer.options import ExportOptions
from psdb_base.documents.values import DBPointer, Document, RawRegex, Symbol, Undefined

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


def write_json(documents: Iterable[Document], out: BinaryIO, options: ExportOptions) -> int:
    """Write the documents in mongoexport's layout and return their number."""
    separator = b",\n" if options.pretty else b","
    count = 0
    if options.json_array:
        out.write(b"[")
    for document in documents:
        text = to_json(document, canonical=options.canonical, pretty=options.pretty).encode()
        if options.json_array:
            out.write(separator + text if count else text)
        else:
            out.write(text + b"\n")
        count += 1
    if options.json_array:
        out.write(b"]\n")
    return count
