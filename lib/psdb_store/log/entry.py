"""Log entries: what a journal line says, how it is made and how it is read.

There are three formats. The third has prepared transactions, the second says what has happened; the
first had no `v`. Older ones are read for ever, and written while a member of the set reads nothing
else.

The fields of a line, in this order, after the checksum (see `lines` and `segments`):

| field | meaning |
|---|---|
| `index`, `term` | place in the log; the leader's term |
| `time` | cluster time, `{"$timestamp":{"t","i"}}`, strictly ascending |
| `wall` | the leader's wall clock, ms since 1970 |
| `commit` | the leader's commit index when it made the line |
| `v` | 2 or 3; absent in the first format |
| `kind` | `noop`, `config`, `write`, `catalog`; from 3 on `prepare`, `commit`, `abort` |
| `by` | who wrote it: a user's command, `migration`, `rangeDeletion`, `ttl`; absent: the server |
| `effects` | list, below |
| `lsid`, `txnNumber`, `statements` | of a retryable write: id, number, `[first, last, result]`s |
| `commitTime` | of a `commit`: the time at which its effects count, before its own |
| `undecided` | time of the oldest `prepare` that had no decision before this entry; absent: none |
| `previous` | hash of the entry line before |

An effect has `op`, `ns` (`db.collection`), `ui` (the collection's uuid, hex) and

- `op` `i`: `rid` (record number), `o` (the document); `k` where it is sharded, `upsert: true`;
- `op` `u`: `rid`, `k` and either `diff` (it was changed) or `o` (it was replaced by this);
- `op` `d`: `rid`, `k`;
- `op` `c`: `o`, a catalog change, see `catalog`.

`k` names the document: the shard key's fields, then `_id`. An effect has a `by` of its own where it
was not who wrote the rest: `capped`. `before` is the document as it was, where the collection has
`changeStreamPreAndPostImages`. `operation`, of a transaction that may have parts on other shards,
is the cluster time at which the effect was staged, as a number: it orders the effects of all parts.

In the first format an update has `o`, or `k` and `diff`, whichever is smaller, and `k` is `{_id}`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache, lru_cache
from typing import Any, Final

import orjson
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.extjson import from_json, raw_from_line
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_store.records.sessions import Run, read_runs, runs_json, unpack_runs


class Effect(Struct, frozen=True):
    """One change to one record, or one catalog change.

    Attributes:
        op: `i`, `u`, `d` or `c`.
        ns: Namespace.
        uuid: The collection's uuid, sixteen bytes.
        body: The effect as parsed JSON.
        by: Who wrote it: a command, or one of the rest above; "" where nobody has said.

    """

    op: str
    ns: str
    uuid: bytes
    body: dict[str, Any]
    by: str = ""

    @property
    def rid(self) -> int:
        """Number of the record; 0 for a catalog change."""
        return int(self.body.get("rid", 0))

    @property
    def raw(self) -> bytes | None:
        """BSON of the whole document (or catalog change), None where only a diff is known."""
        return raw_from_line(self.body["o"]) if "o" in self.body else None

    @property
    def document(self) -> Document | None:
        """The whole document (or catalog change), None where only a diff is known."""
        return from_json(self.body["o"]) if "o" in self.body else None

    @property
    def diff(self) -> Document | None:
        """What changed, for `psdb_base.diff.apply`; None where the whole document is given."""
        return from_json(self.body["diff"]) if "diff" in self.body else None

    @property
    def before(self) -> Document | None:
        """The document before, None where it was not kept."""
        return from_json(self.body["before"]) if "before" in self.body else None

    @property
    def document_key(self) -> Document:
        """The fields that name the record: the shard key's, then `_id`. None of a catalog change.

        Format 1 knows the `_id` only.
        """
        if "k" in self.body:
            return from_json(self.body["k"])
        if self.op == "c":
            return {}
        whole = from_json(self.body["o"])
        return {"_id": whole["_id"]} if "_id" in whole else {}


@dataclass(frozen=True, slots=True)
class LogEntry:
    """One entry of the log, read back.

    Attributes:
        line: The line's bytes, without newline.
        body: The line as parsed JSON.

    """

    line: bytes
    body: dict[str, Any] = field(repr=False)

    @classmethod
    def parse(cls, line: bytes) -> LogEntry:
        """Read a verified line."""
        return cls(line, orjson.loads(line))

    @property
    def index(self) -> int:
        """Place in the log."""
        return int(self.body["index"])

    @property
    def term(self) -> int:
        """Term of the leader that made it."""
        return int(self.body["term"])

    @property
    def time(self) -> Timestamp:
        """Cluster time."""
        stamp = self.body["time"]["$timestamp"]
        return Timestamp(stamp["t"], stamp["i"])

    @property
    def wall(self) -> int:
        """Wall time at the leader, milliseconds since 1970."""
        return int(self.body["wall"])

    @property
    def commit(self) -> int:
        """The leader's commit index when it made the line."""
        return int(self.body["commit"])

    @property
    def kind(self) -> str:
        """One of `KINDS`."""
        return str(self.body["kind"])

    @property
    def effects(self) -> list[Effect]:
        """What it changed, in order."""
        by = self.body.get("by", "")
        return [
            Effect(body["op"], body["ns"], bytes.fromhex(body["ui"]), body, body.get("by", by))
            for body in self.body["effects"]
        ]

    @property
    def format(self) -> int:
        """Format of the line."""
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
        """Results of statements."""
        return read_runs(self.body.get("statements", []))

    @property
    def commit_time(self) -> Timestamp:
        """The time at which its effects count: on all shards the same for one transaction."""
        if "commitTime" not in self.body:
            return self.time
        stamp = self.body["commitTime"]["$timestamp"]
        return Timestamp(stamp["t"], stamp["i"])

    @property
    def undecided(self) -> int:
        """Time of the oldest `prepare` before it without a decision, as a number; 0 for none."""
        stamp = self.body.get("undecided", {}).get("$timestamp")
        return 0 if stamp is None else stamp["t"] << 32 | stamp["i"]

    @property
    def statements(self) -> dict[int, Document]:
        """Results by statement id."""
        return unpack_runs(self.runs)


