"""The session file of retryable writes: appending, compaction, loading and size."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import Any

import orjson
import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.encoding.bson_codec import encode
from psdb_base.identifiers.session_id import SessionId
from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_store.log.lines import seal
from psdb_store.records.sessions import unpack_runs
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import DBPATH, open_engine, results_of, run, state_of


def _write(engine: Engine, lsid: SessionId, number: int, *results: dict[str, Any]) -> None:
    with engine.unit() as unit:
        for statement, result in enumerate(results):
            unit.statement(statement, result)
        unit.commit(lsid, number)


def _file(disk: SimDisk) -> tuple[str, list[dict[str, Any]]]:
    """Return the only file of sessions, its path and its lines."""
    found = [(path, data) for path, data in disk.files().items() if "/sessions/" in path]
    ((path, data),) = found
    return path, [orjson.loads(line) for line in data.splitlines()]


def test_a_checkpoint_appends_the_sessions_that_changed() -> None:
    disk = SimDisk()

    async def body(world: World) -> None:
        engine = await open_engine(world, compact_garbage_bytes=10_000)
        one, two = SessionId(b"1" * 16), SessionId(b"2" * 16)
        _write(engine, one, 7, {"n": 1}, {"n": 1}, {"n": 0})
        _write(engine, two, 1, {"n": 1})
        await engine.checkpoint()
        path, lines = _file(disk)
        assert [line.get("lsid") for line in lines] == [None, one.id.hex(), two.id.hex()]
        assert lines[1]["statements"] == [[0, 1, {"n": 1}], [2, 2, {"n": 0}]]
        await engine.create_collection("d", "c", {})
        await engine.checkpoint()
        assert _file(disk) == (path, lines), "no session changed"
        _write(engine, two, 2, {"n": 3})
        await engine.checkpoint()
        after, longer = _file(disk)
        assert (after, longer[:3]) == (path, lines)
        assert [(line["lsid"], line["txnNumber"]) for line in longer[3:]] == [(two.id.hex(), 2)]
        await engine.forget_sessions([one])
        await engine.checkpoint()
        assert _file(disk)[1][-1]["gone"] == one.id.hex()
        state = state_of(engine)
        await engine.close()
        engine = await open_engine(world)
        assert state_of(engine) == state
        assert list(engine.sessions.snapshot()) == [two]
        await engine.close()

    run(body, disk)


def test_a_file_that_is_mostly_superseded_is_written_afresh() -> None:
    disk = SimDisk()

    async def body(world: World) -> None:
        engine = await open_engine(world)
        paths: dict[str, None] = {}
        for number in range(12):
            _write(engine, SessionId(b"s" * 16), number, {"upserted": "x" * 60})
            await engine.checkpoint()
            path, lines = _file(disk)
            paths[path] = None
            assert lines[-1]["txnNumber"] == number
            assert len(lines) < 9
        assert len(paths) > 1
        state = state_of(engine)
        await engine.close()
        engine = await open_engine(world)
        assert state_of(engine) == state
        await engine.close()

    run(body, disk)


def test_the_manifest_does_not_grow_with_statements() -> None:
    disk = SimDisk()

    async def body(world: World) -> None:
        engine = await open_engine(world)
        _write(engine, SessionId(b"s" * 16), 1, *({"n": 1, "upserted": n} for n in range(2000)))
        await engine.checkpoint()
        assert len(disk.files()[f"{DBPATH}/manifest.json"]) < 1000
        await engine.close()

    run(body, disk)


def test_adjacent_statements_with_one_result_share_a_run() -> None:
    async def body(world: World) -> None:
        engine = await open_engine(world)
        for part in range(5):
            with engine.unit() as unit:
                for statement in range(part * 1000, part * 1000 + 1000):
                    unit.statement(statement, {"n": 1})
                unit.commit(SessionId(b"s" * 16), 1)
        record = engine.sessions.get(SessionId(b"s" * 16))
        assert record is not None
        assert [(first, last) for first, last, _ in record.runs] == [(0, 4999)]
        assert unpack_runs(record.runs) == {number: {"n": 1} for number in range(5000)}
        await engine.close()

    run(body, SimDisk())


def test_a_failed_checkpoint_leaves_its_sessions_to_the_next() -> None:
    disk = SimDisk()

    async def body(world: World) -> None:
        engine = await open_engine(world)
        _write(engine, SessionId(b"s" * 16), 1, {"n": 1})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("psdb_store.files.checkpoint.replace_file", _fail)
            with pytest.raises(RuntimeError):
                await engine.checkpointer.run()
        await engine.checkpointer.run()
        state = state_of(engine)
        await engine.close()
        engine = await open_engine(world)
        assert state_of(engine) == state
        await engine.close()

    run(body, disk)


def _fail(*_: Any) -> None:
    raise RuntimeError("planted")


def test_sessions_in_a_manifest_of_the_first_format_are_read() -> None:
    disk = SimDisk()

    async def first(world: World) -> Any:
        engine = await open_engine(world)
        _write(engine, SessionId(b"s" * 16), 5, {"n": 1}, {"n": 2})
        await engine.close()
        return state_of(engine)

    state = run(first, disk)
    path, lines = _file(disk)
    manifest = orjson.loads(disk.files()[f"{DBPATH}/manifest.json"])
    del manifest["c"]
    rows = [{name: value for name, value in line.items() if name != "c"} for line in lines[1:]]
    manifest |= {"format": 1, "sessions": rows}
    disk.put(f"{DBPATH}/manifest.json", seal(orjson.dumps(manifest)[1:]))
    disk.remove(path)

    async def second(world: World) -> None:
        engine = await open_engine(world)
        assert state_of(engine) == state
        await engine.create_collection("d", "c", {})
        await engine.checkpoint()
        assert [line.get("lsid") for line in _file(disk)[1]] == [None, (b"s" * 16).hex()]
        await engine.close()

    run(second, disk)


def test_sessions_with_one_uuid_are_distinguished_by_user_and_write() -> None:
    disk = SimDisk()
    ids = [
        SessionId(b"s" * 16),
        SessionId(b"s" * 16, uid=b"u" * 32),
        SessionId(b"s" * 16, uid=b"v" * 32),
        SessionId(b"s" * 16, txn_number=5, txn_uuid=b"t" * 16),
        SessionId(b"s" * 16, uid=b"u" * 32, txn_number=5, txn_uuid=b"t" * 16),
    ]

    async def body(world: World) -> None:
        engine = await open_engine(world)
        for number, lsid in enumerate(ids):
            _write(engine, lsid, number, {"n": number})
        await engine.forget_sessions([ids[1]])
        known = [lsid for lsid in ids if lsid is not ids[1]]
        for save in (False, True):  # from the log's lines, then from the file's
            await engine.close(save=save)
            engine = await open_engine(world)
            found = {lsid: results for lsid, (_, results) in results_of(engine).items()}
            assert found == {lsid: {0: {"n": ids.index(lsid)}} for lsid in known}
        await engine.close()

    run(body, disk)
    assert [SessionId.read(lsid.value) for lsid in ids] == ids
    assert [SessionId.read(lsid.document) for lsid in ids] == ids


@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(20))
def test_large_results_leave_memory_and_are_read_back_exactly(seed: int) -> None:
    rng = random.Random(seed)
    values = [Int64(1), 1.0, Decimal128("1.50"), b"\n", {"$date": "x"}, "\u00e9\r\n"]

    async def body(world: World) -> None:
        engine = await open_engine(world, block_bytes=2000)
        model: dict[SessionId, tuple[int, dict[int, bytes]]] = {}
        for step in range(150):
            lsid, choice = SessionId(bytes([rng.randrange(5)]) * 16), rng.random()
            if choice < 0.6:
                if lsid not in model or rng.random() < 0.6:
                    model[lsid] = step, {}
                number, results = model[lsid]
                result = {"v": rng.choice(values), "pad": str(step) * rng.choice([1, 900])}
                with engine.unit() as unit:
                    unit.statement(step, result)
                    unit.commit(lsid, number)
                results[step] = encode(result)
                await engine.committed(engine.log_end)
            elif choice < 0.65:
                await engine.forget_sessions([lsid])
                model.pop(lsid, None)
            elif choice < 0.75:
                with pytest.MonkeyPatch.context() as patch, suppress(RuntimeError):
                    patch.setattr("psdb_store.files.checkpoint.replace_file", _fail)
                    await engine.checkpointer.run()
            else:
                if choice > 0.9:
                    await engine.close(save=rng.random() < 0.5)
                    engine = await open_engine(world, block_bytes=2000)
                await engine.checkpoint()
                assert model == {
                    lsid: (
                        one.txn_number,
                        {n: encode(v) for n, v in one.results_in_range(0, step).items()},
                    )
                    for lsid, one in engine.sessions.snapshot().items()
                }
                records = engine.sessions.snapshot().values()
                assert all(len(run[2]) < 900 for one in records for run in one.own_runs)
        await engine.close()

    run(body, SimDisk())


def test_a_damaged_result_fails_its_retry_but_no_checkpoint() -> None:
    disk = SimDisk()

    async def body(world: World) -> None:
        engine = await open_engine(world)
        damaged, other = SessionId(b"1" * 16), SessionId(b"2" * 16)
        _write(engine, damaged, 1, {"value": "x" * 1000})
        await engine.checkpoint()
        path = _file(disk)[0]
        disk.put(path, disk.files()[path].replace(b"xx", b"xy", 1))
        for number in range(8):
            _write(engine, other, number, {"value": "z" * 1000})
            await engine.checkpoint()
        with pytest.raises(StorageDamagedError, match=":2: "):
            engine.sessions.get(damaged).results_in_range(0, 0)
        await engine.forget_sessions([damaged])
        await engine.close()
        engine = await open_engine(world)
        assert results_of(engine) == {other: (7, {0: {"value": "z" * 1000}})}
        await engine.close()

    run(body, disk)
