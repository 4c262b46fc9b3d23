"""The accumulator interface: a compiled argument and a column that holds one state per group.

`$group` assigns each group a number (its slot) and passes whole batches to each accumulator: the
documents and their slots. The accumulator evaluates its argument for the whole batch, so the common
accumulators run one tight loop per batch. A column can export a state as a BSON value (`partial`)
and import one (`merge`). Spilling to disk and merging the results of shards both rely on this.
"""

from __future__ import annotations

import importlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import SORT_MEMORY_BYTES_MAX
from psdb_base.mongodb_versions import OLDEST
from psdb_query.accumulators.table import ACCUMULATORS, SINCE
from psdb_query.context import CompileContext, Env, Evaluate, evaluate_each
from psdb_query.expressions.core import ARRAY_LITERAL, CONSTANT, FIELD_PATH, OBJECT_LITERAL, Expr
from psdb_query.repeated_arguments import combine_arguments
from psdb_query.sorting import Sorter, column_of

type Values = Callable[[list[Document], Env], list[Any]]
"""`(batch, environment) -> one value per document`, with MISSING for absent values."""


class Column(ABC):
    """The states of one accumulator, indexed by slot.

    `open` is called with the ids of new groups before any of their values arrive. Slots are
    numbered from 0 in that order.
    """

    __slots__ = ()
    bytes_per_slot: ClassVar[int] = 64
    """The approximate size of an empty state."""

    def emulate_slot_based(self) -> None:  # noqa: B027 -- most results do not depend on it
        """Produce the results of MongoDB's slot-based engine. Called before `open`."""

    @abstractmethod
    def open(self, ids: Sequence[Any]) -> None:
        """Create the states for new groups with the given ids."""

    @abstractmethod
    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        """Add a batch; `slots[i]` is the group of document `i`."""

    @abstractmethod
    def finish(self, slot: int) -> Any:
        """Return the result of a group."""

    @abstractmethod
    def partial(self, slot: int) -> Any:
        """Return the state of a group as a BSON value."""

    @abstractmethod
    def merge(self, slot: int, partial: Any) -> None:
        """Merge in a state that `partial` exported, possibly on another node."""

    def merge_all(self, slots: Sequence[int], partials: list[Any]) -> None:
        """Merge in one state for each of some slots."""
        for slot, partial in zip(slots, partials, strict=True):
            self.merge(slot, partial)

    def bytes_kept(self) -> int:
        """Estimate the memory that the states use beyond `bytes_per_slot`."""
        return 0

    def selected(self) -> list[Any]:
        """Return the states that are each one value of the input, which `bytes_kept` omits."""
        return []


class Ranking(Struct, frozen=True):
    """Only the first or last `n` documents of a group affect a result.

    Attributes:
        sorter: A sort on paths, or None for the order of the input.
    """

    sorter: Sorter | None
    n: int
    last: bool


class Accumulator(Struct, frozen=True):
    """A compiled accumulator.

    Args:
        name: The accumulator's name, including the `$`.
        argument: The uncompiled specification of its argument.
        new_column: Creates the states for one execution, given its variables.
        operands: The expressions that it evaluates for each document.
        ranking: Allows other documents to be skipped. Their evaluation could not have failed.
    """

    name: str
    argument: Any
    new_column: Callable[[Env], Column]
    operands: tuple[Expr, ...]
    ranking: Ranking | None = None

    @property
    def reads(self) -> frozenset[str]:
        """The document paths that the accumulator reads."""
        return frozenset(path for operand in self.operands for path in operand.paths)


class State(ABC):
    """The state of an accumulator for a single group, used by `StateColumn`."""

    __slots__ = ()

    @abstractmethod
    def add(self, value: Any) -> None:
        """Add the evaluated argument of one document."""

    @abstractmethod
    def finish(self) -> Any:
        """Return the result so far."""

    @abstractmethod
    def partial(self) -> Any:
        """Return the state as a BSON value."""

    @abstractmethod
    def merge(self, partial: Any) -> None:
        """Merge in a state that `partial` exported."""

    @property
    def size_bytes(self) -> int:
        """The estimated memory that the state uses."""
        return 0


class StateColumn(Column):
    """A generic column, a list of `State` objects, for accumulators without a specialized one."""

    __slots__ = ("_new", "_states", "_values")
    bytes_per_slot = 160

    def __init__(self, new: Callable[[Any], State], values: Values) -> None:
        self._new = new
        self._values = values
        self._states: list[State] = []

    def open(self, ids: Sequence[Any]) -> None:
        self._states.extend(map(self._new, ids))

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        states = self._states
        for slot, value in zip(slots, self._values(batch, env), strict=True):
            states[slot].add(value)

    def finish(self, slot: int) -> Any:
        return self._states[slot].finish()

    def partial(self, slot: int) -> Any:
        return self._states[slot].partial()

    def merge(self, slot: int, partial: Any) -> None:
        self._states[slot].merge(partial)

    def bytes_kept(self) -> int:
        return sum(state.size_bytes for state in self._states)


