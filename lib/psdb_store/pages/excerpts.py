"""Reading a few fields of many documents straight from their lines.

Index builds and column scans of records that are not in memory would otherwise convert each line to
BSON, only to decode a part of that again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, TypedDict

import msgspec
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_store.files.data_file import Line, parse_lines
from psdb_store.files.document_json import read_plain
from psdb_store.records.record import Record


@lru_cache(maxsize=64)
def _parser(names: frozenset[str]) -> Callable[[bytes], list[Line]]:
    # msgspec rejects names that need escaping and skips fields with non-ASCII names.
    if not all(name.isascii() and name.isidentifier() for name in names):
        return parse_lines
    excerpt: Any = TypedDict("excerpt", dict.fromkeys(names, Any), total=False)  # type: ignore[misc]
    line: Any = msgspec.defstruct("Line", [("o", excerpt, {})], bases=(Line,))
    return msgspec.json.Decoder(line).decode_lines


class Excerpts(Struct, frozen=True):
    """A sequence of documents.

    Attributes:
        text: The verified lines of most of them, none of which is in the exact form.
        records: The others, by their ascending positions in the sequence.
    """

    text: bytes
    records: dict[int, Record]

    def documents(self, names: Iterable[str] | None) -> list[Document]:
        """Return the documents, or at least their top-level fields `names`."""
        parse = parse_lines if names is None else _parser(frozenset(names))
        found: list[Document] = [line.o for line in parse(self.text)]
        if b'{"$' in msgspec.json.encode(found):
            found = list(map(read_plain, found))
        for at, record in self.records.items():
            found.insert(at, record.peek())
        return found
