"""The span of a log entry: the consecutive timestamps of its effects.

One entry holds many effects, but MongoDB gives a timestamp to each update, and to each batch of
inserts or deletes. Readers of the oplog and of change streams resume by those timestamps. An entry
therefore records its `count` of effects, and the size of the `batch` that shares one timestamp.
The effects of a transaction are one batch.

- The entry's `time` is the last timestamp. Replies and `hello` report it, so a reader that has
  reached their time has seen all effects.
- The new record versions all have the first timestamp. The entry thus remains atomic, and a
  snapshot at the time of any of its events includes that event.

Before format 6, all events of an entry had its `time`. They keep it, since resume tokens contain
it.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_store.log.history import entry_times

BATCH_INSERTS: Final = 500
BATCH_DELETES: Final = 10
BATCH_BYTES: Final = 256 * 1024
FITTING_BYTES: Final = DOCUMENT_BYTES_MAX // 8
"""This much JSON always fits in one BSON document. An array of digits grows the most, 6.5-fold."""
_FIELDS: Final = re.compile(rb',"count":(\d+),"batch":(\d+)')


class Span(NamedTuple):
    """The timestamps of an entry, as integers.

    Attributes:
        effects: The number of effects, or 1 if the entry does not record it.
        batch: The number of consecutive effects that share a timestamp.
    """

    last: int
    effects: int = 1
    batch: int = 1

    @property
    def first(self) -> int:
        return self.last - (self.effects - 1) // self.batch

    def time_of(self, position: int) -> int:
        """Return the timestamp of an effect."""
        return min(self.last, self.first + position // self.batch)

    def positions_at(self, time: int) -> range:
        """Return the positions of the effects that have a timestamp."""
        start = (time - self.first) * self.batch
        return range(start, min(start + self.batch, self.effects))


def span_fields(effects: int, batch: int) -> bytes:
    return b',"count":%d,"batch":%d' % (effects, batch)


def span_of(line: bytes) -> Span:
    """Return the span of an entry line, without parsing its effects."""
    last = entry_times(line)[0]
    found = _FIELDS.search(line, 0, line.index(b'"effects":'))
    return Span(last) if found is None else Span(last, int(found[1]), int(found[2]))


def batch_size(effects: list[bytes], count_max: int) -> int:
    """Return how many of these inserts or deletes one document of the oplog holds."""
    sizes = list(map(len, effects))
    by_average = BATCH_BYTES * len(sizes) // sum(sizes)
    return max(1, min(count_max, by_average, FITTING_BYTES // max(sizes)))
