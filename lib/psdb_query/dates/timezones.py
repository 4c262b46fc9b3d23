"""Time zones: Olson names from the `tzdata` package, and fixed offsets such as `+05:30`.

`calendar` does the date arithmetic, and the standard library's `zoneinfo` supplies only the
offsets. It supports the years 1 to 9999. A later instant is shifted back by a multiple of 400
years, which preserves both the calendar and the weekday. An earlier instant uses the zone's
earliest offset.

IANA merges zones that have agreed since 1970, so `tzdata` gives Oslo the earlier offsets of Berlin.
MongoDB keeps each zone's own history, which IANA publishes in its `backzone` file. No maintained
package has that, so `backzone.zip` holds the zones that differ; `docs/tools/backzone.py` writes it.
It is used only before 1970, so that current rules follow the updates of `tzdata`.
"""

from __future__ import annotations

import io
import re
import zipfile
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta, tzinfo
from functools import cache, lru_cache
from importlib.resources import files
from pathlib import Path
from typing import Any, Final
from zoneinfo import ZoneInfo

from psdb_base.errors import MongoError
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, parsed_operand
from psdb_world.installation import read_data

_BACKZONE: Final = Path(__file__).with_name("backzone.zip")
_OFFSET: Final = re.compile(r"([+-])([0-9]{2})(?::?([0-9]{2}))?\Z")
_CYCLE_SECONDS: Final = 146_097 * 86_400
_FIRST_SECOND: Final = -62_135_596_800 + 86_400 * 366
_LAST_SECOND: Final = 253_402_300_800 - 86_400 * 366
_MILLISECOND: Final = timedelta(milliseconds=1)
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
        return _milliseconds(self._wall_time_at(ms).utcoffset())

    def local(self, ms: int) -> int:
        """Convert an instant to the zone's local time, in milliseconds."""
        return ms + self.offset_ms(ms)

    def instant(self, local_ms: int, start_ms: int = 0) -> int:
        """Convert a local time to an instant, as MongoDB does.

        A local time in a gap moves forward by the length of the gap: 02:30 becomes 03:30 when
        clocks jump from 02:00 to 03:00.

        A local time that occurs twice depends on whether daylight saving time is in effect at
        `start_ms`, from which it was computed. MongoDB starts a date that is built from parts at
        the epoch, which is in the summer time of Santiago and Hobart.
        """
        if self._info is None:
            return local_ms - self._fixed_ms
        earlier = self._in_zone(local_ms)
        later = earlier.replace(fold=1)
        first, second = _milliseconds(earlier.utcoffset()), _milliseconds(later.utcoffset())
        if first <= second:
            return local_ms - first
        starts_in_summer = bool(self._wall_time_at(start_ms).dst())
        if second >= 0:
            is_first = starts_in_summer and not later.dst()
        else:
            is_first = starts_in_summer or not earlier.dst()
        return local_ms - (first if is_first else second)

    def _wall_time_at(self, ms: int) -> datetime:
        instant = self._in_zone(ms)
        assert instant.tzinfo is not None
        return instant.tzinfo.fromutc(instant)

    def _in_zone(self, ms: int) -> datetime:
        """Return a clock's reading with the rules of its time attached."""
        rules = self._info if ms >= 0 else _unmerged(self.name)
        epoch = datetime(1970, 1, 1, 0, 0, 0, 0, rules)  # several times as fast as `replace`
        return epoch + timedelta(0, _within_zoneinfo(ms // 1000))


UTC: Final = Zone("UTC", 0, None)


def _milliseconds(offset: timedelta | None) -> int:
    return 0 if offset is None else offset // _MILLISECOND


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


@cache
def _unmerged(name: str) -> tzinfo:
    """Return the rules of a zone with its own history before 1970."""
    with zipfile.ZipFile(io.BytesIO(read_data(_BACKZONE))) as archive:
        if name not in archive.namelist():
            return _load(name)
        with archive.open(name) as source:
            return ZoneInfo.from_file(source, key=name)


def zone_operand(value: Any) -> Zone:
    """Return the zone of a `timezone` operand. Raises Location40517 or Location40485."""
    if type(value) is not str:
        raise MongoError(40517, f"timezone must evaluate to a string, found {type_name(value)}")
    return find_zone(value)


def zone_reader(operands: Mapping[str, Expr]) -> Callable[[Any, Env], Zone | None]:
    """Return an evaluator for the `timezone` operand: UTC if absent, None if nullish."""
    return parsed_operand(operands, "timezone", zone_operand, UTC)