def membership_in(line: bytes) -> tuple[int, Document]:
    """Return index and configuration of an entry that holds one (`is_membership`)."""
    entry = LogEntry.parse(line)
    change = entry.effects[0].document
    assert change is not None
    return entry.index, change["membership"]


class SessionPart(Struct, frozen=True):
    """The part of an entry that makes a write retryable, or that says whose transaction it is.

    Attributes:
        lsid, txn_number: The session and its number.
        runs: Results of statements.
        commit_time: When a prepared transaction was committed, None where it is another entry.

    """

    lsid: SessionId
    txn_number: int
    runs: list[Run]
    commit_time: Timestamp | None = None


_session_json: Final = lru_cache(maxsize=1024)(SessionId.json_bytes)


@cache
def _nature(format_: int, kind: str, by: str) -> bytes:
    """Write the fields in the middle, of which there are few."""
    if format_ == 1:
        return b'"kind":"%b"' % kind.encode()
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
) -> bytes:
    """Write an entry's fields up to `previous`, which the journal adds; `effects` have commas.

    Raises MongoError 12 for a session that the first format cannot name.
    """
    head = (
        b'"index":%d,"term":%d,"time":{"$timestamp":{"t":%d,"i":%d}},"wall":%d,"commit":%d,'
        b'%b,"effects":[%b]'
        % (
            index, term, at >> 32, at & 0xFFFFFFFF, wall_ms, commit, _nature(format_, kind, by),
            effects,
        )
    )  # fmt: skip
    if session is None:
        return head
    if format_ == 1 and not session.lsid.is_plain:
        raise MongoError(
            Code.UNSUPPORTED_FORMAT,
            "a member of the replica set is of an older version, which knows no such session",
        )
    commit_time = session.commit_time
    return b'%b,"lsid":%b,"txnNumber":%d,"statements":%b%b' % (
        head,
        _session_json(session.lsid),
        session.txn_number,
        runs_json(session.runs),
        b""
        if commit_time is None
        else b',"commitTime":{"$timestamp":{"t":%d,"i":%d}}' % (commit_time.time, commit_time.inc),
    )
