"""The outline of a log entry: what a reader needs in order to decide whether to parse it.

Decoding an outline steps over the documents without building them. `entry` describes the fields.
"""

from __future__ import annotations

from typing import Any, Final, TypedDict

from msgspec import Struct, convert, field, json

from psdb_store.log.entry import Effect, LogEntry


class _Skipped(Struct, frozen=True, gc=False):
    """An object of which only the presence matters."""


class _Timestamp(Struct, gc=False):
    t: int
    i: int


class _Time(Struct, gc=False):
    stamp: _Timestamp = field(name="$timestamp")

    @property
    def number(self) -> int:
        return self.stamp.t << 32 | self.stamp.i


class EffectOutline(Struct, frozen=True, gc=False):
    """An effect without its documents. `by` is None unless it differs from that of the entry."""

    op: str
    ns: str
    by: str | None = None
    diff: _Skipped | None = None
    series: bool = False


class Outline(Struct, gc=False):
    """An entry without its documents and its session."""

    kind: str
    cluster_time: _Time = field(name="time")
    effects: list[EffectOutline] = []
    format: int = field(name="v", default=1)
    by: str = ""
    count: int = 1
    batch: int = 1
    oldest_undecided: _Time | None = field(name="undecided", default=None)

    @property
    def time(self) -> int:
        """The cluster time, as an integer."""
        return self.cluster_time.number

    @property
    def undecided(self) -> int:
        """See `LogEntry.undecided`."""
        return 0 if self.oldest_undecided is None else self.oldest_undecided.number


decode_outline: Final = json.Decoder(Outline).decode


def outline_of(entry: LogEntry) -> Outline:
    return convert(entry.body, Outline)


_IdOnly = TypedDict("_IdOnly", {"_id": Any, "$psdbExact": str}, total=False)


class _KeyOnly(TypedDict, total=False):
    op: str
    ns: str
    ui: str
    k: Any
    o: _IdOnly
    diff: _Skipped


class _KeysOnly(TypedDict):
    effects: list[_KeyOnly]


_decode_keys: Final = json.Decoder(_KeysOnly).decode


def keyed_effects(line: bytes) -> list[Effect]:
    """Return the effects of an entry, without more of their documents than `document_key` reads."""
    return LogEntry(line, dict(_decode_keys(line))).effects
