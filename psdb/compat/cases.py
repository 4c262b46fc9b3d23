"""The inputs of the compatibility suite: collections, and cases that run commands on them."""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document

DATABASE: Final = "psdb_compat"
"""The only database that cases modify."""


class Topology(StrEnum):
    STANDALONE = "standalone"
    REPLICA_SET = "replica-set"
    SHARDED = "sharded"


class View(StrEnum):
    """The part of a successful reply that is compared."""

    REPLY = "reply"
    """All of it, with a cursor read to its end."""
    STATUS = "status"
    """Only that the command succeeded."""
    TYPES = "types"
    """The BSON types of the step's `fields`."""
    EVENTS = "events"
    """The events of a change stream, up to the last write of the case."""
    OPLOG = "oplog"
    """Oplog entries, without their times and identifiers."""
    PLAN = "plan"
    """The `Scan` of an explained query, and the number of its results."""


class Scan(StrEnum):
    """How much a plan reads."""

    COLLECTION = "collection"
    WHOLE_INDEX = "whole index"
    RANGE = "range"
    """A part of an index, or nothing at all."""


class Leeway(StrEnum):
    """Something that MongoDB leaves unspecified in a step's answer."""

    ORDER = "order"
    """The order of the results."""
    FIELD_ORDER = "field order"
    """The order of the fields that an upsert copies from its filter."""
    SCAN_ORDER = "scan order"
    """Which document fails first, and what a write has changed by then."""
    NUMBER_TYPE = "number type"
    """Which of several equal numbers, such as 1 and 1.0, represents them."""
    INTERNAL_SESSION = "internal session"
    """Whether events have the `lsid` and `txnNumber` of a transaction that a router started."""
    ROUNDING = "rounding"
    """The last digits of floating-point sums, which depend on the order of the terms."""


class Effect(StrEnum):
    """What a case may change, and the runner therefore restores."""

    NONE = "none"
    DOCUMENTS = "documents"
    """The documents of the shared collections."""
    CATALOG = "catalog"
    """Those documents, and the existence of other collections."""


class Step(Struct, frozen=True, omit_defaults=True):
    """One command.

    Attributes:
        command: The command. A value `{"$saved": name}` stands for a value saved by an earlier
            step. `txnNumber` counts from the start of the case.
        database: The database to which the command is sent.
        session: The name of an explicit session, or "" for an implicit one.
        view: The part of the reply that is compared.
        fields: If not empty, only these dotted paths of the reply are compared.
        leeway: What is unspecified in the answer.
        save: Values to save for later steps, as dotted paths of the reply by name.
        keep_cursor: Leave the cursor open instead of reading it to its end.
    """

    command: dict[str, Any]
    database: str = DATABASE
    session: str = ""
    view: View = View.REPLY
    fields: tuple[str, ...] = ()
    leeway: tuple[Leeway, ...] = ()
    save: dict[str, str] = {}
    keep_cursor: bool = False


class Case(Struct, frozen=True, omit_defaults=True):
    """A sequence of commands whose answers do not depend on any other case."""

    name: str
    steps: tuple[Step, ...]
    effect: Effect = Effect.NONE

    @property
    def is_read(self) -> bool:
        """Whether the case is a single command that changes nothing and needs no session."""
        return self.effect is Effect.NONE and len(self.steps) == 1 and not self.steps[0].session


class Collection(Struct, frozen=True, omit_defaults=True):
    """A collection or view that the cases of a batch share.

    Attributes:
        options: Options of the `create` command.
        indexes: Index specifications, as in `createIndexes`.
        shard_key: The shard key pattern, or empty for an unsharded collection.
        split: For a ranged shard key, the lowest key on the second shard.
    """

    name: str
    documents: list[Any] = []
    options: dict[str, Any] = {}
    indexes: list[Any] = []
    shard_key: dict[str, Any] = {}
    split: dict[str, Any] = {}

    @property
    def definition(self) -> str:
        """Everything that can be changed only by creating the collection again."""
        options = {name: value for name, value in self.options.items() if name != "pipeline"}
        # As text, because 1 == 1.0 == True and dictionaries compare without their order.
        return repr((options, self.shard_key, self.split))


class Batch(Struct, frozen=True):
    """Cases of one area that share their collections."""

    area: str
    collections: tuple[Collection, ...]
    cases: tuple[Case, ...]

    @property
    def needs_two_shards(self) -> bool:
        return any(collection.shard_key for collection in self.collections)


Answers = list[Document]
"""The normalized replies to the steps of a case."""


def to_document(value: Any) -> Any:
    """Convert a struct of this module to BSON values. `msgspec.convert` is the inverse."""
    if isinstance(value, Struct):
        required = len(value.__struct_fields__) - len(value.__struct_defaults__)
        return {
            name: to_document(field)
            for position, name in enumerate(value.__struct_fields__)
            if (field := getattr(value, name)) or position < required
        }
    if isinstance(value, tuple):
        return [to_document(item) for item in value]
    return value.value if isinstance(value, StrEnum) else value
