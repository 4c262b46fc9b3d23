"""Database placement and the recorded outcomes of migrations and catalog changes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore, Changes
from psdb_shardsvr.core.role import ReplicationRole

OUTCOMES: Final = "migrationOutcomes"
_OUTCOMES_KEPT: Final = 2000
_OUTCOME_SECONDS: Final = 600
_PRUNE_SECONDS: Final = 30.0
_DROP_POLLS: Final = 250
_DROP_POLL_SECONDS: Final = 0.02


def pending_drop(store: CatalogStore, ns: str) -> bool:
    """Return whether a drop of this namespace is still in progress on the shards."""
    row = store.find(COORDINATORS, ns)
    return row is not None and row["op"] == "drop"


async def wait_for_drop(
    store: CatalogStore, ns: str, is_harmless: Callable[[], bool] = lambda: False
) -> None:
    """Wait for a pending drop. Raises ConflictingOperationInProgress (117) after five seconds."""
    for _ in range(_DROP_POLLS):
        if not pending_drop(store, ns) or is_harmless():
            return
        await asyncio.sleep(_DROP_POLL_SECONDS)
    raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being dropped on all shards")


def replacement(store: CatalogStore, ns: str) -> Document:
    """Return the committed resharding or rename of `ns` that some shards have yet to apply."""
    for change in store.unordered(COORDINATORS):
        found = change.get("replacement")
        if found is not None and ns in (found["from"], found["to"]):
            return {"replacement": found}
    return {}


def outcome_row(
    store: CatalogStore, identifier: Binary | str, outcome: str, ns: str = ""
) -> Document:
    """Return the document that records the final outcome of a migration or catalog change."""
    return {"_id": identifier, "outcome": outcome, "ns": ns, "at": store.clock.tick()}


def database_row(store: CatalogStore, db: str) -> Document:
    """Return a database's catalog document. Raises NamespaceNotFound (26) if there is none."""
    row = store.find("databases", db)
    if row is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"Database {db} not found")
    return row


def database_for_shards(store: CatalogStore, db: str) -> Document | None:
    """Return a database's document, with `droppedAt` if one of its name was recently dropped.

    That one may have been on another shard, so this one cannot serve an earlier snapshot. The time
    of creation would be too strict: a transaction's first insert can create its database.
    """
    row, drop = store.find("databases", db), store.find(OUTCOMES, db)
    return row if row is None or drop is None else {**row, "droppedAt": drop["at"]}


def moved_database(store: CatalogStore, db: str, shard: str, attempt: Binary) -> Changes:
    """Return the catalog writes that commit a change of a database's primary shard."""
    row = database_row(store, db)
    version: Document = {
        **row["version"],
        "lastMod": row["version"]["lastMod"] + 1,
        "timestamp": store.clock.tick(),
    }
    return [
        ("databases", {**row, "primary": shard, "version": version}),
        (OUTCOMES, outcome_row(store, attempt, "committed", db)),
    ]


async def fence(store: CatalogStore, identifier: Binary) -> str:
    """Record an undecided change as aborted, so it can never commit, and return its outcome."""
    await store.ready(OUTCOMES)
    outcome = store.find(OUTCOMES, identifier)
    if outcome is None:
        outcome = outcome_row(store, identifier, "aborted")
        store.write([(OUTCOMES, outcome)])
    await store.settled()
    decided: str = outcome["outcome"]
    return decided


async def prune_outcomes(store: CatalogStore, role: ReplicationRole) -> None:
    """Periodically delete the oldest outcome records.

    A shard that asks after that can infer the outcome from chunk ownership. Recent records are kept
    because a commit request that they fence may still be in flight.
    """
    while True:
        await asyncio.sleep(_PRUNE_SECONDS)
        collection = store.storage.engine.collection("config", OUTCOMES)
        if not role.is_primary or collection is None or collection.count <= _OUTCOMES_KEPT:
            continue
        horizon = store.clock.tick().time - _OUTCOME_SECONDS
        rows = sorted(store.unordered(OUTCOMES), key=lambda row: row["at"])
        old = [row for row in rows[:-_OUTCOMES_KEPT] if row["at"].time < horizon]
        with contextlib.suppress(MongoError):  # this member has just stepped down
            store.write([], [(OUTCOMES, row["_id"]) for row in old])
