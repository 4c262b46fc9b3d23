"""`$accumulator`, a custom accumulator defined by JavaScript functions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from bson.code import Code as JavaScript
from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_query.accumulators.core import Accumulator, Column, Values, values_of
from psdb_query.context import CompileContext, Env
from psdb_query.dependencies import JAVASCRIPT
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import Expr, compile_expression, constant
from psdb_query.expressions.variables import compile_constant
from psdb_query.sizes import size_of

_FUNCTIONS: Final = ("accumulate", "finalize", "init", "merge")
_FINALIZED_GROUPS: Final = 256
_REQUIRED: Final = (
    (4544707, "init"),
    (4544708, "accumulate"),
    (4544709, "merge"),
    (4544710, "accumulateArgs"),
)


class _Functions(Struct, frozen=True):
    """The user's functions. `each` maps one of them over many groups with few requests."""

    init: Callable[[list[Any]], Any]
    accumulate: Callable[[Any, list[list[Any]]], Any]
    merge: Callable[[list[Any]], Any]
    finalize: Callable[[list[Any]], Any] | None
    each: Callable[[Callable[[Any], Any], Sequence[Any]], list[Any]]


class JavaScriptColumn(Column):
    """The states that the user's JavaScript functions create and update.

    The values of a batch are folded into their states within the script process.
    """

    __slots__ = ("_env", "_finished", "_functions", "_initial", "_states", "_values")
    bytes_per_slot = 160

    def __init__(self, functions: _Functions, initial: Expr, values: Values, env: Env) -> None:
        self._env = env
        self._functions = functions
        self._initial = initial
        self._values = values
        self._states: list[Any] = []
        self._finished: dict[int, Any] = {}

    def open(self, ids: Sequence[Any]) -> None:
        self._states += self._functions.each(self._initial_state, ids)

    def _initial_state(self, group: Any) -> Any:
        arguments = self._initial.evaluate(group if type(group) is dict else {}, self._env)
        if type(arguments) is not list:
            raise MongoError(
                4544711, f"$accumulator initArgs must evaluate to an array: {value_text(arguments)}"
            )
        return self._functions.init(arguments)

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        calls: dict[int, list[list[Any]]] = {}
        for slot, value in zip(slots, self._values(batch, env), strict=True):
            if type(value) is not list:
                raise MongoError(
                    4544712,
                    f"$accumulator accumulateArgs must evaluate to an array: {value_text(value)}",
                )
            calls.setdefault(slot, []).append(value)
        states, fold = self._states, self._functions.accumulate
        results = self._functions.each(lambda slot: fold(states[slot], calls[slot]), list(calls))
        for slot, state in zip(calls, results, strict=True):
            states[slot] = state

    def finish(self, slot: int) -> Any:
        """Return a result. No state changes any more, so the next ones are computed with it."""
        states, finalize = self._states, self._functions.finalize
        if finalize is None:
            return states[slot]
        if slot not in self._finished:
            slots = range(slot, min(slot + _FINALIZED_GROUPS, len(states)))
            results = self._functions.each(lambda at: finalize([states[at]]), slots)
            self._finished = dict(zip(slots, results, strict=True))
        return self._finished.pop(slot)

    def partial(self, slot: int) -> Any:
        return self._states[slot]

    def merge(self, slot: int, partial: Any) -> None:
        self._states[slot] = self._functions.merge([self._states[slot], partial])

    def bytes_kept(self) -> int:
        return sum(map(size_of, self._states))


def _source(field: str, spec: Any, ctx: CompileContext) -> str:
    expr = compile_constant(spec, ctx)
    if not expr.is_constant:
        raise MongoError(4544701, f"$accumulator '{field}' must be a constant expression")
    if type(expr.value) not in (str, JavaScript):
        raise MongoError(4544702, f"$accumulator '{field}' must be a String or Code")
    return str(expr.value)


def _check_lang(value: Any) -> None:
    if type(value) is not str:
        raise MongoError(4544704, f"$accumulator lang must be a string; found: {type_name(value)}")
    if value != "js":
        raise MongoError(4544705, "$accumulator only supports lang: 'js'")


def _parse(argument: Any, ctx: CompileContext) -> dict[str, str]:
    """Validate the specification and return the source of each function."""
    if type(argument) is not dict:
        raise MongoError(
            4544703, f"$accumulator expects an object as an argument; found: {type_name(argument)}"
        )
    sources: dict[str, str] = {}
    for field, value in argument.items():
        if field in _FUNCTIONS:
            sources[field] = _source(field, value, ctx)
        elif field == "lang":
            _check_lang(value)
        elif field not in ("accumulateArgs", "initArgs"):
            raise MongoError(4544706, f"$accumulator got an unexpected field: {field}")
    for code, field in _REQUIRED:
        if field not in argument:
            raise MongoError(code, f"$accumulator missing required argument '{field}'")
    return sources


def _compile(argument: Any, ctx: CompileContext) -> Accumulator:
    sources = _parse(argument, ctx)
    if ctx.javascript is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    ctx.report((JAVASCRIPT,))
    engine = ctx.javascript
    functions = _Functions(
        engine.compile_function(sources["init"]),
        engine.compile_fold(sources["accumulate"]),
        engine.compile_function(sources["merge"]),
        engine.compile_function(sources["finalize"]) if "finalize" in sources else None,
        engine.each,
    )
    init_args = argument.get("initArgs", MISSING)
    initial = constant([]) if init_args is MISSING else compile_expression(init_args, ctx)
    operand = compile_expression(argument["accumulateArgs"], ctx)
    new_column = partial(JavaScriptColumn, functions, initial, values_of(operand))
    return Accumulator("$accumulator", argument, new_column, (operand,))


ACCUMULATORS: Final = {"$accumulator": _compile}
