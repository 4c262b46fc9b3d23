"""Later inserts and deletes of an `_id` that only the collection's collation makes the same.

A history is that of one exact `_id`, since a range may replace "ann" by "Ann" and must then be able
to reverse both. If the collation ignores case, a later write of one still conflicts with the other.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from psdb.recovery.undo.changes import Change
from psdb.recovery.undo.entries import Entry
from psdb_base.documents import order
from psdb_base.documents.order import Collation

REUSED: Final = "an equal _id was inserted or deleted since"


class CollatedIds:
    """Remembers the last insert or delete of each `_id` in the collections with a collation.

    Args:
        collations: Those collations, by the UUID of their collection.
    """

    def __init__(self, collations: Mapping[bytes, Collation]) -> None:
        self._by_uuid = collations
        self._by_name: dict[str, Collation] = {}
        self._times: dict[tuple[str, bytes], dict[bytes, int]] = {}

    def __contains__(self, uuid: bytes) -> bool:
        return uuid in self._by_uuid

    def add(self, collection: str, entry: Entry, position: int) -> None:
        """Take an effect that is not selected."""
        effect = entry.effects[position]
        if effect.op != "u" and entry.is_write(effect) and not entry.mark:
            self._by_name[collection] = self._by_uuid[bytes.fromhex(effect.ui)]
            times = self._times.setdefault(self._key(collection, effect.id), {})
            times[effect.identity] = max(times.get(effect.identity, 0), entry.written_at(position))

    def is_reused(self, change: Change) -> bool:
        """Return whether another spelling of a document's `_id` was written since the mistake."""
        if change.collection not in self._by_name:
            return False
        times = self._times.get(self._key(change.collection, change.id), {})
        began = change.steps[0].write.at
        return any(one != change.identity and at > began for one, at in times.items())

    def _key(self, collection: str, identifier: object) -> tuple[str, bytes]:
        return collection, order.key(identifier, self._by_name[collection])
