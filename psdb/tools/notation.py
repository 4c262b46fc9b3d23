"""A parser for values in JSON, Extended JSON or mongosh notation.

    {age: {$gt: 30}, born: ISODate("1990-01-01"), name: /^a/i}

Unquoted field names, single-quoted strings and trailing commas are allowed. Nothing is executed:
anything but a literal or a known constructor is rejected with its position.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, ClassVar, Final, NoReturn

from bson import json_util
from bson.binary import UuidRepresentation
from bson.decimal128 import Decimal128
from bson.errors import BSONError
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

DEPTH_MAX: Final = 100
_SPACE: Final = re.compile(r"(?:\s|//[^\n]*|/\*.*?\*/)*", re.DOTALL)
_NAME: Final = re.compile(r"[$A-Za-z_][\w$]*")
_NUMBER: Final = re.compile(
    r"[+-]?(?:0[xX][0-9a-fA-F]+|Infinity\b|\d+\.?\d*(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)"
)
_STRING: Final = re.compile(r"""(["'])(?:(?!\1)[^\\\n]|\\.)*\1""")
_REGEX: Final = re.compile(r"/((?:[^/\\\n\[]|\\.|\[(?:[^\]\\\n]|\\.)*\])+)/([a-z]*)")
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_ESCAPED: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "0": "\0", "v": "\v"}
_EXTENDED: Final = json_util.JSONOptions(
    tz_aware=True, document_class=dict, uuid_representation=UuidRepresentation.UNSPECIFIED
)


class NotationError(ValueError):
    """A syntax error. The message includes the line and column; `position` is the offset."""

    def __init__(self, reason: str, place: str, position: int) -> None:
        super().__init__(f"{reason} ({place})")
        self.reason = reason
        self.position = position


def parse(text: str) -> Any:
    """Parse one value. Raises NotationError if the text is invalid."""
    parser = Parser(text)
    value = parser.value(0)
    parser.skip()
    if parser.position < len(text):
        parser.fail("unexpected text after the value")
    return value


def _date(text: str | int | None = None) -> datetime:
    if text is None:
        raise ValueError("a date requires an argument")
    if isinstance(text, int):
        return datetime.fromtimestamp(text / 1000, UTC)
    date = datetime.fromisoformat(text)
    return date if date.tzinfo is not None else date.replace(tzinfo=UTC)


_CONSTRUCTORS: Final[dict[str, Callable[..., Any]]] = {
    "BinData": lambda kind, text: json_util.object_hook(
        {"$binary": {"base64": text, "subType": f"{kind:02x}"}}, _EXTENDED
    ),
    "Boolean": bool,
    "Date": _date,
    "Decimal128": lambda text: Decimal128(str(text)),
    "Double": float,
    "ISODate": _date,
    "Int32": int,
    "Long": lambda text: Int64(int(text)),
    "MaxKey": MaxKey,
    "MinKey": MinKey,
    "NumberDecimal": lambda text: Decimal128(str(text)),
    "NumberInt": int,
    "NumberLong": lambda text: Int64(int(text)),
    "ObjectId": ObjectId,
    "RegExp": lambda pattern, options="": Regex(pattern, options),
    "Timestamp": Timestamp,
    "UUID": lambda text: json_util.object_hook({"$uuid": text}, _EXTENDED),
}


class Parser:
    """A recursive descent parser. `position` is the offset of the next character."""

    keywords: ClassVar[dict[str, Any]] = {
        "true": True,
        "false": False,
        "null": None,
        "undefined": None,
        "NaN": float("nan"),
    }

    def __init__(self, text: str, position: int = 0) -> None:
        self._text = text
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
        self.skip()
        if depth > DEPTH_MAX:
            self.fail(f"more than {DEPTH_MAX} levels")
        char = self._text[self.position : self.position + 1]
        if char == "{":
            return self._object(depth)
        if char == "[":
            return [value for _, value in self._items("]", lambda: (None, self.value(depth + 1)))]
        if char and char in "\"'":
            return self._string()
        if char == "/":
            return self._regex()
        number = _NUMBER.match(self._text, self.position)
        if number is not None:
            self.position = number.end()
            return self._number(number[0])
        return self._word(depth)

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
            except (ArithmeticError, BSONError, LookupError, TypeError, ValueError) as error:
                self.fail(str(error))
        return document

    def unwrap(self, document: dict[str, Any]) -> Any:
        """Convert an object whose first field begins with `$` if it is an Extended JSON value."""
        if "$regex" in document and not document.keys() <= {"$regex", "$options"}:
            return document  # PyMongo would discard the other fields
        return json_util.object_hook(document, _EXTENDED)

    def _field(self, depth: int) -> tuple[str, Any]:
        name = _NAME.match(self._text, self.position)
        if name is not None:
            self.position = name.end()
            text = name[0]
        elif self._text[self.position : self.position + 1] in ('"', "'"):
            text = self._string()
        else:
            number = re.compile(r"\d+").match(self._text, self.position)
            if number is None:
                self.fail("expected the name of a field")
            self.position, text = number.end(), number[0]
        self.skip()
        if not self._text.startswith(":", self.position):
            self.fail(f"expected : after {text}")
        self.position += 1
        return text, self.value(depth + 1)

    def _string(self) -> str:
        match = _STRING.match(self._text, self.position)
        if match is None:
            self.fail("unterminated string")
        self.position = match.end()
        if match[0][0] == '"':
            try:
                return str(json.loads(match[0]))
            except ValueError:
                pass  # JavaScript has more escape sequences than JSON
        return _ESCAPE.sub(_escaped, match[0][1:-1])

    def _regex(self) -> Regex[str]:
        match = _REGEX.match(self._text, self.position)
        if match is None:
            self.fail("unterminated regular expression")
        self.position = match.end()
        return Regex(match[1], match[2])

    @staticmethod
    def _number(text: str) -> int | float:
        if "x" in text.lower():
            return int(text, 16)
        if re.fullmatch(r"[+-]?\d+", text) and -(2**63) <= int(text) < 2**63:
            return int(text)
        return float(text)

    def _word(self, depth: int) -> Any:
        word = _NAME.match(self._text, self.position)
        if word is not None and word[0] == "new":
            self.position = word.end()
            self.skip()
            word = _NAME.match(self._text, self.position)
        if word is None:
            self.fail("expected a value")
        if word[0] in self.keywords:
            self.position = word.end()
            return self.keywords[word[0]]
        constructor = _CONSTRUCTORS.get(word[0])
        if constructor is None:
            self.fail(f"{word[0]} is not a value; strings must be quoted")
        self.position = word.end()
        self.skip()
        if not self._text.startswith("(", self.position):
            if constructor in (MaxKey, MinKey):
                return constructor()
            self.fail(f"expected ( after {word[0]}")
        arguments = [value for _, value in self._items(")", lambda: (None, self.value(depth + 1)))]
        try:
            return constructor(*arguments)
        except (ArithmeticError, BSONError, TypeError, ValueError) as error:
            self.fail(f"{word[0]}: {error}")


def _escaped(match: re.Match[str]) -> str:
    escape = match[1]
    return chr(int(escape[1:], 16)) if len(escape) == 5 else _ESCAPED.get(escape, escape)
