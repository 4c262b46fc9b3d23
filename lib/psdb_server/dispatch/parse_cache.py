"""A cache of parsed commands, for small reads that clients repeat byte for byte.

Health checks and polling queries skip decoding and validation this way, which saves about a sixth
of their CPU time (`bench/auth_cpu.py`). They are still authorized each time. All requests with the
same bytes share the cached objects, so handlers must not modify a request's body or arguments.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import PIPELINE_STAGES_MAX
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable

if TYPE_CHECKING:
    from psdb_server.arguments.generic_values import Generic
    from psdb_server.dispatch.command import Command
    from psdb_wire.connection import Connection
    from psdb_wire.frames import Message

_COMMANDS: Final = frozenset({"count", "distinct", "find", "ping"})
_ARRAY: Final = 0x04
_FIELDS_MAX: Final = 64
"""No valid `aggregate` has more fields."""
_ENTRIES_MAX: Final = 512
_BODY_BYTES_MAX: Final = 512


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


class CachedBody(dict[str, Any]):
    """A decoded body with its parse by server role; an in-process router and shard share it."""

    __slots__ = ("parsed",)

    def __init__(self, body: Document) -> None:
        super().__init__(body)
        self.parsed: dict[str, ParsedCommand] = {}


class ParseCache:
    def __init__(self) -> None:
        self._bodies: dict[tuple[bytes, Any, int], CachedBody] = {}

    @pausable
    def decode(self, connection: Connection, message: Message) -> Document:
        """Return the decoded body of a message, as a `CachedBody` if it is eligible."""
        raw = message.body
        if len(raw) >= LARGE_BYTES:
            return bson_codec.decode(_without_excess_stages(raw))
        if len(raw) > _BODY_BYTES_MAX or message.sequences or message.flags:
            return bson_codec.decode(raw)
        account = connection.account
        key = raw, account and account.name, connection.kind
        cached = self._bodies.get(key)
        if cached is not None:
            return cached
        body = bson_codec.decode(raw)
        if next(iter(body), "") not in _COMMANDS:
            return body
        if len(self._bodies) >= _ENTRIES_MAX:
            self._clear()
        cached = self._bodies[key] = CachedBody(body)
        return cached

    def _clear(self) -> None:
        # A parse refers to its body. Breaking the cycles spares the garbage collector.
        for body in self._bodies.values():
            while body.parsed:
                bound = body.parsed.popitem()[1].body
                if bound is not body and type(bound) is CachedBody:
                    bound.parsed.clear()
        self._bodies.clear()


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
