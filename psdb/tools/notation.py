"""Filters and pipelines as people type them: JSON, Extended JSON, or mongosh's notation.

    {age: {$gt: 30}, born: ISODate("1990-01-01"), name: /^a/i}

Names need no quotes, strings may have single ones, a comma may follow the last part. Nothing is
executed: what is neither a value nor one of the constructors below is refused with its place.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final, NoReturn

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
_NUMBER: Final = re.compile(r"[+-]?(?:\d+\.?\d*(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)")
_STRING: Final = re.compile(r"""(["'])(?:(?!\1)[^\\\n]|\\.)*\1""")
_REGEX: Final = re.compile(r"/((?:[^/\\\n\[]|\\.|\[(?:[^\]\\\n]|\\.)*\])+)/([a-z]*)")
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_ESCAPED: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "0": "\0", "v": "\v"}
_WORDS: Final = {
    "true": True,
    "false": False,
    "null": None,
    "undefined": None,
    "Infinity": float("inf"),
    "NaN": float("nan"),
}
_EXTENDED: Final = json_util.JSONOptions(
    tz_aware=True, document_class=dict, uuid_representation=UuidRepresentation.UNSPECIFIED
)


class NotationError(ValueError):
    """A text that is no value; the message says what is wrong, and where."""


def parse(text: str) -> Any:
    """Return the value that a text stands for.

    Raises:
        NotationError: It stands for none.

    """
    reader = _Reader(text)
    value = reader.value(0)
    reader.skip()
    if reader.at < len(text):
        reader.fail("more follows behind the end")
    return value


def _date(text: str | int | None = None) -> datetime:
    if text is None:
        raise ValueError("a date needs its text")
    if isinstance(text, int):
        return datetime.fromtimestamp(text / 1000, UTC)
    found = datetime.fromisoformat(text)
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)


_CONSTRUCTORS: Final[dict[str, Callable[..., Any]]] = {
    "BinData": lambda kind, text: json_util.object_hook(
        {"$binary": {"base64": text, "subType": f"{kind:02x}"}}, _EXTENDED
    ),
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


class _Reader:
    """Goes through one text."""

    def __init__(self, text: str) -> None:
        self._text = text
        self.at = 0

    def fail(self, what: str) -> NoReturn:
        """Refuse the text at this place."""
        line = self._text.count("\n", 0, self.at) + 1
        column = self.at - (self._text.rfind("\n", 0, self.at) + 1) + 1
        place = f"line {line}, column {column}" if line > 1 else f"column {column}"
        raise NotationError(f"{what} ({place})")

    def skip(self) -> None:
        """Pass over space and comments."""
        found = _SPACE.match(self._text, self.at)
        self.at = found.end() if found else self.at

    def value(self, depth: int) -> Any:
        """Read one value."""
        self.skip()
        if depth > DEPTH_MAX:
            self.fail(f"more than {DEPTH_MAX} levels")
        sign = self._text[self.at : self.at + 1]
        if sign == "{":
            return self._object(depth)
        if sign == "[":
            return [value for _, value in self._parts("]", lambda: (None, self.value(depth + 1)))]
        if sign and sign in "\"'":
            return self._string()
        if sign == "/":
            return self._regex()
        number = _NUMBER.match(self._text, self.at)
        if number is not None:
            self.at = number.end()
            return self._number(number[0])
        return self._word(depth)

    def _parts(self, end: str, part: Callable[[], tuple[Any, Any]]) -> list[tuple[Any, Any]]:
        """Read what stands between brackets, parted by commas."""
        found: list[tuple[Any, Any]] = []
        self.at += 1
        while True:
            self.skip()
            if self._text.startswith(end, self.at):
                self.at += 1
                return found
            if found and not self._comma:
                self.fail(f"expected , or {end}")
            found.append(part())
            self.skip()
            self._comma = self._text.startswith(",", self.at)
            self.at += self._comma

    _comma = False

    def _object(self, depth: int) -> Any:
        parts = self._parts("}", lambda: self._field(depth))
        document = dict(parts)
        if len(document) < len(parts):
            self.fail("a name stands there twice")
        if next(iter(document), "").startswith("$"):
            try:
                return json_util.object_hook(document, _EXTENDED)
            except (BSONError, TypeError, ValueError) as error:
                self.fail(str(error))
        return document

    def _field(self, depth: int) -> tuple[str, Any]:
        name = _NAME.match(self._text, self.at)
        if name is not None:
            self.at = name.end()
            text = name[0]
        elif self._text[self.at : self.at + 1] in ('"', "'"):
            text = self._string()
        else:
            number = re.compile(r"\d+").match(self._text, self.at)
            if number is None:
                self.fail("expected the name of a field")
            self.at, text = number.end(), number[0]
        self.skip()
        if not self._text.startswith(":", self.at):
            self.fail(f"expected : behind {text}")
        self.at += 1
        return text, self.value(depth + 1)

    def _string(self) -> str:
        found = _STRING.match(self._text, self.at)
        if found is None:
            self.fail("a string that does not end")
        self.at = found.end()
        if found[0][0] == '"':
            try:
                return str(json.loads(found[0]))
            except ValueError:
                pass  # JavaScript knows more escapes than JSON
        return _ESCAPE.sub(_escaped, found[0][1:-1])

    def _regex(self) -> Regex[str]:
        found = _REGEX.match(self._text, self.at)
        if found is None:
            self.fail("a regular expression that does not end")
        self.at = found.end()
        return Regex(found[1], found[2])

    @staticmethod
    def _number(text: str) -> int | float:
        if re.fullmatch(r"[+-]?\d+", text) and -(2**63) <= int(text) < 2**63:
            return int(text)
        return float(text)

    def _word(self, depth: int) -> Any:
        word = _NAME.match(self._text, self.at)
        if word is not None and word[0] == "new":
            self.at = word.end()
            self.skip()
            word = _NAME.match(self._text, self.at)
        if word is None:
            self.fail("expected a value")
        if word[0] in _WORDS:
            self.at = word.end()
            return _WORDS[word[0]]
        make = _CONSTRUCTORS.get(word[0])
        if make is None:
            self.fail(f"{word[0]} is no value; text needs quotes")
        self.at = word.end()
        self.skip()
        if not self._text.startswith("(", self.at):
            self.fail(f"expected ( behind {word[0]}")
        arguments = [one for _, one in self._parts(")", lambda: (None, self.value(depth + 1)))]
        try:
            return make(*arguments)
        except (BSONError, OverflowError, TypeError, ValueError) as error:
            self.fail(f"{word[0]}: {error}")


def _escaped(found: re.Match[str]) -> str:
    what = found[1]
    return chr(int(what[1:], 16)) if len(what) == 5 else _ESCAPED.get(what, what)
