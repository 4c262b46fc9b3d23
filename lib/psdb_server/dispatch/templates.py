"""Request templates, which route repeated requests to the fast path without parsing them.

A small request spends most of its time decoding and validating fields that never change. After a
command has succeeded on the general path, its connection may keep a template: the message's bytes,
with placeholders for the documents, session, cluster times, time limit and comment, and for the
skip, limit and projection of a `find`. A later message whose other bytes are identical would pass
the same validation, so it is offered to the node's fast path (`Node.open_fast_path`). If there
is none, as for a request that a router sends to another process, or if it declines, the general
path parses, authorizes and runs the message like any other.

Invariants: a template establishes only what the bytes mean and that this account may run them. The
fast path is responsible for every other condition that the middleware checks. It either replies
exactly as the general path would, or declines without side effects and leaves the request to the
general path.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb_base.documents.order import identical
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.document_arrays import array_of
from psdb_base.errors import Code, MongoError, without_traceback
from psdb_base.identifiers.session_id import SessionId
from psdb_base.mongodb_versions import LATEST
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_base.undo_marks import mark_in
from psdb_query.context import Moment
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_server import dispatch
from psdb_server.arguments.generic import REQUEST_FIELDS, parse_statement_ids
from psdb_server.arguments.generic_values import Generic
from psdb_server.auth.grants import AUDIT_FIELD, Grants
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch import replies
from psdb_server.dispatch.dispatcher import CommandNode
from psdb_server.dispatch.locales import COLLATION_FIELD, may_name_locale
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import OK_ELEMENT, close_body
from psdb_server.prepared.field_lists import has_only_fields
from psdb_wire.connection import SENT, Connection, Result, Send
from psdb_wire.frames import BODY_AT, OP_MSG, Message, parse
from psdb_wire.states import PeerKind
from psdb_world.hybrid_clock import int_to_timestamp

_GENERIC: Final = frozenset(
    (
        "$clusterTime", "$db", "$readPreference", "apiDeprecationErrors", "apiStrict", "apiVersion",
        "autocommit", "comment", "databaseVersion", "lsid", "maxTimeMS", "readConcern",
        "shardVersion", "startTransaction", "txnNumber", "writeConcern",
        AUDIT_FIELD, ORIGINAL_SHAPE_HASH, "fromRouter", "runtimeConstants", *REQUEST_FIELDS,
    )
)  # fmt: skip
_FIND_OPTIONS: Final = (
    "allowDiskUse", "batchSize", "hint", "limit", "noCursorTimeout", "projection", "singleBatch",
    "skip", "sort",
)  # fmt: skip
MODIFY_FIELDS: Final = (
    "arrayFilters", "fields", "new", "query", "remove", "sort", "update", "upsert",
)  # fmt: skip
_FIELDS: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "_shardsvrDecideTransaction": (("commitTimestamp",), ()),
    "_shardsvrFindForWrite": (("filter",), ("collation", "hint", "sort")),
    "_shardsvrPrepareTransaction": ((), ()),
    "aggregate": (("pipeline",), ("allowDiskUse", "cursor", "hint")),
    "commitTransaction": ((), ("recoveryToken",)),
    "coordinateCommitTransaction": ((), ("participants",)),
    "delete": (("deletes",), ("ordered",)),
    "find": (("filter",), _FIND_OPTIONS),
    "findAndModify": (MODIFY_FIELDS, ()),
    "insert": (("documents",), ("bypassDocumentValidation", "ordered")),
    "ping": ((), ()),
    "update": (("updates",), ("bypassDocumentValidation", "ordered")),
}
"""For each command: the fields whose values may vary, and the constant fields it may have."""
_PLACEHOLDERS: Final = {
    "$clusterTime": (
        ("time", b"\x11clusterTime\0", "Q"),
        ("proof", b"\x03signature\0\x33\0\0\0\x05hash\0\x14\0\0\0\0", "20s"),
    ),
    "lsid": (("session", b"\x05id\0\x10\0\0\0\x04", "16s"),),
    "runtimeConstants": (("now", b"\x09localNow\0", "q"), ("", b"\x11clusterTime\0", "Q")),
}
"""The consecutive placeholders in each field: name, preceding bytes and `struct` format."""
_AFTER: Final = b"\x11afterClusterTime\0"
_INTEGERS: Final = {0x10: "i", 0x12: "q"}
_PAGE: Final = ("limit", "skip")
_STRING: Final = 0x02
_CONTAINERS: Final = (0x03, 0x04)
_MAX_TIME_MS_MAX: Final = 2**31 - 1
_OPENING: Final = struct.Struct("<4xi4x9si")
"""The request id, then the opcode, flags and first section's kind, then that section's size."""
_FIELDS_AT: Final = _OPENING.size
_BODY_FIRST: Final = struct.pack("<iIB", OP_MSG, 0, 0)
_SIZE: Final = struct.Struct("<i")
_FILTER_AT: Final = len(b"\x03filter\0")
_CONCERN: Final = "writeConcern"
_STATEMENT_IDS: Final = "stmtIds"
_IDS_START: Final = b"\x04stmtIds\0"
_LONG: Final = 0x12
_MESSAGE_BYTES_MAX: Final = 16 * 1024
_REQUEST_FIELD_BYTES_MAX: Final = 96
"""Each length of such a field needs its own template, and long ones seldom repeat."""
_TEMPLATES_MAX: Final = 64
_TEMPLATES_PER_TARGET: Final = 16
"""The templates for one command on one collection are tried in turn."""
LEARN_EVERY: Final = 7
"""One in this many unmatched requests creates a template, which costs about what a hit saves."""

type Answer = bytes | Awaitable[bytes | None] | None
"""The result of a fast path. None means that it declined the request and did nothing."""
type FastPath = Callable[["RequestTemplate", Connection], Answer]


class RequestTemplate:
    """The template of a successful command, with the values of the latest matching request.

    A connection runs one request at a time, so those values are stable until it is answered.

    Attributes:
        name, db, target, ns, generic: Common to all matching requests.
        body: The command without its varying fields.
        varying: The names of the varying fields, in message order.
        elements: The latest request's varying fields, as unvalidated BSON.
        raw, lsid, txn_number, request_id: Its whole message and its identifiers.
        statement_ids, attempt: Its `stmtIds` and `$attempt`, if it is a part of a routed write.
        page: Its limit and skip, as far as they have placeholders. They are also in `body`.
        after: Its `afterClusterTime`, as an integer.
        has_request_fields: Whether it has any of the `REQUEST_FIELDS`.
        may_name_locale: Whether a statement can have a collation for the general path to check.
        newer_names: Finds the fields that the general path must check for `--mongodb-version`.
        send: Sends its reply at once, so that the client need not wait for the accounting.
        fast_path: The cached handler, or None if it has not been opened or has been invalidated.
    """

    __slots__ = (
        "_after",
        "_comment",
        "_concern",
        "_constants",
        "_grants",
        "_has_elements",
        "_has_ids",
        "_is_from_server",
        "_now",
        "_number",
        "_page",
        "_parts",
        "_projected",
        "_projection",
        "_request_fields",
        "_sequence",
        "_session",
        "_statement",
        "_tail",
        "_tail_bytes",
        "_time",
        "_timeout",
        "account",
        "after",
        "attempt",
        "body",
        "db",
        "elements",
        "fast_path",
        "generic",
        "has_request_fields",
        "head",
        "lsid",
        "may_name_locale",
        "name",
        "newer_names",
        "node",
        "ns",
        "page",
        "raw",
        "request_id",
        "send",
        "statement_ids",
        "target",
        "txn_number",
        "varying",
    )
    send: Send

    def __init__(
        self, node: FastPathNode, connection: Connection, message: Message, body: Document
    ) -> None:
        """Build a template from a message. Raises ValueError if its layout is unsupported."""
        self.node = node
        self.name, self.db = next(iter(body)), body["$db"]
        self.target, self.account = body[self.name], connection.account
        self.ns = f"{self.db}.{self.target}" if type(self.target) is str else self.db
        self.generic: Generic = message.generic
        self._grants: Grants | None = message.grants
        self.lsid, self.txn_number = self.generic.lsid, self.generic.txn_number
        raw, varying = message.body, _FIELDS[self.name][0]
        first, *rest = bson_codec.iterate(raw)
        constant = (*_FIELDS[self.name][1], _CONCERN)
        while rest and rest[0][0] in constant:
            first = rest.pop(0)
        trailing = {name for name, *_ in rest}
        # The length of a router's `stmtIds` varies, so they take the place of the statements.
        self._has_ids = bool(message.sequences and rest and rest[0][0] == _STATEMENT_IDS)
        self.varying = tuple(name for name, *_ in rest if name in varying)
        self.body = {name: value for name, value in body.items() if name not in varying}
        count = len(self.varying) + self._has_ids
        # The driver for Node.js puts the write concern between the fields of a `findAndModify`.
        self._concern = b"".join(
            raw[at:end] for name, _, at, end in rest[1:count] if name == _CONCERN
        )
        count += bool(self._concern)
        if any(name in varying for name, *_ in rest[count:]) or len(message.sequences) > 1:
            raise ValueError
        if self._has_ids and self.varying:
            raise ValueError
        if len(trailing) < len(rest):
            raise ValueError
        self.head = raw[4 : first[3]]
        self._sequence = message.sequences[0][0].encode() + b"\0" if message.sequences else b""
        self._compile_tail(raw, rest[count - 1][3] if count else first[3], rest[count:])
        self._has_elements, self.has_request_fields = (
            count > 0,
            self._has_ids or bool(self._request_fields),
        )
        self.raw = self.elements = self._statement = b""
        self.request_id = 0
        self.statement_ids: list[int] | None = None
        self.attempt: Document | None = None
        self.after: int | None = None
        self._is_from_server = connection.kind is PeerKind.SERVER
        if self.has_request_fields and not self._is_from_server:
            raise ValueError
        self.fast_path: FastPath | None = None
        version = node.parameters.version
        self.newer_names = (
            None if version is LATEST else dispatch.older_versions.newer_names(self.name, version)
        )
        declaration = DECLARATIONS[self.name]
        self.may_name_locale = bool(
            declaration.statements and may_name_locale(declaration) and not self._is_from_server
        )

    def _compile_tail(self, raw: bytes, at: int, fields: list[tuple[str, int, int, int]]) -> None:
        """Compile the bytes after the varying fields to alternating constants and placeholders."""
        if self.body.get("singleBatch"):  # `findOne` always has the same limit
            fields = [field for field in fields if field[0] not in _PAGE]
        if not has_only_fields(self.body.get("projection")):
            fields = [field for field in fields if field[0] != "projection"]
        placeholders = [each for field in fields for each in _placeholders_of(raw, *field)]
        layout = "<"
        for _, start, form in placeholders:
            layout += f"{start - at}s{form}"
            at = start + struct.calcsize(form)
        self._tail_bytes = struct.calcsize(layout) + len(raw) - at
        tail = raw[-self._tail_bytes :]
        if self._sequence:  # section kind, size and name, then the first document's size
            layout += f"{len(raw) - at + 1}si{len(self._sequence)}si"
            tail += b"\x01size%bsize" % self._sequence
        else:
            layout += f"{len(raw) - at}s"
        self._tail = struct.Struct(layout)
        self._constants = self._tail.unpack(tail)[::2]
        places = {
            placeholder: 2 * number + 1 for number, (placeholder, _, _) in enumerate(placeholders)
        }
        self._session, self._number, self._time, self._after, self._timeout, self._comment = (
            places.get(name, 0)
            for name in ("session", "number", "time", "after", "timeout", "comment")
        )
        self._request_fields = {
            name: (b"%c%b\0%b" % (kind, name.encode(), raw[start : start + 4]), places[name])
            for name, kind, start, _ in fields
            if name in REQUEST_FIELDS
        }
        self._now = places.get("now", 0)
        self._projection = places.get("projection", 0)
        self._projected = self._tail.unpack(tail)[self._projection]
        self._page = {name: places[name] for name in _PAGE if name in places}
        self.page: list[int] = []

    def match(self, raw: bytes) -> bool:
        """Match a message that starts with `head`, and extract its values.

        A client's message with a cluster time ahead of the node's does not match, because the
        general path must verify its signature.
        """
        self.request_id, kind, size = _OPENING.unpack_from(raw)
        start, end = _FIELDS_AT + len(self.head), BODY_AT + size - self._tail_bytes
        left = len(raw) - end - self._tail.size
        if (
            kind != _BODY_FIRST
            or left < 0
            or not (end > start if self._has_elements else end == start)
        ):
            return False
        parts = self._tail.unpack_from(raw, end)
        if parts[::2] != self._constants:
            return False
        if self._projection and parts[self._projection] != self._projected:
            if not self._has_same_fields(parts[self._projection]):
                return False
        if self._time and parts[self._time] > self.node.clock.number:
            if not self._adopt_time(parts[self._time]):
                return False
        if self._after:
            self.after = parts[self._after]
        if (self._timeout or self._comment or self._page) and not self._take_options(parts):
            return False
        if self._sequence:
            is_batch = parts[-1] != left + 4
            if parts[-3] != left + 8 + len(self._sequence) or (is_batch and self.name != "insert"):
                return False
            self._statement = b"" if is_batch else raw[-left - 4 :]
        elif left:
            return False
        if self._concern and self._concern not in raw:
            return False
        lsid = self.lsid
        if self._session and lsid is not None and parts[self._session] != lsid.id:
            self.lsid = SessionId(parts[self._session], *lsid[1:])
        if self.name == "find" and self.varying:  # other options may follow the filter
            if not raw.startswith(_SIZE.pack(end - start - _FILTER_AT), start + _FILTER_AT):
                return False
        self.raw, self.elements, self._parts = raw, raw[start:end], parts
        if self._number:
            self.txn_number = number = parts[self._number]
            return bool(number >= 0)
        return True

    def _has_same_fields(self, projection: bytes) -> bool:
        """Return whether a projection is that of the template in another order."""
        try:
            spec = bson_codec.decode(projection)
        except MongoError as error:
            without_traceback(error)
            return False
        return bool(spec == self.body["projection"])

    def _take_options(self, parts: tuple[Any, ...]) -> bool:
        """Put the latest request's page, time limit and comment into `body`, if they are valid."""
        if self._page:
            self.page = [parts[place] for place in self._page.values()]
            self.body.update(zip(self._page, self.page, strict=True))
            if min(self.page) < 0:
                return False
        if self._timeout:
            self.body["maxTimeMS"] = limit = parts[self._timeout]
            if not 0 <= limit <= _MAX_TIME_MS_MAX:
                return False
        if self._comment:
            if not parts[self._comment].isascii():
                return False
            self.body["comment"] = parts[self._comment].decode()
        return True

    def take_request_fields(self) -> bool:
        """Set `statement_ids` and `attempt`. Return False if only the general path will do."""
        try:
            fields = self._decode_request_fields()
            if _STATEMENT_IDS in fields:
                self.statement_ids = parse_statement_ids(fields[_STATEMENT_IDS])
        except MongoError as error:
            without_traceback(error)
            return False
        if type(client := fields.get("$client")) is dict and "command" in client:
            return False  # a middleware puts it into the log entries
        self.attempt = fields.get("$attempt")
        return True

    def _decode_request_fields(self) -> Document:
        """Return the latest request's `REQUEST_FIELDS`. Raises InvalidBSON (22)."""
        parts = self._parts
        elements = [start + parts[place] for start, place in self._request_fields.values()]
        if self._has_ids:
            size = _SIZE.pack(len(self.elements) - len(_IDS_START))
            if not self.elements.startswith(_IDS_START + size):
                raise _other_fields()
            elements.append(self.elements)
        return bson_codec.decode(close_body(b"".join(elements)))

    def may(self, action: str) -> bool:
        """Return whether the first request was authorized for an action on its collection."""
        grants = self._grants
        return grants is None or any(action == required for _, required in grants.required)

    def is_still_authorized(self) -> bool:
        """Return whether the authorization of the first request also holds for the latest one."""
        node, account = self.node, self.account
        if not node.accounts.is_current(account):
            return False
        if self.generic.autocommit is None or self.lsid is None or self._grants is None:
            return True
        if self.name == "commitTransaction":
            return node.held_grants.may_commit(account, self.lsid, self.txn_number)
        required = self._grants.required
        return node.held_grants.add_statement(account, self.lsid, self.txn_number, required)

    def varying_fields(self) -> Document:
        """Decode the latest request's varying fields. Raises InvalidBSON (22)."""
        fields = bson_codec.decode(close_body(self.elements))
        if self._concern and not identical(fields.pop(_CONCERN, None), self.body[_CONCERN]):
            raise _other_fields()
        return fields

    def command(self) -> Document:
        """Return the latest request for diagnostics. An invalid varying part is omitted."""
        with suppress(MongoError):
            if self._sequence:
                return self.body | {self._sequence[:-1].decode(): self.statements()}
            return self.body | self.varying_fields()
        return self.body

    def statements(self) -> list[bytes]:
        """Return the latest request's statements as unvalidated BSON. Raises InvalidBSON (22)."""
        if self._sequence:
            return [self._statement] if self._statement else parse(self.raw).sequences[0][1]
        opening = b"\x04%b\0" % self.varying[0].encode()
        raws = bson_codec.documents_in(self.elements[len(opening) :])
        if self.elements != opening + array_of(raws):
            raise _other_fields()
        return raws

    @property
    def read_concern(self) -> Document:
        """The read concern of the latest request."""
        concern = self.generic.read_concern
        if self.after is None:
            return concern
        return {**concern, "afterClusterTime": int_to_timestamp(self.after)}

    @property
    def moment(self) -> Moment | None:
        """The time that a router has sent with the latest request."""
        if not self._now:
            return None
        now, _, time = self._parts[self._now : self._now + 3]
        return DatetimeMS(now), int_to_timestamp(time)

    def _adopt_time(self, time: int) -> bool:
        """Adopt a newer cluster time if a server sent it, and return whether the clock has it."""
        if self._is_from_server:
            with suppress(MongoError):
                self.node.clock.observe_number(time)
        return time <= self.node.clock.number


