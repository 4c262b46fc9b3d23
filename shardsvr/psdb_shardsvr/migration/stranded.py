"""Stranded documents: those that a shard does not own, and that their owner may lack.

Up to version 0.5.0, a migration could read its range through an implicitly sparse index. The
documents that the index omitted were neither copied nor deleted. A write through a direct
connection can strand a document too. So can an upgrade: up to 0.6.0, a document that repeats a
field of its shard key was placed by the last value, and now the first one counts.

An unowned document is an ordinary orphan only if a range deletion accounts for it. Any other may be
the only copy, so the range deleter keeps it, and resharding, the shard's removal and the return of
its range are refused. It may also be an outdated copy of a document that has since been deleted, so
recovery is the operator's decision: see `psdbRecoverStranded`.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from itertools import takewhile
from typing import Any, Final

from psdb_base.documents.repeated_names import collapsed
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern, Range, Ranges, is_implicitly_sparse
from psdb_shardsvr.migration.cloning import records_in
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding.documents import DELETED, HAS_STRANDED
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

ONLY_COPIES: Final = "onlyCopies"
"""Marks a migration, and its range deletion, that has read no implicitly sparse index."""
FIRST_VALUES: Final = "firstValues"
"""Marks one that has taken the first value of a repeated name for the shard key."""


def suspect_indexes(collection: Collection, task: Document) -> list[Index]:
    """Return the implicitly sparse indexes that a range deletion's migration may have read.

    It read the first index that it accepted. One that is multikey or hidden now counts too, because
    it may have become so afterward.
    """
    if task.get(ONLY_COPIES) or task.get("pending"):
        return []
    pattern = KeyPattern(task["keyPattern"])
    complete = shard_index(collection, pattern)
    return [
        index
        for index in takewhile(lambda one: one is not complete, collection.indexes.values())
        if pattern.is_prefix_of(index.key_pattern) and is_implicitly_sparse(index.key_pattern)
    ]


def copy_test(collection: Collection, task: Document) -> Callable[[Record], bool] | None:
    """Return a test of whether a task's migration found a record, or None if it found all."""
    suspects, pattern = suspect_indexes(collection, task), KeyPattern(task["keyPattern"])
    if not suspects and (task.get(FIRST_VALUES) or task.get("pending")):
        return None
    low, high = pattern.range_of(task["range"])

    def was_copied(record: Record) -> bool:
        if not (record.is_plain or low <= pattern.key(collapsed(record.document())) < high):
            return False
        return all(
            any(low <= key < high for key in index.keys_of(record.document())) for index in suspects
        )

    return was_copied


async def stranded_records(
    migrations: Migrations, ns: str, pause: Callable[[int], Any], within: Range | None = None
) -> AsyncGenerator[Record]:
    """Yield the stranded documents of a collection, or of one of its ranges."""
    db, _, name = ns.partition(".")
    collection, sharding = migrations.storage.engine.collection(db, name), migrations.sharding
    own = sharding.ownership(ns)
    if collection is None or own is None or bytes(own.row["uuid"]) != bytes(collection.uuid):
        return
    pattern = own.pattern
    within = within or pattern.range_of({"min": pattern.lowest, "max": pattern.highest})
    ranges = list(Ranges([within]).minus(_accounted(migrations, collection, own)).pairs)
    if ranges and shard_index(collection, pattern) is None:
        ranges = [within]  # each range would cost a collection scan
    for low, high in ranges:
        async for records in records_in(collection, pattern, low, high, pause):
            for record in _stranded_among(migrations, collection, records):
                yield record


def _accounted(migrations: Migrations, collection: Collection, own: Ownership) -> Ranges:
    """Return the ranges that hold only owned documents or ordinary orphans."""
    tasks = migrations.sharding.tasks(own.ns)
    copied = [own.pattern.range_of(t["range"]) for t in tasks if not copy_test(collection, t)]
    return Ranges([*own.ranges.pairs, *copied])


def _stranded_among(
    migrations: Migrations, collection: Collection, records: list[Record]
) -> list[Record]:
    """Judge records by the current metadata, which a migration can change during a scan."""
    own = migrations.sharding.ownership(collection.ns)
    if own is None or collection.dropped:
        return []
    deletions = [
        (own.pattern.range_of(task["range"]), copy_test(collection, task))
        for task in migrations.sharding.tasks(own.ns)
    ]

    def is_stranded(record: Record) -> bool:
        key = own.pattern.key(record.document())
        return not own.ranges.contains(key) and not any(
            low <= key < high and (was_copied is None or was_copied(record))
            for (low, high), was_copied in deletions
        )

    return list(filter(is_stranded, records))


async def count_stranded(migrations: Migrations, ns: str, pause: Callable[[int], Any]) -> int:
    total = 0
    async for _ in stranded_records(migrations, ns, pause):
        total += 1
    return total


async def has_stranded(
    migrations: Migrations, ns: str, pause: Callable[[int], Any], within: Range | None = None
) -> bool:
    async with aclosing(stranded_records(migrations, ns, pause, within)) as records:
        return await anext(records, None) is not None


async def set_hidden(migrations: Migrations, ns: str, *, is_hidden: bool) -> None:
    """Record whether reads must skip spared documents, which may duplicate their owner's."""
    records = migrations.sharding.records
    await records.ready()
    row = records.find(DELETED, ns)
    if row is not None and row.get(HAS_STRANDED, False) != is_hidden:
        await records.write(put=[(DELETED, {**row, HAS_STRANDED: is_hidden})])


def refusal(ns: str, shard: str | None) -> MongoError:
    """Return the error of an operation that could delete stranded documents."""
    return MongoError(
        Code.OPERATION_FAILED,
        f"shard {shard} holds documents of {ns} outside its chunks, which may be the only copies. "
        f'Recover them first, on a router: db.adminCommand({{psdbRecoverStranded: "{ns}"}})',
    )
