"""The `queryString` operator, in Lucene's query syntax.

`AND` and `OR` have no precedence. `AND` makes the clauses on both sides required, `NOT` excludes
the next clause, and every other clause is optional.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.matching.fuzzy import Fuzzy
from psdb_query.search.fulltext.matching.matches import NO_MATCHES, Matches
from psdb_query.search.fulltext.matching.paths import Path, text_field
from psdb_query.search.fulltext.matching.patterns import compile_regexp, compile_wildcard
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher, check_clause_count
from psdb_query.search.fulltext.matching.text_fields import TextField
from psdb_query.search.fulltext.operators.text import analyze, as_phrase, word_clauses
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

type _Clause = Callable[[], Matches]
type _Node = Callable[[Searcher], _Clause | None]
"""Prepares a clause. It returns None if only stop words are left, which drops the clause."""

_DEPTH_MAX: Final = 50
_LENGTH_MAX: Final = 100_000
_WORD: Final = r'(?:[^\s+\-!():^\[\]"{}~\\/]|\\.)(?:[^\s!():^\[\]"{}~\\/]|\\.)*+'
_QUOTED: Final = r'"(?:[^"\\]|\\.)*+"'
_BOUND: Final = rf"{_QUOTED}|[^\s\]}}]++"
_KEYWORD_END: Final = r'(?![^\s!():^\[\]"{}~/])'


def _syntax(pattern: str) -> re.Pattern[str]:
    return re.compile(rf"\s*+(?:{pattern})", re.DOTALL)


_CONJUNCTION: Final = _syntax(rf"(AND|&&){_KEYWORD_END}|(?:OR|\|\|){_KEYWORD_END}")
_MODIFIER: Final = _syntax(rf"(\+)|[-!]|NOT{_KEYWORD_END}")
_FIELD: Final = _syntax(rf"({_WORD})\s*:")
_OPEN: Final = _syntax(r"\(")
_CLOSE: Final = _syntax(r"\)")
_END: Final = _syntax(r"\Z|(?=\))")
_RANGE: Final = _syntax(rf"([\[{{])\s*({_BOUND})\s+TO\s+({_BOUND})\s*([\]}}])")
_REGEXP: Final = _syntax(r"/((?:[^/\\]|\\.)*+)/")
_TERM: Final = _syntax(rf"({_QUOTED}|{_WORD})(~([0-9]{{1,9}})?)?")
_BOOST: Final = _syntax(r"\^([0-9]{1,9}(?:\.[0-9]{1,9})?)")
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)


def parse_query_string(options: Options) -> Operator:
    path, query = options.string("defaultPath", empty=True), options.string("query")
    if len(query) > _LENGTH_MAX:
        raise options.error(f"cannot be longer than {_LENGTH_MAX} characters", "query")
    root = _Parser(query).parse(path)

    def run(searcher: Searcher) -> Matches:
        clause = root(searcher)
        return NO_MATCHES if clause is None else clause()

    return run


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text.rstrip()
        self._at = self._clauses = 0

    def parse(self, path: str) -> _Node:
        root = self._group(path, 0)
        if self._at < len(self._text):
            raise self._error("unbalanced parenthesis")
        return root

    def _error(self, problem: str) -> MongoError:
        return search_error(f"Cannot parse queryString at position {self._at}: {problem}")

    def _take(self, syntax: re.Pattern[str]) -> re.Match[str] | None:
        found = syntax.match(self._text, self._at)
        if found:
            self._at = found.end()
        return found

    def _group(self, path: str, depth: int) -> _Node:
        if depth > _DEPTH_MAX:
            raise self._error("too many nested parentheses")
        members: list[tuple[str, _Node]] = []
        while not members or not self._take(_END):
            conjunction = self._take(_CONJUNCTION) if members else None
            is_and = bool(conjunction and conjunction[1])
            if is_and and members[-1][0] == "should":
                members[-1] = ("must", members[-1][1])
            if modifier := self._take(_MODIFIER):
                occurrence = "must" if modifier[1] else "must_not"
            else:
                occurrence = "must" if is_and else "should"
            members.append((occurrence, self._clause(path, depth)))
        return _boolean(members)

    def _clause(self, path: str, depth: int) -> _Node:
        if field := self._take(_FIELD):
            path = _unescape(field[1])
        if self._take(_OPEN):
            node = self._group(path, depth + 1)
            if not self._take(_CLOSE):
                raise self._error("expected ')'")
        else:
            self._clauses += 1
            check_clause_count(self._clauses)
            node = self._value(path)
        boost = self._take(_BOOST)
        return node if boost is None else _boosted(node, float(boost[1]))

    def _value(self, path: str) -> _Node:
        if bounds := self._take(_RANGE):
            return _leaf(path, lambda field: _range(field, *bounds.groups()))
        if regexp := self._take(_REGEXP):
            return _leaf(path, lambda field: field.pattern(compile_regexp(regexp[1])))
        term = self._take(_TERM)
        if term is None or term[1] in ("AND", "OR", "NOT", "&&", "||"):
            raise self._error("expected a term")
        text = term[1]
        if text.startswith('"'):
            return _words(path, _unescape(text), slop=int(term[3] or 0))
        if text == "*" == path:
            return _everything
        if re.search(r"[*?]", _ESCAPE.sub("", text)):
            if text[0] in "*?" and text != "*":
                raise self._error("a term cannot begin with a wildcard")
            return _leaf(path, lambda field: field.pattern(compile_wildcard(_normal(field, text))))
        if term[2]:
            fuzzy = Fuzzy(min(int(term[3] or 2), 2))
            return _leaf(path, lambda field: field.fuzzy(_normal(field, _unescape(text)), fuzzy))
        return _words(path, _unescape(text), slop=None)


def _unescape(text: str) -> str:
    return _ESCAPE.sub(r"\1", text[1:-1] if text.startswith('"') else text)


def _normal(field: TextField, text: str) -> str:
    return field.type.search_analyzer.normalize(text)


def _range(field: TextField, opening: str, first: str, last: str, closing: str) -> Matches:
    low, high = (_normal(field, _unescape(bound)).encode() for bound in (first, last))
    # A term followed by a zero byte is the next higher term.
    return field.between(
        b"" if first == "*" else low + b"\0" * (opening == "{"),
        b"\xff" if last == "*" else high + b"\0" * (closing == "]"),
    )


def _everything(searcher: Searcher) -> _Clause | None:
    return searcher.everything


def _leaf(path: str, match: Callable[[TextField], Matches]) -> _Node:
    def prepare(searcher: Searcher) -> _Clause | None:
        searcher.clauses.add()
        pace(100)
        return lambda: match(text_field(searcher, Path(path)))

    return prepare


def _words(path: str, text: str, slop: int | None) -> _Node:
    """Match a phrase, or any of the words if there is no slop."""

    def prepare(searcher: Searcher) -> _Clause | None:
        searcher.clauses.add()
        field = text_field(searcher, Path(path))
        tokens = analyze(field, text)
        if not tokens:
            return None
        if slop is None:
            return lambda: searcher.any_of(word_clauses(field, tokens))
        return lambda: field.phrase(as_phrase(tokens, slop))

    return prepare


def _boosted(node: _Node, factor: float) -> _Node:
    def prepare(searcher: Searcher) -> _Clause | None:
        clause = node(searcher)
        return None if clause is None else lambda: clause().boosted(factor)

    return prepare


def _boolean(members: list[tuple[str, _Node]]) -> _Node:
    def prepare(searcher: Searcher) -> _Clause | None:
        clauses: dict[str, list[_Clause]] = {"must": [], "should": [], "must_not": []}
        for occurrence, node in members:
            clause = node(searcher.negated() if occurrence == "must_not" else searcher)
            if clause is not None:
                clauses[occurrence].append(clause)
        if not any(clauses.values()):
            return None
        if len(members) == 1 and not clauses["must_not"]:
            return clause
        return lambda: searcher.combine(
            must=(clause() for clause in clauses["must"]),
            should=(clause() for clause in clauses["should"]),
            must_not=(clause() for clause in clauses["must_not"]),
        )

    return prepare
