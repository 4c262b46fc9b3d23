"""The format of log entries, with their encoder and parser.

There are seven formats. Format 1 has no `v` field, format 2 adds the detail that change streams
need, and format 3 adds prepared transactions. Format 4 adds `command`, and is written by servers
that gossip the cluster time on every request. Format 5 needs the exact form for fewer documents.
Format 6 adds `count` and `batch`, and format 7 `images`.
Only format 7 is written. The others remain readable, and their lines are never rewritten.

After the checksum (see `lines` and `segments`) an entry has these fields, in this order:

| field | meaning |
|---|---|
| `index`, `term` | log index; the leader's term |
| `time` | cluster time, `{"$timestamp":{"t","i"}}`, strictly increasing |
| `wall` | the leader's wall clock, in ms since 1970 |
| `commit` | the leader's commit index when it created the entry |
| `v` | 2 to 7; absent in format 1 |
| `kind` | `noop`, `config`, `write`, `catalogue`; since format 3 `prepare`, `commit`, `abort` |
| `by` | origin: a command name, `migration`, `rangeDeletion` or `ttl`; absent if internal |
| `count`, `batch` | the number of effects, if several, and how many share a time; see `spans` |
| `effects` | the list of changes, see below |
| `lsid`, `txnNumber`, `statements` | retryable write: session, number, `[first, last, result]`s |
| `images` | the versions of a document that complete the result; see `retry_images` |
| `commitTime` | `commit` only: the commit timestamp, earlier than `time` if it was prepared |
| `undecided` | time of the oldest earlier `prepare` that is still undecided, if any |
| `undo` | what an undo has reversed with this write or `prepare`; see `psdb_base.undo_marks` |
| `command` | the client command that the entry continues; see `commands` |
| `previous` | hash of the previous entry's line |

An effect has `op`, `ns` (`db.collection`), `ui` (the collection's UUID in hex) and, by `op`:

- `i` (insert): `rid` (record id), `o` (the document), `k` if sharded, optionally `upsert: true`;
- `u` (update): `rid`, `k`, and either `diff` or `o` (the replacement);
- `d` (delete): `rid`, `k`;
- `c` (catalog change): `o`, see `records.catalog`.

`k` is the document key: the shard key fields, then `_id`. An effect has its own `by` if its origin
differs from the entry's, as with `capped`. `before` is the pre-image, if the collection has
`changeStreamPreAndPostImages` or is a time series. In a transaction that may span shards,
`operation` is the cluster time at which the effect was staged, as an integer; it orders the effects
across shards.
`series: true` marks the effects on a time series; version 0.1.0 did not log it.

In format 1 an update has either `o`, or `k` and `diff`, whichever is smaller, and `k` is `{_id}`.
"""

from __future__ import annotations

from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final

import orjson
from bson.timestamp import Timestamp
from msgspec import DecodeError, Raw, Struct, json

from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import EXACT, from_json, raw_from_line
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import BYTES_PER_STEP, LARGE_BYTES, declare_pure, pace, paced
from psdb_store.log.spans import Span
from psdb_store.records.sessions import Run, read_runs, runs_json, unpack_runs

declare_pure(__name__)

if TYPE_CHECKING:
    from psdb_store.log.retry_images import RetryImages

_EFFECTS: Final = b'"effects":['
_NEXT_EFFECT: Final = b'},{"op":"'


