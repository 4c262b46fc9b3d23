"""Operation counters since startup, as reported by `serverStatus`."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declared, names_where

_QUERIES: Final = names_where(lambda row: row.is_query and row.rule.opens_cursor)
COUNTED_SEPARATELY: Final = _QUERIES | names_where(
    lambda row: row.statements or row.op != "command"
)
"""The commands that `opcounters` counts as queries, batches or statements, not as commands."""


class Counters:
    """A node's counters. Internal operations are not counted.

    Attributes:
        begun: Started commands, by name.
        failed: Failed commands, by name.
        micros: Total execution time, by command name.
        statements: Insert attempts, update statements and delete statements.
        documents: Documents `deleted`, `inserted`, `returned` and `updated`.
        errors: Errors returned to clients, by code.
        keys: Index keys examined by queries.
        docs: Documents examined by queries.
        sorts, collection_scans: Queries whose plan sorts in memory, and scans a collection.
        retried_commands, retried_statements: Retries that were answered from a session's record.
        features: Update statements, by their command and each of their `update_features`.
        absent: The statistics of `top` for collections that were queried but do not exist.
        cpu_sample: The last CPU sample: uptime, CPU seconds and the fraction of a core used.
    """

    def __init__(self) -> None:
        # Every request updates these, and a `defaultdict` is faster than a `Counter`.
        self.begun: defaultdict[str, int] = defaultdict(int)
        self.failed: Counter[str] = Counter()
        self.micros: defaultdict[str, int] = defaultdict(int)
        self.statements: defaultdict[str, int] = defaultdict(int)
        self.documents: defaultdict[str, int] = defaultdict(int)
        self.errors: Counter[int] = Counter()
        self.features: defaultdict[tuple[str, str], int] = defaultdict(int)
        self.absent: dict[str, Any] = {}
        self.keys = self.docs = 0
        self.sorts = self.collection_scans = self.retried_commands = self.retried_statements = 0
        self.cpu_sample = (0.0, 0.0, 0.0)

    def started(self, command: str) -> None:
        self.begun[command] += 1

    def finished(self, command: str, micros: int) -> None:
        self.micros[command] += micros

    def served(self, command: str, micros: int, statements: int) -> None:
        """Combine `started`, `finished` and `attempted`, for a request that ends as it starts."""
        self.begun[command] += 1
        self.micros[command] += micros
        if statements:
            self.statements[command] += statements

    def attempted(self, kind: str, count: int = 1) -> None:
        """Count `insert`, `update` or `delete` statements, whatever their outcome."""
        self.statements[kind] += count

    def used(self, command: str, features: tuple[str, ...]) -> None:
        for feature in features:
            self.features[command, feature] += 1

    def inserted(self, count: int) -> None:
        self.documents["inserted"] += count

    def updated(self, modified: int, *, upserted: bool) -> None:
        """Count the result of one update statement."""
        self.documents["updated"] += modified
        self.documents["inserted"] += upserted

    def deleted(self, count: int) -> None:
        self.documents["deleted"] += count

    def operations(self) -> Document:
        """Return the `opcounters`."""
        queries = sum(self.begun.get(name, 0) for name in _QUERIES)
        counted = sum(self.begun.get(name, 0) for name in COUNTED_SEPARATELY)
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
        """Return the `asserts` section: `regular` counts internal errors, `user` all others."""
        internal = self.errors[Code.INTERNAL_ERROR]
        return {
            "regular": internal,
            "warning": 0,
            "msg": 0,
            "user": self.errors.total() - internal,
            "tripwire": 0,
            "rollovers": 0,
        }


def update_features(statement: Document, field: str) -> tuple[str, ...]:
    """Return the features that `serverStatus` counts for a statement, whose update is `field`."""
    if type(statement.get(field)) is list:
        return ("pipeline",)
    return ("arrayFilters",) if "arrayFilters" in statement else ()


def kind_of(command: str) -> str:
    """Return the latency category of a command."""
    row = declared(command)
    if row.is_query:
        return "reads"
    return "writes" if row.kind is Kind.WRITE else "commands"
