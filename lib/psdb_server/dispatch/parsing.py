"""Request parsing: look up a decoded command and validate its arguments."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from psdb_base.documents.repeated_names import RepeatedName, as_options
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import PIPELINE_STAGES_MAX
from psdb_base.scheduling.pausing import LARGE_BYTES, paced, pausable
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.generic import GENERIC_FIELDS, parse_generic
from psdb_server.arguments.generic_values import Generic
from psdb_server.arguments.replacements import without_large_replacement
from psdb_server.arguments.writes import check_batch_size
from psdb_server.auth.authorization import admin_only_error, check_authenticated
from psdb_server.auth.localhost_exception import LocalhostException
from psdb_server.auth.session_ownership import bind_sessions
from psdb_server.declarations.model import FirstError
from psdb_server.declarations.table import ALIASES
from psdb_server.dispatch.aliases import canonical
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.parameters import Parameters
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message

_BEFORE_HELLO_BYTES_MAX: Final = 16_384
_ARRAY: Final = 0x04
_FIELDS_MAX: Final = 64
"""No valid `aggregate` has more fields."""


class ParsedCommand(NamedTuple):
    """The parts of a `Request` that depend only on the message and on who sent it."""

    command: Command
    name: str
    db: str
    target: Any
    args: Document
    generic: Generic
    body: Document
    sequences: dict[str, list[bytes]]
    overrides: Document | None


@pausable
def decode_body(raw: bytes) -> Document:
    """Decode the body of a message."""
    return bson_codec.decode(_without_excess_stages(raw) if len(raw) >= LARGE_BYTES else raw)


def _without_excess_stages(raw: bytes) -> bytes:
    """Cut off an `aggregate`'s pipeline just past its limit, so that it is rejected cheaply."""
    if not raw.startswith(b"aggregate\0", 5):
        return raw
    for name, kind, start, end in islice(bson_codec.iterate(raw), _FIELDS_MAX):
        if (name, kind) == ("pipeline", _ARRAY):
            stages = list(islice(bson_codec.iterate(raw[start:end]), PIPELINE_STAGES_MAX + 1))
            if len(stages) > PIPELINE_STAGES_MAX:
                kept = bson_codec.with_size(raw[start + 4 : start + stages[-1][3]] + b"\0")
                return bson_codec.with_size(raw[4:start] + kept + raw[end:])
    return raw


class CommandParser:
    """Parses the commands of one node.

    Args:
        localhost: The localhost exception.
        check_database: Raises for a database name that the node does not accept.
        is_mongos: The node is a separate router, which words CommandNotFound (59) as mongos does.
    """

    def __init__(
        self,
        table: CommandTable,
        parameters: Parameters,
        localhost: LocalhostException,
        check_database: Callable[[str], None],
        *,
        enforces_auth: bool,
        is_mongos: bool = False,
    ) -> None:
        self._unknown = "no such cmd: {}" if is_mongos else "no such command: '{}'"
        self._table = table
        self._parameters = parameters
        self._localhost = localhost
        self._check_database = check_database
        self._enforces_auth = enforces_auth

    def find_command(self, name: str) -> Command:
        """Look up a command. Raises CommandNotFound (59) or NotImplemented (238)."""
        command = self._table.get(name) or self._table.get(ALIASES.get(name, ""))
        if command is None or (command.test_only and not self._parameters["enableTestCommands"]):
            raise MongoError(Code.COMMAND_NOT_FOUND, self._unknown.format(name))
        if command.run is None:
            raise MongoError(
                Code.NOT_IMPLEMENTED, f"The command '{name}' is not supported by PSDB yet"
            )
        return command

    @pausable
    def parse(
        self, connection: Connection, message: Message, body: Document, *, from_server: bool
    ) -> ParsedCommand:
        """Look up a command and validate its arguments."""
        name = next(iter(body), "")
        command = self._table.get(name)
        if command is None or command.run is None or command.test_only:
            command = self.find_command(name)
        is_authorized_here = self._enforces_auth and not from_server
        account = connection.account
        if is_authorized_here and account is None:
            check_authenticated(self._parameters, self._localhost, connection, command)
        if (options := _options(command, body, from_server=from_server)) is not body:
            message.decoded = body = options
        if name in ALIASES or type(body[name]) is not str:
            message.decoded = body = canonical(body)
        overrides = None
        if account is not None and not from_server and message.overrides is None:
            body, overrides = bind_sessions(command, body, account.digest)
        db = body.get("$db")
        if type(db) is not str:
            if db is None:
                raise MongoError(40571, "OP_MSG requests require a $db argument")
            raise MongoError(Code.INVALID_NAMESPACE, "Invalid type for $db")
        if db != "local" or "autocommit" not in body:  # a transaction has its own error for it
            self._check_database(db)
        if connection.kind is PeerKind.UNKNOWN and (
            command.opens_connection or len(message.body) <= _BEFORE_HELLO_BYTES_MAX
        ):
            connection.set_peer_kind()
        for _, documents in message.sequences:
            if documents:
                check_batch_size(len(documents))  # before they are decoded or forwarded
        sequences: dict[str, list[bytes]] = {}
        if command.forwarded and None in body.values():  # a router reads options from the body
            body = command.field_set.without_nulls(body)
        if command.forwarded and not (is_authorized_here or (command.admin_only and db != "admin")):
            # The request reaches a shard, which validates the command's own arguments.
            generic = message.generic or parse_generic(command, body)
            args, target = body, next(iter(body.values()))
        else:
            whole = body
            if message.sequences:
                whole = dict(body)  # A router forwards the body without the sequences.
                sequences = _take_sequences(command, whole, message)
            generic, args = _validate(command, whole, message.generic)
            target = args.get(command.name)
            if not command.forwarded:
                body = whole
        return ParsedCommand(command, name, db, target, args, generic, body, sequences, overrides)


