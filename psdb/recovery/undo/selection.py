"""The writes that an undo reverses: those of one command, or those in a range of time.

An undo logs its selection as the mark of its own writes (`psdb_base.undo_marks`). A later undo
parses the mark, and so knows which writes have been reversed. A plain flag would not do: after the
values a, b, a and c, a write of a may have reversed one write or three.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from psdb.recovery.journal_listing import Command
from psdb.recovery.times import Limit

KINDS: Final = ("delete", "insert", "ttl", "update")
REBUILDING: Final = "rebuild"
"""The mark of the inserts that return the documents of a dropped collection."""


class Write(Struct, frozen=True, array_like=True, gc=False):
    """What a selection needs to know of an effect.

    Attributes:
        command: The `digest_of` its command or transaction.
        at: Its cluster time. In a transaction, that of the commit.
        kind: One of `KINDS`.
    """

    command: str
    at: int
    wall_ms: int
    ns: str
    kind: str


def digest_of(command: Command) -> str:
    return blake2b(repr(tuple(command)).encode(), digest_size=10).hexdigest()


@cache
def short_digest(name: str) -> str:
    return blake2b(name.encode(errors="surrogateescape"), digest_size=8).hexdigest()


class OneCommand(Struct, frozen=True):
    """The writes of a command or transaction, given the `digest_of` it."""

    mark: str

    def includes(self, write: Write) -> bool:
        return write.command == self.mark and write.kind != "ttl"


class TimeRange(Struct, frozen=True):
    """The writes at or after `since`, and before `until`.

    Attributes:
        names: The digests of the databases and collections, as they were named at each write.
        kinds: Those of `KINDS` that it is narrowed to, if any. `delete` includes `ttl`.
    """

    since: Limit
    until: Limit
    names: frozenset[str]
    kinds: frozenset[str]

    @classmethod
    def of(
        cls, since: Limit, until: Limit, namespaces: Iterable[str], kinds: Iterable[str]
    ) -> TimeRange:
        return cls(since, until, frozenset(map(short_digest, namespaces)), frozenset(kinds))

    @property
    def mark(self) -> str:
        limits = (f"{'w' if one.is_wall else 'c'}{one.value}" for one in (self.since, self.until))
        return "/".join([*limits, "+".join(sorted(self.names)), "+".join(sorted(self.kinds))])

    def has_time(self, at: int, wall_ms: int) -> bool:
        return self.since.excludes(at, wall_ms) and not self.until.excludes(at, wall_ms)

    def has_namespace(self, ns: str) -> bool:
        return short_digest(ns) in self.names or short_digest(ns.partition(".")[0]) in self.names

    def includes(self, write: Write) -> bool:
        kinds = ("ttl", "delete") if write.kind == "ttl" else (write.kind,)
        has_kind = not self.kinds or not self.kinds.isdisjoint(kinds)
        return has_kind and self.has_time(write.at, write.wall_ms) and self.has_namespace(write.ns)


type Selection = OneCommand | TimeRange


@cache
def parse_mark(mark: str) -> Selection:
    """Return the selection of an undo. That of an unknown mark includes no write."""
    try:
        *limits, names, kinds = mark.split("/")
        since, until = (Limit(int(one[1:]), is_wall=one[:1] == "w") for one in limits)
    except ValueError:
        return OneCommand(mark)
    return TimeRange(since, until, frozenset(names.split("+")), frozenset(kinds.split("+")) - {""})
