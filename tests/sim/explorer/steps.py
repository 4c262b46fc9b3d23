"""Steps, of which requests and changes consist, and the results that the judge compares."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declared
from sim.explorer.messages import BYSTANDER

DB = "d"
COMPARED_FIELDS = (
    "n", "nModified", "upserted", "value", "lastErrorObject", "nInserted", "nMatched", "nDeleted",
    "nUpserted", "count", "md5", "valid",
)  # fmt: skip


def summary(reply):
    """Return the parts of a reply that do not describe servers, with one entry per document."""
    fields = {name: _visible(reply[name]) for name in COMPARED_FIELDS if name in reply}
    return fields | by_id(reply.get("rows", ()))


def by_id(rows, prefix="_id"):
    found = {}
    for row in rows:
        found.setdefault(f"{prefix} {row.get('_id', row.get('idx'))}", []).append(_visible(row))
    return found


def _visible(value):
    if isinstance(value, dict):
        return {name: _visible(each) for name, each in value.items() if name != BYSTANDER}
    return [_visible(each) for each in value] if isinstance(value, list) else value


@dataclass(frozen=True)
class Step:
    """One call of a driver: a command, and all the batches of its cursor.

    Attributes:
        result: Extracts what is compared from the reply, whose `rows` are those of its cursor.
        is_atomic: Whether one server runs it at a single point in time, even without a snapshot.
        is_placement: Whether it changes only the placement, so that the judge omits it.
        elsewhere: Whether it goes through a new router, instead of the case's.
        run: A coroutine function of a driver and this step, which replaces the usual call.
    """

    command: dict
    db: str = DB
    result: Callable = summary
    is_atomic: bool = True
    is_placement: bool = False
    elsewhere: bool = False
    run: Callable | None = None

    @property
    def name(self):
        return next(iter(self.command))

    @property
    def declaration(self):
        return declared(self.name)

    @property
    def is_ddl(self):
        stages = self.command.get("pipeline", ())
        return self.declaration.kind is Kind.DDL or any("$out" in stage for stage in stages)

    @property
    def writes(self):
        return self.is_ddl or self.declaration.changes_files(self.command)

    @property
    def is_retryable_write(self):
        rows = self.command.get(self.declaration.statements, ())
        is_multi = any(row.get("multi") or row.get("limit") == 0 for row in rows)
        return self.declaration.kind is Kind.WRITE and not is_multi


@dataclass(frozen=True)
class Transaction:
    """Steps that a driver runs as `withTransaction` does. To the judge they are one step.

    Attributes:
        ignores_errors: Whether the application catches the errors of statements, and commits.
    """

    steps: tuple[Step, ...]
    level: str = "local"
    ignores_errors: bool = False

    name = "transaction"
    is_placement = is_ddl = is_atomic = False

    @property
    def writes(self):
        return any(step.writes for step in self.steps)


@dataclass(frozen=True)
class Failure:
    """The result of a step that failed. Only the code is compared."""

    code: int
    command: str = field(compare=False)
    message: str = field(compare=False)
    labels: tuple[str, ...] = field(default=(), compare=False)


def placement(**command):
    return Step(command, "admin", is_placement=True)
