"""Reading a few fields of many documents straight from their lines.

This serves index builds while a collection has no blocks. Above all, a startup without derived
files would otherwise convert each line to BSON, only to decode a part of that again. That takes
eight times as long for plain documents, and over 25 times for those with many typed values.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, TypedDict

import msgspec
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_store.files.data_file import Line, parse_lines
from psdb_store.files.document_json import read_plain_batch
from psdb_store.records.record import Record, peek_all

_encode_lines: Final = msgspec.json.Encoder().encode_lines


@lru_cache(maxsize=64)
def _parser(names: frozenset[str]) -> Callable[[bytes], list[Line]]:
    # msgspec rejects names that need escaping and skips fields with non-ASCII names.
    if not all(name.isascii() and name.isidentifier() for name in names):
        return parse_lines
    excerpt: Any = TypedDict("excerpt", dict.fromkeys(names, Any), total=False)  # type: ignore[misc]
    line: Any = msgspec.defstruct("Line", [("o", excerpt, {})], bases=(Line,))
    return msgspec.json.Decoder(line).decode_lines


class Excerpts(Struct, frozen=True):
    """The documents of some records, mostly as unparsed lines.

    Attributes:
        texts: Blocks of the verified lines of most of them, none of which is in the exact form.
        records: The others.
    """

    texts: list[bytes]
    records: list[Record]

    def documents(self, names: list[str] | None) -> tuple[list[int], list[Document]]:
        """Return the record ids and the documents, with at least the top-level fields `names`."""
        parse = parse_lines if names is None else _parser(frozenset(names))
        rids, documents = [record.rid for record in self.records], peek_all(self.records, names)
        for lines in map(parse, self.texts):
            rids += [line.rid for line in lines]
            values = [line.o for line in lines]
            documents += read_plain_batch(values, _encode_lines(values))
        return rids, documents