def _other_fields() -> MongoError:
    return MongoError(Code.INVALID_BSON, "the request has other fields than its template")


def _placeholders_of(
    raw: bytes, name: str, kind: int, start: int, end: int
) -> Iterator[tuple[str, int, str]]:
    """Yield the name, position and `struct` format of the parts of a field that may vary."""
    if name == "txnNumber":
        if kind != _LONG:
            raise ValueError
        yield "number", start, "q"
    elif name == "maxTimeMS" and kind in _INTEGERS:
        yield "timeout", start, _INTEGERS[kind]
    elif name in _PAGE and kind in _INTEGERS:
        yield name, start, _INTEGERS[kind]
    elif name == "comment" and kind == _STRING and raw[start + 4 : end].isascii():
        yield "comment", start + 4, f"{end - start - 5}s"
    elif name == "projection":
        yield name, start, f"{end - start}s"
    elif name in REQUEST_FIELDS:
        if kind not in _CONTAINERS or end - start > _REQUEST_FIELD_BYTES_MAX:
            raise ValueError
        yield name, start + 4, f"{end - start - 4}s"
    elif name == "readConcern" and raw.count(_AFTER, start, end):
        if raw.count(_AFTER, start, end) > 1:
            raise ValueError
        yield "after", raw.index(_AFTER, start) + len(_AFTER), "Q"
    start += 4
    for placeholder, before, form in _PLACEHOLDERS.get(name, ()):
        if not raw.startswith(before, start):
            if placeholder == "proof":  # servers send no signature
                return
            raise ValueError
        yield placeholder, start + len(before), form
        start += len(before) + struct.calcsize(form)


