"""The `score` option: boosts, constants and function expressions."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import reduce
from typing import Final, TypeAlias

from psdb_base.numpy_import import np
from psdb_query.search.fulltext.columns import Array
from psdb_query.search.fulltext.matches import Matches, constant, runs
from psdb_query.search.fulltext.searcher import Searcher
from psdb_query.search.options import Options

Rescore: TypeAlias = Callable[[Searcher, Matches], Matches]
_Expression: TypeAlias = Callable[[Searcher, Matches], Array]

_EXPRESSIONS: Final = ("add", "constant", "gauss", "log", "log1p", "multiply", "path", "score")
_EXPRESSION_NODES_MAX: Final = 100


def parse_score(parent: Options, name: str = "score") -> Rescore:
    if not parent.has(name):
        return lambda _, matches: matches
    with parent.child(name) as options:
        kind = options.one_of(("boost", "constant", "function"))
        if kind == "function":
            return _function(_ExpressionParser().parse(options.child(kind)))
        with options.child(kind) as modifier:
            if kind == "constant":
                score = modifier.number("value", low=0)
                return lambda _, matches: constant(matches.docs, f"constant({score:g})", score)
            if modifier.one_of(("value", "path")) == "value":
                factor = modifier.positive("value")
                return lambda _, matches: matches.boosted(factor)
            field = _field(modifier.string("path"), modifier.number("undefined", 0))
            return _function(lambda searcher, matches: field(searcher, matches) * matches.scores)


def _function(expression: _Expression) -> Rescore:
    def rescore(searcher: Searcher, matches: Matches) -> Matches:
        with np.errstate(all="ignore"):
            values = expression(searcher, matches)
            # A negative or undefined result, such as the logarithm of 0, scores 0.
            return matches.rescored(np.where(values > 0, values, 0), "function score, from:")

    return rescore


def _field(path: str, undefined: float) -> _Expression:
    """Return the value of a numeric field, or the smallest if it has several."""

    def evaluate(searcher: Searcher, matches: Matches) -> Array:
        results = np.full(len(matches.docs), undefined)
        column = searcher.level.column(path, "number")
        if column is not None:
            docs, values = searcher.entries(column, searcher.mask(matches.docs))
            starts = runs(docs)
            results[np.searchsorted(matches.docs, docs[starts])] = np.fmin.reduceat(values, starts)
        return results

    return evaluate


def _parse_field(parent: Options) -> _Expression:
    if type(parent.value("path")) is str:
        return _field(parent.string("path"), 0.0)
    with parent.child("path") as options:
        return _field(options.string("value"), options.number("undefined", 0))


def _parse_gauss(options: Options) -> _Expression:
    with options:
        field, origin = _parse_field(options), options.number("origin")
        scale, offset = options.number("scale"), options.number("offset", 0)
        decay = options.number("decay", 0.5)
    if scale == 0:
        raise options.error("cannot be 0", "scale")
    if not 0 < decay < 1:
        raise options.error("must be between 0 and 1, exclusive", "decay")

    def evaluate(searcher: Searcher, matches: Matches) -> Array:
        distances = np.maximum(np.abs(field(searcher, matches) - origin) - offset, 0)
        return np.asarray(np.exp(math.log(decay) * (distances / scale) ** 2))

    return evaluate


class _ExpressionParser:
    def __init__(self) -> None:
        self._nodes = 0

    def parse(self, options: Options) -> _Expression:
        self._nodes += 1
        if self._nodes > _EXPRESSION_NODES_MAX:
            raise options.error(f"exceeds the limit of {_EXPRESSION_NODES_MAX} expressions")
        with options:
            kind = options.one_of(_EXPRESSIONS)
            match kind:
                case "add" | "multiply":
                    operands = [*map(self.parse, options.children(kind, options.array(kind)))]
                    if len(operands) < 2:
                        raise options.error("must have at least 2 elements", kind)
                    operation = np.add if kind == "add" else np.multiply
                    return lambda searcher, matches: reduce(
                        operation, (operand(searcher, matches) for operand in operands)
                    )
                case "constant":
                    value = options.number(kind)
                    return lambda _, matches: np.full(len(matches.docs), value)
                case "gauss":
                    return _parse_gauss(options.child(kind))
                case "log" | "log1p":
                    inner, shift = self.parse(options.child(kind)), int(kind == "log1p")
                    return lambda searcher, matches: np.log10(inner(searcher, matches) + shift)
                case "path":
                    return _parse_field(options)
            options.choice("score", ("relevance",))
            return lambda _, matches: matches.scores.astype(float)
