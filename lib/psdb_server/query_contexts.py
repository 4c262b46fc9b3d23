"""The query context: the time, the user and the `let` values of one operation.

A handler gets its operation's `QueryContext` from `QueryContexts.of`. Each statement, view and
subquery derives a `CompileContext` and an `Env` from it, so that none can see other values. The
time is fixed, and `let` is evaluated, on first use, because most requests need neither. A cursor
keeps the context of the command that opened it.

A router sends its values to the shards: the time as `runtimeConstants`, and `let` as literals. It
has chosen the shards by those values, so a shard that computed others would miss documents.

The collation of `let` follows MongoDB. A router uses that of the command, so a batch of writes has
none. A member uses that of the statement, which defaults to the collection's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast

from bson.timestamp import Timestamp
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.errors import MongoError, is_interruption
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.collation import spec as collations
from psdb_query.context import LOCAL_TIME, Collation, CompileContext, Env, Moment, make_env
from psdb_query.dependencies import Dependencies
from psdb_query.expressions.variables import evaluate_let
from psdb_server.arguments.generic_values import Generic
from psdb_server.dispatch.operations import Operation
from psdb_server.optimizations import Optimizations
from psdb_server.parameters import Parameters
from psdb_world.ports import DiskFile, Random

if TYPE_CHECKING:
    from psdb_server.execution.scripting import Scripts


class _Request(Protocol):
    """The part of a `Request` that a context needs. That class imports the node's modules."""

    op: Operation
    db: str
    args: Document
    generic: Generic


class QueryContexts(Struct):
    """The factory of a server's query contexts.

    Attributes:
        scripts: Returns a new JavaScript engine, or None if scripting is disabled.
        now: Returns the server's time.
        tick: Issues a new cluster time.
        scan_report: The file in which collection scans are listed.
        stored_functions: Returns the documents of a database's `system.js`. A router has none.
    """

    random: Random
    scripts: Callable[[], Scripts | None]
    now: Callable[[], Moment]
    tick: Callable[[], Timestamp]
    parameters: Parameters
    optimizations: Optimizations
    is_router: bool
    scan_report: DiskFile | None = None
    stored_functions: Callable[[str], list[Document]] = lambda _db: []

    @property
    def version(self) -> Version:
        return self.parameters.version

    def of(self, request: _Request) -> QueryContext:
        """Return the context of a request's operation."""
        op, args = request.op, request.args
        query: QueryContext | None = op.query_context
        let, collation = args.get("let"), args.get("collation")
        # A rewritten request, such as that for a view, can have another collation.
        if query is None or query.let is not let or query.collation is not collation:
            query = self.of_command(op, args, api_strict=request.generic.api_strict)
            op.query_context = query
        query.db = request.db
        return query

    def of_command(self, op: Operation, command: Document, *, api_strict: bool) -> QueryContext:
        """Return a new context for a command that has no request, such as that of a template."""
        let = command["let"] if type(command.get("let")) is dict else None  # a shard rejects others
        return QueryContext(self, op, let, command.get("collation"), api_strict, op.db)

    def env_without_client(self) -> Env:
        """Return the environment of a stored filter, such as a validator or the profiler's."""
        return make_env(*self.now())

    def without_client(self, collation: Document | None, *, scripts: bool) -> CompileContext:
        """Return the context for what outlives its command, such as the definition of a view."""
        report = self.scan_report
        return CompileContext(
            collation=parse_collation(collation),
            random=self.random.random,
            identifiers=self.random,
            clock=lambda: self.now()[0],
            version=self.parameters.version,
            javascript=self.scripts() if scripts else None,
            table_scans=not self.parameters["notablescan"],
            skip_scans=self.parameters["enableIndexSkipScans"],
            report_scan=None if report is None else partial(_append_line, report),
            vectorized=self.optimizations.vectorizes,
            disabled=self.optimizations.disabled,
            note_use=self.optimizations.count,
        )

    def prepared(self, collation: Collation | None) -> CompileContext:
        """Return the context for the expressions of a prepared statement, which cannot yield.

        It accepts only what every client may run. See also `runs_quickly`.
        """
        return CompileContext(
            collation,
            javascript=self.scripts(),
            api_strict=True,
            disabled=self.optimizations.disabled,
            version=self.version,
            syntax=self.version,
        )


