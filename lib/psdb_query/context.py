"""The compile-time context (`CompileContext`) and runtime environment (`Env`) of queries.

Both are plain values, because the query language has no clock, randomness or I/O of its own. The
caller creates one context per command and one environment per execution.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Final, Protocol

from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId
from bson.timestamp import Timestamp
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.order import Collation as Collation  # noqa: PLC0414 -- exported
from psdb_base.documents.values import Document, Symbol
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.pausing import paced
from psdb_base.version_errors import unavailable

type Env = dict[str, Any]
"""Runtime variables by name, without `$$`.

System variables are uppercase: `NOW`, `CLUSTER_TIME` (absent on a standalone), `USER_ROLES`, and
`ROOT` (present only while `$$CURRENT` is rebound). User variables (from `let` options, `$let`,
`$map` and so on) cannot begin with an uppercase letter, so the two kinds never collide. The
exception is `IDX`, the default name of the index variable of a loop.
"""

type Evaluate = Callable[[Any, Env], Any]
"""A compiled expression's code: `(current document, environment) -> value or MISSING`."""

type Moment = tuple[DatetimeMS, Timestamp]
"""A wall-clock time and a cluster time."""

LOCAL_TIME: Final = "$localTime"
"""The key in an `Env` of this server's date, and of a function that issues a new cluster time.

`$$NOW` and `$$CLUSTER_TIME` may be a router's.
"""

SCRIPT: Final = "$script"
"""A pseudo-variable that marks an expression as potentially slow for a single document.

It appears in `Expr.variables` if the expression calls JavaScript or loops over arrays. No real
variable can have this name.
"""

VOLATILE: Final = "$volatile"
"""A pseudo-variable that marks an expression as depending on more than its inputs, like `$rand`."""

SLOT_BASED: Final = "$slotBased"
"""A key that is present in the `Env` where MongoDB would use its slot-based execution engine."""


COLLATABLE_TYPES: Final = frozenset((dict, list, str, Symbol))
"""The values that a collation affects: strings, and the objects and arrays that may hold them."""


class ScriptEngine(Protocol):
    """A JavaScript compiler. Exceptions in scripts are raised as JSInterpreterFailure (139).

    Attributes:
        used: Whether something compiled in this context calls scripts, and must therefore be
            evaluated off the event loop.
        may_be_slow: Whether it calls scripts or loops over arrays.
        draws_numbers: Whether it draws random numbers, so that no evaluation may be repeated.
    """

    used: bool
    draws_numbers: bool
    may_be_slow: bool

    def compile_where(self, source: str) -> Callable[[Any, Env], bool]:
        """Compile `$where`: `(document, environment) -> whether it matches`."""
        ...

    def compile_function(self, source: str) -> Callable[[list[Any]], Any]:
        """Compile a JavaScript function to a callable that takes a list of arguments."""
        ...

    def compile_fold(self, source: str) -> Callable[[Any, list[list[Any]]], Any]:
        """Compile a function that takes a state, and is called once for each list of arguments."""
        ...

    def each(self, evaluate: Callable[[Any], Any], items: Sequence[Any]) -> list[Any]:
        """Map a function without side effects, which may call scripts, over some items."""
        ...


GATHER_CALLS: Final[
    ContextVar[Callable[[Callable[[Any], Any], Sequence[Any]], list[Any]] | None]
] = ContextVar("GATHER_CALLS", default=None)
"""On the thread of a script engine, its method `each`."""


def evaluate_each(evaluate: Evaluate, documents: Sequence[Any], env: Env) -> list[Any]:
    """Evaluate something for each document, with few requests to the script process."""
    if (each := GATHER_CALLS.get()) is None:
        return [evaluate(document, env) for document in documents]
    return each(lambda document: evaluate(document, env), documents)


class Identifiers(Protocol):
    """A source of unique identifiers."""

    def object_id(self) -> ObjectId: ...

    def uuid(self) -> bytes: ...


