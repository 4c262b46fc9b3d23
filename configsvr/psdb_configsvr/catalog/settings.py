"""The balancer's settings in `config.settings`, which operators write directly.

A validator rejects what MongoDB's rejects. That leaves room for mistakes, such as a window from
"11pm", and earlier versions had no validator. Reading therefore never fails: a setting that cannot
be used is ignored, and named in `Settings.warnings`.
"""

from __future__ import annotations

import re
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_configsvr.catalog.store import CatalogStore
from psdb_query.describe import text_of
from psdb_query.numeric import to_double
from psdb_server.arguments.fields import is_number

CHUNK_BYTES_DEFAULT: Final = 128 * 2**20
_CHUNK_MEGABYTES_MAX: Final = 1024
_DAY_MINUTES: Final = 24 * 60
_DAYS: Final = ("Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday")
"""The days of the week, from that of 1 January 1970."""
_TIME: Final = re.compile(r"([01]?[0-9]|2[0-3]):([0-5]?[0-9])")
_BOOLEAN: Final = {"bsonType": "bool"}
_BALANCER: Final = {
    "_id": {"enum": ["balancer"]},
    "mode": {"enum": ["full", "off"]},
    "stopped": _BOOLEAN,
    "activeWindow": {"bsonType": "object", "required": ["start", "stop"]},
    "activeWindowDOW": {"bsonType": "array"},
    "_secondaryThrottle": {"oneOf": [_BOOLEAN, {"bsonType": "object"}]},
    "_waitForDelete": _BOOLEAN,
    "attemptToBalanceJumboChunks": _BOOLEAN,
}
_CHUNK_SIZE: Final = {
    "_id": {"enum": ["chunksize"]},
    "value": {"bsonType": "number", "minimum": 1, "maximum": _CHUNK_MEGABYTES_MAX},
}
_SCHEMAS: Final = [
    {"properties": _BALANCER, "additionalProperties": False},
    {"properties": _CHUNK_SIZE, "additionalProperties": False},
    {"properties": {"_id": {"enum": ["automerge", "ReadWriteConcernDefaults", "audit"]}}},
]
_OPTIONS: Final[Document] = {
    "validator": {"$jsonSchema": {"oneOf": _SCHEMAS}},
    "validationLevel": "strict",
    "validationAction": "error",
}


async def ensure_validator(store: CatalogStore) -> None:
    """Create `config.settings` with its validator, or add that to the existing collection."""
    await store.catalog.create_if_missing("config", "settings", _OPTIONS)
    collection = await store.catalog.for_write("config", "settings")
    if not collection.has_validator:
        options = collection.options | _OPTIONS
        await store.catalog.change(store.storage.engine.set_options(collection, options, _OPTIONS))


class Settings:
    """The settings at one moment.

    Attributes:
        is_on: The balancer has not been stopped.
        is_in_window: The time of day allows balancing.
        chunk_bytes: The maximum chunk size of collections that have none of their own.
        moves_jumbo: The balancer also moves chunks that are too large.
        waits_for_delete: A migration ends only when the donor has deleted its copies.
        merges: Adjacent chunks are merged automatically.
        warnings: A sentence for each setting that is ignored.
    """

    def __init__(self, store: CatalogStore) -> None:
        self.warnings: list[str] = []
        balancer = store.find("settings", "balancer") or {}
        self.is_on = not balancer.get("stopped") and balancer.get("mode") != "off"
        self.is_in_window = self._is_in_window(balancer, store.world.clock.now_ms() // 60_000)
        self.moves_jumbo = balancer.get("attemptToBalanceJumboChunks") is True
        self.waits_for_delete = balancer.get("_waitForDelete") is True
        self.chunk_bytes = self._chunk_bytes(store.find("settings", "chunksize"))
        merges = (store.find("settings", "automerge") or {}).get("enabled", True)
        if type(merges) is not bool:
            self._ignore("automerge.enabled", merges, "true or false")
        self.merges = merges is not False

    def _ignore(self, name: str, value: Any, expected: str) -> None:
        self.warnings.append(f"The setting {name} is ignored: {text_of(value)} is not {expected}")

    def _chunk_bytes(self, setting: Document | None) -> int:
        if setting is not None:
            value = setting.get("value")
            if is_number(value) and 0 < to_double(value) <= _CHUNK_MEGABYTES_MAX:
                return max(1, int(to_double(value) * 2**20))
            self._ignore("chunksize.value", value, f"a number from 1 to {_CHUNK_MEGABYTES_MAX}")
        return CHUNK_BYTES_DEFAULT

    def _is_in_window(self, balancer: Document, now: int) -> bool:
        """Return whether a time, in minutes since 1970, is in a window. Weekly ones come first."""
        weekly, daily = balancer.get("activeWindowDOW"), balancer.get("activeWindow")
        if weekly:
            windows = (
                [_window(row, is_weekly=True) for row in weekly] if type(weekly) is list else []
            )
            if windows and None not in windows:
                period = len(_DAYS) * _DAY_MINUTES
                return any((now - start) % period < size for start, size in filter(None, windows))
            self._ignore("activeWindowDOW", weekly, "a list of {day, start, stop}")
        if daily is not None:
            if (window := _window(daily, is_weekly=False)) is not None:
                return (now - window[0]) % _DAY_MINUTES < window[1]
            self._ignore("activeWindow", daily, 'two different times of day, such as "23:00"')
        return True


def _window(row: Any, *, is_weekly: bool) -> tuple[int, int] | None:
    """Return a window's start within its day or week and its length in minutes, if it is valid."""
    if type(row) is not dict or (is_weekly and row.get("day") not in _DAYS):
        return None
    start, stop = _minutes(row.get("start")), _minutes(row.get("stop"))
    if start is None or stop is None or start == stop:
        return None
    day = _DAYS.index(row["day"]) if is_weekly else 0
    return day * _DAY_MINUTES + start, (stop - start) % _DAY_MINUTES


def _minutes(text: Any) -> int | None:
    found = _TIME.fullmatch(text) if type(text) is str else None
    return None if found is None else int(found[1]) * 60 + int(found[2])
