"""Helpers for storage engine tests: a virtual-time event loop and consistency checks."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Coroutine
from typing import Any

from psdb_base.documents.order import key
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.identifiers.session_id import SessionId
from psdb_store.engine import Engine, StoreOptions
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.sessions import unpack_runs
from psdb_world.ports import Random, World
from support.logs import ListLog
from support.simdisk import SimDisk

DBPATH = "/db"


class _NoSelector:
    """A selector without sockets. Instead of blocking, it advances the clock."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[Any]:
        if timeout is None:
            raise AssertionError("deadlock: no task is runnable and no timer is set")
        self._loop.now += timeout
        return []

    def close(self) -> None:
        """There are no descriptors to close."""


class VirtualLoop(asyncio.BaseEventLoop):
    """An event loop whose clock advances only when no task is runnable."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0
        self._selector = _NoSelector(self)
        self._clock_resolution = 1e-9

    def time(self) -> float:
        return self.now

    def _process_events(self, event_list: list[Any]) -> None:
        """There are no I/O events."""

    def _write_to_self(self) -> None:
        """The loop never blocks, so it needs no wakeup."""


class SimClock:
    """The wall clock and monotonic clock of a `VirtualLoop`."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def now_ms(self) -> int:
        return 1_700_000_000_000 + int(self._loop.now * 1000)

    def monotonic(self) -> float:
        return self._loop.now


def run[T](scenario: Callable[[World], Coroutine[Any, Any, T]], disk: SimDisk, seed: int = 1) -> T:
    """Run a scenario in virtual time over a simulated disk."""
    loop = VirtualLoop()
    clock = SimClock(loop)
    world = World(clock, Random(seed, clock), disk, None, ListLog().logger)  # type: ignore[arg-type]
    try:
        return loop.run_until_complete(scenario(world))
    finally:
        for task in asyncio.all_tasks(loop):
            task.cancel()
        loop.set_exception_handler(_ignore_pending_tasks)
        loop.close()


def _ignore_pending_tasks(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Ignore pending tasks. As in a killed process, they must not run again: they might write."""
    if context["message"] != "Task was destroyed but it is pending!":
        loop.default_exception_handler(context)


async def open_engine(world: World, **options: Any) -> Engine:
    """Open the store at `DBPATH` with small thresholds and no background work."""
    settings: dict[str, Any] = {"background": False, "compact_garbage_bytes": 200, **options}
    return await Engine.open(world, DBPATH, options=StoreOptions(**settings))


async def put(engine: Engine, c: Collection, *docs: Document) -> int:
    """Insert documents in one write unit, wait for the commit, and return the log index."""
    with engine.unit() as unit:
        for doc in docs:
            unit.insert(c, encode(doc), doc)
        index = unit.commit()
    await engine.committed(index)
    return index


def by_id(c: Collection, value: Any) -> Document | None:
    """Return the document with this `_id`."""
    record = c.by_id(key(value))
    return None if record is None else decode(record.raw)


State = dict[str, dict[str, Any]]


def results_of(engine: Engine) -> dict[SessionId, tuple[int, dict[int, Document]]]:
    """Return each session's latest transaction number, and its results by statement."""
    records = engine.sessions.snapshot()
    return {lsid: (one.txn_number, unpack_runs(one.runs)) for lsid, one in records.items()}


def state_of(engine: Engine) -> State:
    """Return the store's logical contents in a comparable form.

    This covers the options, indexes and raw documents of each namespace, the sessions of retryable
    writes, and the prepared transactions.
    """
    state: State = {}
    if engine.sessions:
        state[""] = {
            lsid.id.hex(): (record.txn_number, record.last_use, record.runs)
            for lsid, record in engine.sessions.snapshot().items()
        }
    if len(engine.state.prepared):
        state["prepared"] = {
            f"{one.lsid.id.hex()} {one.number}": (one.at, one.effects)
            for one in engine.state.prepared
        }
    for db in engine.databases():
        for c in engine.collections(db):
            records = {}
            after = None
            while batch := c.scan(after, 100):
                records.update({record.rid: record.raw for record in batch})
                after = batch[-1].rid
            state[c.ns] = {
                "uuid": bytes(c.uuid).hex(),
                "options": encode(c.options),
                "indexes": {name: encode(index.spec) for name, index in c.indexes.items()},
                "records": records,
            }
    return state


def check_index(c: Collection, index: Index) -> list[str]:
    """Compare an index with the records; return a message for each kind of mismatch."""
    expected = {
        entry_key + record.rid.to_bytes(8, "big")
        for records in c.batches(1000)
        for record in records
        for entry_key in index.keys_of(record.peek())
    }
    found = set(index.entries())
    counts = {"missing": len(expected - found), "extra": len(found - expected)}
    return [f"{count} {kind} entries in {index.name}" for kind, count in counts.items() if count]


def check_consistent(engine: Engine) -> None:
    """Assert that indexes, counters and lookup tables agree with the records.

    `local` is skipped, because a replica set member presents its collections there under other
    keys.
    """
    for db in engine.databases():
        for c in [] if db == "local" else engine.collections(db):
            for index in c.indexes.values():
                assert check_index(c, index) == []
                assert index.entry_count == len(list(index.entries()))
                assert index.count(b"", b"\xff") == index.entry_count
            assert c.count == len(c.records) == len(c.ids)
            assert c.data_size_bytes == sum(len(r.raw) for r in c.records.values())
            for id_key, rid in c.ids.items():
                assert key(c.records[rid].document()["_id"]) == id_key
            assert not c.tombstones


def check_lines(disk: SimDisk, *, running: bool = False) -> None:
    """Assert that every line of every file, except derived ones, is a JSON object.

    Only the newest journal segment of a running store may end in padding.
    """
    files = disk.files()
    if running:
        own = (path for path in files if not re.search("/(rollback|unlisted)/", path))
        segments = [path for path in own if "/journal/" in path]
        newest = max(path for path in segments if path.endswith(".jsonl"))
        files[newest] = files[newest].rstrip(b" ")
    for path, data in files.items():
        dbpath, _, below = re.match(r"(.*?)(/data/|/sessions/|$)(.*)", path[1:]).groups()
        if "/derived/" in path:
            continue
        if path.endswith(".lock") or (below and f"/{dbpath}/manifest.json" not in files):
            continue  # what an interrupted first checkpoint left stays until the next one
        assert data.endswith(b"\n") or not data, path
        for line in data.splitlines():
            assert type(json.loads(line)) is dict