class CompileContext(Struct, frozen=True):
    """The settings that affect how a query is compiled.

    Args:
        collation: The string ordering, or None for simple binary comparison.
        variables: The user variables in scope, without `$$`.
        constants: The values of the command's `let`, for the arguments that must be constant.
        random: Returns a float in [0, 1) for `$rand` and `$sampleRate`. None rejects them.
        identifiers: The source for `$createObjectId` and `$createUUID`. None rejects them.
        clock: Returns the time for `$currentDate`. None rejects it.
        javascript: The script engine for `$function` and `$where`. None disables scripting.
        api_strict: Whether to reject operators outside the Stable API (`apiStrict: true`).
        version: The version of MongoDB whose answers are given.
        syntax: The version whose features are accepted. Stored and rewritten queries may use all.
        fold: Whether to fold constants. Disabling it must not change the results.
        fold_raises: Whether an error in constant folding is raised at once, or at run time.
        current_rebound: Whether `$$CURRENT` may differ from `$$ROOT`, which is then in the `Env`.
        table_scans: Whether the planner may scan a whole collection to evaluate a filter.
        skip_scans: Whether the planner may use an index whose first field is unconstrained.
        report_scan: Receives the namespace and query of each collection scan, on a test server.
        vectorized: Whether scans of large collections may use columns.
        disabled: The optimizations that are switched off; see `psdb_query.switches`.
        note_use: Counts one use of an optimization.
        report: Receives the names that compiled parts read; see `psdb_query.dependencies`.
    """

    collation: Collation | None = None
    variables: frozenset[str] | set[str] = frozenset()
    constants: Env | None = None
    random: Callable[[], float] | None = None
    identifiers: Identifiers | None = None
    clock: Callable[[], DatetimeMS] | None = None
    javascript: ScriptEngine | None = None
    api_strict: bool = False
    version: Version = LATEST
    syntax: Version = LATEST
    fold: bool = True
    fold_raises: bool = True
    current_rebound: bool = False
    table_scans: bool = True
    skip_scans: bool = False
    report_scan: Callable[[Document], None] | None = None
    vectorized: bool = True
    disabled: tuple[str, ...] = ()
    note_use: Callable[[str], None] = lambda _name: None
    report: Callable[[Iterable[str]], None] = lambda _names: None

    def uses(self, name: str) -> bool:
        """Return whether an optimization that applies is switched on, and if so count its use."""
        if name in self.disabled:
            return False
        self.note_use(name)
        return True

    def require(self, since: Version, feature: str, code: int, *, api_v1: bool = True) -> None:
        """Reject a feature that the client cannot use. An older version raises `code` for it."""
        if since > self.syntax:
            raise unavailable(code, feature, since, self.syntax)
        if not api_v1:
            self.reject_if_strict(feature)

    def reject_if_strict(self, feature: str) -> None:
        """Raise APIStrictError (323) if the client allows only the Stable API."""
        if self.api_strict:
            message = f"{feature} is not allowed with 'apiStrict: true' in API Version 1"
            raise MongoError(Code.API_STRICT_ERROR, message)

    def binding(self, *names: str) -> CompileContext:
        """Return a copy of this context with additional variables in scope."""
        if (constants := self.constants) and (hidden := constants.keys() & names):
            constants = {name: constants[name] for name in paced(constants) if name not in hidden}
        return replace(self, variables=self.variables.union(paced(names)), constants=constants)

    def rebinding_current(self, *names: str) -> CompileContext:
        """Return the context for a scope where `$$CURRENT` is bound; the Env must hold `ROOT`."""
        return replace(self.binding(*names), current_rebound=True)


DEFAULT_CONTEXT: Final = CompileContext()
"""A context with no collation, variables, randomness or scripting."""


def make_env(
    now: DatetimeMS,
    cluster_time: Timestamp | None = None,
    let: Mapping[str, Any] | None = None,
    user_roles: list[Any] | None = None,
) -> Env:
    """Create the environment for one execution. `let` maps names to evaluated values."""
    env: Env = dict(let or {})
    env["NOW"] = now
    if cluster_time is not None:
        env["CLUSTER_TIME"] = cluster_time
    env["USER_ROLES"] = [] if user_roles is None else user_roles
    return env