class Effect(Struct, frozen=True):
    """One change to a record or to the catalog.

    Attributes:
        op: `i`, `u`, `d` or `c`.
        uuid: The collection's UUID, 16 bytes.
        body: The effect as parsed JSON.
        by: The origin (see the module docstring); "" if none is recorded.
    """

    op: str
    ns: str
    uuid: bytes
    body: dict[str, Any]
    by: str = ""

    @property
    def rid(self) -> int:
        """The record id; 0 for a catalog change."""
        return int(self.body.get("rid", 0))

    @property
    def is_of_series(self) -> bool:
        """Whether the collection is a time series."""
        return "series" in self.body

    @property
    def raw(self) -> bytes | None:
        """BSON of the whole document or catalog change; None if the effect has neither."""
        return raw_from_line(self.body["o"]) if "o" in self.body else None

    @property
    def document(self) -> Document | None:
        """The whole document or catalog change; None if the effect has neither."""
        return from_json(self.body["o"]) if "o" in self.body else None

    @property
    def diff(self) -> Document | None:
        """The diff, for `psdb_base.documents.diff.apply`; None if the effect has none."""
        return from_json(self.body["diff"]) if "diff" in self.body else None

    @property
    def before(self) -> Document | None:
        """The pre-image; None if it was not logged."""
        return from_json(self.body["before"]) if "before" in self.body else None

    @property
    def document_key(self) -> Document:
        """The shard key fields, then `_id`; empty for a catalog change.

        Format 1 records only `_id`.
        """
        if "k" in self.body:
            return from_json(self.body["k"])
        if self.op == "c":
            return {}
        stored = self.body["o"]
        whole = from_json(stored) if EXACT in stored else from_json(_only_id(stored))
        return _only_id(whole)


def _only_id(document: Document) -> Document:
    return {"_id": document["_id"]} if "_id" in document else {}


class LogEntry(Struct, frozen=True):
    """A parsed log entry.

    Attributes:
        line: The stored line, without its newline.
        body: The line as parsed JSON.
    """

    line: bytes
    body: dict[str, Any]

    @classmethod
    def parse(cls, line: bytes) -> LogEntry:
        """Parse a line whose checksum has been verified."""
        return cls(line, orjson.loads(line) if len(line) < LARGE_BYTES else parse_in_slices(line))

    @property
    def index(self) -> int:
        return int(self.body["index"])

    @property
    def term(self) -> int:
        return int(self.body["term"])

    @property
    def time(self) -> Timestamp:
        """Cluster time."""
        stamp = self.body["time"]["$timestamp"]
        return Timestamp(stamp["t"], stamp["i"])

    @property
    def wall(self) -> int:
        """The leader's wall time in milliseconds since 1970."""
        return int(self.body["wall"])

    @property
    def commit(self) -> int:
        """The leader's commit index when it created the entry."""
        return int(self.body["commit"])

    @property
    def kind(self) -> str:
        return str(self.body["kind"])

    @property
    def effects(self) -> list[Effect]:
        return self.effects_in(slice(None))

    def effects_in(self, positions: slice) -> list[Effect]:
        by = self.body.get("by", "")
        return [
            Effect(body["op"], body["ns"], bytes.fromhex(body["ui"]), body, body.get("by", by))
            for body in paced(self.body["effects"][positions], 2)
        ]

    @property
    def format(self) -> int:
        return int(self.body.get("v", 1))

    @property
    def lsid(self) -> SessionId | None:
        """Session id of a retryable write."""
        lsid = self.body.get("lsid")
        return None if lsid is None else SessionId.from_json(lsid)

    @property
    def txn_number(self) -> int | None:
        """Transaction number of a retryable write."""
        return self.body.get("txnNumber")

    @property
    def runs(self) -> list[Run]:
        """The statement results of a retryable write, run-length encoded, without `images`."""
        return read_runs(self.body.get("statements", []))

    @property
    def has_images(self) -> bool:
        """Whether only the session's record has the whole result; see `retry_images`."""
        return "images" in self.body

    @property
    def span(self) -> Span:
        """The times of the effects. A transaction has one, which is equal on all its shards."""
        body = self.body
        stamp = body.get("commitTime", body["time"])["$timestamp"]
        return Span(stamp["t"] << 32 | stamp["i"], body.get("count", 1), body.get("batch", 1))

    @property
    def undecided(self) -> int:
        """Time of the oldest earlier `prepare` that is undecided, as an integer; 0 if none."""
        stamp = self.body.get("undecided", {}).get("$timestamp")
        return 0 if stamp is None else stamp["t"] << 32 | stamp["i"]

    @property
    def statements(self) -> dict[int, Document]:
        """Results by statement id."""
        return unpack_runs(self.runs)


def parse_head(line: bytes) -> dict[str, Any]:
    """Parse the fields before the effects, and leave those empty."""
    head: dict[str, Any] = json.decode(line[: line.index(_EFFECTS) + len(_EFFECTS)] + b"]}")
    return head


