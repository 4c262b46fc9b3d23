"""The first two steps of the road: a message becomes a request, its session and operation begin."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments.generic import GENERIC_FIELDS, Generic, parse_generic
from psdb_server.auth.accounts import Account
from psdb_server.auth.authorization import check_login
from psdb_server.auth.ownership import ROLES, take_over
from psdb_server.dispatch.command import ALIASES, Command, Request, in_own_spelling
from psdb_wire.states import PeerKind

if TYPE_CHECKING:
    from psdb_server.node import Node
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message

_BEFORE_HELLO: Final = frozenset({"hello", "isMaster", "saslStart", "saslContinue"})
_BEFORE_HELLO_BYTES_MAX: Final = 16_384
_REPEATED: Final = frozenset({"count", "distinct", "find", "ping"})
_KNOWN_BODIES_MAX: Final = 512
_KNOWN_BODY_BYTES_MAX: Final = 512


Parsed: TypeAlias = tuple[Command, str, str, Any, Document, Generic, dict[str, list[bytes]]]
"""Command, name as sent, database, target, fields, generic arguments, sequences: all of a request
that does not change when it is sent again."""


class KnownBody(dict[str, Any]):
    """The body of a read that clients repeat byte by byte (health checks, polling queries).

    It is shared by all requests that send it, as are its parsed parts: handlers change neither.

    Attributes:
        own: As of its messages.
        parsed: By role, as a router and a member in one process see the same body.

    """

    __slots__ = ("own", "parsed")

    def __init__(self, body: Document, own: Document | None = None) -> None:
        super().__init__(body)
        self.own = own
        self.parsed: dict[str, Parsed] = {}


class KnownBodies:
    """The bodies of small reads, which clients send again and again."""

    def __init__(self) -> None:
        self._known: dict[bytes, KnownBody] = {}

    def decode(self, message: Message, account: Account | None = None) -> Document:
        """Decode a message's body, or find it; sessions in it are those of the user, if any."""
        raw = message.body if account is None else message.body + account.name.identifier.encode()
        known = self._known.get(raw)
        if known is not None and not message.sequences:
            message.own = known.own
            return known
        body = bson_codec.decode(message.body)
        if account is not None:
            body = take_over(message, body, account)
        if next(iter(body), "") not in _REPEATED or len(raw) > _KNOWN_BODY_BYTES_MAX:
            return body
        if message.sequences or message.flags or ROLES in body:
            return body
        if len(self._known) >= _KNOWN_BODIES_MAX:
            for old in self._known.values():
                old.parsed.clear()  # where it refers to the body, they would keep each other
            self._known.clear()
        self._known[raw] = known = KnownBody(body, message.own)
        return known


def parse(node: Node, connection: Connection, message: Message, body: Document) -> Request:
    """Make a request of a message: find the row, check the fields, begin the operation."""
    if type(body) is KnownBody:
        known = body.parsed.get(node.role)
        if known is not None:
            return _begin(node, connection, message, body, known)
    name = next(iter(body), "")
    command = node.table.get(name)
    if command is None or command.run is None or command.test_only:
        command = node.find_command(name)
    if (
        node.asks_users
        and connection.account is None
        and not (connection.kind is PeerKind.SERVER or message.internal)
    ):
        check_login(node, connection, command)
    if name in ALIASES:
        body = in_own_spelling(name, body)
    db = body.get("$db")
    if type(db) is not str:
        if db is None:
            raise MongoError(40571, "OP_MSG requests require a $db argument")
        raise MongoError(Code.INVALID_NAMESPACE, "Invalid type for $db")
    node.check_database(db)
    if connection.kind is PeerKind.UNKNOWN and (
        command.name in _BEFORE_HELLO or len(message.body) <= _BEFORE_HELLO_BYTES_MAX
    ):
        connection.greeted()
    if command.forwarded:
        # Of what a router sends on it checks the generic arguments; a shard checks the fields.
        message.generic = generic = parse_generic(command, body)
        parsed: Parsed = (command, name, db, next(iter(body.values())), body, generic, {})
    else:
        sequences: dict[str, list[bytes]] = {}
        if message.sequences:
            body = dict(body)  # others on the message's way keep theirs
            sequences = _take_sequences(command, body, message)
        parsed = _checked(command, name, db, body, message.generic, sequences)
    time = parsed[5].cluster_time
    if time > node.clock.number and (
        connection.kind is PeerKind.SERVER
        or message.internal
        or node.proofs.holds(body["$clusterTime"])
    ):
        node.clock.observe_number(time)
    if type(body) is KnownBody:
        body.parsed[node.role] = parsed
    return _begin(node, connection, message, body, parsed)


