"""Index changes that a member makes as a standalone, without leaving its replica set.

MongoDB's rolling index build starts each member without `--replSet`, and builds the index there.
A log entry would fork the set's history, and a checkpoint would commit the end of the log, which
the set may yet discard. The change is therefore stored in `member.json`:

1. The standalone records the index's new specification, or its absence, together with the last log
   index that is known to be committed.
2. Recovery repeats the change when its replay reaches that index.
3. The member's next checkpoint has the change in its manifest, from which snapshots take it.
   Recovery skips a record that is older than the manifest. A backup has no `member.json`, so one
   that precedes this checkpoint carries the records in its manifest.

Only an index that constrains no data qualifies, so all members accept and expire the same
documents. Apart from those, the members' indexes may differ, and `Catalog` applies the log whatever
indexes a collection has.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import orjson

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import yield_point
from psdb_store.errors import StorageDamagedError, disk_failure
from psdb_store.files.document_json import read_document
from psdb_store.indexes.builds import refill
from psdb_store.log.hard_state import OWN_INDEXES, HardState
from psdb_store.records.catalog import Catalog
from psdb_store.records.collection import Collection
from psdb_world.ports import World

TO_LEAVE_SET: Final = "To leave the set, drop the database local"
"""Ends each refusal of a standalone, because a copy of a member's directory never rejoins."""
_CONSTRAINTS: Final = ("unique", "prepareUnique")
_PROGRESS_SECONDS: Final = 1.0


def is_constraint(spec: Document) -> bool:
    """Return whether an index decides which documents exist."""
    return "expireAfterSeconds" in spec or any(spec.get(name) for name in _CONSTRAINTS)


def unsaved(member: dict[str, Any], saved_index: int) -> list[dict[str, Any]]:
    """Return the records of `member.json` that a checkpoint may lack, oldest first."""
    return [record for record in member.get(OWN_INDEXES, ()) if record["after"] >= saved_index]


def carrying(manifest: dict[str, Any], member: dict[str, Any]) -> dict[str, Any]:
    """Return a manifest with the records that recovery must repeat after loading it."""
    records = [*manifest.get(OWN_INDEXES, ()), *unsaved(member, manifest["index"])]
    return manifest | {OWN_INDEXES: records} if records else manifest


class OwnIndexes:
    """Records the index changes of a standalone that is still a member.

    Args:
        commit: The last log index that the set is known to have committed.
        saved_index: The log index of the checkpoint.
        unsettled: The collections whose definitions have changed after `commit`.
    """

    def __init__(
        self, member: HardState, commit: int, saved_index: int, unsettled: list[Collection]
    ) -> None:
        self._member, self._commit, self._saved_index = member, commit, saved_index
        self._unsettled = unsettled

    def takes(self, c: Collection, change: Document) -> bool:
        """Store a catalog change and return True, unless it needs a log entry.

        Raises IllegalOperation (20) if the set may yet discard the collection's definition.
        """
        if "spec" not in change:
            return "collMod" in change and encode(change["options"]) == encode(c.stored_options)
        spec = change["spec"]
        if is_constraint(spec) or is_constraint(change.get("before", {})):
            return False
        if c in self._unsettled:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"this member stopped before it learned whether its replica set committed the last "
                f"change of the definition of {c.ns}. Start it with --replSet, let it catch up, "
                f"and shut it down again. {TO_LEAVE_SET}",
            )
        subject = {"after": self._commit, "uuid": c.uuid.hex(), "name": spec["name"]}
        kept = [
            record
            for record in unsaved(self._member.marks, self._saved_index)
            if not subject.items() <= record.items()
        ]
        stored = (
            None if "dropIndexes" in change else orjson.loads(document_line(encode(spec), spec))
        )
        try:
            self._member.mark_now(OWN_INDEXES, [*kept, subject | {"spec": stored}])
        except OSError as error:
            raise disk_failure(error, "the member's file") from error
        return True


async def repeat(world: World, catalog: Catalog, record: dict[str, Any]) -> None:
    """Repeat a recorded change during recovery."""
    uuid, name = bytes.fromhex(record["uuid"]), record["name"]
    if (c := catalog.by_uuid.get(uuid)) is None:
        return
    if record["spec"] is None:
        catalog.apply(c.ns, uuid, {"dropIndexes": c.name, "index": name}, world.clock.now_ms())
        return
    before, spec = c.indexes.get(name), read_document(record["spec"])[1]
    catalog.apply(c.ns, uuid, {"createIndexes": c.name, "spec": spec}, world.clock.now_ms())
    if (index := c.indexes[name]) is before:
        return
    report = _progress(world, c.ns, name)
    try:
        for done in refill(c, [index], YIELD_DOCUMENTS):
            report(done)
            await yield_point()
    except StorageDamagedError:
        raise
    except MongoError as error:  # the standalone saw a later version of a document
        catalog.discard_index(c, index, error)


def _progress(world: World, ns: str, name: str) -> Callable[[float], None]:
    """Return a function that logs the progress, for which `--fork` keeps waiting."""
    log, logged = world.log.bind(component="RECOVERY"), world.clock.monotonic()

    def report(done: float) -> None:
        nonlocal logged
        if world.clock.monotonic() - logged >= _PROGRESS_SECONDS:
            logged = world.clock.monotonic()
            log.info(7100041, "Building an index", ns=ns, index=name, percent=int(100 * done))

    return report
