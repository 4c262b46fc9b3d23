"""A parser for values in JSON, Extended JSON or mongosh notation.

    {age: {$gt: 30}, born: ISODate("1990-01-01"), name: /^a/i}

Unquoted field names, JavaScript strings, trailing commas and arithmetic are allowed. Nothing is
executed: anything but a literal or a known constructor is rejected with its position.
"""

from __future__ import annotations

import json
import math
import operator
import re
from collections.abc import Callable
from datetime import datetime
from enum import Flag, auto
from typing import Any, ClassVar, Final, NoReturn

from bson import json_util
from bson.binary import UuidRepresentation
from bson.codec_options import DatetimeConversion
from bson.datetime_ms import DatetimeMS
from bson.errors import BSONError
from bson.int64 import Int64
from bson.regex import Regex

from psdb.notation.constructors import (
    ARGUMENT_ERRORS,
    CHECKED_DATES,
    CONSTRUCTORS,
    Constructor,
    milliseconds,
)
from psdb.terminal.errors import CommandError

DEPTH_MAX: Final = 100
_SPACE: Final = re.compile(r"(?:\s|//[^\n]*|/\*.*?\*/)*", re.DOTALL)
_NAME: Final = re.compile(r"(?!\d)[\w$]+")
_FIELD: Final = re.compile(r"[\w$]+")
_PATH: Final = re.compile(r"[\w$]+(?:[-. ][\w$]+)+(?=\s*:)")
_DOTTED_NAME: Final = re.compile(r"(?!\d)[\w$]+(?:\.[\w$]+)?")
_NUMBER: Final = re.compile(
    r"[+-]?(?:0[xX][0-9a-fA-F]+|Infinity\b|\d+n|\d+\.?\d*(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)"
)
_MONTH: Final = r"(?:0?[1-9]|1[0-2])"
_DAY: Final = r"(?:0?[1-9]|[12]\d|3[01])"
_BARE_DATE: Final = re.compile(
    rf"(?:\d{{4}}([-./]){_MONTH}\1\d\d?|{_DAY}([-./]){_DAY}\2(?:\d\d){{1,2}})(?!\d)"
    r"|\d{4}-(?:0[1-9]|1[0-2])(?![\d.*/])"
)
"""A date or a month without its constructor, which JavaScript would calculate."""
_JOINED: Final = re.compile(r"[-/]\.?\d")
"""After a bare number, as in `555-1199` or `2025/10`, this may be text as well as arithmetic."""
_STRING: Final = re.compile(r"""(["'])(?:(?!\1)[^\\\n]|\\.)*\1|`(?:[^`\\]|\\.)*`""")
_REGEX: Final = re.compile(r"/((?:[^/\\\n\[]|\\.|\[(?:[^\]\\\n]|\\.)*\])+)/([a-z]*)")
_ESCAPE: Final = re.compile(r"\\(?:u([\da-fA-F]{4})|x([\da-fA-F]{2})|u\{([\da-fA-F]{1,6})\}|(.))")
_GET_TIME: Final = re.compile(r"\.(?:getTime|valueOf)\(\)")
_ELISION: Final = re.compile(r"\.\.\. \d+ more|\[(?:Object|Array)\]")
_ESCAPED: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "0": "\0", "v": "\v"}
_EXTENDED: Final = json_util.JSONOptions(
    tz_aware=True,
    document_class=dict,
    uuid_representation=UuidRepresentation.UNSPECIFIED,
    datetime_conversion=DatetimeConversion.DATETIME_AUTO,
)
_OPERATIONS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": math.fmod,
}
_FLAGS: Final = frozenset("gilmsux")
"""The options of a stored regular expression. JavaScript's `g` does not affect a match."""
_OPERANDS: Final = frozenset({datetime, DatetimeMS, float, int, Int64, str})


class Dialect(Flag):
    """The ways in which a text is read differently than in mongosh."""

    MONGOSH = 0
    OLD_DATE = auto()
    """`Date(5)` is a date, although it lacks `new`."""
    OLD_REGEX = auto()
    """`{$regex: …, $options: …}` is a value. In a filter it must remain an operator."""
    OLD_EXPORT = OLD_DATE | OLD_REGEX
    EXISTING_DAYS = auto()
    """The text of a date must have a day of its month. mongosh takes 31 February for 2 March."""


class NotationError(CommandError, ValueError):
    """A syntax error. The message includes the line and column; `position` is the offset."""

    def __init__(self, reason: str, place: str, position: int) -> None:
        super().__init__(f"{reason} ({place})")
        self.reason = reason
        self.position = position


def parse(text: str, dialect: Dialect = Dialect.MONGOSH) -> Any:
    """Parse one value. Raises NotationError if the text is invalid."""
    parser = Parser(text, dialect=dialect)
    value = parser.value(0)
    parser.skip()
    if parser.position < len(text):
        parser.fail("unexpected text after the value")
    return value


