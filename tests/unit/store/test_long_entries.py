"""A long log entry is sealed, verified and read back on threads, and the log stays the same."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec
import orjson
import pytest

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import Pause, hosted, pausable
from psdb_query.regex import engine as regex
from psdb_store.engine import Engine
from psdb_store.log import entry, lines, log_writer, segment_reader
from psdb_store.records.collection import Collection
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import check_consistent, check_lines, open_engine, run, state_of

LONG = 2000


@pytest.fixture(autouse=True)
def _short_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (log_writer, segment_reader):
        monkeypatch.setattr(module, "LONG_LINE_BYTES", LONG)


class Checksums:
    """Counts the bytes that are checksummed on the event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.on_loop = 0
        self._is_thread = False
        crc32, submit = lines.crc32, SimDisk.submit

        def counting(data: bytes, *value: int) -> int:
            self.on_loop += 0 if self._is_thread else len(data)
            return crc32(data, *value)

        def submitting(disk: SimDisk, thread: str, work: Callable[[], Any]) -> Any:
            def marked() -> Any:
                self._is_thread = True
                try:
                    return work()
                finally:
                    self._is_thread = False

            return submit(disk, thread, marked)

        monkeypatch.setattr(lines, "crc32", counting)
        monkeypatch.setattr(SimDisk, "submit", submitting)


def append(engine: Engine, c: Collection, *sizes: int) -> int:
    """Append one entry for each size, all in the same iteration of the event loop."""
    for size in sizes:
        with engine.unit() as unit:
            for _ in range(2):
                unit.insert(c, encode({"_id": c.next_rid, "s": "\0" * size}))
            unit.commit()
    return engine.log_end


def test_the_event_loop_checksums_no_long_line(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main(world: World) -> None:
        leader = await open_engine(world, recent_bytes=0, block_bytes=100)
        c = await leader.create_collection("d", "c", {})
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        checksums = Checksums(monkeypatch)
        await leader.committed(append(leader, c, 1, 10 * LONG, 1, 10 * LONG, 1))
        assert leader.versions.tail_bytes == 0
        for line in await leader.journal.read(0, 100, leader.log_end):
            if len(line) > LONG:
                await follower.journal.verify(line)
            follower.raft_log.receive([line])
        assert checksums.on_loop < 10 * LONG
        follower.raft_log.advance_commit(leader.log_end)
        assert follower.journal.end == leader.journal.end
        assert state_of(follower) == state_of(leader)
        await leader.journal.verify_chain()

    run(main, SimDisk())


def test_the_hash_of_an_entry_does_not_queue_behind_a_regular_expression(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    threads: list[str] = []

    async def submit(thread: str, work: Callable[[], Any]) -> Any:
        threads.append(thread)
        return work()

    @pausable
    async def search() -> None:
        regex.compile_regex(r"\w+\d+x").search("ab " * 100 + "c1x")

    async def main(world: World) -> None:
        leader = await open_engine(world)
        c = await leader.create_collection("d", "c", {})
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        await leader.committed(append(leader, c, LONG))
        *earlier, last = await leader.journal.read(0, 100, leader.log_end)
        follower.raft_log.receive(earlier)
        follower.raft_log.advance_commit(leader.log_end - 1)
        follower.raft_log.receive([last])
        monkeypatch.setattr(Pause, "submit", submit)
        await asyncio.gather(hosted(search()), follower.state.applier.precompute(100))

    monkeypatch.setattr(regex, "LONG_TEXT", 100)
    run(main, SimDisk())
    assert len(threads) == len(set(threads)) == 2


@pytest.mark.parametrize("ending", ["checkpoint", "close"])
def test_unsealed_entries_survive_a_restart(ending: str) -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world)
        append(engine, await engine.create_collection("d", "c", {}), 1, LONG, 1)
        assert len(engine.journal.unsealed) == 2
        expected = state_of(engine)
        if ending == "checkpoint":
            await engine.checkpoint()
        await engine.close()
        check_lines(disk)
        assert state_of(await open_engine(world)) == expected

    run(main, disk := SimDisk())


def test_a_stepdown_discards_the_unsealed_entries() -> None:
    async def main(world: World) -> None:
        engine, reported = await open_engine(world), []
        c = await engine.create_collection("d", "c", {})
        engine.writer.on_append = lambda index, _size: reported.append(index)
        sealed = append(engine, c, 1)
        expected = state_of(engine)
        append(engine, c, LONG, 1)
        error = MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")
        engine.raft_log.step_down(error, error)
        assert (engine.log_end, engine.versions.tail_bytes) == (sealed, 0)
        await engine.committed(engine.raft_log.begin_term(engine.writer.term))
        assert reported == [sealed, sealed + 1]
        assert state_of(engine) == expected
        check_consistent(engine)
        await engine.journal.verify_chain()

    run(main, SimDisk())


@pytest.mark.parametrize("lookalike", [None, 0, 2, 4])
def test_a_line_is_parsed_one_effect_at_a_time(
    lookalike: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    effects = [
        {"op": "i", "o": {"a": [{}, {"op": "i"}] if n == lookalike else []}} for n in range(5)
    ]
    body = {"index": 1, "effects": effects, "statements": [{}, {"op": "i"}], "previous": ""}
    scanned, scan = [], entry._parse_by_scanning
    monkeypatch.setattr(
        entry, "_parse_by_scanning", lambda text: scanned.append(text) or scan(text)
    )
    assert entry.parse_in_slices(orjson.dumps(body)) == body
    assert scanned[0].count(b'"o":') == (1 if lookalike is None else 5 - lookalike)


def test_a_damaged_long_line_is_refused() -> None:
    async def main(world: World) -> None:
        leader = await open_engine(world)
        await leader.committed(append(leader, await leader.create_collection("d", "c", {}), LONG))
        *first, last = await leader.journal.read(0, 100, leader.log_end)
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        follower.raft_log.receive(first)
        damaged = last.replace(b"u0000", b"u0001", 1)
        await follower.journal.verify(damaged)
        with pytest.raises(MongoError, match="is invalid"):
            follower.raft_log.receive([damaged])

    run(main, SimDisk())
