"""BSON bytes to documents and back: PyMongo's C codec where it is exact, else our own.

The C decoder is fast and lossy: it turns symbol into str, undefined into None, a `$ref` object
into a DBRef, and drops unknown regex options. What it decoded is therefore encoded again and
compared; any other document takes `psdb_base.exact_codec`, which is slower and loses nothing.

A repeated field name keeps its first place and its last value in the decoded `dict`.
"""

from __future__ import annotations

import re
import struct
import sys
from collections.abc import Iterator, Mapping
from typing import Any, Final

import bson
from bson.binary import UuidRepresentation
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.errors import InvalidBSON, InvalidDocument

from psdb_base import exact_codec
from psdb_base.errors import MongoError
from psdb_base.exact_codec import NESTED_LEVEL_BYTES_MIN, check_depth, iterate
from psdb_base.limits import NESTING_MESSAGE_MAX, NESTING_REPLY_MAX
from psdb_base.values import Document

__all__ = ["OPTIONS", "check_depth", "decode", "decode_plain", "encode", "is_plain", "iterate"]

OPTIONS: Final[CodecOptions[dict[str, Any]]] = CodecOptions(
    document_class=dict,
    tz_aware=False,
    datetime_conversion=DatetimeConversion.DATETIME_MS,
    uuid_representation=UuidRepresentation.UNSPECIFIED,
)
"""How the C codec maps types: the table of `psdb_base.values`."""

_SHALLOW_BYTES: Final = NESTED_LEVEL_BYTES_MIN * NESTING_MESSAGE_MAX
"""A document of no more bytes cannot nest too deep."""
# Where PyMongo was installed without a compiler (Alpine), these are its Python equivalents.
_c_decode: Final = bson._bson_to_dict  # noqa: SLF001 -- the fast entry, without per-call set-up
_c_decode_all: Final = bson._decode_all  # noqa: SLF001
_c_encode: Final = bson._dict_to_bson  # noqa: SLF001
if not bson.has_c():  # they take four frames for each level of a document
    sys.setrecursionlimit(max(sys.getrecursionlimit(), 1000 + 10 * NESTING_REPLY_MAX))
_CANNOT: Final = (
    InvalidDocument,
    OverflowError,
    UnicodeError,
    RecursionError,
    ValueError,
    TypeError,
    SystemError,  # of binaries of subtype 255, by older PyMongos
)
"""How the C codec refuses a document: `exact_codec` takes it, or words the error."""
_size_at: Final = struct.Struct("<I").unpack_from
_PLACES: Final = [b"\x03%d\0" % place for place in range(1024)]
_DOLLAR_NAME: Final = re.compile(rb"\$(?<=[\x01-\x13\x7f\xff]\$)")
_NOT_FINITE: Final = re.compile(rb"[\xf0-\xff][\x7f\xff]")


def decode(raw: bytes) -> Document:
    """Decode one BSON document exactly.

    Raises:
        MongoError: InvalidBSON (22) for malformed bytes, Overflow (15) for more than
            `NESTING_MESSAGE_MAX` levels.

    """
    if len(raw) > _SHALLOW_BYTES:
        check_depth(raw, NESTING_MESSAGE_MAX)
    if raw.find(b"$ref\0") < 0:
        try:
            doc: Document = _c_decode(raw, OPTIONS)
            if _c_encode(doc, False, OPTIONS, False) == raw:
                return doc
        except (InvalidBSON, RecursionError, SystemError):
            pass  # the exact decoder words the error
    return exact_codec.decode(raw, NESTING_MESSAGE_MAX)


def decode_exactly(raw: bytes) -> Document | None:
    """Decode by the C codec alone; None unless that gives the same bytes back, and no `$` name."""
    if 0x24 in raw and _DOLLAR_NAME.search(raw):
        return None
    try:
        doc: Document = _c_decode(raw, OPTIONS)
        return doc if _c_encode(doc, False, OPTIONS, False) == raw else None
    except (InvalidBSON, *_CANNOT):
        return None


def decode_plain(raw: bytes) -> Document:
    """Decode bytes that are known to be plain (see `is_plain`), without any check."""
    return _c_decode(raw, OPTIONS)


def encode(doc: Mapping[str, Any]) -> bytes:
    """Encode a document; a plain `int` beyond 32 bits becomes a long.

    Raises:
        MongoError: InvalidBSON (22) for a NUL in a name or a lone surrogate, Overflow (15) for
            an integer beyond 64 bits or more than `NESTING_REPLY_MAX` levels.

    """
    try:
        raw: bytes = _c_encode(doc, False, OPTIONS, False)
    except _CANNOT:
        return exact_codec.encode(doc, NESTING_REPLY_MAX)
    if len(raw) > _SHALLOW_BYTES:
        check_depth(raw, NESTING_REPLY_MAX)
    return raw


