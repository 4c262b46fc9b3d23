"""Updates that change a document's shard key, and upserts that change their filter's.

If the new key belongs to another shard, the update becomes a delete here and an insert there, in
one transaction. This shard deletes the document and returns it to the router, which inserts it
(`psdb_router.writes.document_moves`). A retryable write is first rejected without effect, and the
router reruns it as a transaction.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import cross_shard_upsert_error
from psdb_base.values import MISSING, Document
from psdb_query.filters.operands import is_regex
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
    if not _may_change_shard(writer):
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Must run update to shard key field in a multi-statement transaction or with "
            "retryWrites: true.",
        )
    if owned.ranges.contains(key):
        return False
    _require_transaction(scope, writer)
    return True


def upserts_on_other_shard(
    scope: Scope, spec: Document, document: Document, *, multi: bool, writer: Writer
) -> bool:
    """Return whether the document that an upsert with the filter `spec` builds must be handed over.

    Raises:
        MongoError: The errors of a move, if the filter has the shard key, and NotSingleValueField
            (54) for an array in the key. Otherwise WouldChangeOwningShard (283), after which the
            router chooses the shard by the document.
    """
    owned = scope.ownership
    if owned is None:
        return False
    is_targeted = scope.supplied is None and all(
        _is_equality(spec.get(name, MISSING)) for name in owned.pattern.names
    )
    try:
        if owned.owns(document):
            return False
    except MongoError as error:
        if not is_targeted:
            raise
        raise MongoError(Code.NOT_SINGLE_VALUE_FIELD, error.message) from error
    if multi or not is_targeted or scope.routed is None:
        raise MongoError(
            Code.WOULD_CHANGE_OWNING_SHARD,
            f"the document that an upsert on {owned.ns} makes belongs to another shard",
        )
    if not _may_change_shard(writer):
        raise cross_shard_upsert_error()
    _require_transaction(scope, writer)
    return True


def _is_equality(condition: Any) -> bool:
    if type(condition) is dict:
        return "$eq" in condition or not next(iter(condition), "").startswith("$")
    return condition is not MISSING and not is_regex(condition)


def _may_change_shard(writer: Writer) -> bool:
    return writer.retryable or isinstance(writer, TransactionWriter)


def _require_transaction(scope: Scope, writer: Writer) -> None:
    """Raise WouldChangeOwningShard (283) unless a router can insert the document elsewhere."""
    by_router = scope.routed is not None
    if isinstance(writer, TransactionWriter) and by_router:
        return
    raise MongoError(
        Code.WOULD_CHANGE_OWNING_SHARD,
        "This update would cause the doc to change owning shards",
        extra={LEAVING: True} if by_router else {},
    )
