"""Core types of command dispatch: `Command` table entries, `Request` and `Reply`.

A command is an entry in a table with declared properties. The dispatcher, the router and
`listCommands` act on these properties, never on the command's name. A handler receives a `Request`
and returns a document, or a `RawReply` of encoded BSON elements. The dispatcher adds `ok`,
`$clusterTime` and `operationTime`.
"""

from __future__ import annotations

import typing
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import cached_property
from typing import TYPE_CHECKING, Any, Self, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import force_setattr

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.shared_commands import SHARED_COMMANDS
from psdb_server.auth.rules import UNDECLARED, Rule
from psdb_server.node_base import NodeBase

if TYPE_CHECKING:
    import typing_extensions

    from psdb_server.arguments.generic_values import Generic
    from psdb_server.dispatch.operations import Operation
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message
    from psdb_world.log import Logger

    NodeT_co = typing_extensions.TypeVar(
        "NodeT_co", bound=NodeBase, covariant=True, default=NodeBase
    )
else:  # `typing.TypeVar` takes a default only from Python 3.13 on
    NodeT_co = TypeVar("NodeT_co", covariant=True)

T = TypeVar("T")


class RawReply(Struct):
    """A reply given as encoded BSON elements. `ok` is appended unless `has_ok` is set."""

    elements: bytes
    has_ok: bool = False


class StreamReply(Struct):
    """The stream of reply documents of an exhaust command (streaming `hello`)."""

    documents: AsyncIterator[Document]


Reply: TypeAlias = Document | RawReply | StreamReply


class Request(Struct, typing.Generic[NodeT_co]):
    """A parsed command and the operation that executes it.

    Attributes:
        target: The value of the first field, which for most commands is the collection name.
        args: The validated command fields.
        sequences: The raw documents of OP_MSG document sequences, by name. Kept only for `insert`,
            for deferred replacements, and for sequences that were decoded as one batch.
        received: The body before validation, if the request is large and no router in this process
            may need it again.
    """

    node: NodeT_co
    command: Command
    name: str
    db: str
    target: Any
    args: Document
    generic: Generic
    body: Document
    sequences: dict[str, list[bytes]]
    message: Message
    connection: Connection
    op: Operation
    parsed: dict[Any, Any] | None = None
    received: Document | None = None

    @pausable
    def once(self, parser: Callable[[Self], T]) -> T:
        """Return the result of a parser of nested arguments, which runs at most once.

        Authorization and the handler both call this, so that they see the same values.
        """
        if self.parsed is None:
            self.parsed = {}
        if parser not in self.parsed:
            self.parsed[parser] = parser(self)
        result: T = self.parsed[parser]
        return result

    @property
    def log(self) -> Logger:
        """The command logger, bound to this request's connection."""
        return self.node.log.bind(ctx=self.connection.context)


Handler: TypeAlias = Callable[[Any], Coroutine[Any, Any, Any]]


class Command(Struct, frozen=True, dict=True):
    """An entry of the command table.

    Attributes:
        run: The handler, or None for a MongoDB command that PSDB does not implement.
        fields: The fields other than the generic arguments, in the manual's order. For a command in
            `SHARED_COMMANDS`, `fields`, `target`, `strict` and `help` come from that table.
        target: The kind of the first field, a key of `CHECKS`.
        admin_only: Raises Unauthorized (13) on any database other than `admin`.
        writes: Changes data and requires the primary.
        read_concern: Supports read concern levels other than `local`.
        write_concern: Supports a write concern.
        api_v1: Belongs to Stable API version 1.
        secondary_ok: May run on a secondary regardless of the read preference.
        retryable: Accepts `txnNumber` outside a transaction.
        strict: Rejects unknown fields, as most MongoDB commands do.
        test_only: Exists only with `enableTestCommands`.
        quiet: Is omitted from the slow-query log.
        ends_on_disconnect: Is interrupted when its client leaves, as in MongoDB. Every other
            command finishes, and so does a pipeline that writes.
        forwarded: A router forwards it, and the receiving shard validates its fields.
        passes_lock: Is not blocked by the `fsync` lock. Such a command sets `writes` only so that
            its reply waits for the log: it either just reads, or checks the lock itself before
            writing.
        defers_replacements: Large replacements in its document sequence are left undecoded; see
            `psdb_server.arguments.replacements`.
        help: A one-line description for `listCommands`.
        rule: The required privileges, if they differ from the entry in `auth.rule_table`. Read them
            with `rule_of`.
    """

    name: str
    run: Handler | None
    fields: tuple[Field, ...] = ()
    target: str = "any"
    admin_only: bool = False
    writes: bool = False
    read_concern: bool = False
    write_concern: bool = False
    api_v1: bool = False
    secondary_ok: bool = True
    retryable: bool = False
    strict: bool = True
    test_only: bool = False
    quiet: bool = False
    ends_on_disconnect: bool = False
    forwarded: bool = False
    passes_lock: bool = False
    defers_replacements: bool = False
    help: str = ""
    rule: Rule = UNDECLARED

    def __post_init__(self) -> None:
        if shared := SHARED_COMMANDS.get(self.name):
            for name, value in shared._asdict().items():
                force_setattr(self, name, value)

    @cached_property
    def field_set(self) -> FieldSet:
        """The parser of the command's fields, including the first."""
        first = Field(self.name, self.target)
        return FieldSet(self.name, (first, *self.fields), strict=self.strict)
