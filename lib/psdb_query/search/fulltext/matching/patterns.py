"""Wildcard patterns and Lucene's regular expressions, matched in linear time.

A state of the automaton is the expression that the rest of the input must match, a Brzozowski
derivative. States are created on demand. This supports intersection and complement, which
backtracking engines lack, and no pattern can cause a timeout.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace
from psdb_query.search.model import search_error

_NOTHING: Final = 0
_EMPTY: Final = 1
_ANY_CHARACTER: Final = 2
_ANY_STRING: Final = 3
_UNBOUNDED: Final = 1 << 62
_DEPTH_MAX: Final = 20
_ELEMENTS_MAX: Final = 10_000
_WORK_MAX: Final = 200_000
_LENGTH_MAX: Final = 1 << 20

_WILDCARD_PART: Final = re.compile(r"(\*+)|(\?)|\\(.)|([^*?\\]+|\\)", re.DOTALL)
_LITERAL_RUN: Final = re.compile(r'[^.?+*|{\[()"\\#@&<~]+(?![?+*{])')
_COUNTS: Final = re.compile(r"\{([0-9]{1,9})(,([0-9]{1,9})?)?\}")
_INTERVAL: Final = re.compile(r"<([0-9]{1,18})-([0-9]{1,18})>")
_CLASSES: Final = {
    "d": (("0", "9"),),
    "s": (("\t", "\n"), ("\r", "\r"), (" ", " ")),
    "w": (("0", "9"), ("A", "Z"), ("_", "_"), ("a", "z")),
}


def _too_complex() -> MongoError:
    return search_error("The pattern is too complex")


class Pattern:
    """An automaton that matches whole terms. States are numbers that index its lists.

    Attributes:
        work: The steps spent on creating states so far.
    """

    def __init__(self) -> None:
        self.start = _NOTHING
        self.work = 0
        self._states: dict[tuple[Any, ...], int] = {}
        self._nodes: list[tuple[Any, ...]] = []
        self._accepts: list[bool] = []
        self._moves: list[dict[str, int]] = []
        self._state(("or", frozenset()), accepts=False)
        self._state(("literal", ""), accepts=True)
        self.characters((), negated=True)
        self.repeat(_ANY_CHARACTER, 0, _UNBOUNDED)

    @property
    def prefix(self) -> tuple[str, bool]:
        """The literal that begins every match, and whether it is the only match."""
        node = self._nodes[self.start]
        head = self._nodes[node[1]] if node[0] == "sequence" else node
        return (head[1], head is node) if head[0] == "literal" else ("", False)

    def matches(self, term: str) -> bool:
        return self.decide(term)[0]

    def decide(self, term: str) -> tuple[bool, int | None]:
        """Return whether a term matches, and the length of a prefix that decides it, if any."""
        state, moves, length = self.start, self._moves, 0
        for character in term:
            following = moves[state].get(character)
            state = self._move(state, character) if following is None else following
            length += 1  # noqa: SIM113 -- faster than `enumerate`
            if state in (_NOTHING, _ANY_STRING):
                return state == _ANY_STRING, length
        return self._accepts[state], None

    def _state(self, node: tuple[Any, ...], *, accepts: bool) -> int:
        state = self._states.setdefault(node, len(self._nodes))
        if state == len(self._nodes):
            self._nodes.append(node)
            self._accepts.append(accepts)
            self._moves.append({})
        return state

    def literal(self, text: str) -> int:
        return self._state(("literal", text), accepts=not text)

    def characters(self, ranges: tuple[tuple[str, str], ...], *, negated: bool = False) -> int:
        return self._state(("characters", ranges, negated), accepts=False)

    def interval(self, low: int, high: int, width: int, digits: str = "") -> int:
        """Match a decimal number in a range. A width of 0 allows any number of leading zeros."""
        accepts = bool(digits) and width in (0, len(digits)) and low <= int(digits) <= high
        return self._state(("interval", low, high, width, digits), accepts=accepts)

    def sequence(self, parts: list[int]) -> int:
        rest = _EMPTY
        for part in reversed(parts):
            if _NOTHING in (part, rest):
                return _NOTHING
            if rest == _EMPTY:
                rest = part
            elif part != _EMPTY:
                accepts = self._accepts[part] and self._accepts[rest]
                rest = self._state(("sequence", part, rest), accepts=accepts)
        return rest

    def repeat(self, body: int, low: int, high: int) -> int:
        if high == 0:
            return _EMPTY
        low = 0 if self._accepts[body] else low
        return self._state(("repeat", body, low, high), accepts=low == 0)

    def complement(self, body: int) -> int:
        return self._state(("not", body), accepts=not self._accepts[body])

    def combine(self, operator: str, operands: Iterable[int]) -> int:
        """Return the union ("or") or the intersection ("and") of some states."""
        neutral, absorbing = (
            (_NOTHING, _ANY_STRING) if operator == "or" else (_ANY_STRING, _NOTHING)
        )
        flat: set[int] = set()
        for operand in operands:
            node = self._nodes[operand]
            flat.update(node[1] if node[0] == operator else (operand,))
        self.work += len(flat)
        flat.discard(neutral)
        if absorbing in flat or len(flat) <= 1:
            return absorbing if absorbing in flat else next(iter(flat), neutral)
        accepts = (any if operator == "or" else all)(self._accepts[state] for state in flat)
        return self._state((operator, frozenset(flat)), accepts=accepts)

    def _move(self, state: int, character: str) -> int:
        moves = self._moves[state]
        if character not in moves:
            self.work += 1
            pace(5)
            if self.work > _WORK_MAX:
                raise _too_complex()
            moves[character] = self._derivative(self._nodes[state], character)
        return moves[character]

    def _derivative(self, node: tuple[Any, ...], character: str) -> int:
        match node:
            case ("literal", text) if text.startswith(character):
                self.work += len(text) // 256
                return self.literal(text[1:])
            case ("characters", ranges, negated):
                self.work += len(ranges) // 8
                listed = any(low <= character <= high for low, high in ranges)
                return _EMPTY if listed != negated else _NOTHING
            case ("sequence", _, _):
                return self._sequence_derivative(node, character)
            case ("repeat", body, low, high):
                fewer = self.repeat(body, max(low - 1, 0), high if high == _UNBOUNDED else high - 1)
                return self.sequence([self._move(body, character), fewer])
            case ("or" | "and" as operator, operands):
                return self.combine(operator, [self._move(one, character) for one in operands])
            case ("not", body):
                return self.complement(self._move(body, character))
            case ("interval", low, high, width, digits) if "0" <= character <= "9":
                digits = digits + character if width else str(int(digits + character))
                if int(digits) <= high and len(digits) <= (width or len(digits)):
                    return self.interval(low, high, width, digits)
        return _NOTHING

    def _sequence_derivative(self, node: tuple[Any, ...], character: str) -> int:
        alternatives = []
        while True:
            _, head, rest = node
            self.work += 1
            alternatives.append(self.sequence([self._move(head, character), rest]))
            if not self._accepts[head]:
                break
            node = self._nodes[rest]
            if node[0] != "sequence":
                alternatives.append(self._move(rest, character))
                break
        return self.combine("or", alternatives)


def compile_wildcard(text: str) -> Pattern:
    """Compile a pattern of `*`, `?` and characters, which a backslash may escape."""
    pattern = Pattern()
    parts = []
    for count, found in enumerate(_WILDCARD_PART.finditer(text)):
        if count > _ELEMENTS_MAX:
            raise _too_complex()
        if found[1] or found[2]:
            parts.append(_ANY_STRING if found[1] else _ANY_CHARACTER)
        else:
            parts.append(pattern.literal(found[3] or found[4]))
    pattern.start = pattern.sequence(parts)
    return pattern


def compile_regexp(text: str) -> Pattern:
    """Compile a regular expression. Raises UnknownError (8) if it is invalid or too complex."""
    if len(text) > _LENGTH_MAX:
        raise _too_complex()
    return _Parser(text).parse()


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text
        self._at = self._elements = 0
        self._pattern = Pattern()

    def parse(self) -> Pattern:
        self._pattern.start = self._union(0) if self._text else _EMPTY
        if self._at < len(self._text):
            raise self._error("the end of the pattern")
        return self._pattern

    def _error(self, expected: str) -> MongoError:
        return search_error(
            f"Invalid regular expression: expected {expected} at position {self._at}"
        )

    def _sees(self, characters: str) -> bool:
        return self._at < len(self._text) and self._text[self._at] in characters

    def _take(self, character: str) -> bool:
        seen = self._sees(character)
        self._at += seen
        return seen

    def _take_match(self, syntax: re.Pattern[str]) -> re.Match[str] | None:
        found = syntax.match(self._text, self._at)
        if found:
            self._at = found.end()
        return found

    def _next(self) -> str:
        if self._at == len(self._text):
            raise self._error("a character")
        self._count(0)
        self._at += 1
        return self._text[self._at - 1]

    def _count(self, depth: int) -> None:
        self._elements += 1
        pace(3)
        if depth > _DEPTH_MAX or self._elements > _ELEMENTS_MAX:
            raise _too_complex()

    def _union(self, depth: int) -> int:
        operands = [self._intersection(depth)]
        while self._take("|"):
            operands.append(self._intersection(depth))
        return self._pattern.combine("or", operands)

    def _intersection(self, depth: int) -> int:
        operands = [self._sequence(depth)]
        while self._take("&"):
            operands.append(self._sequence(depth))
        return self._pattern.combine("and", operands)

    def _sequence(self, depth: int) -> int:
        parts: list[int] = []
        while not parts or (self._at < len(self._text) and not self._sees(")|&")):
            self._count(depth)
            run = self._take_match(_LITERAL_RUN)
            parts.append(self._pattern.literal(run[0]) if run else self._repetition(depth))
        return self._pattern.sequence(parts)

    def _repetition(self, depth: int) -> int:
        body = self._atom(depth)
        stacked = 0
        while self._sees("?*+{"):
            stacked += 1
            if stacked > 3:
                raise _too_complex()
            body = self._pattern.repeat(body, *self._counts())
        return body

    def _counts(self) -> tuple[int, int]:
        if not self._sees("{"):
            return {"?": (0, 1), "*": (0, _UNBOUNDED), "+": (1, _UNBOUNDED)}[self._next()]
        found = self._take_match(_COUNTS)
        if found is None or (found[3] and int(found[3]) < int(found[1])):
            raise self._error("a valid repetition count")
        return int(found[1]), int(found[3] or (_UNBOUNDED if found[2] else found[1]))

    def _atom(self, depth: int) -> int:
        self._count(depth)
        if self._sees("<"):
            found = self._take_match(_INTERVAL)
            if found is None:
                raise self._error("an interval such as <1-10>")
            low, high = sorted((int(found[1]), int(found[2])))
            return self._pattern.interval(
                low, high, len(found[1]) * (len(found[1]) == len(found[2]))
            )
        character = self._next()
        match character:
            case "~":
                return self._pattern.complement(self._atom(depth + 1))
            case "." | "@" | "#":
                return {".": _ANY_CHARACTER, "@": _ANY_STRING, "#": _NOTHING}[character]
            case "[":
                return self._bracket()
            case "(":
                inner = _EMPTY if self._sees(")") else self._union(depth + 1)
                if not self._take(")"):
                    raise self._error("')'")
                return inner
            case '"':
                quoted, quote, _ = self._text[self._at :].partition('"')
                if not quote:
                    raise self._error("'\"'")
                self._at += len(quoted) + 1
                return self._pattern.literal(quoted)
            case "\\":
                return self._class() or self._pattern.literal(self._next())
        return self._pattern.literal(character)

    def _class(self) -> int | None:
        """Parse the letter of a class such as digits, if one follows the backslash."""
        if not self._sees("dswDSW"):
            return None
        letter = self._next()
        return self._pattern.characters(_CLASSES[letter.lower()], negated=letter.isupper())

    def _bracket(self) -> int:
        pattern, negated = self._pattern, self._take("^")
        members: list[int] = []
        while not members or not self._take("]"):
            if self._take("\\") and (named := self._class()):
                members.append(named)
                continue
            low = high = self._next()
            if self._take("-"):
                self._take("\\")
                high = self._next()
            if high < low:
                raise self._error("an ascending range")
            members.append(pattern.characters(((low, high),)))
        listed = pattern.combine("or", members)
        if not negated:
            return listed
        return pattern.combine("and", (_ANY_CHARACTER, pattern.complement(listed)))
