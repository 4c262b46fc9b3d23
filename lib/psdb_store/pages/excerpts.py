"""Reading a few fields of many documents straight from their lines.

Index builds and column scans of records that are not in memory would otherwise convert each line to
BSON, only to decode a part of that again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, repeat
from operator import itemgetter
from typing import Any, Final, TypedDict

import msgspec
from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_store.files.data_file import Line, parse_lines
from psdb_store.files.document_json import read_plain
from psdb_store.records.record import Record, peek_all

_EMPTY: Final[Document] = {}


@lru_cache(maxsize=64)
def _parser(names: frozenset[str]) -> Callable[[bytes], list[Line]]:
    # msgspec rejects names that need escaping and skips fields with non-ASCII names.
    if not all(name.isascii() and name.isidentifier() for name in names):
        return parse_lines
    excerpt: Any = TypedDict("excerpt", dict.fromkeys(names, Any), total=False)  # type: ignore[misc]
    line: Any = msgspec.defstruct("Line", [("o", excerpt, {})], bases=(Line,))
    return msgspec.json.Decoder(line).decode_lines


def _field(documents: list[Document], name: str) -> Iterable[Any]:
    return map(dict.get, documents, repeat(name), repeat(MISSING))


class Excerpts(Struct, frozen=True):
    """A sequence of documents.

    Attributes:
        texts: Blocks of the verified lines of most of them, none of which is in the exact form.
        records: The others.
        places: The position in the sequence of each line, and then of each record.
    """

    texts: list[bytes]
    records: list[Record]
    places: Sequence[int]

    def _batches(self, names: list[str] | None) -> Iterator[list[Document]]:
        parse = parse_lines if names is None else _parser(frozenset(names))
        for text in self.texts:
            values = [line.o for line in parse(text)]
            if b"$" in (excerpted := msgspec.json.encode(values)):
                values = list(map(read_plain, values, repeat(len(excerpted))))
            yield values
        yield peek_all(self.records, names)

    def _in_order(self, columns: list[list[Any]]) -> list[list[Any]]:
        if type(self.places) is range or len(self.places) < 2:
            return columns
        ordered = itemgetter(*sorted(range(len(self.places)), key=self.places.__getitem__))
        return [list(ordered(column)) for column in columns]

    def documents(self, names: list[str] | None) -> list[Document]:
        """Return the documents, or at least their top-level fields `names`."""
        return self._in_order([list(chain.from_iterable(self._batches(names)))])[0]

    def values(self, paths: list[tuple[str, ...]]) -> list[list[Any]]:
        """Return the values at paths that pass through objects only. Objects come back empty.

        The documents of one block are released before the next, so they stay in the CPU cache.
        """
        columns: list[list[Any]] = [[] for _ in paths]
        for documents in self._batches([path[0] for path in paths]):
            for path, column in zip(paths, columns, strict=True):
                found = _field(documents, path[0])
                for name in path[1:]:
                    found = _field([v if type(v) is dict else _EMPTY for v in found], name)
                column += [_EMPTY if type(v) is dict else v for v in found]
        return self._in_order(columns)
