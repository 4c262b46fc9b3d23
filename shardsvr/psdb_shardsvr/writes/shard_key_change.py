"""Updates that change a document's shard key.

One that gives the document to another shard is a deletion here and an insert there, in one
transaction. This shard takes the document out and hands it to the router, which inserts it where it
belongs (`psdb_router.writes.document_moves`). A retryable write is refused first, with nothing
done: its router runs it again as a transaction.
"""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.writes.writer import TransactionWriter, Writer

LEAVING: Final = "leaving"
"""The field of a reply with the documents that the router has to insert elsewhere."""


def takes_away(scope: Scope, old: Document, new: Document, *, multi: bool, writer: Writer) -> bool:
    """Tell whether an update takes a document from this shard; raise when it may not.

    Raises:
        MongoError: 72 InvalidOptions for an update of many, 20 IllegalOperation for one that is
            neither retryable nor part of a transaction, 283 WouldChangeOwningShard for one that
            has to become a transaction, 61 for an array in the new key.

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