def _checked(
    command: Command,
    name: str,
    db: str,
    body: Document,
    generic: Generic | None,
    sequences: dict[str, list[bytes]],
) -> Parsed:
    """Check all fields; the generic arguments unless a router in this process has done so."""
    if generic is None:
        try:
            generic = parse_generic(command, body)
        except MongoError:
            _check_first(command, body)
            raise
    args = command.field_set.parse(body, GENERIC_FIELDS)
    target = args.get(command.name)
    if target is None and command.target != "any":
        where = f"{command.name}.{command.name}"
        raise MongoError(40414, f"BSON field '{where}' is missing but a required field")
    return (command, name, db, target, args, generic, sequences)


_LATE: Final = frozenset({"maxTimeMS", "readConcern", "txnNumber", "writeConcern"})
"""Generic arguments whose values MongoDB looks at when it has checked a command's own fields."""
_TIMED_FIRST: Final = frozenset({"count", "distinct"})


def _check_first(command: Command, body: Document) -> None:
    """Raise for what is told before a bad value of a late generic argument, if there is any."""
    if command.name in _TIMED_FIRST or "autocommit" in body:  # which needs its `txnNumber`
        return
    before = list(body)
    if command.name == "find" and "maxTimeMS" in body:
        before = before[: before.index("maxTimeMS")]
    concern = body.get("readConcern", {})
    if concern is not None and type(concern) is not dict:
        return
    parse_generic(command, {name: value for name, value in body.items() if name not in _LATE})
    command.field_set.parse({name: body[name] for name in before}, GENERIC_FIELDS)
    if "writeConcern" in body:
        parse_generic(command, {name: body[name] for name in body if name != "writeConcern"})


def _take_sequences(command: Command, body: Document, message: Message) -> dict[str, list[bytes]]:
    """Bring kind-1 sections into the body; raw where the command keeps bytes."""
    sequences: dict[str, list[bytes]] = {}
    for name, documents in message.sequences:
        if name in body:
            raise MongoError(
                40413, f"Field '{name}' is given twice: in the body and as a document sequence"
            )
        if name == "documents" and command.name == "insert":
            body[name], sequences[name] = [], documents
        elif (decoded := bson_codec.decode_at_once(documents)) is not None:
            body[name], sequences[name] = decoded, documents
        else:
            body[name] = list(map(bson_codec.decode, documents))
    return sequences


def _check_sender(connection: Connection, message: Message, command: Command, field: str) -> None:
    """Refuse a field that a client has not to send, as one that nobody knows."""
    if connection.kind is not PeerKind.SERVER and not message.internal:
        raise MongoError(40415, f"BSON field '{command.name}.{field}' is an unknown field.")


def _begin(
    node: Node, connection: Connection, message: Message, body: Document, parsed: Parsed
) -> Request:
    """Begin the operation of a checked command; whoever gets the request ends it."""
    command, name, db, target, args, generic, sequences = parsed
    message.generic = generic
    if generic.between_servers:
        _check_sender(connection, message, command, generic.between_servers)
    lsid = generic.lsid
    if lsid is not None:
        node.sessions.touch(lsid)
    # From here on nothing may raise.
    op = node.operations.begin(connection, command.name, db)
    op.command = body
    op.ns = f"{db}.{target}" if type(target) is str else db
    if lsid is not None:
        op.lsid = lsid
    if command.forwarded:
        op.forwarded = True
    if generic.moment is not None:
        op.moment = generic.moment
    if generic.max_time_ms:
        op.limit(generic.max_time_ms)
    return Request(
        node, command, name, db, target, args, generic, body, sequences, message, connection, op
    )
