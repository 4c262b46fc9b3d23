"""Time zones: Olson names from the `tzdata` package, and fixed offsets such as `+05:30`.

`calendar` does the date arithmetic, and the standard library's `zoneinfo` supplies only the
offsets. It supports the years 1 to 9999. A later instant is shifted back by a multiple of 400
years, which preserves both the calendar and the weekday. An earlier instant uses the zone's
earliest offset.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta, tzinfo
from functools import cache, lru_cache
from importlib.resources import files
from typing import Any, Final
from zoneinfo import ZoneInfo

from psdb_base.errors import MongoError
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, parsed_operand

_OFFSET: Final = re.compile(r"([+-])([0-9]{2})(?::?([0-9]{2}))?\Z")
_CYCLE_SECONDS: Final = 146_097 * 86_400
_FIRST_SECOND: Final = -62_135_596_800 + 86_400 * 366
_LAST_SECOND: Final = 253_402_300_800 - 86_400 * 366
_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 -- arithmetic on wall-clock readings
_UTC_NAMES: Final = frozenset(("Etc/UCT", "Etc/UTC", "Etc/Zulu", "UCT", "UTC", "Zulu"))


class Zone:
    """A time zone. `name` is the identifier that it was looked up by."""

    __slots__ = ("_fixed_ms", "_info", "is_utc", "name")

    def __init__(self, name: str, fixed_ms: int, info: tzinfo | None) -> None:
        self.name = name
        self._fixed_ms = fixed_ms
        self._info = info
        self.is_utc = info is None and fixed_ms == 0

    def offset_ms(self, ms: int) -> int:
        """Return the zone's UTC offset in milliseconds at the instant `ms`."""
        if self._info is None:
            return self._fixed_ms
        seconds = _within_zoneinfo(ms // 1000)
        instant = (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=self._info)
        local = self._info.fromutc(instant)
        return _milliseconds(local.utcoffset())

    def local(self, ms: int) -> int:
        """Convert an instant to the zone's local time, in milliseconds."""
        return ms + self.offset_ms(ms)

    def instant(self, local_ms: int, offset_ms: int | None = None) -> int:
        """Convert a local time to an instant.

        An ambiguous local time uses `offset_ms` if that is one of its offsets, and otherwise its
        second occurrence. A local time in a gap moves forward by the length of the gap: 02:30
        becomes 03:30 when clocks jump from 02:00 to 03:00.
        """
        if self._info is None:
            return local_ms - self._fixed_ms
        seconds = _within_zoneinfo(local_ms // 1000)
        wall_time = (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=self._info)
        first = _milliseconds(wall_time.utcoffset())
        second = _milliseconds(wall_time.replace(fold=1).utcoffset())
        return local_ms - (first if first == offset_ms else min(first, second))


UTC: Final = Zone("UTC", 0, None)


def _milliseconds(offset: timedelta | None) -> int:
    return 0 if offset is None else offset // timedelta(milliseconds=1)


def _within_zoneinfo(seconds: int) -> int:
    if seconds < _FIRST_SECOND:
        return _FIRST_SECOND
    if seconds > _LAST_SECOND:
        return seconds - ((seconds - _LAST_SECOND) // _CYCLE_SECONDS + 1) * _CYCLE_SECONDS
    return seconds


@cache
def _zone_names() -> frozenset[str]:
    return frozenset(files("tzdata").joinpath("zones").read_text("ascii").split())


@lru_cache(maxsize=1024)
def find_zone(name: str) -> Zone:
    """Look up a case-sensitive Olson name or an offset of the form `±hh[[:]mm]`.

    Raises Location40485 if the zone is unknown.
    """
    if name in _UTC_NAMES:
        return Zone(name, 0, None)
    match = _OFFSET.match(name)
    if match is not None:
        sign, hours, minutes = match.groups(default="0")
        milliseconds = (int(hours) * 60 + int(minutes)) * 60_000
        return Zone(name, -milliseconds if sign == "-" else milliseconds, None)
    if name not in _zone_names():
        raise MongoError(40485, f'unrecognized time zone identifier: "{name}"')
    return Zone(name, 0, _load(name))


def _load(name: str) -> tzinfo:
    entry = files("tzdata").joinpath("zoneinfo")
    for part in name.split("/"):
        entry = entry.joinpath(part)
    with entry.open("rb") as source:
        return ZoneInfo.from_file(source, key=name)


def zone_operand(value: Any) -> Zone:
    """Return the zone of a `timezone` operand. Raises Location40517 or Location40485."""
    if type(value) is not str:
        raise MongoError(40517, f"timezone must evaluate to a string, found {type_name(value)}")
    return find_zone(value)


def zone_reader(operands: Mapping[str, Expr]) -> Callable[[Any, Env], Zone | None]:
    """Return an evaluator for the `timezone` operand: UTC if absent, None if nullish."""
    return parsed_operand(operands, "timezone", zone_operand, UTC)
