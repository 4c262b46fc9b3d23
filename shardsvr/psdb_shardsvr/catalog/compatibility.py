"""The feature compatibility version, stored in `admin.system.version`.

It is stored and reported for tools that check it. No feature of PSDB depends on it.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order
from psdb_base.encoding import bson_codec
from psdb_base.mongodb_versions import Version
from psdb_server.parameters import PARAMETERS
from psdb_shardsvr.core.shard_identity import VERSION_COLLECTION
from psdb_store.engine import Engine

IDENTITY: Final = "featureCompatibilityVersion"
VERSIONS: Final = {
    Version.V7_0: ("6.0", "6.3", "7.0"),
    Version.V8_0: ("7.0", "7.3", "8.0"),
    Version.V8_3: ("8.0", "8.2", "8.3"),
}
"""The values that each version of MongoDB accepts. Any other stored value means its latest."""
LATEST: Final = str(max(VERSIONS))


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


def version_of(engine: Engine, server: Version = Version.V8_3) -> str:
    """Return the current feature compatibility version."""
    collection = engine.collection("admin", VERSION_COLLECTION)
    record = None if collection is None else collection.by_id(order.key(IDENTITY))
    stored = None if record is None else record.document().get("version")
    return str(stored) if stored in VERSIONS[server] else str(server)
