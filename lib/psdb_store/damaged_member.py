"""The startup of a replica set member whose files are damaged, but who can copy another's.

Its engine has no data and no log. It knows only the member's id, term and vote, and enough of the
configuration to find the other members. It changes no file, and refuses all writes.
"""

from __future__ import annotations

import json
from contextlib import suppress

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.namespaces import LOCAL
from psdb_store.errors import StorageDamagedError
from psdb_store.files import manifest as manifests
from psdb_store.files.damage import Damage
from psdb_store.files.inventory import JOURNAL, data_paths, file_number
from psdb_store.files.session_file import SessionFile
from psdb_store.log import hard_state, history
from psdb_store.log.entry import membership_in
from psdb_store.log.journal import Journal
from psdb_store.log.lines import HASH_ZERO
from psdb_store.log.segments import Position, entry_index, first_segment, is_membership
from psdb_store.options import StoreOptions
from psdb_store.pages.pager import Pager
from psdb_store.records.record_cache import RecordCache
from psdb_store.repair.intact_lines import intact_lines
from psdb_store.startup import Recovered
from psdb_store.state_machine import StateMachine
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Disk, World


def healable_membership(
    disk: Disk, dbpath: str, error: StorageDamagedError
) -> tuple[int, Document] | None:
    """Return the latest legible configuration and its index, if the member can use a copy.

    It cannot without its term and vote, without other data members, or after writes as a
    standalone. Nor does another member have its `local` database.
    """
    if f"{error.path}/".startswith(f"{dbpath}/{LOCAL}/"):
        return None
    try:
        member = hard_state.read_member(disk, dbpath)
    except StorageDamagedError:
        return None
    found = _latest_membership(disk, dbpath)
    if member is None or found is None or hard_state.has_standalone_writes(member, found[0]):
        return None
    ids = found[1].get("memberIds", {})
    sources = {ids.get(str(row["_id"])) for row in found[1]["members"] if not row["arbiterOnly"]}
    return found if member["id"] in ids.values() and sources - {member["id"], None} else None


def _latest_membership(disk: Disk, dbpath: str) -> tuple[int, Document] | None:
    try:
        manifest = manifests.read_manifest(disk, dbpath)
        saved, known = manifest["index"], manifests.membership_of(manifest)
    except StorageDamagedError:
        saved, known = 0, _legible_membership(disk.read(f"{dbpath}/{manifests.NAME}"))
    for name in reversed(history.segment_names(disk, dbpath)):
        lines = intact_lines(disk, f"{dbpath}/{JOURNAL}/{name}", lambda _number, _line: None)
        if configs := [line for line in lines if entry_index(line) > saved and is_membership(line)]:
            return membership_in(configs[-1])
        if int(name[:16]) <= saved:
            break
    return known


def _legible_membership(manifest: bytes) -> tuple[int, Document] | None:
    """Return the configuration in a damaged manifest. The members that it names must confirm it."""
    text = manifest.decode(errors="replace").partition('"membership":')[2]
    with suppress(ValueError, TypeError, LookupError, MongoError):
        membership = json.JSONDecoder().raw_decode(text)[0]
        return manifests.membership_of({"membership": membership, "index": 1})
    return None


def without_data(
    world: World, dbpath: str, clock: HybridClock, options: StoreOptions, error: StorageDamagedError
) -> Recovered:
    """Return the empty state of a member whose recovery raised `error`, or raise that again."""
    disk = world.disk
    membership = healable_membership(disk, dbpath, error)
    if membership is None:
        raise error
    member = hard_state.HardState(disk, dbpath, hard_state.read_member(disk, dbpath) or {})
    position = Position(membership[0], 0, HASH_ZERO)
    state = StateMachine(clock, options, position, Timestamp(0, 0))
    state.memberships.append(membership)
    segments, file = [first_segment(position, world.clock.now_ms(), 1)], disk.open_temporary()
    journal = Journal(world, f"{dbpath}/{JOURNAL}", options, segments, file, position, member)
    journal.failure = error.copy()
    cache = RecordCache(disk, dbpath, options.cache_bytes, Damage(dbpath, world.log))
    cache.damage.report(error.path, error)
    return Recovered(
        member=member,
        state=state,
        journal=journal,
        record_cache=cache,
        pager=Pager(world, dbpath, options, cache, state.versions),
        saved=position,
        saved_format=1,
        saved_indexes=0,
        next_file=max(map(file_number, data_paths(disk, dbpath)), default=0) + 1,
        session_file=SessionFile(),
        commit=position.index,
        unsettled=[],
        log_bytes=0,
        terms=((position.index, 0), []),
    )
