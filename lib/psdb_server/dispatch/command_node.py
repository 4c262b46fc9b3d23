"""`CommandNode`: a node with its commands and middleware, as the steps of dispatch see it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Coroutine
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.aliases import ALIASES
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.middleware import MiddlewareStack
from psdb_server.dispatch.parse_cache import ParseCache
from psdb_server.node_base import NodeBase
from psdb_wire.connection import Connection, Stream
from psdb_wire.frames import Message
from psdb_world.ports import World


class CommandNode(NodeBase, ABC):
    """The abstract methods are functions of `dispatcher`, which `Node` binds.

    Attributes:
        table: The commands of this server role.
    """

    def __init__(self, world: World, table: CommandTable, options: Document) -> None:
        super().__init__(world, options)
        self.table = table
        self.parse_cache = ParseCache()
        self.compose(MiddlewareStack())

    def compose(
        self, stack: MiddlewareStack, in_transactions: MiddlewareStack | None = None
    ) -> None:
        """Install the middleware stack, and optionally another for transaction statements."""
        self.stack = stack
        auth = self.enforces_auth
        self.chains = stack.chains(self.table, enforces_auth=auth)
        self.transaction_chains = (in_transactions or stack).chains(self.table, enforces_auth=auth)

    def find_command(self, name: str) -> Command:
        """Look up a command. Raises CommandNotFound (59) or NotImplemented (238)."""
        command = self.table.get(name) or self.table.get(ALIASES.get(name, ""))
        if command is None or (command.test_only and not self.parameters["enableTestCommands"]):
            raise MongoError(Code.COMMAND_NOT_FOUND, f"no such command: '{name}'")
        if command.run is None:
            raise MongoError(
                Code.NOT_IMPLEMENTED, f"The command '{name}' is not supported by PSDB yet"
            )
        return command

    @abstractmethod
    def handle(
        self, connection: Connection, message: Message
    ) -> Coroutine[Any, Any, bytes | Stream | None]: ...

    @abstractmethod
    async def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None: ...

    @abstractmethod
    def error_message(
        self, error: BaseException, message: Message, *, injected: bool = False
    ) -> bytes | None: ...