class Parser:
    """A recursive descent parser. `position` is the offset of the next character."""

    keywords: ClassVar[dict[str, Any]] = {
        "true": True,
        "false": False,
        "null": None,
        "undefined": None,
        "NaN": float("nan"),
    }
    constructors: ClassVar[dict[str, Constructor]] = CONSTRUCTORS

    def __init__(self, text: str, position: int = 0, *, dialect: Dialect = Dialect.MONGOSH) -> None:
        self._text, self._dialect = text, dialect
        self.position = position

    def fail(self, message: str) -> NoReturn:
        """Raise NotationError at the current position."""
        line = self._text.count("\n", 0, self.position) + 1
        column = self.position - (self._text.rfind("\n", 0, self.position) + 1) + 1
        place = f"line {line}, column {column}" if line > 1 else f"column {column}"
        raise NotationError(message, place, self.position)

    def skip(self) -> None:
        """Skip whitespace and comments."""
        match = _SPACE.match(self._text, self.position)
        self.position = match.end() if match else self.position

    def value(self, depth: int) -> Any:
        value = self._term(depth)
        if type(value) is str:
            return self._concatenation(value, depth)
        while symbol := self._operator(value, "+-"):
            value = self._calculate(symbol, value, self._term(depth))
        return value

    def _term(self, depth: int) -> Any:
        value = self._operand(depth)
        while symbol := self._operator(value, "*/%"):
            value = self._calculate(symbol, value, self._operand(depth))
        return value

    def _concatenation(self, first: str, depth: int) -> str:
        """Parse a sum of strings, which is how mongosh prints one with several lines."""
        parts = [first]
        while self._operator(first, "+"):
            parts.append(self._operand(depth))
            if type(parts[-1]) is not str:
                self.fail("only a string can be added to a string")
        return "".join(parts)

    def _operator(self, left: Any, symbols: str) -> str | None:
        """Consume and return the next character if it is one of these operators."""
        if type(left) not in _OPERANDS:
            return None
        self.skip()
        symbol = self._text[self.position : self.position + 1]
        if not symbol or symbol not in symbols:
            return None
        self.position += 1
        return symbol

    def _calculate(self, symbol: str, *operands: Any) -> int | float:
        dates = [isinstance(one, datetime | DatetimeMS) for one in operands]
        if symbol == "+" and any(dates):  # JavaScript would concatenate their text
            self.fail("to add to a date, write new Date(Date.now() + 1000) or use .getTime()")
        numbers = [
            milliseconds(x) if is_date else x for x, is_date in zip(operands, dates, strict=True)
        ]
        if not all(type(number) in (float, int, Int64) for number in numbers):
            self.fail(f"{symbol} needs a number on each side")
        try:
            result = _OPERATIONS[symbol](*numbers)
        except ArithmeticError, ValueError:
            self.fail("the result is not a number")
        is_whole = float not in map(type, numbers) and result == int(result)
        return int(result) if is_whole and abs(result) < 2**63 else float(result)

    def _operand(self, depth: int) -> Any:
        self.skip()
        if depth > DEPTH_MAX:
            self.fail(f"more than {DEPTH_MAX} levels")
        char = self._text[self.position : self.position + 1]
        if char == "{":
            return self._object(depth)
        if _ELISION.match(self._text, self.position):
            self.fail("mongosh has shortened this value; print it with EJSON.stringify()")
        if char == "(":
            values = self._arguments(depth)
            return values[0] if len(values) == 1 else self.fail("expected one value in parentheses")
        if char == "[":
            return [value for _, value in self._items("]", lambda: (None, self.value(depth + 1)))]
        if char and char in "\"'`":
            return self.string()
        if char == "/":
            return self._regex()
        if _BARE_DATE.match(self._text, self.position):
            self.fail('write a date as ISODate("2026-01-31"), or arithmetic with spaces')
        number = _NUMBER.match(self._text, self.position)
        if number is not None:
            if joined := _JOINED.match(self._text, number.end()):
                self.fail(f"quote this value, or write spaces around {joined[0][0]} to calculate")
            self.position = number.end()
            return self._number(number[0])
        if char == "-":
            self.position += 1
            return self._calculate("-", 0, self._operand(depth + 1))
        value = self._word(depth)
        if isinstance(value, datetime | DatetimeMS):
            if call := _GET_TIME.match(self._text, self.position):
                self.position = call.end()
                return milliseconds(value)
        return value

    def _arguments(self, depth: int) -> list[Any]:
        return [value for _, value in self._items(")", lambda: (None, self.value(depth + 1)))]

    def _items(self, end: str, parse_item: Callable[[], tuple[Any, Any]]) -> list[tuple[Any, Any]]:
        """Parse comma-separated items from the opening bracket through `end`."""
        items: list[tuple[Any, Any]] = []
        self.position += 1
        while True:
            self.skip()
            if self._text.startswith(end, self.position):
                self.position += 1
                return items
            if items and not self._comma:
                self.fail(f"expected , or {end}")
            items.append(parse_item())
            self.skip()
            self._comma = self._text.startswith(",", self.position)
            self.position += self._comma

    _comma = False

    def _object(self, depth: int) -> Any:
        parts = self._items("}", lambda: self._field(depth))
        document = dict(parts)
        if len(document) < len(parts):
            self.fail("duplicate field name")
        if next(iter(document), "").startswith("$"):
            try:
                return self.unwrap(document)
            except ArithmeticError, BSONError, LookupError, TypeError, ValueError:
                self.fail(f"invalid value for {next(iter(document))}")
        return document

    def unwrap(self, document: dict[str, Any]) -> Any:
        """Convert an object whose first field begins with `$` if it is an Extended JSON value."""
        if "$regex" in document:
            # PyMongo would discard other fields, and the options that it does not know.
            is_whole = document.keys() <= {"$regex", "$options"}
            is_value = is_whole and Dialect.OLD_REGEX in self._dialect
            if not (is_value and set(document.get("$options", "")) <= _FLAGS):
                return document
        return json_util.object_hook(document, _EXTENDED)

    def _field(self, depth: int) -> tuple[str, Any]:
        if path := _PATH.match(self._text, self.position):
            self.fail(f'this field name must be quoted: "{path[0]}"')
        if name := _FIELD.match(self._text, self.position):
            self.position, text = name.end(), name[0]
        elif self._text[self.position : self.position + 1] in ('"', "'", "`"):
            text = self.string()
        else:
            self.fail("expected the name of a field")
        self.skip()
        if not self._text.startswith(":", self.position):
            self.fail(f"expected : after {text}")
        self.position += 1
        return text, self.value(depth + 1)

    def string(self) -> str:
        match = _STRING.match(self._text, self.position)
        if match is None:
            self.fail("unterminated string")
        if match[0][0] == "`" and re.search(r"(?<!\\)\$\{", match[0]):
            self.fail("a string cannot contain ${…}")
        self.position = match.end()
        if match[0][0] == '"':
            try:
                return str(json.loads(match[0]))
            except ValueError:
                pass  # JavaScript has more escape sequences than JSON
        text = _ESCAPE.sub(_escaped, match[0][1:-1])
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")

    def _regex(self) -> Regex[str]:
        match = _REGEX.match(self._text, self.position)
        if match is None:
            self.fail("unterminated regular expression")
        self.position = match.end()
        return Regex(match[1], match[2])

    def double(self, text: str) -> float:
        return float(text)

    def _number(self, text: str) -> int | float:
        if text[-1] == "n" and -(2**63) <= int(text[:-1]) < 2**63:
            return Int64(text[:-1])
        text = text.removesuffix("n")
        if "x" in text.lower():
            return int(text, 16)
        if re.fullmatch(r"[+-]?\d+", text) and -(2**63) <= int(text) < 2**63:
            return int(text)
        return self.double(text)

    def _word(self, depth: int) -> Any:
        word = _NAME.match(self._text, self.position)
        is_new = word is not None and word[0] == "new"
        if word is not None and is_new:
            self.position = word.end()
            self.skip()
            word = _NAME.match(self._text, self.position)
        if word is None:
            self.fail("expected a value")
        if word[0] in self.keywords:
            self.position = word.end()
            return self.keywords[word[0]]
        dotted = _DOTTED_NAME.match(self._text, self.position)
        name = dotted[0] if dotted and dotted[0] in self.constructors else word[0]
        if name not in self.constructors:
            self._fail_for_unknown(name, word.end())
        self.position += len(name)
        self.skip()
        if self._text.startswith("(", self.position):
            arguments = self._arguments(depth)
        elif name in ("MaxKey", "MinKey"):
            arguments = []
        else:
            self.fail(f"expected ( after {name}")
        if name == "Date" and not (is_new or (Dialect.OLD_DATE in self._dialect and arguments)):
            self.fail("without new, Date() is the current time as a string; write new Date(…)")
        is_checked = Dialect.EXISTING_DAYS in self._dialect and name in CHECKED_DATES
        make, usage = (CHECKED_DATES if is_checked else self.constructors)[name]
        try:
            return make(*arguments)
        except ARGUMENT_ERRORS:
            given = ", ".join(
                repr(one) if type(one) in (float, int, str) else "…" for one in arguments
            )
            cause = f"{given[:60]} is not a valid argument" if given else "an argument is missing"
            self.fail(f"{name}: {cause}; write {'new ' * is_new}{name}{usage}")

    def _fail_for_unknown(self, name: str, end: int) -> NoReturn:
        if name == "db" and self._text.startswith((".", "["), end):
            self.fail(
                "db is not a value; enter only what is inside find(…) or aggregate(…), such as "
                "{a: 1}"
            )
        if self._text[end : end + 20].lstrip().startswith(":"):
            self.fail(f"a document needs braces, as in {{{name}: …}}")
        if self._text.startswith("(", end):
            self.fail(f"{name}() is not supported; use a constructor such as ISODate or ObjectId")
        self.fail(f"{name} is not a value; strings must be quoted")


def _escaped(match: re.Match[str]) -> str:
    if match[4] is None:
        return chr(min(int(match[1] or match[2] or match[3], 16), 0x10FFFF))
    return _ESCAPED.get(match[4], match[4])
