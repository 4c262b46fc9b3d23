"""Log entries as an undo reads them: without parsing their documents."""

from __future__ import annotations

from functools import cached_property
from typing import Any, Final

import orjson
from msgspec import Raw, Struct, json

from psdb.recovery.journal_listing import Command, MemberLog
from psdb.recovery.undo.lineage import is_temporary
from psdb.recovery.undo.selection import Write, digest_of
from psdb_base.documents import order
from psdb_base.encoding.bson_codec import decode
from psdb_base.encoding.extjson import EXACT, from_json
from psdb_store.files.document_json import read_document
from psdb_store.log.entry import LogEntry
from psdb_store.log.spans import Span

_ABSENT: Final = Raw(b"")
_KINDS: Final = {"d": "delete", "i": "insert", "u": "update"}
_MOVES: Final = ("migration", "rangeDeletion")
_EXACT_FORM: Final = b'{"%b"' % EXACT.encode()


class RawEffect(Struct, gc=False):
    """An effect; see `psdb_store.log.entry`."""

    op: str
    ns: str
    ui: str
    rid: int = 0
    o: Raw = _ABSENT
    diff: Raw = _ABSENT
    before: Raw = _ABSENT
    k: Raw = _ABSENT
    by: str = ""
    operation: int = 0
    series: bool = False

    @property
    def id(self) -> object:
        text = bytes(self.k or self.o)
        if text.startswith(_EXACT_FORM):
            return decode(bson_of(text)).get("_id")
        return from_json({"_id": _parse_id(text).id})["_id"]

    @property
    def identity(self) -> bytes:
        """The sort key of the document's `_id`."""
        return order.key(self.id)


class _Id(Struct, gc=False, rename={"id": "_id"}):
    id: Any = None


class _Fields(Struct, gc=False, rename="camel"):
    index: int
    time: Any
    wall: int
    kind: str
    effects: list[RawEffect]
    by: str = ""
    count: int = 1
    batch: int = 1
    lsid: Any = None
    txn_number: int | None = None
    commit_time: Any = None
    undo: str = ""


_parse: Final = json.Decoder(_Fields).decode
_parse_id: Final = json.Decoder(_Id).decode


class Entry:
    """An entry of a log.

    Attributes:
        mark: The selection of the undo that has written it, if any.
    """

    def __init__(self, log: MemberLog, line: bytes) -> None:
        self.log, self.line = log, line
        self._fields = fields = _parse(line)
        self.index, self.kind, self.wall_ms = fields.index, fields.kind, fields.wall
        self.effects, self.mark = fields.effects, fields.undo

    @cached_property
    def span(self) -> Span:
        fields = self._fields
        stamp = (fields.commit_time or fields.time)["$timestamp"]
        return Span(stamp["t"] << 32 | stamp["i"], fields.count, fields.batch)

    @cached_property
    def command(self) -> Command:
        session = {"lsid": self._fields.lsid, "txnNumber": self._fields.txn_number}
        return Command.of_entry(LogEntry(self.line, session), self.log)

    @cached_property
    def digest(self) -> str:
        return digest_of(self.command)

    @property
    def is_transaction(self) -> bool:
        return self.kind == "commit" or self._fields.by == "commitTransaction"

    def origin(self, effect: RawEffect) -> str:
        return effect.by or self._fields.by

    def is_move(self, effect: RawEffect) -> bool:
        """Return whether an effect belongs to a migration or a resharding."""
        return (effect.by or self._fields.by) in _MOVES

    def is_write(self, effect: RawEffect) -> bool:
        """Return whether a client or a TTL index has changed a document, and not just moved it."""
        is_automatic = self.is_move(effect) or self.origin(effect) == "capped"
        return not (effect.op == "c" or is_automatic or is_temporary(effect.ns))

    def write(self, position: int) -> Write:
        effect = self.effects[position]
        kind = "ttl" if self.origin(effect) == "ttl" else _KINDS[effect.op]
        return Write(self.digest, self.span.time_of(position), self.wall_ms, effect.ns, kind)

    def written_at(self, position: int) -> int:
        """Return the cluster time that orders an effect among those of all shards."""
        return self.effects[position].operation or self.span.first


def bson_of(text: bytes) -> bytes:
    """Return a logged document as BSON."""
    return read_document(orjson.loads(text), text.count(b'{"$'))[0]
