"""Core types of command dispatch: `Command` table entries, `Request` and `Reply`.

A `Command` is a declaration (`psdb_server.declarations.model`) to which a role has bound a handler.
The dispatcher, the middleware and the router act on the declared properties. A handler receives a
`Request` and returns a document, or a `RawReply` of encoded BSON elements. The dispatcher adds
`ok`, `$clusterTime` and `operationTime`.
"""

from __future__ import annotations

import typing
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import cached_property
from typing import TYPE_CHECKING, Any, Self, TypeVar

from msgspec import Struct
from msgspec.structs import asdict, replace

from psdb_base.documents.values import Document
from psdb_base.encoding.document_arrays import Piece, joined
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.declarations.model import Declaration
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.node_base import NodeBase
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_server.arguments.generic_values import Generic
    from psdb_server.dispatch.operations import Operation
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message
    from psdb_world.log import Logger

NodeT_co = TypeVar("NodeT_co", bound=NodeBase, covariant=True, default=NodeBase)


class RawReply(Struct):
    """A reply given as encoded BSON elements. `ok` is appended unless `has_ok` is set.

    A batch may take 16 MiB, so it comes in pieces, which are copied only into the message.
    """

    content: bytes | list[Piece]
    has_ok: bool = False

    def append(self, element: bytes) -> None:
        pieces = self.content if isinstance(self.content, list) else [self.content]
        self.content = [*pieces, element]

    @property
    def elements(self) -> bytes:
        if isinstance(self.content, list):
            self.content = joined(self.content)
        return self.content


class StreamReply(Struct):
    """The stream of reply documents of an exhaust command (streaming `hello`)."""

    documents: AsyncIterator[Document]


type Reply = Document | RawReply | StreamReply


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
    def once[T](self, parser: Callable[[Self], T]) -> T:
        """Return the result of a parser of nested arguments, which runs at most once.

        Authorization and the handler both call this, so that they see the same values.
        """
        if self.parsed is None:
            self.parsed = {}
        if parser not in self.parsed:
            self.parsed[parser] = parser(self)
        result: T = self.parsed[parser]
        return result

    def rewritten(self, body: Document) -> Self:
        """Return this request with another command, which is not validated, in place of its own."""
        return replace(self, args=body, body=body)

    @property
    def routed(self) -> RoutingMetadata | None:
        """The versions that a router has attached, in this process or on the wire."""
        routed: RoutingMetadata | None = self.message.routed or self.generic.routed
        return routed

    @property
    def is_from_server(self) -> bool:
        """Whether another server of the deployment has sent it, rather than a client."""
        return self.connection.kind is PeerKind.SERVER or bool(self.message.internal)

    @property
    def log(self) -> Logger:
        """The command logger, bound to this request's connection."""
        return self.node.log.bind(ctx=self.connection.context)


type Handler = Callable[[Any], Coroutine[Any, Any, Any]]


class Command(Declaration, frozen=True, kw_only=True, dict=True):
    """An entry of a role's command table: a declaration with its handler.

    Attributes:
        run: The handler, or None for a MongoDB command that PSDB does not implement.
        forwarded: A router forwards it, and the receiving shard validates its fields.
    """

    run: Handler | None
    forwarded: bool = False

    @cached_property
    def field_set(self) -> FieldSet:
        """The parser of the command's fields, including the first."""
        first = Field(self.name, self.target)
        return FieldSet(self.name, (first, *self.fields), strict=self.strict)


def bind(name: str, run: Handler | None) -> Command:
    """Return the table entry that runs a declared command with a handler."""
    return Command(**asdict(DECLARATIONS[name]), run=run)
