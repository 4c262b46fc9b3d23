"""Assembly of input lines into statements.

A comment or a block of JavaScript stays in one piece, so that no line within it is run.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from psdb.shell.calls import JAVASCRIPT, STATEMENT, without_comments
from psdb.shell.commands import COMMANDS

_TEXT: Final = re.compile(
    r"""(["'`])(?:(?!\1)[^\\]|\\.)*\1|//.*|/\*.*?\*/|(?P<unclosed>/\*|`).*"""
    r"|(?:^|(?<=[(\[,:]))\s*/(?!\*)(?:[^/\\\[]|\\.|\[(?:[^\]\\]|\\.)*\])+/"
    r"|^\s*(?:(?:create|delete_doc|read|use)\s+[^\s:].*|query\s+lambda\b.*|update\s+[^\s:][^{]*)"
)
"""Strings, comments, regular expressions, bare names and Python, whose brackets do not count."""
_NEW_STATEMENT: Final = re.compile(rf"db\.|(?:{'|'.join(COMMANDS)})\b(?!\s*[:(])")
"""No value has such a line, so an unclosed bracket does not swallow the rest of a script."""
_INCOMPLETE: Final = re.compile(
    r"(?:\.|=>|&&|\|\||(?<![\w$.])(?:do|else|try|(?:catch|for|function[\w$\s]*|if|while)\s*\(\)))$"
)
_FUNCTION: Final = re.compile(r"=>|\bfunction\b(?!\s*:)")


class PendingInput:
    """The lines of the statement that is being read."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self.lines: list[str] = []
        self._outline = ""  # the code without the contents of its brackets
        self._unclosed = ""  # the delimiter that began an unfinished comment or string
        self._depth = 0
        self._has_javascript = False

    @property
    def is_open(self) -> bool:
        return self._depth > 0 or bool(self._unclosed or _INCOMPLETE.search(self._outline))

    def feed(self, line: str) -> Iterator[str]:
        """Yield the statements that a line ends. One on `db` waits, because a dot may follow."""
        if not self._is_continued_by(line):
            yield self.take()
        self._add(line.rstrip("\r\n"))
        if not (self.is_open or STATEMENT.match(self._outline)):
            yield self.take()

    def take(self) -> str:
        text = "\n".join(self.lines)
        self.clear()
        return text

    def _is_continued_by(self, line: str) -> bool:
        if self.is_open:
            return bool(self._unclosed or self._has_javascript or not _NEW_STATEMENT.match(line))
        return without_comments(line)[:1] in ("", ".", "/")

    def _add(self, line: str) -> None:
        self.lines.append(line)
        text, self._unclosed = self._unclosed + line, ""
        for literal in _TEXT.finditer(text):
            self._unclosed = literal["unclosed"] or ""
        code = _TEXT.sub("", text).strip()
        for part in re.split(r"([()\[\]{}])", code):
            self._depth -= part in (")", "]", "}")
            if self._depth <= 0:
                self._outline += part
            self._depth += part in ("(", "[", "{")
        if _FUNCTION.search(code) or (
            JAVASCRIPT.match(self._outline) and not STATEMENT.match(self._outline)
        ):
            self._has_javascript = True
