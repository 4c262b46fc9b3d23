"""The conditions under which a write that cannot wait may start."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.storage import Storage
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import open_engine, run


def test_a_write_needs_a_primary_a_writable_engine_and_no_fsync_lock() -> None:
    async def scenario(world: World) -> None:
        storage, role, lock = Storage(""), ReplicationRole(), FsyncLock()
        storage.install(await open_engine(world))
        admission = WriteAdmission(role, storage, lock)
        assert admission.may_start()

        await lock.lock(1000)
        assert not admission.may_start()
        lock.unlock()
        assert admission.may_start()

        role.is_primary = False
        assert not admission.may_start()
        role.is_primary = True

        storage.engine.writer.refusal = MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")
        assert not admission.may_start()
        storage.engine.writer.refusal = None
        assert admission.may_start()
        await storage.engine.close()

    run(scenario, SimDisk())
