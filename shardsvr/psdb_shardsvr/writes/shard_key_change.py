"""Updates that change a document's shard key.

If the new key belongs to another shard, the update becomes a delete here and an insert there, in
one transaction. This shard deletes the document and returns it to the router, which inserts it
(`psdb_router.writes.document_moves`). A retryable write is first rejected without effect, and the
router reruns it as a transaction.
"""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.writes.writer import TransactionWriter, Writer

LEAVING: Final = "leaving"
"""The reply field that holds the documents that the router must insert on other shards."""


def moves_to_other_shard(
    scope: Scope, old: Document, new: Document, *, multi: bool, writer: Writer
) -> bool:
    """Return whether an update moves a document to another shard.

    Raises:
        MongoError: InvalidOptions (72) for a multi-update, IllegalOperation (20) if the update is
            neither retryable nor in a transaction, WouldChangeOwningShard (283) if it must be rerun
            as a transaction, or ShardKeyNotFound (61) for an array in the new key.
    """
    owned = scope.ownership
    if owned is None:
        return False
    key = owned.pattern.key(new)
    if key == owned.pattern.key(old):
        return False
    if multi:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Multi-update operations are not allowed when updating the shard key field.",
        )
    in_transaction = isinstance(writer, TransactionWriter)
    if not writer.retryable and not in_transaction:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Must run update to shard key field in a multi-statement transaction or with "
            "retryWrites: true.",
        )
    if owned.ranges.contains(key):
        return False
    by_router = scope.routed is not None
    if in_transaction and by_router:
        return True
    raise MongoError(
        Code.WOULD_CHANGE_OWNING_SHARD,
        "This update would cause the doc to change owning shards",
        extra={LEAVING: True} if by_router else {},
    )
