"""Conversion between BSON and the mongosh notation that users read and edit."""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from bson import Binary, MaxKey, MinKey, Timestamp
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.regex import Regex

from psdb.dashboard.errors import BadRequestError
from psdb.notation.parser import Dialect
from psdb.transfer.extended_json.values import JsonSyntaxError, parse_either
from psdb.transfer.extended_json.writer import to_json
from psdb_base.encoding import bson_codec

_IDENTIFIER: Final = re.compile(r"[$A-Za-z_][\w$]*", re.ASCII)
_CONSTRUCTORS: Final = {Decimal128: "Decimal128", ObjectId: "ObjectId"}
_VALUE_PREFIX: Final = '{"":'
_LINE_COLUMNS: Final = 72


def format_value(value: Any, indent: str | None = None) -> str:
    """Format a value on one line or, given the current indentation, on several."""
    if type(value) not in (dict, list):
        return _scalar(value)
    inner = None if indent is None else f"{indent}  "
    if type(value) is dict:
        items = [f"{format_name(name)}: {format_value(v, inner)}" for name, v in value.items()]
    else:
        items = [format_value(item, inner) for item in value]
    start, end = "{}" if type(value) is dict else "[]"
    line = f"{start} {', '.join(items)} {end}" if items else start + end
    if indent is None or not items or (indent and len(line) <= _LINE_COLUMNS):
        return line
    return f"{start}\n{inner}" + f",\n{inner}".join(items) + f"\n{indent}{end}"


def format_name(name: str) -> str:
    return name if _IDENTIFIER.fullmatch(name) else to_json(name)


def _scalar(value: Any) -> str:
    kind = type(value)
    if kind is Int64:
        return f'Long("{int(value)}")'
    if kind in _CONSTRUCTORS:
        return f'{_CONSTRUCTORS[kind]}("{value}")'
    if kind is float and not math.isfinite(value):
        return json.dumps(value)
    if isinstance(value, bytes):
        return _binary(value)
    if kind is Timestamp:
        return f"Timestamp({{ t: {value.time}, i: {value.inc} }})"
    if kind in (MaxKey, MinKey):
        return f"{kind.__name__}()"
    text = to_json(value)
    if kind is DatetimeMS and isinstance(date := json.loads(text)["$date"], str):
        return f'ISODate("{date}")'
    if kind is Regex:
        parts = json.loads(text)["$regularExpression"]
        return f"RegExp({to_json(parts['pattern'])}, {to_json(parts['options'])})"
    return text


def _binary(value: bytes) -> str:
    subtype = getattr(value, "subtype", 0)
    if subtype == 4 and len(value) == 16:
        return f'UUID("{Binary(value, 4).as_uuid()}")'
    return f'BinData({subtype}, "{base64.b64encode(value).decode()}")'


def editable_text(raw: bytes) -> str:
    """Return text that parses back to exactly `raw`, so that saving changes only the edits."""
    forms = _forms(bson_codec.decode(raw), "")
    return _exact_text(forms, lambda text: parse_documents(text) == [raw])


def editable_value(value: Any) -> str:
    """Like `editable_text`, on one line. All NaNs count as equal."""
    if type(value) not in (dict, list):  # an edit replaces all of it
        return _scalar(value)
    forms = _forms(value)
    return _exact_text(forms, lambda text: _forms(parse_any(text)) == forms)


def _forms(value: Any, indent: str | None = None) -> tuple[str, str]:
    """The first distinguishes `{$oid: …}` from an ObjectId, and the second all numeric types."""
    return format_value(value, indent), to_json(value, canonical=True, pretty=indent is not None)


def _exact_text(forms: tuple[str, str], parses_back: Callable[[str], bool]) -> str:
    for text in forms:
        with suppress(BadRequestError):
            if parses_back(text):
                return text
    raise BadRequestError("this document has no exact text form; change it with an update command")


def parse_documents(text: str) -> list[bytes]:
    """Parse a document or an array of documents, in Extended JSON or mongosh notation."""
    if not text.lstrip().startswith("["):
        return [_parse(text, "", "")]
    documents = parse_any(text)
    if not documents or not all(type(document) is dict for document in documents):
        raise BadRequestError("expected a document, or an array of documents")
    return [bson_codec.encode(document) for document in documents]


def parse_any(text: str) -> Any:
    """Parse one value of any type."""
    fields = bson_codec.decode(_parse(text, _VALUE_PREFIX, "\n}"))
    if len(fields) > 1:
        raise BadRequestError("expected one value")
    return fields[""]


def _parse(text: str, prefix: str, suffix: str) -> bytes:
    whole = prefix + text + suffix
    start = len(whole) - len(whole.lstrip())
    try:
        return parse_either(whole, start, Dialect.OLD_REGEX | Dialect.EXISTING_DAYS)
    except JsonSyntaxError as error:
        lines = text[: error.position - len(prefix)].split("\n")
        raise BadRequestError(f"{error} (line {len(lines)}, column {len(lines[-1]) + 1})") from None
    except ValueError as error:
        raise BadRequestError(f"invalid document: {error}") from None
