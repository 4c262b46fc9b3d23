"""Finds the columns of an export whose types a plain import would not restore."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

from bson import Int64, ObjectId
from bson.datetime_ms import DatetimeMS

from psdb.transfer.cells.forms import worksheet_cell
from psdb.transfer.cells.kinds import NUMBERS, Kind, classify
from psdb.transfer.errors import listing
from psdb_base.documents.values import MISSING
from psdb_query.describe import type_name

_PLACEHOLDERS: Final = frozenset({Kind.BLANK, Kind.MISSING})


class LostTypes:
    def __init__(self, names: Sequence[str], *, is_worksheet: bool) -> None:
        self._names = names
        self._is_worksheet = is_worksheet
        self._lost: list[dict[str, None]] = [{} for _ in names]
        self._types: list[set[type]] = [set() for _ in names]
        self._strings: list[set[Kind]] = [set() for _ in names]

    def add(self, columns: Sequence[Sequence[Any]]) -> None:
        for index, values in enumerate(columns):
            types = set(map(type, values))
            if str in types and Kind.TEXT not in self._strings[index] and not self._is_worksheet:
                self._strings[index].update(classify(one) for one in values if type(one) is str)
            for value in values if types - {int, ObjectId, str} else ():
                if type(value) is not str and not self._is_carried(value):
                    self._lost[index][type_name(value)] = None
            self._types[index] |= types

    def _is_carried(self, value: Any) -> bool:
        kind = type(value)
        if kind is int or kind is ObjectId or value is MISSING or value is None:
            return True
        if kind is Int64 and -(2**31) <= value < 2**31:
            return False
        if not self._is_worksheet:
            return kind in (DatetimeMS, Int64) or (kind is float and math.isfinite(value))
        return kind in (bool, DatetimeMS, float, Int64) and type(worksheet_cell(value)) is not str

    def warnings(self) -> list[str]:
        columns = []
        for index, name in enumerate(self._names):
            lost = list(self._lost[index])
            strings, types = self._strings[index] - _PLACEHOLDERS, self._types[index]
            has_numbers, has_dates = bool(types & {float, int, Int64}), DatetimeMS in types
            if strings and (strings <= NUMBERS["."] or strings == {Kind.TEXT_DATE}):
                lost.append("string")
            elif not self._is_worksheet and (strings or (has_numbers and has_dates)):
                lost += ["number"] * has_numbers + ["date"] * has_dates
            if type(None) in types and (str in types or not (has_numbers or has_dates)):
                lost.append("null")
            if lost:
                columns.append(f"{name} ({', '.join(lost)})")
        if not columns:
            return []
        message = (
            f"the table does not record the types of {listing(columns, 40)}; psdb import keeps "
            "them in a collection that has these fields, and otherwise needs --columnType"
        )
        return [message]
