"""Claims: what open transactions keep others from changing in one collection.

A transaction claims each record that it changes or deletes, and each key of a unique index that it
takes. Keys that it gives up need no claim: until the commit the records that have them are there as
they were, and in the way of others.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Protocol

from psdb_base.errors import Code, MongoError
from psdb_store.latch import Latch

if TYPE_CHECKING:
    from psdb_store.indexes.index import Index

CONFLICT: Final = (
    "Caused by :: Write conflict during plan execution and yielding is disabled. :: Please retry "
    "your operation or multi-document transaction."
)


class Holder(Protocol):
    """A transaction that has claims.

    Attributes:
        ended: Opens when it has none any more.

    """

    ended: Latch

    @property
    def is_prepared(self) -> bool:
        """Whether another server decides what becomes of it: `end` does nothing then."""

    def end(self) -> None:
        """End it, so that its client runs it again."""


def write_conflict() -> MongoError:
    """Return the error for a change to what another one has changed since, or is changing."""
    return MongoError(Code.WRITE_CONFLICT, CONFLICT)


class IntentConflictError(MongoError):
    """A write has met what a transaction claims: it has to wait for the end, and look again.

    Attributes:
        holder: The transaction.

    """

    def __init__(self, holder: Holder) -> None:
        super().__init__(Code.WRITE_CONFLICT, CONFLICT)
        self.holder = holder


class WriteIntents:
    """The claims on one collection; a collection without any has no such object.

    Attributes:
        records: Who has claimed a record, by its number.
        keys: Who has claimed a key, by the index's name and the key.

    """

    __slots__ = ("keys", "records")

    def __init__(self) -> None:
        self.records: dict[int, Holder] = {}
        self.keys: dict[tuple[str, bytes], Holder] = {}

    def check_record(self, rid: int, by: str) -> None:
        """Raise ClaimedError where a write outside of transactions has to wait for one.

        What the server writes for itself, `by` as the log names it, does not wait: it ends the
        transaction, which its client runs again, unless that is prepared.
        """
        holder = self.records.get(rid)
        if holder is not None:
            _meet(holder, by)

    def check_keys(self, index: Index, keys: Iterable[bytes], by: str) -> None:
        """Do the same for keys that the write would take."""
        if not index.unique:
            return
        for key in keys:
            holder = self.keys.get((index.name, key))
            if holder is not None:
                _meet(holder, by)


_SERVERS_OWN: Final = frozenset({"", "migration", "rangeDeletion", "ttl"})


def _meet(holder: Holder, by: str) -> None:
    if by not in _SERVERS_OWN or holder.is_prepared:
        raise IntentConflictError(holder)
    holder.end()
