"""What the store's tests share: a loop in virtual time, a simulated world, small helpers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from psdb_base.bson_codec import decode, encode
from psdb_base.order import key
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_store.engine import Engine, StoreOptions
from psdb_store.indexes.builds import check_index
from psdb_store.records.collection import Collection
from psdb_store.records.sessions import unpack_runs
from psdb_world.ports import Random, World
from support.logs import ListLog
from support.simdisk import SimDisk

T = TypeVar("T")
DBPATH = "/db"


class _NoSelector:
    """A selector without sockets: waiting moves the clock."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[Any]:
        if timeout is None:
            raise AssertionError("every task waits for something that will not happen")
        self._loop.now += timeout
        return []

    def close(self) -> None:
        """Nothing is open."""


class VirtualLoop(asyncio.BaseEventLoop):
    """An event loop whose time passes only when there is nothing to do."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0
        self._selector = _NoSelector(self)
        self._clock_resolution = 1e-9

    def time(self) -> float:
        return self.now

    def _process_events(self, event_list: list[Any]) -> None:
        """There are no events."""

    def _write_to_self(self) -> None:
        """There is nobody to wake."""


class SimClock:
    """Wall and monotonic time of a virtual loop."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def now_ms(self) -> int:
        return 1_700_000_000_000 + int(self._loop.now * 1000)

    def monotonic(self) -> float:
        return self._loop.now


def run(scenario: Callable[[World], Coroutine[Any, Any, T]], disk: SimDisk, seed: int = 1) -> T:
    """Run a scenario in virtual time over a simulated disk."""
    loop = VirtualLoop()
    clock = SimClock(loop)
    world = World(clock, Random(seed, clock), disk, None, ListLog().logger)  # type: ignore[arg-type]
    try:
        return loop.run_until_complete(scenario(world))
    finally:
        for task in asyncio.all_tasks(loop):
            task.cancel()
        loop.set_exception_handler(_tell_unless_abandoned)
        loop.close()


def _tell_unless_abandoned(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Tasks get no turn after their scenario, as in a killed process: they might write."""
    if context["message"] != "Task was destroyed but it is pending!":
        loop.default_exception_handler(context)


async def open_engine(world: World, **options: Any) -> Engine:
    """Open the store at `DBPATH` with small, quick settings."""
    settings: dict[str, Any] = {"background": False, "compact_garbage_bytes": 200, **options}
    return await Engine.open(world, DBPATH, options=StoreOptions(**settings))


async def put(engine: Engine, c: Collection, *docs: Document) -> int:
    """Insert documents in one unit and wait for the commit; return the entry's index."""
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
    """Return everything a store holds.

    Per namespace options, indexes, raw documents by rid; the sessions of retryable writes; what is
    prepared.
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


def check_consistent(engine: Engine) -> None:
    """Assert that indexes, counters and tables agree with the records.

    `local` is left out: what a replica-set member shows there it shows under keys of its own.
    """
    for db in engine.databases():
        for c in [] if db == "local" else engine.collections(db):
            for index in c.indexes.values():
                assert check_index(c, index) == []
            assert c.count == len(c.records) == len(c.ids)
            assert c.data_size_bytes == sum(len(r.raw) for r in c.records.values())
            for id_key, rid in c.ids.items():
                assert key(c.records[rid].document()["_id"]) == id_key
            assert not c.tombstones


def check_lines(disk: SimDisk, *, running: bool = False) -> None:
    """Assert that every line of every file is JSON on its own.

    Only the newest segment of a store that is running may end in blanks.
    """
    files = disk.files()
    if running:
        newest = max(path for path in files if "/journal/" in path and path.endswith(".jsonl"))
        files[newest] = files[newest].rstrip(b" ")
    for path, data in files.items():
        if path.endswith(".lock"):
            continue
        assert data.endswith(b"\n") or not data, path
        for line in data.splitlines():
            assert type(json.loads(line)) is dict
