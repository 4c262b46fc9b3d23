"""The one definition of a cell: how each BSON type is written to a table, and read back.

A cell is text or, in a worksheet, also a number, a boolean or a date. The text is that of
mongoexport. It does not identify the type: `10115` may be a string, an integer or a decimal. A
reader therefore needs a declared type, or a stored value to compare the cell with.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex
from bson.datetime_ms import DatetimeMS

from psdb.transfer.extended_json.values import parse_value
from psdb.transfer.extended_json.writer import to_json
from psdb_base.documents.values import MISSING, RawRegex, Symbol
from psdb_base.encoding.exact_codec import make_regex, regex_options

PARSE_ERRORS: Final = (ArithmeticError, LookupError, ValueError)
"""Raised by a parser for text that is not of its type."""
NUMBER_TYPES: Final = frozenset({Decimal128, float, int, Int64})
OBJECT_ID: Final = r"""ObjectId\(["']?[0-9a-fA-F]{24}["']?\)"""

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 -- its text gets a Z
PYTHON_DATES: Final = range(-62_135_596_800_000, 253_402_300_800_000)
"""The years 1 to 9999, in milliseconds since the epoch."""
_WORKSHEET_DATES: Final = range(-2_203_891_200_000, PYTHON_DATES.stop)
"""From March 1, 1900. Spreadsheets disagree about earlier dates or cannot show them."""
_WORKSHEET_DIGITS: Final = 15
_NOT_FINITE: Final = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}
_BINARY_SUBTYPES: Final = (*range(1, 10), 128)
_FORMULAS: Final = {
    None: re.compile(r"'*(?:=|[-+@](?s:.*?)(?:[|!]|(?<![\w.])[\d.]*+[^\W\d][\w.]*+\s*+\())"),
    True: re.compile(r"'*(?:[\t\r]|\s*[=@]|\s*[-+](?![\d.]*\Z))"),
    False: re.compile("(?!)"),
}
"""What can call a function or a program; all that a spreadsheet evaluates, apart from a signed
number or a lone dash; and nothing. Leading apostrophes are included, so escaping is reversible."""
_OBJECT_ID: Final = re.compile(rf"{OBJECT_ID}|[0-9a-fA-F]{{24}}")
_UUID: Final = re.compile(r"""(?:UUID\(["']?)?((?:[0-9a-fA-F]-?){32})(?:["']?\))?""")
_ISO_DATE: Final = re.compile(r"\s*\d{4}-\d\d-\d\d")


# Parsers


def parse_integer(text: str, bits: int) -> int:
    number = int(text)
    if not -(2 ** (bits - 1)) <= number < 2 ** (bits - 1):
        raise OverflowError
    return number


def parse_boolean(text: str) -> bool:
    return {"0": False, "1": True, "false": False, "true": True}[text.strip().lower()]


def parse_object_id(text: str) -> ObjectId:
    """Parse `ObjectId(…)`, or the bare digits that Compass writes."""
    return ObjectId(_match(_OBJECT_ID, text.strip())[0].removeprefix("ObjectId").strip("()\"'"))


def parse_uuid(text: str) -> Binary:
    return Binary(bytes.fromhex(_match(_UUID, text.strip())[1].replace("-", "")), 4)


def _match(pattern: re.Pattern[str], text: str) -> re.Match[str]:
    if (match := pattern.fullmatch(text)) is None:
        raise ValueError(text)
    return match


def _parse_date(text: str, _like: Any) -> Any:
    if _ISO_DATE.match(text):
        return DatetimeMS(datetime.fromisoformat(text.strip()))
    return _parse_json(text, DatetimeMS(0))


def _parse_binary(text: str, like: Binary) -> Binary:
    return parse_uuid(text) if like.subtype == 4 else Binary(bytes.fromhex(text), like.subtype)


def _parse_json(text: str, like: Any) -> Any:
    value = parse_value(text)
    if type(value) is not type(like):
        raise ValueError(text)
    return _restore_types(value, like)


def _restore_types(value: Any, like: Any) -> Any:
    """Take the unedited parts of a value from `like`, because relaxed JSON has no int64."""
    if type(value) is dict and type(like) is dict:
        return {n: _restore_types(v, like[n]) if n in like else v for n, v in value.items()}
    if type(value) is list and type(like) is list:
        if len(value) == len(like):
            return list(map(_restore_types, value, like))
        originals = {to_json(item): item for item in like}
        return [originals.get(to_json(item), item) for item in value]
    return like if to_json(value) == to_json(like) else value


# The forms


class _Form(NamedTuple):
    """A type's text. `parse(text, like)` takes from `like` what the text omits, as a subtype."""

    format: Callable[[Any], str]
    parse: Callable[[str, Any], Any]


def _format_date(value: DatetimeMS) -> str:
    if int(value) not in PYTHON_DATES:
        return to_json(value)
    return (_EPOCH + timedelta(0, 0, 0, int(value))).isoformat("T", "milliseconds") + "Z"


def _constant(text: str) -> _Form:
    return _Form(lambda _: text, lambda cell, like: {text: like}[cell])


_JSON: Final = _Form(to_json, _parse_json)
_REGEX: Final = _Form(
    lambda value: "/{}/{}".format(*regex_options(value)),
    lambda text, _: make_regex(*_match(re.compile(r"/([^\0]*)/([a-z]*)"), text).groups()),
)
_FORMS: Final[dict[type, _Form]] = {
    Binary: _Form(lambda value: value.hex().upper(), _parse_binary),
    bool: _Form(lambda value: str(value).lower(), lambda text, _: parse_boolean(text)),
    bytes: _Form(lambda value: value.hex().upper(), lambda text, _: bytes.fromhex(text)),
    Code: _Form(str, lambda text, like: Code(text, like.scope)),
    DatetimeMS: _Form(_format_date, _parse_date),
    Decimal128: _Form(str, lambda text, _: Decimal128(text.strip())),
    float: _Form(lambda x: _NOT_FINITE.get(text := repr(x), text), lambda text, _: float(text)),
    int: _Form(str, lambda text, _: parse_integer(text, 64)),
    Int64: _Form(lambda value: str(int(value)), lambda text, _: Int64(parse_integer(text, 64))),
    MaxKey: _constant("$MaxKey"),
    MinKey: _constant("$MinKey"),
    type(MISSING): _constant(""),
    type(None): _constant(""),
    ObjectId: _Form(lambda value: f"ObjectId({value})", lambda text, _: parse_object_id(text)),
    RawRegex: _REGEX,
    Regex: _REGEX,
    str: _Form(str, lambda text, _: text),
    Symbol: _Form(lambda value: value.name, lambda text, _: Symbol(text)),
}
"""The other types, including documents and arrays, are written as relaxed Extended JSON."""


# Writing


def format_cell(value: Any) -> str:
    return _FORMS.get(type(value), _JSON).format(value)


def worksheet_cell(value: Any) -> bool | datetime | float | str:
    """Return a value's cell in a worksheet. It is text if a spreadsheet would alter the value."""
    if type(value) is bool:
        return value
    if type(value) is DatetimeMS and int(value) in _WORKSHEET_DATES:
        return value.as_datetime().replace(tzinfo=UTC)
    if type(value) is float and math.isfinite(rounded := float(f"{value:.16G}")):
        return rounded  # XlsxWriter keeps 16 digits
    if isinstance(value, int) and abs(value) < 10**_WORKSHEET_DIGITS:
        return int(value)
    if type(value) is Decimal128 and (exact := value.to_decimal()).is_finite():
        if len(exact.as_tuple().digits) <= _WORKSHEET_DIGITS and abs(exact.adjusted()) < 300:
            return float(exact)
    return format_cell(value)


def escape_formula(text: str, rule: bool | None) -> str:
    """Keep a spreadsheet from evaluating a string. `rule` is `ExportOptions.escape_formulas`."""
    return f"'{text}" if _FORMULAS[rule].match(text) else text


# Reading


def unescape_formula(cell: Any, rule: bool | None = True) -> Any:
    """Reverse `escape_formula`. Any other cell is returned as it is."""
    is_escaped = type(cell) is str and cell[:1] == "'" and _FORMULAS[rule].match(cell, 1)
    return cell[1:] if is_escaped else cell


def cell_text(cell: Any) -> str:
    """Return the text of a cell, which in a worksheet may be a number, date or boolean."""
    if type(cell) is datetime:
        return cell.replace(tzinfo=None).isoformat().removesuffix("T00:00:00")
    return str(cell).lower() if type(cell) is bool else "" if cell is None else str(cell)


def is_cell_of(cell: Any, value: Any) -> bool:
    """Return whether an export writes this cell for a value, which may be `MISSING`."""
    if type(cell) is str:
        text = format_cell(value)
        return cell == text or (isinstance(value, str | Symbol) and unescape_formula(cell) == text)
    written = worksheet_cell(value)
    return bool(written == cell) and (type(written) is bool) == (type(cell) is bool)


def parse_like(text: str, like: Any) -> Any:
    """Parse text as a value of the type of `like`. Raises one of `PARSE_ERRORS`."""
    return _FORMS.get(type(like), _JSON).parse(text, like)


def readings(cell: Any) -> list[Any]:
    """Return the values that a cell may stand for, so that a query can find the stored one."""
    if type(cell) is datetime:
        return [DatetimeMS(cell)]
    if type(cell) is bool:
        return [cell]
    text = cell_text(cell)
    values: list[Any] = [text, unescape_formula(text)]
    for like in (like for shape, likes in _SHAPES if shape.fullmatch(text) for like in likes):
        with suppress(*PARSE_ERRORS):
            values.append(parse_like(text, like))
    if text.startswith(("{", "[")):
        with suppress(*PARSE_ERRORS):
            values.append(parse_value(text))
    if type(cell) is not str and len(text) > _WORKSHEET_DIGITS:
        # A double with 17 digits was rounded, so it is one of the cell's neighbors.
        neighbors = (cell + math.ulp(cell) * half / 2 for half in range(-12, 13))
        values += {number for number in neighbors if worksheet_cell(number) == cell}
    return values


_SHAPES: Final[list[tuple[re.Pattern[str], list[Any]]]] = [
    (re.compile(r"-?(?:0|[1-9]\d*)"), [0]),
    (
        re.compile(r"(?i)-?(?:0|[1-9]\d*)(?:\.\d+)?(?:e[-+]?\d+)?|nan|[-+]?inf(?:inity)?"),
        [0.0, Decimal128("0")],
    ),
    (re.compile("(?i)true|false"), [False]),
    (re.compile(r"\d{4}-\d\d-\d\d.*"), [DatetimeMS(0)]),
    (_OBJECT_ID, [ObjectId(bytes(12))]),
    (_UUID, [Binary(b"", 4)]),
    (re.compile("(?:[0-9A-F]{2})+"), [b"", *(Binary(b"", kind) for kind in _BINARY_SUBTYPES)]),
    (re.compile(r"\$M(?:in|ax)Key"), [MinKey(), MaxKey()]),
]
"""The text of the types that a key can have, with an example of each such type."""