def try_fast_path(connection: Connection, raw: bytes, send: Send) -> Answer:
    """Serve an unparsed message on the fast path, if it matches a template of its connection."""
    if len(raw) > _MESSAGE_BYTES_MAX:
        return None
    account, candidates = connection.account, connection.latest_templates
    if not (candidates and raw.startswith(candidates[0].head, _FIELDS_AT)):
        candidates = connection.latest_templates = connection.templates.get(_target_of(raw), ())
    template: RequestTemplate
    for template in candidates:
        if (
            raw.startswith(template.head, _FIELDS_AT)
            and template.account is account
            and template.match(raw)
        ):
            node = template.node
            if (
                node.optimizations.allows("fastPath")
                and not node.fail_points.active
                and not (template.newer_names and template.newer_names.search(raw))
                and not (template.may_name_locale and COLLATION_FIELD in raw)
                and (not template.has_request_fields or template.take_request_fields())
            ):
                fast_path = template.fast_path = template.fast_path or node.open_fast_path(
                    template, template.generic.routed
                )
                if fast_path is not None and (account is None or template.is_still_authorized()):
                    template.send = send
                    if (reply := fast_path(template, connection)) is not None:
                        node.optimizations.count("fastPath")
                        return reply  # type: ignore[no-any-return]
            connection.template_misses -= 1  # `handle` counts it, but it needs no new template
            break
    return None


