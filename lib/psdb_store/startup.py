"""Startup recovery: load the last checkpoint, then replay the write-ahead log after it."""

from __future__ import annotations

from functools import partial
from typing import Any

from msgspec import Struct

from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_store import own_indexes
from psdb_store.files import derived, relocation
from psdb_store.files.damage import Damage
from psdb_store.files.inventory import JOURNAL, Inventory, data_paths, file_number, take_inventory
from psdb_store.files.leftovers import Leftovers
from psdb_store.files.loading import Loader
from psdb_store.files.manifest import entry_format_of, membership_of, time_of
from psdb_store.files.session_file import SessionFile, load_sessions, session_record
from psdb_store.files.snapshot_derived import INCOMING
from psdb_store.indexes.index import Index
from psdb_store.log.hard_state import OWN_INDEXES, HardState
from psdb_store.log.journal import Journal
from psdb_store.log.recovery import open_journal, recovered_terms, refresh_journal, report
from psdb_store.log.segment_reader import SegmentReader
from psdb_store.log.segments import Position
from psdb_store.options import StoreOptions
from psdb_store.pages.pager import Pager
from psdb_store.records.collection import Collection
from psdb_store.records.record_cache import RecordCache
from psdb_store.state_machine import StateMachine
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Disk, World


class Recovered(Struct):
    """The result of recovering a data directory.

    Attributes:
        member: The member's id, term and vote.
        state: The state after replay.
        record_cache: The record cache.
        saved: Log position of the checkpoint.
        saved_format: Format of the last checkpointed entry.
        saved_indexes: The catalog's `index_digest` at the checkpoint.
        next_file: Number of the next data file.
        commit: The highest commit index that the log records.
        unsettled: The collections whose definitions the replay has changed after `commit`.
        log_bytes: Size of the log that was replayed or queued.
        terms: The (index, term) before the log, and the (first index, term) of each term in it,
            oldest first.
    """

    member: HardState
    state: StateMachine
    journal: Journal
    record_cache: RecordCache
    pager: Pager
    saved: Position
    saved_format: int
    saved_indexes: int
    next_file: int
    session_file: SessionFile
    commit: int
    unsettled: list[Collection]
    log_bytes: int
    terms: tuple[tuple[int, int], list[tuple[int, int]]]


async def recover(
    world: World, dbpath: str, clock: HybridClock, options: StoreOptions
) -> Recovered:
    """Recover a locked data directory.

    Raises StorageDamagedError, before changing any file, if durable data is missing, or is corrupt
    and needed now.
    """
    disk, directory, started = world.disk, f"{dbpath}/{JOURNAL}", world.clock.monotonic()
    relocation.finish(disk, dbpath)
    await refresh_journal(disk, directory)
    inventory = await take_inventory(disk, dbpath, options.queue_bytes)
    if options.alone:
        inventory.check_has_data()
    manifest, log = inventory.manifest, inventory.journal
    state = StateMachine(clock, options, log.base, time_of(manifest))
    record_cache = RecordCache(disk, dbpath, options.cache_bytes, Damage(dbpath, world.log))
    state.catalog.budget = record_cache.budget
    pager = Pager(world, dbpath, options, record_cache, state.versions)
    loader = Loader(world, record_cache, pager, options, state.last_at)
    await loader.load(state.catalog, inventory)
    saved_indexes = state.catalog.index_digest
    session_file = await _load(world, record_cache, manifest, state, options)
    state.prepared.load(manifest["prepared"], log.base.index, state.last_wall)
    state.applier.skips_effects = inventory.is_witness
    for line in log.landmarks:
        state.note_membership(line)
    if options.leaves_set:
        state.memberships.clear()
    state.catalog.on_index_discarded = partial(_report_discarded, world)
    commit, unsettled, log_bytes = await _replay(world, inventory, state, options)

    if inventory.member is None:
        member = await HardState.create(world, dbpath)
    else:
        member = HardState(disk, dbpath, inventory.member)
    journal = await open_journal(world, directory, options, log, member)
    if log.end.term > member.term:
        await member.advance(log.end.term)
    await Leftovers(disk, dbpath, world.log).clean(inventory, record_cache.damage)
    derived.retain_derived(disk, f"{dbpath}/{INCOMING}", ())
    report(world, log, state.catalog, started)
    present = data_paths(disk, dbpath)  # a file that could not be set aside keeps its number
    return Recovered(
        member,
        state,
        journal,
        record_cache,
        pager,
        log.base,
        entry_format_of(manifest),
        saved_indexes,
        max([manifest["nextFile"], *(file_number(path) + 1 for path in present)]),
        session_file,
        commit,
        unsettled,
        log_bytes,
        recovered_terms(log, [(first, term) for first, term in manifest.get("terms", ())]),
    )


def _report_discarded(world: World, c: Collection, index: Index, error: MongoError) -> None:
    world.log.bind(component="INDEX").warning(
        7100042,
        "Dropped an index of this member, because it cannot hold a document that a primary "
        "without the index has accepted",
        ns=c.ns,
        index=index.name,
        code=error.code,
    )


async def _replay(
    world: World, inventory: Inventory, state: StateMachine, options: StoreOptions
) -> tuple[int, list[Collection], int]:
    """Apply the entries that are due. Return `commit`, `unsettled` and `log_bytes`."""
    log, member = inventory.journal, inventory.member or {}
    replay_to = partial(_replay_to, world.disk, inventory, state, options)
    commit, size = log.commit, 0
    target = log.end.index if options.alone else commit
    seconds, after = state.delay_of(member.get("id", ""), member)
    if seconds:
        target = max(log.applied, min(after, commit))
    target = min(target, log.end.index)
    for record in own_indexes.carrying(inventory.manifest, member).get(OWN_INDEXES, ()):
        if record["after"] <= log.end.index:
            size += await replay_to(record["after"])
            await own_indexes.repeat(world, state.catalog, record)
            commit = max(commit, record["after"])  # the entry that recorded it may be gone
    size += await replay_to(min(target, commit))
    settled_at = state.versions.committed_at
    size += await replay_to(target)
    return commit, [c for c in state.catalog.all() if c.changed_at > settled_at], size


async def _replay_to(
    disk: Disk, inventory: Inventory, state: StateMachine, options: StoreOptions, target: int
) -> int:
    """Apply the entries up to an index, a queue at a time. Return the size of those it has read."""
    log = inventory.journal
    reader = SegmentReader(disk, f"{inventory.dbpath}/{JOURNAL}", log.segments, options.block_bytes)
    size, lines, log.lines = 0, log.lines, []
    while True:
        size += sum(map(len, lines))
        for line in lines:
            state.applier.add(line)
        await state.replay(target)
        if state.applier.applied.index >= target:
            return size
        lines = await reader.read(state.applier.end, target, log.end.index, options.queue_bytes)
        assert lines, "the verified log has become shorter"


async def _load(
    world: World,
    record_cache: RecordCache,
    manifest: dict[str, Any],
    state: StateMachine,
    options: StoreOptions,
) -> SessionFile:
    """Load the sessions and the replica set configuration of the manifest."""
    session_file = SessionFile()
    for row in manifest["sessions"]:
        if "path" in row:
            session_file = await load_sessions(
                world.disk, record_cache, row, options, state.sessions
            )
        else:  # manifest format 1 stored sessions inline
            state.sessions.put(SessionId.from_json(row["lsid"]), session_record(row))
    membership = membership_of(manifest)
    if membership is not None:
        state.memberships.append(membership)
    return session_file
