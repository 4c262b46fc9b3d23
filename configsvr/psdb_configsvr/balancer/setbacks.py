"""The moves that have failed, so that the balancer tries others first and the status can say why.

They are kept in memory only. A new config primary finds each of them again with one attempt.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_world.ports import Clock

_RETRY_SECONDS_MIN: Final = 2.0
_RETRY_SECONDS_MAX: Final = 30.0
_JUMBO_SECONDS: Final = 600.0
"""Looking into a jumbo chunk reads it, and rarely finds anything new."""
_FORGET_SECONDS: Final = 2 * _JUMBO_SECONDS

JUMBO: Final = (
    "The chunk is jumbo: its documents have one shard key value, and exceed twice the chunk size. "
    "Refine the shard key, move the chunk with forceJumbo, or set attemptToBalanceJumboChunks. If "
    "it has shrunk, run clearJumboFlag"
)

type _Key = tuple[Any, ...]


class Setback(Struct, frozen=True):
    """A failed move. `delay` is the time between the failure and `retry_at`."""

    reason: str
    retry_at: float
    delay: float


class Setbacks:
    """The latest failure of each chunk with each recipient.

    A failure no longer counts once the chunk, its jumbo flag or the chunk size has changed.

    Attributes:
        moves_jumbo: Jumbo chunks are moved like others.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failed: dict[_Key, Setback] = {}
        self.moves_jumbo = False

    def of(self, chunk: Document, recipient: str, chunk_bytes: int) -> Setback | None:
        if not self._failed and not self.is_jumbo(chunk):
            return None
        found = self._failed.get(self._key(chunk, recipient, chunk_bytes))
        # It may have gained other keys since it was flagged, which can be split off.
        return Setback(JUMBO, 0.0, 0.0) if found is None and self.is_jumbo(chunk) else found

    def is_jumbo(self, chunk: Document) -> bool:
        return bool(chunk.get("jumbo")) and not self.moves_jumbo

    def is_due(self, setback: Setback) -> bool:
        return setback.retry_at <= self._clock.monotonic()

    def add(self, chunk: Document, recipient: str, chunk_bytes: int, reason: str) -> None:
        key, now = self._key(chunk, recipient, chunk_bytes), self._clock.monotonic()
        doubled = 2 * self._failed[key].delay if key in self._failed else _RETRY_SECONDS_MIN
        delay = _JUMBO_SECONDS if reason == JUMBO else min(doubled, _RETRY_SECONDS_MAX)
        self._failed[key] = Setback(reason, now + delay, delay)

    def prune(self) -> None:
        oldest = self._clock.monotonic() - _FORGET_SECONDS
        self._failed = {key: row for key, row in self._failed.items() if row.retry_at > oldest}

    def _key(self, chunk: Document, recipient: str, chunk_bytes: int) -> _Key:
        bounds = bson_codec.encode({name: chunk[name] for name in ("uuid", "min", "max", "shard")})
        return bounds, None if self.is_jumbo(chunk) else recipient, chunk_bytes, self.moves_jumbo
