"""Startup recovery: load the last checkpoint, then replay the write-ahead log after it."""

from __future__ import annotations

from typing import Any

from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_store.files.file_writer import remove_orphans
from psdb_store.files.loading import load_collections
from psdb_store.files.manifest import (
    entry_format_of,
    files_of,
    membership_of,
    position_of,
    read_manifest,
)
from psdb_store.files.session_file import SessionFile, load_sessions, session_record
from psdb_store.log.hard_state import HardState
from psdb_store.log.journal import Journal
from psdb_store.log.recovery import RecoveredJournal, open_journal, recovered_terms, report
from psdb_store.log.segments import Position
from psdb_store.options import StoreOptions
from psdb_store.records.record_cache import RecordCache
from psdb_store.state_machine import StateMachine
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class Recovered(Struct):
    """The result of recovering a data directory.

    Attributes:
        member: The member's id, term and vote.
        state: The state after replay.
        record_cache: The record cache.
        saved: Log position of the checkpoint.
        saved_format: Format of the last checkpointed entry.
        next_file: Number of the next data file.
        log_bytes: Size of the log after the checkpoint.
        terms: The (index, term) before the log, and the (first index, term) of each term in it,
            oldest first.
    """

    member: HardState
    state: StateMachine
    journal: Journal
    record_cache: RecordCache
    saved: Position
    saved_format: int
    next_file: int
    session_file: SessionFile
    log_bytes: int
    terms: tuple[tuple[int, int], list[tuple[int, int]]]


async def recover(
    world: World, dbpath: str, clock: HybridClock, options: StoreOptions
) -> Recovered:
    """Recover a locked data directory. Raises StorageDamagedError if durable data is corrupt."""
    member = await HardState.open(world, dbpath)
    started = world.clock.monotonic()
    manifest = read_manifest(world.disk, dbpath)
    saved = position_of(manifest)
    stamp = manifest["time"]["$timestamp"]
    state = StateMachine(clock, options, saved, Timestamp(stamp["t"], stamp["i"]))
    record_cache = RecordCache(world.disk, dbpath, options.cache_bytes)
    session_file = await _load(world, record_cache, manifest, state, options)
    state.prepared.load(manifest["prepared"], saved.index, state.last_wall)
    opened = await open_journal(world, f"{dbpath}/journal", options, saved)
    await _replay(opened, state, member, options)
    remove_orphans(world.disk, dbpath, files_of(manifest))
    report(world, opened, state.catalog, started)
    known_terms = [(first, term) for first, term in manifest.get("terms", ())]
    return Recovered(
        member,
        state,
        opened.journal,
        record_cache,
        saved,
        entry_format_of(manifest),
        manifest["nextFile"],
        session_file,
        sum(map(len, opened.lines)),
        recovered_terms(opened, known_terms),
    )


async def _load(
    world: World,
    record_cache: RecordCache,
    manifest: dict[str, Any],
    state: StateMachine,
    options: StoreOptions,
) -> SessionFile:
    """Load the collections and sessions listed in the manifest."""
    await load_collections(
        world, record_cache, state.catalog, manifest["collections"], options, state.last_at
    )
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


async def _replay(
    opened: RecoveredJournal, state: StateMachine, member: HardState, options: StoreOptions
) -> None:
    """Replay the log after the checkpoint, using the same code as a follower."""
    for line in opened.lines:
        state.enqueue(line)
    if options.alone and state.memberships:
        # Check before applying or writing anything: a standalone member would commit entries that
        # the replica set may never commit.
        raise MongoError(
            Code.INVALID_REPLICA_SET_CONFIG,
            "this dbpath belongs to the replica set "
            f"{state.memberships[-1][1]['_id']}: start it with --replSet",
        )
    end = opened.journal.end
    await state.replay(end.index if options.alone else opened.commit, options.slice_documents)
    if end.term > member.term:
        await member.advance(end.term)
