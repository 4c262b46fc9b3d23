"""What a node did since its start: the figures behind `serverStatus`."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final

from bson.int64 import Int64

from psdb_base.errors import Code
from psdb_base.values import Document

READS: Final = frozenset({"aggregate", "count", "distinct", "find", "getMore"})
WRITES: Final = frozenset({"bulkWrite", "delete", "findAndModify", "insert", "update"})
"""By what `opLatencies` and `latencyStats` call reads and writes; all others are commands."""

_QUERIES: Final = ("aggregate", "find")
_BY_STATEMENT: Final = ("bulkWrite", "delete", "insert", "update")
"""Of these the `opcounters` tell the statements, not the commands."""


class Counters:
    """The figures; internal operations, which no client asked for, are in none of them.

    Attributes:
        begun: Commands by name.
        failed: Those of them that ended with an error.
        micros: The time they took.
        statements: Inserted documents, statements of updates and of deletes.
        documents: Documents `deleted`, `inserted`, `returned` and `updated`.
        errors: Errors that clients were told, by code.
        keys: Index keys that queries looked at.
        docs: Documents that they looked at.
        express: Requests that were answered by a precedent.
        busy: When the process was last looked at, its processor time then, and its share of a core.

    """

    def __init__(self) -> None:
        # Every request adds to these, which is slower with a `Counter`.
        self.begun: defaultdict[str, int] = defaultdict(int)
        self.failed: Counter[str] = Counter()
        self.micros: defaultdict[str, int] = defaultdict(int)
        self.statements: defaultdict[str, int] = defaultdict(int)
        self.documents: defaultdict[str, int] = defaultdict(int)
        self.errors: Counter[int] = Counter()
        self.keys = self.docs = self.express = 0
        self.busy = (0.0, 0.0, 0.0)

    def inserted(self, tried: int, count: int) -> None:
        """Count the documents that an insert came to, and those that it inserted."""
        self.statements["insert"] += tried
        self.documents["inserted"] += count

    def updated(self, modified: int, *, upserted: bool) -> None:
        """Count what a statement of an update changed."""
        self.documents["updated"] += modified
        self.documents["inserted"] += upserted

    def operations(self) -> Document:
        """Return the `opcounters`."""
        queries = sum(self.begun.get(name, 0) for name in _QUERIES)
        counted = queries + sum(self.begun.get(name, 0) for name in (*_BY_STATEMENT, "getMore"))
        return {
            "insert": Int64(self.statements["insert"]),
            "query": Int64(queries),
            "update": Int64(self.statements["update"]),
            "delete": Int64(self.statements["delete"]),
            "getmore": Int64(self.begun.get("getMore", 0)),
            "command": Int64(sum(self.begun.values()) - counted),
        }

    def latencies(self) -> Document:
        """Return the `opLatencies`, in microseconds."""
        rows = {kind: [0, 0] for kind in ("reads", "writes", "commands", "transactions")}
        for name, micros in self.micros.items():
            row = rows[kind_of(name)]
            row[0] += micros
            row[1] += self.begun.get(name, 0)
        return {
            kind: {"latency": Int64(latency), "ops": Int64(count)}
            for kind, (latency, count) in rows.items()
        }

    def asserts(self) -> Document:
        """Return the `asserts`: what users were told, and what went wrong here (`regular`)."""
        internal = self.errors[Code.INTERNAL_ERROR]
        return {
            "regular": internal,
            "warning": 0,
            "msg": 0,
            "user": self.errors.total() - internal,
            "tripwire": 0,
            "rollovers": 0,
        }


def kind_of(command: str) -> str:
    """Return the class of a command's latency."""
    if command in READS:
        return "reads"
    return "writes" if command in WRITES else "commands"
