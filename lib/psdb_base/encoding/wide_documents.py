"""Large documents with many top-level fields, validated and serialized in pieces.

A dictionary with 200,000 entries is slow to build, copy and free, mostly because of cache misses
and page faults. The same fields take less time in small dictionaries, one after another. Storing a
document needs only its BSON, its JSON and the few fields that are keys.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec, extjson
from psdb_base.encoding.exact_codec import skip_value
from psdb_base.encoding.raw_fields import FieldSelector, excerpt
from psdb_base.encoding.short_elements import skip_short_elements
from psdb_base.errors import MongoError
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import LARGE_BYTES, pace, pace_bytes

_PIECE_BYTES: Final = 32 * 1024
_WINDOW_BYTES: Final = 1024
_GUESSES_MAX: Final = 32
_SEARCHED_BYTES_PER_STEP: Final = 1024


class _Piece(NamedTuple):
    """Consecutive fields, as a document of their own."""

    raw: bytes
    fields: Document
    line: bytes


class WideDocument(Struct):
    """A valid, plain document (see `bson_codec.is_plain`) that has not been decoded as a whole.

    Attributes:
        raw: Its BSON.
        id_field: A document of its `_id` alone, which is empty if it has none.
        elements: Its other fields, as runs of BSON elements.
        members: The same runs as JSON members.
    """

    raw: memoryview
    id_field: Document = {}
    elements: list[memoryview] = []
    members: list[bytes] = []

    def decode(self) -> Document:
        return bson_codec.decode_plain(bytes(self.raw))

    def with_id(self, identifier: Any) -> tuple[bytes, bytes] | None:
        """Return the BSON and JSON with this `_id` as the first field, or None if not plain."""
        first = _convert(bson_codec.encode({"_id": identifier}))
        if first is None:
            return None
        size = len(first.raw) + sum(map(len, self.elements))
        raw = b"".join([size.to_bytes(4, "little"), first.raw[4:-1], *self.elements, b"\0"])
        members = [first.line[:-1], *self.members]
        members[-1] += b"}"
        return raw, b",".join(members)


def try_wide_document(raw: bytes, span: slice | None = None) -> WideDocument | None:
    """Validate the document `raw[span]`. Return None unless it is plain and has no large field."""
    span = span or slice(0, len(raw))
    view, at, end = memoryview(raw), span.start + 4, span.stop - 1
    wide, hashes = WideDocument(view[span]), []
    size = int.from_bytes(wide.raw[:4], "little")
    if size != len(wide.raw) or size < LARGE_BYTES or raw[end] or not has_numpy():
        return None
    while at < end:
        piece = _piece(raw, at, _guess_end(raw, at, end)) or _piece(
            raw, at, _find_end(raw, at, end)
        )
        if piece is None:
            return None
        encoded, fields, line = piece
        if 0x24 in encoded and any(name.startswith("$") for name in fields):
            return None  # a replacement must not have such a name, and its error needs the others
        start, at = at, at + len(encoded) - 5
        hashes.append(_hashes(fields))
        elements = view[start:at]
        if "_id" in fields:
            wide.id_field = {"_id": fields.pop("_id")}
            elements = memoryview(bson_codec.encode(fields))[4:-1]
            (line,) = extjson.document_lines([fields])
        if fields:
            wide.elements.append(elements)
            wide.members.append(line[1:-1])
    return None if _has_duplicates(hashes) else wide


def fields_of(raw: bytes, names: Iterable[str]) -> Document:
    """Decode some top-level fields of a large, plain document."""
    fields: Document = {}
    for name in dict.fromkeys(names):
        fields |= bson_codec.decode_plain(FieldSelector([name]).select(raw))
        pace(len(raw) // _SEARCHED_BYTES_PER_STEP)
    return fields


def _guess_end(raw: bytes, start: int, end: int) -> int | None:
    """Return an offset that probably ends a piece, without stepping over the piece's elements.

    It ends a run of what look like short elements. A wrong guess is harmless: the piece begins at
    an element, so it can be decoded only if it also ends at one.
    """
    at = start + _PIECE_BYTES
    limit = min(at + _WINDOW_BYTES, end)
    for _ in range(_GUESSES_MAX):
        at = raw.find(0, at, limit) + 1  # most values end with a zero byte
        if not at:
            break
        if (stop := skip_short_elements(raw, at, limit)) - at > _WINDOW_BYTES // 2:
            return stop
    return None


def _find_end(raw: bytes, start: int, end: int) -> int | None:
    """Return the offset that ends a piece, or None if an element is malformed or large."""
    at, limit = start, min(start + _PIECE_BYTES, end)
    while at < limit and (at := skip_short_elements(raw, at, limit)) < limit:
        try:
            at = skip_value(raw, raw[at], raw.index(0, at + 1) + 1, end)
        except MongoError:
            return None
        pace(2)
    return at if at - start < LARGE_BYTES else None


def _piece(raw: bytes, start: int, stop: int | None) -> _Piece | None:
    if stop is None:
        return None
    pace_bytes(stop - start)
    return _convert(excerpt(raw, [(start, stop)]))


def _convert(raw: bytes) -> _Piece | None:
    """Decode and serialize a small document; return None if it is invalid or not plain."""
    converted = extjson.plain_lines([raw], raw, NESTING_STORED_MAX)
    return None if converted is None else _Piece(raw, converted[0][0], converted[1][0])


def _hashes(names: Document) -> array[int]:
    return array("q", map(hash, names))


def _has_duplicates(hashes: list[Any]) -> bool:
    from psdb_base.numpy_import import np

    ordered = np.sort(np.concatenate(hashes))
    return bool((ordered[1:] == ordered[:-1]).any())
