"""Streaming reader of JSON documents: one per line, concatenated, or the elements of an array."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final, TextIO

from psdb.notation.parser import Dialect
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.extended_json.values import JsonSyntaxError, Losses, parse_document
from psdb_base.limits import DOCUMENT_BYTES_MAX

_CHUNK_CHARACTERS: Final = 256 * 1024
_DOCUMENT_CHARACTERS_MAX: Final = 256 * 1024 * 1024
"""Bounds the buffer. Indented, canonical JSON can be many times larger than its 16 MB of BSON."""
_SPACE: Final = r"[ \t\r\n\ufeff]*+"
_SPACE_AND_COMMENTS: Final = rf"{_SPACE}(?:(?://.*\n|/\*(?s:.*?)\*/){_SPACE})*+"
_LEGACY_SYNTAX: Final = re.compile(r"[\w$]+\s*[:(]|new |['/}\]]")
_STRING: Final = r'"(?:[^"\\]++|\\.)*+"?'
_NUMBER: Final = r"-?\d[-+.\deE]*+"
_TOKENS: Final = re.compile(
    rf"""(?:"(?:\$\w+|base64|subType|pattern|options|t|i)"\s*+:|\()\s*+(?:{_STRING}|{_NUMBER})?"""
    rf"|({_STRING})|({_NUMBER})"
)
"""The arguments of a type, whose text may be longer than their BSON; a string; and a number."""


class JsonReader:
    """Yields each document's line number and BSON. Memory use is bounded by the largest one."""

    def __init__(self, source: TextIO, *, legacy: bool, has_decimals: bool = True) -> None:
        self._source = source
        self._legacy = legacy
        self._skip: Any = re.compile(_SPACE_AND_COMMENTS if legacy else _SPACE).match
        self._buffer = ""
        self._position = 0
        self._line = 1
        self._count = 0
        self.losses = Losses(has_decimals=has_decimals)
        self.is_array = self._peek() == "["

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        while character := self._peek():
            if character == "[":
                yield from self._array()
            else:
                yield self._document()

    def _array(self) -> Iterator[tuple[int, bytes]]:
        self._position += 1
        last_line = self._line
        while (character := self._peek()) != "]":
            if not character:
                raise TransferError(
                    "the JSON array has no closing ']'; check that the file is complete", last_line
                )
            yield self._document()
            last_line = self._line
            if (character := self._peek()) == ",":
                self._position += 1
            elif character not in ("]", ""):
                raise TransferError(f"expected ',' or ']' after document {self._count}", self._line)
        self._position += 1

    def _peek(self) -> str:
        """Advance to the next token and return its first character, or "" at the end."""
        while True:
            self._advance(self._skip(self._buffer, self._position).end())
            opening = self._buffer[self._position : self._position + 2]
            is_open_comment = self._legacy and opening in ("/", "//", "/*")
            if (opening and not is_open_comment) or not self._read_more():
                return "" if is_open_comment and opening == "//" else opening[:1]

    def _advance(self, position: int) -> None:
        self._line += self._buffer.count("\n", self._position, position)
        self._position = position

    def _read_more(self) -> bool:
        """Extend the buffer. Doubling it keeps the repeated parsing of a large document linear."""
        pending = len(self._buffer) - self._position
        if pending >= _DOCUMENT_CHARACTERS_MAX:
            return False
        more = self._source.read(max(_CHUNK_CHARACTERS, pending))
        if more:
            self._buffer, self._position = self._buffer[self._position :] + more, 0
        return bool(more)

    def _document(self) -> tuple[int, bytes]:
        self._count += 1
        line = self.losses.line = self._line
        failed_at, dialect = -1, Dialect.OLD_EXPORT if self._legacy else None
        while True:
            try:
                raw, end = parse_document(self._buffer, self._position, dialect, self.losses)
            except JsonSyntaxError as error:
                # The buffer may end inside the document. The error is real if more text does not
                # move it, except in a string, whose error is reported at its start.
                offset = error.position - self._position
                is_open_string = "unterminated" in str(error)
                is_real = offset == failed_at and not is_open_string
                if self._is_too_large(len(self._buffer) if is_open_string else error.position):
                    raise TransferError(
                        f"document {self._count} is larger than 16 MB; if it only wraps a list of "
                        "documents, extract that list, as with `jq -c '.FIELD[]'`",
                        line,
                    ) from None
                if is_real or not self._read_more():
                    raise self._syntax_error(error) from error
                failed_at = offset
            except ValueError as error:
                raise TransferError(
                    f"document {self._count} cannot be imported: {error}; correct or remove it",
                    line,
                ) from error
            else:
                self._advance(end)
                return line, raw

    def _is_too_large(self, end: int) -> bool:
        """Return whether the valid start of a document already needs more BSON than the limit."""
        if end - self._position < DOCUMENT_BYTES_MAX // 2:
            return False
        # A name or a string takes at least its length with the quotes, and an escape a byte.
        size = -5 * self._buffer.count("\\", self._position, end)
        for token in _TOKENS.finditer(self._buffer, self._position, end):
            size += (
                token.end() - token.start() if token.lastindex == 1 else 4 * bool(token.lastindex)
            )
            if size > DOCUMENT_BYTES_MAX:
                return True
        return False

    def _syntax_error(self, error: JsonSyntaxError) -> TransferError:
        first_line, position = self._line, error.position
        rest = self._buffer[position : position + 80]
        if not rest.strip():
            position = len(self._buffer[:position].rstrip())
            detail = "the input ends inside it; check that the file is complete"
        elif rest.startswith("```"):
            detail = "it is in a Markdown code fence; remove the ``` lines"
        else:
            detail = f"{error} at {excerpt(rest.strip().splitlines()[0])}; "
            if not self._legacy and _LEGACY_SYNTAX.match(rest.lstrip(", \n")):
                detail += "for mongo shell syntax, comments or trailing commas, add --legacy"
            else:
                detail += "correct it, or give --type csv --headerline if the input is a table"
        self._advance(position)
        if self._line > first_line:  # a truncated line is noticed only on the next one
            detail += f" (the document starts on line {first_line})"
        return TransferError(f"document {self._count} is not valid JSON: {detail}", self._line)
