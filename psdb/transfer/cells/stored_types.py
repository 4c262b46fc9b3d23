"""Reads a cell as the type that its field has in a collection."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

from bson import Decimal128, Int64
from bson.datetime_ms import DatetimeMS

from psdb.transfer.cells.dates import parse_date
from psdb.transfer.cells.forms import NUMBER_TYPES, cell_text, parse_like
from psdb.transfer.cells.kinds import NUMBERS, Kind, classify, normalize_number
from psdb_base.documents.values import MISSING

_OTHER_NUMBER: Final = re.compile(r"-?[1-9][0-9]{18,}|\s*(?i:nan)\s*")
_WITHOUT_COMMA: Final = NUMBERS["."] - {Kind.COMMA_GROUPS}


def shows_type(value: Any) -> bool:
    if type(value) is str:
        return len(value) > 8 or classify(value) not in (Kind.BLANK, Kind.MISSING)
    return value is not None and value is not MISSING


def typical_value(values: Iterable[Any]) -> Any:
    """Return a value of the type on which stored values agree, or `MISSING`."""
    by_type = {type(value): value for value in values if shows_type(value)}
    if len(by_type) > 1 and by_type.keys() <= NUMBER_TYPES:
        return 0 if float in by_type else by_type.get(Decimal128, 0)
    return next(iter(by_type.values())) if len(by_type) == 1 else MISSING


def read_as(cell: Any, like: Any, decimal: str | None, date_order: str | None) -> Any:
    """Return a cell as a value of the type of `like`. Raises one of `PARSE_ERRORS`."""
    text = cell_text(cell)
    if type(like) in NUMBER_TYPES:
        return _number(text, like, decimal if type(cell) is str else ".")
    if type(like) is DatetimeMS and classify(cell) in (Kind.DATE, Kind.TEXT_DATE):
        return DatetimeMS(cell if type(cell) is datetime else parse_date(text, date_order))
    return parse_like(text, like)


def _number(text: str, like: Any, decimal: str | None) -> Any:
    """A number that the stored type cannot hold gets a wider one."""
    kinds, kind = NUMBERS[decimal] if decimal else _WITHOUT_COMMA, classify(text)
    if kind not in kinds and kind is not Kind.INFINITE and not _OTHER_NUMBER.fullmatch(text):
        raise ValueError(text)
    text = normalize_number(text, decimal or ".")
    if type(like) is Decimal128:
        return Decimal128(text)
    if not text.lstrip("+-").isdigit() or (type(like) is float and float(text) == int(text)):
        return float(text)
    if not -(2**63) <= int(text) < 2**63:
        return Decimal128(text)
    return Int64(text) if type(like) is Int64 else int(text)