class FastPathNode(CommandNode):
    """A node that answers known request templates without parsing them."""

    def open_fast_path(
        self,
        template: RequestTemplate,
        routed: RoutingMetadata | None,  # noqa: ARG002
    ) -> FastPath | None:
        """Return the fast path for a template and its routing metadata, or None."""
        return self._fast_ping if template.name == "ping" else None

    @property
    def watches_requests(self) -> bool:
        """Whether profiling or query sampling requires the general path for all requests."""
        return False

    def _fast_ping(self, template: RequestTemplate, _connection: Connection) -> bytes | None:
        if self.slow_log.slow_ms <= 0 or self.slow_log.logs_all or self.watches_requests:
            return None
        if not (template.lsid is None or template.lsid in self.sessions.last_use):
            return None
        template.send(self.success(template.request_id, b""))
        self.sessions.renew(template.lsid)
        self.operations.counters.started("ping")
        return SENT

    def success(self, request_id: int, elements: bytes, op: Operation | None = None) -> bytes:
        """Return the reply message of a request that succeeded on the fast path."""
        now = self.clock.number
        return replies.success(
            request_id, elements, now, self.operation_time(op), self.proofs.prove(now)
        )


def handle(
    node: FastPathNode, connection: Connection, message: Message
) -> Result | Awaitable[Result]:
    """Handle a message from a socket on the general path, and occasionally learn a template."""
    if message.flags or message.opcode != OP_MSG or len(message.raw) > _MESSAGE_BYTES_MAX:
        return node.handle(connection, message)
    if message.compressor is not None:
        held: list[bytes] = []  # hold the reply, which must be compressed first
        if (reply := try_fast_path(connection, message.raw, held.append)) is not None:
            return held.pop() if held else reply
    connection.template_misses += 1
    if connection.template_misses < LEARN_EVERY:
        return node.handle(connection, message)
    connection.template_misses = 0
    return _handle_and_learn(node, connection, message)


