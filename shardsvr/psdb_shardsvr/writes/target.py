"""The rules for stored documents, which `WriteTarget.check` enforces.

The check is pure, so it may pause. Its result holds while the collection's options are unchanged.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.regex import Regex
from msgspec import Struct

from psdb_base.documents.values import SCALAR_TYPES, UNDEFINED, Document, RawRegex
from psdb_base.encoding import bson_codec
from psdb_base.encoding.exact_codec import NESTED_LEVEL_BYTES_MIN
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_keys import Ranges
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.updates import check_id
from psdb_query.updates.state import HAS_VALIDATOR
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.validation import Validators
from psdb_store.records.collection import Collection

_SHALLOW_BYTES: Final = NESTED_LEVEL_BYTES_MIN * NESTING_STORED_MAX
"""A smaller document cannot exceed the nesting limit."""


class WriteTarget(Struct):
    """The collection that a statement writes to, and what else the rules depend on.

    Attributes:
        validators: None with `bypassDocumentValidation`.
        env: The statement's variables, if it has any.
        ownership: The key ranges of a sharded collection that inserts must fall into.
        leaves_shard: For an update or upsert that may set the shard key; see `shard_key_change`.
        op: The operation, if a user write block can stop it.
        gained: The part of `ownership` that is newer than the snapshot of an insert's transaction.
    """

    collection: Collection
    validators: Validators | None
    env: Env | None = None
    ownership: Ownership | None = None
    leaves_shard: Callable[[Document | None, Document], bool] | None = None
    op: Operation | None = None
    gained: Ranges | None = None

    @pausable
    def check(self, batch: Batch) -> Batch:
        """Enforce every rule for stored documents, and note the violations in the batch.

        Each `raw` is whole, but a codec may have decoded only `_id` and the shard key. A rule that
        reads other fields of `document` calls `batch.decode()` before the loop.
        """
        collection, owned, leaves_shard = self.collection, self.ownership, self.leaves_shard
        validators = self.validators if collection.has_validator else None
        if validators is not None and batch.fields is not None:
            if not batch.fields.issuperset(self.validated_fields):
                batch.decode()
        olds = batch.olds
        if (
            owned is not None
            and len(batch.raws) > 1
            and not (olds or self.gained)
            and owned.owns_all(batch.documents)
        ):
            owned = None
        for at, raw in enumerate(batch.raws):
            if not raw:
                continue
            document, old = batch.documents[at], olds[at] if olds else None
            try:
                if len(raw) > _SHALLOW_BYTES:
                    _check_limits(raw, batch)
                if old is None and type(document["_id"]) not in SCALAR_TYPES:
                    (_check_id if batch.kind == "insert" else check_id)(document["_id"])
                if leaves_shard is not None:
                    batch.leaves = leaves_shard(old, document)
                elif owned is not None and old is None and not owned.owns(document):
                    raise MongoError(
                        Code.STALE_CONFIG,
                        f"a document of {owned.ns} was sent to a shard that does not own it",
                    )
                elif self.gained and owned and self.gained.contains(owned.pattern.key(document)):
                    raise MongoError(
                        Code.MIGRATION_CONFLICT,
                        f"a chunk of {owned.ns} has moved since the transaction's snapshot",
                    )
                if validators is not None:
                    # A move is an insert on the new shard, which level `moderate` does not exempt.
                    validators.check(collection, document, self.env, None if batch.leaves else old)
            except MongoError as error:
                batch.reject(at, error)
        if self.op is not None and self.op.is_write_blocked:
            try:
                self.op.check_write_block(collection.db)
            except MongoError as error:
                batch.reject_changes(error)
        return batch

    @property
    def update_env(self) -> Env:
        """The environment in which to apply an update."""
        env = self.env or {}
        return {**env, HAS_VALIDATOR: True} if self.collection.has_validator else env

    @property
    def validated_fields(self) -> frozenset[str]:
        """The top-level fields that the validator reads; "" stands for all."""
        validators = self.validators if self.collection.has_validator else None
        validator = None if validators is None else validators.filter_of(self.collection)
        return frozenset() if validator is None else validator.fields

    @property
    def key_fields(self) -> list[str]:
        """The top-level fields that `check` needs decoded."""
        paths = () if self.ownership is None else self.ownership.pattern.names
        return ["_id", *(path.partition(".")[0] for path in paths)]


@pausable
def _check_limits(raw: bytes, batch: Batch) -> None:
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise MongoError(
            Code.BSON_OBJECT_TOO_LARGE,
            f"object to insert too large. size in bytes: {len(raw)}, max size: {DOCUMENT_BYTES_MAX}"
            if batch.kind == "insert"
            else f"Resulting document after update is larger than {DOCUMENT_BYTES_MAX}",
        )
    if batch.lines is None and not batch.is_patched:
        bson_codec.check_depth(raw, NESTING_STORED_MAX)


def id_error(raw: bytes) -> MongoError | None:
    """Return the error for an unvalidated document that is malformed or has an invalid `_id`."""
    try:
        _check_id(bson_codec.decode(raw).get("_id"))
    except MongoError as error:
        return error.copy()
    return None


def _check_id(value: Any) -> None:
    """Raise for an `_id` that may not be stored."""
    kind = type(value)
    if kind in (list, Regex, RawRegex) or value is UNDEFINED:
        raise MongoError(
            Code.INVALID_ID_FIELD, f"The '_id' value cannot be of type {type_name(value)}"
        )
    if kind is dict:
        name = _dollar_name(value)
        if name is not None:
            raise MongoError(
                Code.DOLLAR_PREFIXED_FIELD_NAME,
                f"_id fields may not contain '$'-prefixed fields: {name} is not valid for storage.",
            )


def _dollar_name(value: Any) -> str | None:
    """Return the first `$`-prefixed field name at any depth, ignoring DBRef fields.

    A DBRef starts with `$ref` (a string) and `$id`, optionally followed by `$db` (a string).
    """
    items = list(value.items()) if type(value) is dict else [("", item) for item in value]
    names = [name for name, _ in items[:2]]
    if names == ["$ref", "$id"] and type(value["$ref"]) is str:
        del items[:2]
        if items and items[0][0] == "$db" and type(items[0][1]) is str:
            del items[0]
    for name, within in items:
        if name.startswith("$"):
            return name
        found = _dollar_name(within) if type(within) in (dict, list) else None
        if found is not None:
            return found
    return None