def parse_last_effect(line: bytes) -> dict[str, Any] | None:
    """Parse a line with only the last of its several effects, or return None if that is unclear."""
    rest = memoryview(line)[line.rindex(_NEXT_EFFECT) + 2 :]
    try:
        return {**parse_head(line), **json.decode(b"".join((b"{", _EFFECTS, rest)))}
    except DecodeError:  # the text that looked like an effect is inside a document
        return None


def parse_in_slices(line: bytes) -> dict[str, Any]:
    """Parse a long line one effect at a time, so that no library call exceeds one document."""
    start = line.index(_EFFECTS) + len(_EFFECTS)
    body = parse_head(line)
    effects, view = body["effects"], memoryview(line)
    while end := line.find(_NEXT_EFFECT, start) + 1:
        try:
            effects.append(json.decode(view[start:end]))
        except DecodeError:  # the text that looked like an effect is inside a document
            break
        pace(2 + (end - start) // BYTES_PER_STEP)
        start = end + 1
    rest = _parse_by_scanning(b"".join((b"{", _EFFECTS, view[start:])))
    return body | rest | {"effects": effects + rest["effects"]}


def _parse_by_scanning(line: bytes) -> dict[str, Any]:
    """Like `parse_in_slices`, but let the library find the effects, in two passes over the line."""
    fields = json.decode(line, type=dict[str, Raw])
    pace(len(line) // BYTES_PER_STEP)
    parts = json.decode(fields.pop("effects"), type=list[Raw])
    effects = []
    for part in parts:
        pace(2 + len(part) // BYTES_PER_STEP)
        effects.append(json.decode(part))
    pace(len(line) // BYTES_PER_STEP)
    return {name: json.decode(part) for name, part in fields.items()} | {"effects": effects}


def membership_in(line: bytes) -> tuple[int, Document]:
    """Return the index and configuration of an entry for which `is_membership` is true."""
    entry = LogEntry.parse(line)
    change = entry.effects[0].document
    assert change is not None
    return entry.index, change["membership"]


class SessionPart(Struct, frozen=True):
    """The session fields of an entry that belongs to a retryable write or a transaction.

    Attributes:
        runs: The statement results.
        commit_time: The commit timestamp in a `commit` entry, otherwise None.
        images: The documents that each member adds to the result.
    """

    lsid: SessionId
    txn_number: int
    runs: list[Run]
    commit_time: Timestamp | None = None
    images: RetryImages | None = None


_session_json: Final = lru_cache(maxsize=1024)(SessionId.json_bytes)


@cache
def _kind_fields(format_: int, kind: str, by: str) -> bytes:
    """Encode the `v`, `kind` and `by` fields, which have few distinct combinations."""
    return b'"v":%d,"kind":"%b"%b' % (
        format_,
        kind.encode(),
        b',"by":"%b"' % by.encode() if by else b"",
    )


def entry_fields(
    index: int,
    term: int,
    at: int,
    wall_ms: int,
    commit: int,
    kind: str,
    effects: bytes,
    session: SessionPart | None,
    by: str,
    format_: int,
    span: bytes = b"",
) -> list[bytes]:
    """Encode all fields before `previous`, which the journal adds. `effects` is comma-separated.

    The result is in parts, so that long effects are not copied.
    """
    kind_fields = _kind_fields(format_, kind, by)
    head = (
        b'"index":%d,"term":%d,"time":{"$timestamp":{"t":%d,"i":%d}},"wall":%d,"commit":%d,'
        b'%b%b,"effects":['
        % (index, term, at >> 32, at & 0xFFFFFFFF, wall_ms, commit, kind_fields, span)
    )
    if session is None:
        return [head, effects, b"]"]
    commit_time = session.commit_time
    tail = b'],"lsid":%b,"txnNumber":%d,"statements":%b%b' % (
        _session_json(session.lsid),
        session.txn_number,
        runs_json(session.runs),
        b""
        if commit_time is None
        else b',"commitTime":{"$timestamp":{"t":%d,"i":%d}}' % (commit_time.time, commit_time.inc),
    )
    if session.images is not None:
        tail += b',"images":%b' % session.images.json_bytes()
    return [head, effects, tail]
