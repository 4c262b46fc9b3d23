"""Updates that change a document's shard key, and upserts whose document belongs elsewhere.

If the new key belongs to another shard, the update becomes a delete here and an insert there, in
one transaction. This shard deletes the document and returns it to the router, which inserts it
(`psdb_router.writes.document_moves`). A retryable write is first rejected without effect, and the
router reruns it as a transaction.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern, cross_shard_upsert_error
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.writes.writer import TransactionWriter, Writer

LEAVING: Final = "leaving"
"""The reply field that holds the documents that the router must insert on other shards."""


def leaves_shard(
    scope: Scope, writer: Writer | None, old: Document | None, new: Document, *, multi: bool
) -> bool:
    """Return whether the result of an update, or of an upsert without `old`, belongs elsewhere.

    Raises:
        MongoError: InvalidOptions (72) for a multi-update, IllegalOperation (20) if the update is
            neither retryable nor in a transaction, WouldChangeOwningShard (283) if it must be rerun
            as a transaction, or NotSingleValueField (54) for an array in the new key.
    """
    owned = scope.ownership
    assert owned is not None, "the collection is sharded"
    stays = owned.ranges.contains(_new_key(owned.pattern, new))
    if stays if old is None else owned.keeps_key(old, new):
        return False
    if old is None:
        if multi or scope.supplied is not None or scope.routed is None:
            raise MongoError(
                Code.WOULD_CHANGE_OWNING_SHARD,
                f"the document that an upsert on {owned.ns} makes belongs to another shard",
            )
        if not _may_change_shard(writer):
            raise cross_shard_upsert_error()
    elif multi:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Multi-update operations are not allowed when updating the shard key field.",
        )
    elif not _may_change_shard(writer):
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Must run update to shard key field in a multi-statement transaction or with "
            "retryWrites: true.",
        )
    if not stays:
        _require_transaction(scope, writer)
    return not stays


def _new_key(pattern: KeyPattern, document: Document) -> bytes:
    try:
        return pattern.key(document)
    except MongoError as error:  # an insert reports the array with another code
        raise MongoError(Code.NOT_SINGLE_VALUE_FIELD, error.message) from error


def _may_change_shard(writer: Writer | None) -> bool:
    """The fast path has no writer. It leaves a statement that fails to the handler."""
    return writer is not None and (writer.retryable or isinstance(writer, TransactionWriter))


def _require_transaction(scope: Scope, writer: Writer | None) -> None:
    """Raise WouldChangeOwningShard (283) unless a router can insert the document elsewhere."""
    by_router = scope.routed is not None
    if isinstance(writer, TransactionWriter) and by_router:
        return
    raise MongoError(
        Code.WOULD_CHANGE_OWNING_SHARD,
        "This update would cause the doc to change owning shards",
        extra={LEAVING: True} if by_router else {},
    )