def _options(command: Command, body: Document, *, from_server: bool) -> Document:
    """Return a command with each field once, and with null in place of undefined.

    A router appends generic arguments to its client's message, and those replace the client's.
    """
    try:
        return as_options(body, command.name, GENERIC_FIELDS if from_server else ())
    except MongoError:
        if RepeatedName(command.name) in body and command.field_set.strict:
            path = f"{command.name}.{command.name}"
            raise MongoError(40415, f"BSON field '{path}' is an unknown field.") from None
        raise


def _validate(
    command: Command, body: Document, generic: Generic | None
) -> tuple[Generic, Document]:
    """Validate all arguments, and the generic ones unless a router has done so."""
    if generic is None:
        try:
            generic = parse_generic(command, body)
        except MongoError:
            _raise_earlier_error(command, body)
            raise
    try:
        args = command.field_set.parse(body, GENERIC_FIELDS)
    except MongoError:
        if command.first_error in (FirstError.DATABASE, FirstError.OPTIONS):
            _check_early_arguments(command, body)
        if command.first_error is FirstError.DATABASE and body["$db"] != "admin":
            raise admin_only_error(command) from None
        raise
    if args.get(command.name) is None and command.target != "any":
        where = f"{command.name}.{command.name}"
        raise MongoError(40414, f"BSON field '{where}' is missing but a required field")
    return generic, args


_VALIDATED_LATE: Final = frozenset({"maxTimeMS", "readConcern", "txnNumber", "writeConcern"})
"""Generic arguments that MongoDB validates after the command's own fields."""


def _raise_earlier_error(command: Command, body: Document) -> None:
    """Raise any error that MongoDB reports before an invalid argument in `_VALIDATED_LATE`."""
    if command.first_error is FirstError.GENERIC or "autocommit" in body:
        return  # `autocommit` needs its `txnNumber`
    before = list(body)
    if command.name == "find" and "maxTimeMS" in body:
        before = before[: before.index("maxTimeMS")]
    concern = body.get("readConcern", {})
    if concern is not None and type(concern) is not dict:
        return
    parse_generic(
        command, {name: value for name, value in body.items() if name not in _VALIDATED_LATE}
    )
    _check_early_arguments(command, {name: body[name] for name in before})
    if "writeConcern" in body:
        parse_generic(command, {name: body[name] for name in body if name != "writeConcern"})


def _check_early_arguments(command: Command, body: Document) -> None:
    """Validate those of a command's own arguments whose errors precede the others."""
    fields = command.field_set
    if command.first_error is FirstError.DATABASE:
        fields = FieldSet(command.name, (Field(command.name, command.target),), strict=False)
    elif command.first_error is FirstError.OPTIONS:
        body = {name: value for name, value in body.items() if name != command.name}
    fields.parse(body, GENERIC_FIELDS)


@pausable
def _take_sequences(command: Command, body: Document, message: Message) -> dict[str, list[bytes]]:
    """Move document sequences into the body, and return those that are also kept as raw BSON."""
    sequences: dict[str, list[bytes]] = {}
    defers = command.defers_replacements and not command.forwarded
    for name, documents in message.sequences:
        if name in body:
            raise MongoError(
                40433, f"Field '{name}' is given twice: in the body and as a document sequence"
            )
        if name == "documents" and command.name == "insert":
            body[name], sequences[name] = [], documents
        elif defers and max(map(len, documents), default=0) >= LARGE_BYTES:
            body[name] = list(map(without_large_replacement, paced(documents, 5)))
            sequences[name] = documents
        elif (decoded := bson_codec.try_decode_batch(documents)) is not None:
            body[name], sequences[name] = decoded, documents
        else:
            body[name] = list(map(bson_codec.decode, paced(documents, 5)))
    return sequences
