"""Updates that change a document's shard key, and upserts whose document belongs elsewhere.

If the new key belongs to another shard, the update becomes a delete here and an insert there, in
one transaction. This shard deletes the document and returns it to the router, which inserts it
(`psdb_router.writes.document_moves`). A retryable write is first rejected without effect, and the
router reruns it as a transaction.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Restriction
from psdb_base.sharding.shard_keys import KeyPattern, cross_shard_upsert_error
from psdb_query.filters import Filter
from psdb_query.updates.upserts import equalities
from psdb_shardsvr.sharding.scope import ShardScope

LEAVING: Final = "leaving"
"""The reply field that holds the documents that the router must insert on other shards."""


class KeyChanges(Struct, frozen=True):
    """The rules by which one statement may set the shard key."""

    scope: ShardScope
    multi: bool
    is_retryable: bool
    in_transaction: bool
    key_filter: Filter | None
    """The statement's filter, if it must specify the old key, as it must before MongoDB 8.0."""

    def leaves_shard(self, old: Document | None, new: Document) -> bool:
        """Return whether the result of an update, or of an upsert without `old`, belongs elsewhere.

        Raises:
            MongoError: InvalidOptions (72) for a multi-update, IllegalOperation (20) if the update
                is neither retryable nor in a transaction, WouldChangeOwningShard (283) if it must
                be rerun as a transaction, or NotSingleValueField (54) for an array in the new key.
        """
        scope, owned = self.scope, self.scope.ownership
        assert owned is not None, "the collection is sharded"
        stays = owned.ranges.contains(_new_key(owned.pattern, new))
        if stays if old is None else owned.keeps_key(old, new):
            return False
        if old is not None and self.key_filter is not None:
            _require_whole_key(owned.pattern, self.key_filter)
        by_router, may_change = scope.routed is not None, self.is_retryable or self.in_transaction
        if old is None:
            if self.multi or scope.supplied is not None or not by_router:
                raise MongoError(
                    Code.WOULD_CHANGE_OWNING_SHARD,
                    f"the document that an upsert on {owned.ns} makes belongs to another shard",
                )
            if not may_change:
                raise cross_shard_upsert_error()
        elif self.multi:
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Multi-update operations are not allowed when updating the shard key field.",
            )
        elif not may_change:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Must run update to shard key field in a multi-statement transaction or with "
                "retryWrites: true.",
            )
        if not stays and not (self.in_transaction and by_router):
            raise MongoError(
                Code.WOULD_CHANGE_OWNING_SHARD,
                "This update would cause the doc to change owning shards",
                extra={LEAVING: True} if by_router else {},
            )
        return not stays


def _require_whole_key(pattern: KeyPattern, given: Filter) -> None:
    if not dict(equalities(given.tree, given.context)).keys() >= set(pattern.names):
        raise Restriction.UNNAMED_KEY_CHANGE.error(31025, given.context.version)


def _new_key(pattern: KeyPattern, document: Document) -> bytes:
    try:
        return pattern.key(document)
    except MongoError as error:  # an insert reports the array with another code
        raise MongoError(Code.NOT_SINGLE_VALUE_FIELD, error.message) from error