class QueryContext(Struct):
    """The values that all queries of one operation share.

    Attributes:
        let, collation: Those of the command.
        db: The database of the current statement, which varies in `bulkWrite`.
        varies: `let` has read the time or a random number; see `for_write`.
    """

    contexts: QueryContexts
    op: Operation
    let: Document | None
    collation: Document | None
    api_strict: bool
    db: str
    varies: bool = False
    _has_written: bool = False
    _values: Env | None = None
    _collation_of_values: Document | None = None

    @property
    def moment(self) -> Moment:
        """The values of `$$NOW` and `$$CLUSTER_TIME`."""
        if self.op.moment is None:
            self.op.moment = self.contexts.now()
        return self.op.moment

    @pausable
    def compiling(self, collation: Document | None, *, scripts: bool = True) -> CompileContext:
        """Return the context in which to compile a statement. Raises the errors of `let`."""
        context = self.contexts.without_client(collation, scripts=scripts)
        if (engine := cast("Scripts | None", context.javascript)) is not None:
            engine.read_stored = partial(self.contexts.stored_functions, self.db)
        if self.let:
            values = self._evaluated(self.collation if self.contexts.is_router else collation)
            context = replace(context, variables=frozenset(values), constants=values)
        return replace(context, api_strict=True) if self.api_strict else context

    @pausable
    def for_write(self, collation: Document | None) -> CompileContext:
        """Like `compiling`, on a member. As in MongoDB, each write has new random `let` values."""
        if self.varies and self._has_written:  # the first takes those of `evaluate_early`
            self._values = None
        self._has_written = True
        context = self.compiling(collation)
        return context if context.version is LATEST else replace(context, syntax=context.version)

    def env(self, context: CompileContext) -> Env:
        """Return a new environment for what was compiled in one of this operation's contexts."""
        roles = () if self.op.grants is None else self.op.grants.roles
        rows = [{"_id": role.identifier, "role": role.name, "db": role.db} for role in roles]
        env = make_env(*self.moment, context.constants, rows)
        env[LOCAL_TIME] = self.contexts.now()[0], self.contexts.tick
        return env

    @pausable
    def open(self, collation: Document | None) -> tuple[CompileContext, Env]:
        """Return the results of `compiling` and `env`."""
        context = self.compiling(collation)
        return context, self.env(context)

    def subquery(self, variables: Env) -> QueryContext:
        """Return the context of a router's subquery, which has these values in place of `let`."""
        return replace(self, let=variables, _values=variables, _collation_of_values=self.collation)

    @property
    def runtime_constants(self) -> Document:
        """The field of a subrequest that gives a shard this operation's time."""
        now, time = self.moment
        return {"runtimeConstants": {"localNow": now, "clusterTime": time}}

    @pausable
    def evaluate_early(self) -> None:
        """Evaluate `let` now, for a later use that cannot pause. That use reports any error."""
        if self._has_expressions():
            try:
                self._evaluated(self.collation)
            except MongoError as error:
                if is_interruption(error):
                    raise

    @pausable
    def _has_expressions(self) -> bool:
        return type(self.let) is dict and any(map(_is_expression, paced(self.let.values())))

    @pausable
    def literal_let(self) -> Document | None:
        """Return the `let` for the shards, or None if they may receive the client's."""
        if not self.let or not self._has_expressions():
            return None
        return as_literals(self.let, self._evaluated(self.collation))

    @pausable
    def _evaluated(self, collation: Document | None) -> Env:
        if self._values is None or collation != self._collation_of_values:
            names: set[str] = set()
            context = self.contexts.without_client(collation, scripts=True)
            context = replace(context, report=names.update)
            self._values = evaluate_let(self.let or {}, context, make_env(*self.moment))
            self._collation_of_values, reads = collation, Dependencies(frozenset(names))
            self.varies = reads.is_volatile or reads.needs_operation
        return self._values


def _is_expression(value: Any) -> bool:
    return type(value) in (dict, list) or (type(value) is str and value.startswith("$"))


def as_literals(names: Iterable[str], env: Env) -> Document:
    """Return a `let` with the router's values of some variables."""
    return {
        name: "$$REMOVE" if env[name] is MISSING else {"$literal": env[name]}
        for name in map(str, names)
    }


def parse_collation(spec: Document | None) -> Collation | None:
    return collations.Collation.parse(spec) if spec else None


def runs_quickly(context: CompileContext) -> bool:
    """Return whether nothing that was compiled in a context loops over arrays or calls scripts."""
    scripts = context.javascript  # the engine is what detects them
    return scripts is not None and not scripts.may_be_slow


def _append_line(file: DiskFile, document: Document) -> None:
    file.write(document_line(encode(document), document) + b"\n")
