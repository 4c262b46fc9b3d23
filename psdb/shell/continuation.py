"""Assembly of input lines into statements."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from psdb.shell.commands import COMMANDS

_TEXT: Final = re.compile(
    r"""(["'`])(?:(?!\1)[^\\]|\\.)*\1|//.*|/\*.*?\*/|(?<=[(\[,:])\s*/(?:[^/\\]|\\.)+/"""
)
"""Strings, comments and regular expressions, whose brackets do not count."""
_SINGLE_LINE: Final = re.compile(r"\s*(?:(?:create|delete_doc|read|use)\s|query\s+lambda\b)")
"""The commands whose argument is a bare name or Python, and may end with any character."""
_NEW_STATEMENT: Final = re.compile(rf"db\.|(?:{'|'.join(COMMANDS)})\b(?!\s*[:(])")
"""No value has such a line, so an unclosed bracket does not swallow the rest of a script."""


class PendingInput:
    """The lines of one statement, which continues after an open bracket or a final dot."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.is_open = False
        self._depth = 0

    def add(self, line: str) -> None:
        code = _TEXT.sub("", line).strip()
        if self.lines or not line.lstrip().startswith("//"):
            self.lines.append(line.rstrip("\r\n"))
        if code and not _SINGLE_LINE.match(self.lines[0]):
            self._depth += sum(map(code.count, "([{")) - sum(map(code.count, ")]}"))
            self.is_open = self._depth > 0 or code.endswith(".")

    def take(self) -> str:
        text = "\n".join(self.lines)
        self.lines, self.is_open, self._depth = [], False, 0
        return text


def of_script(lines: Iterable[str]) -> Iterator[str]:
    """Yield the statements of a script. A line with a leading dot continues one on `db`."""
    pending = PendingInput()
    for line in lines:
        continues = pending.is_open or line.lstrip().startswith((".", "//"))
        if not continues or _NEW_STATEMENT.match(line):
            yield pending.take()
        pending.add(line)
        if pending.lines and not (pending.is_open or pending.lines[0].lstrip().startswith("db")):
            yield pending.take()
    yield pending.take()
