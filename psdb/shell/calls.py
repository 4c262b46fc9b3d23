"""The syntax of statements on `db`: a chain of properties and calls with literal values."""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple, NoReturn

from psdb.tools.notation import Parser

NO_JAVASCRIPT: Final = "psdb shell runs no JavaScript; use mongosh for that, or type `help`"
STATEMENT: Final = re.compile(r"\s*db(?![\w$])")
JAVASCRIPT: Final = re.compile(
    r"\s*(?:(?:async|await|catch|const|do|else|finally|for|function|if|let|new|try|var|while)\b"
    r"|[\w$.]+\s*[(=]|\(?[\w$,\s]*\)\s*=>)"
)
SWITCH: Final = re.compile(
    r"""(?:use|db\s*=\s*db\.getSiblingDB)\s*\(\s*(["'`])(?P<db>[^"'`.$]+)\1\s*\)\s*;?"""
)
"""The two statements with which scripts select a database."""
_PROPERTY: Final = re.compile(r"\.\s*([\w$]+)")
_FUNCTION: Final = re.compile(r"\s*(?:function\b|(?:[\w$]+|\([\w$,\s]*\))\s*=>)")


class Step(NamedTuple):
    """A property, which is called unless `arguments` is None."""

    name: str
    arguments: list[Any] | None


class _ChainParser(Parser):
    def chains(self) -> list[list[Step]]:
        chains = []
        while self._peek():
            if (start := STATEMENT.match(self._text, self.position)) is None:
                self.fail(f"expected db: {NO_JAVASCRIPT}")
            self.position = start.end()
            chains.append(list(iter(self._step, None)))
            if self._peek() not in ("", ";") and not STATEMENT.match(self._text, self.position):
                self.fail(f'write a name with such characters as db["NAME"]; {NO_JAVASCRIPT}')
            while self._peek() == ";":
                self.position += 1
        return chains

    def _peek(self) -> str:
        self.skip()
        return self._text[self.position : self.position + 1]

    def _step(self) -> Step | None:
        if self._peek() == "[":
            names = self._operand(0)
            if list(map(type, names)) != [str]:
                self.fail(NO_JAVASCRIPT)
            (name,) = names
        elif found := _PROPERTY.match(self._text, self.position):
            name, self.position = found[1], found.end()
        else:
            return None
        return Step(name, self._arguments(0) if self._peek() == "(" else None)

    def value(self, depth: int) -> Any:
        if _FUNCTION.match(self._text, self.position):
            self.fail(NO_JAVASCRIPT)
        return super().value(depth)

    def _fail_for_unknown(self, name: str, end: int) -> NoReturn:
        if name in ("print", "printjson") or self._text.startswith((".", "("), end):
            self.fail(NO_JAVASCRIPT)
        super()._fail_for_unknown(name, end)


def parse_statements(text: str) -> list[list[Step]]:
    """Return the steps after `db` of each statement. Raises NotationError."""
    return _ChainParser(text).chains()


def without_comments(text: str) -> str:
    """Return a text without its leading whitespace and comments."""
    parser = Parser(text)
    parser.skip()
    return text[parser.position :]
