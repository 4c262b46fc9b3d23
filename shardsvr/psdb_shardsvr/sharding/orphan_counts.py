"""The number of a collection's orphans, at a cost that does not depend on the stored data.

The index of the shard key counts a range without reading it. A collection may lack such an index,
as one with a default collation does. Its statistics then rely on the count that each range deletion
records, which the range deleter maintains.
"""

from __future__ import annotations

from typing import Final

from psdb_base.sharding.shard_keys import Ranges
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.collection import Collection

RECORDED: Final = "numOrphanDocs"
"""The field of a range deletion that counts the documents left in its range."""


def count_unowned(state: ShardingState, collection: Collection, own: Ownership) -> int | None:
    """Return the number of documents outside the current ownership, or None without an index."""
    pattern = own.pattern
    if (index := shard_index(collection, pattern)) is None:
        return None
    # The ranges that are not owned can be thousands, but only these few hold documents.
    bounds = [task["range"] for task in state.tasks(own.ns)]
    if state.has_stranded(own.ns):
        bounds = [{"min": pattern.lowest, "max": pattern.highest}]
    unowned = Ranges(map(pattern.range_of, bounds)).minus(own.ranges)
    return sum(index.exact_count(low, high) for low, high in unowned.pairs)


def count_orphans(state: ShardingState, collection: Collection) -> int:
    """Return `numOrphanDocs`: the documents of a collection that routers do not see."""
    own = state.ownership(collection.ns)
    if own is not None and (count := count_unowned(state, collection, own)) is not None:
        return count
    recorded = sum(int(task.get(RECORDED, 0)) for task in state.tasks(collection.ns))
    return min(recorded, collection.count)
