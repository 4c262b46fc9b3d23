"""The `score` option: boosts, constants and function expressions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, runs
from psdb_query.search.fulltext.matching.matches import Matches, constant
from psdb_query.search.fulltext.matching.searcher import Searcher
from psdb_query.search.options import Options
from psdb_query.search.slices import pace_elements

type Rescore = Callable[[Searcher, Matches], Matches]
type _Expression = Callable[[Searcher, Matches], Array]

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
                return lambda _, matches: constant(matches.docs, "constant score", score)
            if modifier.one_of(("value", "path")) == "value":
                factor = modifier.positive("value")
                return lambda _, matches: matches.boosted(factor)
            field = _field(modifier.string("path"), modifier.number("undefined", 0))
            return _function(_folded(np.multiply, [field, _relevance]))


def _function(expression: _Expression) -> Rescore:
    def rescore(searcher: Searcher, matches: Matches) -> Matches:
        values = expression(searcher, matches)
        # A negative or undefined result, such as the logarithm of 0, scores 0.
        return matches.rescored(np.where(values > 0, values, 0), "function score, from:")

    return rescore


def _relevance(_searcher: Searcher, matches: Matches) -> Array:
    pace_elements(len(matches.docs))
    return matches.scores.astype(float)


def _field(path: str, undefined: float) -> _Expression:
    """Return the value of a numeric field, or the smallest if it has several."""

    def evaluate(searcher: Searcher, matches: Matches) -> Array:
        results = np.full(len(matches.docs), undefined)
        docs, values = searcher.entries(path, "number", searcher.mask(matches.docs))
        starts = runs(docs)
        results[np.searchsorted(matches.docs, docs[starts])] = np.fmin.reduceat(values, starts)
        pace_elements(len(searcher.live) + len(docs))
        return results

    return evaluate


def _mapped(function: Callable[[Array], Array], operand: _Expression) -> _Expression:
    def evaluate(searcher: Searcher, matches: Matches) -> Array:
        values = operand(searcher, matches)
        with np.errstate(all="ignore"):
            return function(values)

    return evaluate


def _folded(function: Callable[[Array, Array], Array], operands: list[_Expression]) -> _Expression:
    def evaluate(searcher: Searcher, matches: Matches) -> Array:
        total = operands[0](searcher, matches)
        for operand in operands[1:]:
            values = operand(searcher, matches)
            with np.errstate(all="ignore"):
                total = function(total, values)
        return total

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
    return _mapped(
        lambda values: decay ** ((np.maximum(np.abs(values - origin) - offset, 0) / scale) ** 2),
        field,
    )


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
                    return _folded(np.add if kind == "add" else np.multiply, operands)
                case "constant":
                    value = options.number(kind)
                    return _mapped(lambda scores: np.full_like(scores, value), _relevance)
                case "gauss":
                    return _parse_gauss(options.child(kind))
                case "log" | "log1p":
                    inner, shift = self.parse(options.child(kind)), int(kind == "log1p")
                    return _mapped(lambda values: np.log10(values + shift), inner)
                case "path":
                    return _parse_field(options)
            options.choice("score", ("relevance",))
            return _relevance
