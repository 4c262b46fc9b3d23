"""A shard's range deletion tasks: when they run, and how their cache follows their documents."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.migration.range_deletion import Readers
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.documents import Records
from psdb_shardsvr.sharding.state import ShardingState
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import open_engine, run


def test_a_deletion_waits_only_for_readers_of_documents() -> None:
    def op(number: int, name: str) -> Any:
        return SimpleNamespace(opid=number, name=name, connection=object())

    running = {
        1: op(1, "_shardsvrReceiveStart"),
        2: op(2, "cleanupOrphaned"),
        3: op(3, "find"),
        4: op(4, "hello"),
        5: op(5, "isMaster"),
    }
    operations: Any = SimpleNamespace(running=running)
    cursors: Any = SimpleNamespace(open={})
    readers = Readers(operations, cursors)
    task = {"_id": b"t" * 16, "nss": "db.c"}
    assert readers.has_readers(task)
    del running[3]
    assert not readers.has_readers(task)


def test_tasks_are_read_again_when_one_changes_in_place_or_is_undone() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("config", names.DELETIONS, {})
        storage = Storage("")
        storage.install(engine)
        unused: Any = None
        state = ShardingState(storage, Records(storage, unused), unused, unused, world.log, unused)

        async def put(identifier: int, ns: str, **fields: Any) -> int:
            with engine.unit() as unit:
                unit.put(c, {"_id": identifier, "nss": ns, **fields})
                return unit.commit()

        await engine.committed(await put(1, "db.a", pending=True))
        assert [task.get("pending") for task in state.tasks("db.a")] == [True]
        await engine.committed(await put(1, "db.a"))
        assert [task.get("pending") for task in state.tasks("db.a")] == [None]
        kept = c.records[1]
        with engine.unit() as unit:
            unit.put(c, {"_id": 2, "nss": "db.b"})
            assert state.tasks("db.b")
            unit.abort()
        c.next_rid = 2  # as when another leader's entry replaces this index
        await engine.committed(await put(3, "db.c"))
        assert c.records[1] is kept
        assert not state.tasks("db.b")
        assert len(state.tasks("db.c")) == 1
        await engine.close()

    run(scenario, SimDisk())
