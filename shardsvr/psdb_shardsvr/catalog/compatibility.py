"""The feature compatibility version, stored in `admin.system.version`.

It is stored and reported for tools that check it. No feature of PSDB depends on it.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order
from psdb_base.encoding import bson_codec
from psdb_server.parameters import PARAMETERS
from psdb_shardsvr.core.shard_identity import VERSION_COLLECTION
from psdb_store.engine import Engine

IDENTITY: Final = "featureCompatibilityVersion"
VERSIONS: Final = ("8.0", "8.2", "8.3")
LATEST: Final = VERSIONS[-1]


async def ensure(engine: Engine) -> None:
    """Write the default version document unless one exists."""
    collection = engine.collection("admin", VERSION_COLLECTION)
    if collection is None:
        collection = await engine.create_collection("admin", VERSION_COLLECTION, {})
    if collection.by_id(order.key(IDENTITY)) is not None:
        return
    document = {"_id": IDENTITY, **PARAMETERS[IDENTITY].default}
    with engine.unit() as unit:
        unit.insert(collection, bson_codec.encode(document))
        unit.commit()
    await engine.committed(engine.log_end)


def version_of(engine: Engine) -> str:
    """Return the current feature compatibility version."""
    collection = engine.collection("admin", VERSION_COLLECTION)
    record = None if collection is None else collection.by_id(order.key(IDENTITY))
    stored = None if record is None else record.document().get("version")
    return str(stored) if stored in VERSIONS else LATEST