async def _handle_and_learn(node: FastPathNode, connection: Connection, message: Message) -> Result:
    reply = await node.handle(connection, message)
    body = message.decoded or {}
    name = next(iter(body), "")
    if (
        name not in _FIELDS
        or type(reply) is not bytes
        or message.generic is None
        or not body.keys() <= _GENERIC.union((name,), *_FIELDS[name])
        or not _has_ordinary_concerns(message.generic)
        or mark_in(body.get("comment"))  # the fast path does not log the mark of an undo
        or (
            node.enforces_auth
            and connection.account is None
            and connection.kind is not PeerKind.SERVER
        )
        or (name != "insert" and any(len(documents) != 1 for _, documents in message.sequences))
        or not _has_succeeded(reply[BODY_AT:])
        or (name == "aggregate" and not _reads_collection(body))
    ):
        return reply
    try:
        template = RequestTemplate(node, connection, message, body)
    except ValueError:
        return reply
    _keep(connection.templates, _target_of(message.raw), template)
    connection.shortcut, connection.latest_templates = try_fast_path, ()
    return reply


def _has_ordinary_concerns(generic: Generic) -> bool:
    """Return whether a commit meets the write concern, and a read needs no snapshot or quorum."""
    read = generic.read_concern
    levels = ("local", "majority", "snapshot")[: 3 if generic.start_transaction else 2]
    return (
        generic.write_concern.get("w", 1) in (1, "majority")
        and read.keys() <= {"afterClusterTime", "level"}
        and read.get("level", "local") in levels
    )


def _target_of(raw: bytes) -> bytes:
    """Return the start of a message's body, which names the command and its collection."""
    value_at = raw.find(0, _FIELDS_AT) + 1
    return raw[_FIELDS_AT : raw.find(0, value_at + _SIZE.size)]


def _keep(
    templates: dict[bytes, tuple[RequestTemplate, ...]], target: bytes, template: RequestTemplate
) -> None:
    """Add a template, and evict the oldest ones beyond the limits."""
    templates[target] = (template, *templates.pop(target, ())[: _TEMPLATES_PER_TARGET - 1])
    if sum(map(len, templates.values())) > _TEMPLATES_MAX:
        del templates[next(iter(templates))]


def _reads_collection(body: Document) -> bool:
    """Return whether an aggregation starts with `$match`, and so needed the right to `find`."""
    stages = body.get("pipeline") or [{}]
    return "writeConcern" not in body and next(iter(stages[0]), "") == "$match"


def _has_succeeded(body: bytes) -> bool:
    ends = {name: end for name, _, _, end in bson_codec.iterate(body)}
    return "writeErrors" not in ends and body.endswith(OK_ELEMENT, 0, ends.get("ok", 0))
