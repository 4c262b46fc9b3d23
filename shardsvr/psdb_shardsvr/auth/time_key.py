"""The stored key that signs cluster times; see `psdb_server.auth.time_proofs`."""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_store.engine import Engine

KEYS: Final = "system.keys"
KEY_ID: Final = "clusterTime"
_KEY: Final = order.key(KEY_ID)


def stored(engine: Engine) -> bytes | None:
    collection = engine.collection("admin", KEYS)
    record = None if collection is None else collection.by_id(_KEY)
    return None if record is None else bytes(record.document()["key"])


async def ensure(engine: Engine, catalog: LocalCatalog, key: bytes | None = None) -> None:
    """Store `key`, or without one generate a key unless one exists."""
    if engine.collection("admin", KEYS) is None:
        await catalog.create_if_missing("admin", KEYS, {})
    keys = await catalog.for_write("admin", KEYS)
    key = key or stored(engine) or engine.world.secrets(32)
    if key != stored(engine):
        with engine.unit() as unit:
            unit.put(keys, {"_id": KEY_ID, "purpose": "HMAC", "key": key})
            unit.commit()
    await engine.committed(engine.log_end)