def is_plain(raw: bytes, doc: Document | None = None) -> bool:
    """Tell whether a valid document survives the C codec and Extended JSON bit for bit.

    Plain documents encode to the same bytes again and hold no NaN, infinity, `$ref` object or
    field name that begins with `$`.

    Args:
        raw: A valid BSON document.
        doc: What it decodes to, when the caller has it.

    """
    doubtful = (0x24 in raw and _DOLLAR_NAME.search(raw) is not None) or (
        (0x7F in raw or 0xFF in raw) and _NOT_FINITE.search(raw) is not None
    )
    if doc is None:
        doc = decode(raw)
    try:
        if _c_encode(doc, False, OPTIONS, False) != raw:
            return False
    except (InvalidDocument, SystemError):
        return False
    return not doubtful or not exact_codec.holds_unplain(raw)


def decode_all(raws: list[bytes]) -> list[Document]:
    """Decode documents as `decode` does, where it can by one call of the C codec."""
    return decode_at_once(raws) or list(map(decode, raws))


def decode_at_once(raws: list[bytes]) -> list[Document] | None:
    """Decode several documents by the C codec alone; None unless that gives their bytes back."""
    joined = b"".join(raws) if len(raws) > 1 else b""
    if not joined or b"$ref\0" in joined or not _are_shallow(raws, NESTING_MESSAGE_MAX):
        return None
    return _decode_joined(raws, joined)


def decode_many(
    raws: list[bytes], joined: bytes, depth_max: int, decoded: list[Document] | None = None
) -> list[Document] | None:
    """Decode unchecked documents by the C codec alone; None when one is not for it.

    Such a one is malformed, too deep, not given back exactly, or has a name that begins with `$`.
    `decoded` is what `decode_at_once` has made of them, if it has.
    """
    if not _are_shallow(raws, depth_max):
        return None
    docs = _decode_joined(raws, joined) if decoded is None else decoded
    if docs is None or b"$" not in joined:
        return docs
    return None if any(map(exact_codec.holds_unplain, filter(_DOLLAR_NAME.search, raws))) else docs


def _are_shallow(raws: list[bytes], depth_max: int) -> bool:
    try:
        if max(map(len, raws), default=0) > NESTED_LEVEL_BYTES_MIN * depth_max:
            for raw in raws:
                if len(raw) > NESTED_LEVEL_BYTES_MIN * depth_max:
                    check_depth(raw, depth_max)
    except (MongoError, *_CANNOT):
        return False
    return True


def _decode_joined(raws: list[bytes], joined: bytes) -> list[Document] | None:
    try:
        docs: list[Document] = _c_decode_all(joined, OPTIONS)
        again = _c_encode({"": docs}, False, OPTIONS, False)
    except (InvalidBSON, *_CANNOT):
        return None
    return docs if again[6:-1] == array_of(raws) else None


def encode_plain(docs: list[Document]) -> list[bytes]:
    """Encode documents that were stored as plain ones (see `is_plain`)."""
    try:
        array: bytes = _c_encode({"": docs}, False, OPTIONS, False)
    except _CANNOT:  # by another PyMongo
        return list(map(encode, docs))
    raws, end = [], len(b"size\x04\0size")
    for _ in docs:
        start = array.index(0, end) + 1  # behind its place's name
        end = start + _size_at(array, start)[0]
        raws.append(array[start:end])
    return raws


def array_of(raws: list[bytes]) -> bytes:
    """Return the BSON array, with its length and end, of documents that are encoded."""
    names = _PLACES[: len(raws)]
    names += map(b"\x03%d\0".__mod__, range(len(names), len(raws)))
    parts = [b"\0"] * (2 * len(raws) + 1)
    parts[:-1:2], parts[1::2] = names, raws
    body = b"".join(parts)
    return (len(body) + 4).to_bytes(4, "little") + body


def split(raws: bytes) -> Iterator[bytes]:
    """Yield valid documents that were written one after the other."""
    end, size = 0, len(raws)
    while end < size:
        start, end = end, end + _size_at(raws, end)[0]
        yield raws[start:end]


def fields(raw: bytes) -> Iterator[tuple[str, int, bytes]]:
    """Yield name, type and value bytes of each top-level element of a valid document."""
    for name, kind, start, end in iterate(raw):
        yield name, kind, raw[start:end]