COLUMNS: Final = "\0columns"
"""The environment key of a cache that lets operands share the columns of one batch.

A caller that evaluates several operands over a batch stores a pair under this key: the batch and an
empty dict, which is then filled with columns by path. A subset of the batch does not use the cache.
"""


def _shared_column(batch: list[Document], path: str, env: Env) -> list[Any]:
    shared = env.get(COLUMNS)
    if shared is None or shared[0] is not batch:
        return column_of(batch, path)
    found = shared[1].get(path)
    if found is None:
        found = shared[1][path] = column_of(batch, path)
    column: list[Any] = found
    return column


def values_of(expr: Expr) -> Values:
    """Return a batch evaluator for an expression, with fast paths for constants and fields."""
    if expr.is_constant:
        value = expr.value
        return lambda batch, _env: [value] * len(batch)
    path = expr.path
    if path is not None and "." not in path:
        return lambda batch, env: _shared_column(batch, path, env)
    evaluate = expr.evaluate
    if path is not None and path.count(".") == 1:
        first, _, second = path.partition(".")
        return _nested_column(first, second, evaluate)
    return lambda batch, env: observed(evaluate_each(evaluate, batch, env), env)


OBSERVER: Final = "\0observer"
"""The environment key of a function that receives each list of values that an operand computes."""


def observed(values: list[Any], env: Env) -> list[Any]:
    """Pass computed values to the `OBSERVER`, if there is one, and return them."""
    if OBSERVER in env:
        env[OBSERVER](values)
    return values


def _nested_column(first: str, second: str, evaluate: Evaluate) -> Values:
    """Return a batch evaluator for a path with two components."""

    def values(batch: list[Document], env: Env) -> list[Any]:
        outer = _shared_column(batch, first, env)
        if set(map(type, outer)) == {dict}:
            return column_of(outer, second)
        return [evaluate(doc, env) for doc in batch]

    return values


def simple(
    name: str, argument: Any, operand: Expr, new_column: Callable[[Values], Column]
) -> Accumulator:
    """Build an accumulator of one expression whose column takes a batch evaluator."""
    values = values_of(operand)
    return Accumulator(name, argument, lambda _env: new_column(values), (operand,))


def compile_accumulator(
    field: str, spec: Any, ctx: CompileContext, *, what: str = "group operator"
) -> Accumulator:
    """Compile the accumulator of the output field `field`, such as `{"$sum": "$x"}`.

    Raises MongoDB's errors for an invalid field name, a specification that is not an object with
    exactly one known accumulator, an array argument, or an argument that the accumulator rejects.
    """
    if type(spec) is not dict or not next(iter(spec), "").startswith("$"):
        raise MongoError(40234, f"The field '{field}' must be an accumulator object")
    if "." in field:
        raise MongoError(40235, f"The field name '{field}' cannot contain '.'")
    if field.startswith("$"):
        raise MongoError(40236, f"The field name '{field}' cannot be an operator name")
    if len(spec) != 1:
        raise MongoError(40238, f"The field '{field}' must specify one accumulator")
    ((name, argument),) = spec.items()
    if type(argument) is list:
        raise MongoError(40237, f"The {name} accumulator is a unary operator")
    if name not in ACCUMULATORS:
        raise MongoError(15952, f"unknown {what} '{name}'")
    ctx.require(SINCE.get(name, OLDEST), f"The accumulator {name}", 15952)
    return compile_named_accumulator(name, argument, ctx)


def compile_named_accumulator(name: str, argument: Any, ctx: CompileContext) -> Accumulator:
    """Compile an accumulator whose name is known to be in `ACCUMULATORS`."""
    module_name = ACCUMULATORS[name]
    if module_name is None:
        raise MongoError(Code.NOT_IMPLEMENTED, f"The accumulator '{name}' is not supported")
    module = importlib.import_module(f"psdb_query.accumulators.{module_name}")
    compiled: Accumulator = module.ACCUMULATORS[name](combine_arguments(name, argument), ctx)
    return compiled


def cannot_fail(expr: Expr) -> bool:
    """Return whether an expression consists of paths and constants, in objects and arrays."""
    if expr.operator in (ARRAY_LITERAL, OBJECT_LITERAL):
        return all(map(cannot_fail, expr.operands))
    return expr.operator in (CONSTANT, FIELD_PATH)


def null_if_missing(value: Any) -> Any:
    return None if value is MISSING else value


def check_memory(name: str, used_bytes: int, limit_bytes: int = SORT_MEMORY_BYTES_MAX) -> None:
    """Raise ExceededMemoryLimit (146) if the state of one group exceeds the limit."""
    if used_bytes > limit_bytes:
        raise MongoError(
            Code.EXCEEDED_MEMORY_LIMIT,
            f"{name} used too much memory and cannot spill to disk. Used: {used_bytes} bytes. "
            f"Memory limit: {limit_bytes} bytes",
        )
