"""`$top`, `$topN`, `$bottom` and `$bottomN`, which select values by their own sort order.

On ties `$top` prefers earlier documents and `$bottom` later ones, as after a stable sort.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import itemgetter
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.accumulators.core import (
    Accumulator,
    Ranking,
    State,
    StateColumn,
    Values,
    cannot_fail,
    null_if_missing,
    observed,
)
from psdb_query.accumulators.n_argument import n_of_group
from psdb_query.context import SLOT_BASED, CompileContext, Env
from psdb_query.describe import text_of
from psdb_query.expressions.core import Expr, compile_expression, constant, walk_path
from psdb_query.sorting import Sorter, compile_sort

_KEY: Final = itemgetter(0)


class TopBottomState(State):
    """The first (or last) `n` entries by sort key. Each entry is a `[key, output]` pair."""

    __slots__ = ("_entries", "_last", "_n", "_single")

    def __init__(self, n: int, *, last: bool, single: bool) -> None:
        self._n = n
        self._last = last
        self._single = single
        self._entries: list[list[Any]] = []

    def add(self, value: Any) -> None:
        entries = self._entries
        if self._n == 1 and entries:
            key = value[0]
            if key >= entries[0][0] if self._last else key < entries[0][0]:
                entries[0] = value
            return
        entries.append(value)
        if len(entries) > self._n + self._n // 4:  # the surplus counts toward the memory limit
            self._trim()

    def _trim(self) -> None:
        self._entries.sort(key=_KEY)
        if self._last:
            del self._entries[: -self._n]
        else:
            del self._entries[self._n :]

    def finish(self) -> Any:
        """Return the outputs in order, or for `$top` and `$bottom` the single output or null."""
        self._trim()
        outputs = [output for _, output in self._entries]
        if self._single:
            return outputs[0] if outputs else None
        return outputs

    def partial(self) -> Any:
        self._trim()
        return [list(pair) for pair in self._entries]

    def merge(self, partial: Any) -> None:
        self._entries += [[bytes(key), output] for key, output in partial]
        self._trim()

    @property
    def size_bytes(self) -> int:
        return 200 * len(self._entries)


def _parse(name: str, argument: Any, *, has_n: bool) -> dict[str, Any]:
    if type(argument) is not dict:
        raise MongoError(
            5788001, f"specification must be an object; found {name}: {text_of(argument)}"
        )
    allowed = ("n", "output", "sortBy") if has_n else ("output", "sortBy")
    for field in argument:
        if field not in allowed:
            raise MongoError(5788002, f"Unknown argument to {name} '{field}'")
    for code, field in ((5788003, "n"), (5788004, "output"), (5788005, "sortBy")):
        if field in allowed and field not in argument:
            raise MongoError(code, f"Missing value for '{field}'")
    order = argument["sortBy"]
    if type(order) is list:  # treat an array as a document keyed by position
        return {
            **argument,
            "sortBy": {str(position): value for position, value in enumerate(order)},
        }
    if type(order) is not dict:
        raise MongoError(10065, "invalid parameter: expected an object (sortBy)")
    return argument


def _key_function(sorter: Sorter) -> Callable[[Document, Env], bytes]:
    """Return the function that computes a document's sort key.

    MongoDB's slot-based engine uses the key of `$sort`. Its classic engine first evaluates each
    path as an expression, so a path through an array without the field gives `[]` instead of null.
    """
    if all(len(part.parts) <= 1 for part in sorter.parts) and sorter.single != "_id":
        return sorter.key
    names = [str(at) for at in range(len(sorter.parts))]
    by_position = Sorter(
        sorter.spec,
        tuple(
            part if part.meta else replace(part, path=name, parts=(name,))
            for name, part in zip(names, sorter.parts, strict=True)
        ),
        sorter.collation,
    )
    paths = {name: part.parts for name, part in zip(names, sorter.parts, strict=True) if part.parts}

    def key(doc: Document, env: Env) -> bytes:
        if SLOT_BASED in env and sorter.single != "_id":
            return sorter.key(doc, env)
        values = {name: walk_path(doc, parts, 0) for name, parts in paths.items()}
        return by_position.key(values, env)

    return key


def _values(key: Callable[[Document, Env], bytes], output: Expr) -> Values:
    evaluate = output.evaluate

    def values(batch: list[Document], env: Env) -> list[Any]:
        pairs = [[key(doc, env), null_if_missing(evaluate(doc, env))] for doc in batch]
        return observed(pairs, env)

    return values


def _ranked(name: str, *, last: bool, has_n: bool) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_ranked(argument: Any, ctx: CompileContext) -> Accumulator:
        spec = _parse(name, argument, has_n=has_n)
        n = compile_expression(spec["n"], ctx) if has_n else constant(1)
        count = n_of_group(n)
        sorter = compile_sort(spec["sortBy"], ctx)
        output = compile_expression(spec["output"], ctx)

        def new(env: Env, group: Any) -> State:
            return TopBottomState(count(group, env), last=last, single=not has_n)

        key = _key_function(sorter)
        keys = Expr(
            lambda doc, env: [key(doc, env), null_if_missing(output.evaluate(doc, env))],
            paths=sorter.paths | output.paths,
            variables=output.variables,
        )
        values = _values(key, output)
        is_fixed = type(n.value) is int and n.value > 0 and not any(p.meta for p in sorter.parts)
        ranking = Ranking(sorter, n.value, last) if is_fixed and cannot_fail(output) else None
        return Accumulator(
            name, argument, lambda env: StateColumn(partial(new, env), values), (keys,), ranking
        )

    return compile_ranked


ACCUMULATORS: Final = {
    "$bottom": _ranked("$bottom", last=True, has_n=False),
    "$bottomN": _ranked("$bottomN", last=True, has_n=True),
    "$top": _ranked("$top", last=False, has_n=False),
    "$topN": _ranked("$topN", last=False, has_n=True),
}
