"""Write intents: the records and unique keys locked by open transactions.

A transaction holds an intent on each record that it updates or deletes, and on each unique index
key that it adds. Keys that it removes need no intent: until the commit they remain in the index,
where they block other writers.

A prepared transaction may have committed on another shard, where clients already see it. Its
intents therefore include its versions of the records, so that a write can wait for those that it
might match, and a key that it may remove is not yet a duplicate.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final, Protocol

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_store.transactions.prepared_versions import PreparedVersions

CONFLICT: Final = (
    "Caused by :: Write conflict during plan execution and yielding is disabled. :: Please retry "
    "your operation or multi-document transaction."
)


class IntentHolder(Protocol):
    """A transaction that holds write intents."""

    @property
    def ended(self) -> asyncio.Event:
        """Opens when it has released them."""

    @property
    def is_prepared(self) -> bool:
        """Whether it is prepared, in which case `end` does nothing."""

    def may_commit_by(self, at: int, /) -> bool:
        """Return whether it is prepared, and its commit could belong to a snapshot at that time."""

    def end(self) -> None:
        """Abort the transaction, so that its client retries it."""


def write_conflict() -> MongoError:
    """Return the WriteConflict (112) error for a write that lost to a concurrent one."""
    return MongoError(Code.WRITE_CONFLICT, CONFLICT)


class IntentConflictError(MongoError):
    """A write met a write intent. It must wait for the holder to end and then retry.

    Attributes:
        holder: The transaction that holds the intent.
    """

    def __init__(self, holder: IntentHolder) -> None:
        super().__init__(Code.WRITE_CONFLICT, CONFLICT)
        self.holder = holder


class WriteIntents:
    """The write intents on one collection. The object exists only while there are any.

    Attributes:
        records: The holder of each record's intent, by record id.
        keys: The holder of each key's intent, by (index name, key).
        prepared: For each prepared holder, the old and new versions of its records.
    """

    __slots__ = ("keys", "prepared", "records")

    def __init__(self) -> None:
        self.records: dict[int, IntentHolder] = {}
        self.keys: dict[tuple[str, bytes], IntentHolder] = {}
        self.prepared: dict[IntentHolder, PreparedVersions] = {}

    def check_decided(self, rids: Iterable[int]) -> None:
        """Raise IntentConflictError if a prepared transaction changes one of the records."""
        for rid in rids:
            if (holder := self.records.get(rid)) is not None and holder.is_prepared:
                raise IntentConflictError(holder)

    def check_records(self, rids: Iterable[int], by: str) -> None:
        """Raise IntentConflictError if a non-transactional write must wait for one of the records.

        Internal writes, identified by their origin `by`, do not wait. They abort the holder, whose
        client then retries, unless the holder is prepared.
        """
        for rid in rids:
            if (holder := self.records.get(rid)) is not None:
                _resolve_conflict(holder, by)

    @pausable
    def check_keys(self, index_name: str, keys: list[bytes], by: str) -> None:
        """Like `check_records`, for the unique keys that a write would add."""
        for key in paced(keys):
            if (holder := self.keys.get((index_name, key))) is not None:
                _resolve_conflict(holder, by)


_INTERNAL_ORIGINS: Final = frozenset({"", "migration", "rangeDeletion", "ttl"})


def _resolve_conflict(holder: IntentHolder, by: str) -> None:
    if by not in _INTERNAL_ORIGINS or holder.is_prepared:
        raise IntentConflictError(holder)
    holder.end()
