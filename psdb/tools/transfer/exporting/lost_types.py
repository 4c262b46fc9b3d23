"""Finds the columns of an export whose types a plain import would not restore."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

from bson import Int64, ObjectId
from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.cells.forms import worksheet_cell
from psdb.tools.transfer.cells.kinds import NUMBERS, Kind, classify
from psdb.tools.transfer.errors import listing
from psdb_base.documents.values import MISSING
from psdb_query.describe import type_name

_READ_AS_NUMBER: Final = NUMBERS["."] | {Kind.BLANK, Kind.MISSING}


class LostTypes:
    def __init__(self, names: Sequence[str], *, is_worksheet: bool) -> None:
        self._names = names
        self._is_worksheet = is_worksheet
        self._lost: list[dict[str, None]] = [{} for _ in names]
        self._has_numbers = [False] * len(names)
        self._has_words = [is_worksheet] * len(names)
        self._has_numeric_strings = [False] * len(names)

    def add(self, values: Sequence[Any]) -> None:
        for index, value in enumerate(values):
            kind = type(value)
            if kind is str:
                if not self._has_words[index]:
                    looks_like = classify(value)
                    self._has_words[index] = looks_like not in _READ_AS_NUMBER
                    self._has_numeric_strings[index] |= looks_like in NUMBERS["."]
            elif not self._is_carried(value):
                self._lost[index][type_name(value)] = None
            elif kind is not ObjectId and value is not MISSING:
                self._has_numbers[index] = True

    def _is_carried(self, value: Any) -> bool:
        kind = type(value)
        if kind is int or kind is ObjectId or value is MISSING:
            return True
        if kind is Int64 and -(2**31) <= value < 2**31:
            return False
        if not self._is_worksheet:
            return kind is Int64 or (kind is float and math.isfinite(value))
        return kind in (bool, DatetimeMS, float, Int64) and type(worksheet_cell(value)) is not str

    def warnings(self) -> list[str]:
        columns = []
        for index, name in enumerate(self._names):
            lost = list(self._lost[index])
            if self._has_numeric_strings[index] and not self._has_words[index]:
                lost.append("string")
            elif self._has_words[index] and self._has_numbers[index] and not self._is_worksheet:
                lost.append("number")
            if lost:
                columns.append(f"{name} ({', '.join(lost)})")
        if not columns:
            return []
        message = (
            f"the table does not record the types of {listing(columns, 40)}; psdb import keeps "
            "them with --mode merge or upsert, and otherwise needs --columnType"
        )
        return [message]
