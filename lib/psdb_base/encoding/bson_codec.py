"""BSON encoding and decoding, with PyMongo's C codec as the fast path.

The C decoder is fast but lossy: it turns symbol into str and undefined into None, reorders the
fields of a DBRef, drops unknown regex flags, and keeps one value of a repeated field name. Its
result is therefore re-encoded and compared with the input. Documents that do not round-trip go to
`psdb_base.encoding.exact_codec`, which is slower but lossless (see `documents.repeated_names`).
"""

from __future__ import annotations

import re
import struct
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from typing import Any, Final

import bson
from bson.binary import UuidRepresentation
from bson.codec_options import CodecOptions, DatetimeConversion, TypeDecoder, TypeRegistry
from bson.dbref import DBRef
from bson.errors import InvalidBSON, InvalidDocument

from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import Document
from psdb_base.encoding import exact_codec
from psdb_base.encoding.document_arrays import array_of
from psdb_base.encoding.exact_codec import (
    NESTED_LEVEL_BYTES_MIN,
    RESERVED_NAME,
    check_depth,
    iterate,
)
from psdb_base.errors import Code, MongoError
from psdb_base.limits import NESTING_MESSAGE_MAX, NESTING_REPLY_MAX
from psdb_base.scheduling.pausing import (
    BYTES_PER_STEP,
    LARGE_BYTES,
    LONG_SCAN_BYTES,
    LargeDocuments,
    pace,
    pace_bytes,
    paced,
)

__all__ = ["OPTIONS", "check_depth", "decode", "decode_plain", "encode", "is_plain", "iterate"]

OPTIONS: Final[CodecOptions[dict[str, Any]]] = CodecOptions(
    document_class=dict,
    tz_aware=False,
    datetime_conversion=DatetimeConversion.DATETIME_MS,
    uuid_representation=UuidRepresentation.UNSPECIFIED,
)
"""Codec options that produce the Python types listed in `psdb_base.documents.values`."""


class _ReferenceDecoder(TypeDecoder):
    """Turns a DBRef back into an object. One with further fields then fails to round-trip."""

    bson_type = DBRef

    def transform_bson(self, value: DBRef) -> Document:
        if value.database is None:
            return {"$ref": value.collection, "$id": value.id}
        return {"$ref": value.collection, "$id": value.id, "$db": value.database}


_REFERENCE: Final = re.compile(rb"\$ref\0")
_WITH_REFERENCES: Final = OPTIONS.with_options(type_registry=TypeRegistry([_ReferenceDecoder()]))
"""A registry costs a lookup for each value, so it is used only for bytes that have `_REFERENCE`."""
_SHALLOW_BYTES: Final = NESTED_LEVEL_BYTES_MIN * NESTING_MESSAGE_MAX
"""A document up to this size cannot exceed the nesting limit."""
# If PyMongo was installed without its C extension (as on Alpine), these are pure Python.
_c_decode: Final = bson._bson_to_dict  # noqa: SLF001 -- avoids the per-call setup of bson.decode
_c_decode_all: Final = bson._decode_all  # noqa: SLF001
_c_encode: Final = bson._dict_to_bson  # noqa: SLF001
if not bson.has_c():  # the pure Python codec uses four stack frames per nesting level
    sys.setrecursionlimit(max(sys.getrecursionlimit(), 1000 + 10 * NESTING_REPLY_MAX))
_C_CODEC_ERRORS: Final = (
    InvalidDocument,
    OverflowError,
    UnicodeError,
    RecursionError,
    ValueError,
    TypeError,
    SystemError,  # raised by older PyMongo versions for binary subtype 255
)
"""Exceptions from the C codec. `exact_codec` then handles the document or reports the error."""
_OBJECT: Final = b"\x03"
_ARRAY: Final = b"\x04"
_CROWDED_BYTES: Final = 2**21
_CROWDED_CONTAINERS: Final = 50_000
"""Beyond these, garbage collections would take a third of the time to decode a document."""
_size_at: Final = struct.Struct("<I").unpack_from
_POSITIVE_NOT_FINITE: Final = re.compile(rb"\x7f(?<=[\xf0-\xff]\x7f)")
_NEGATIVE_NOT_FINITE: Final = re.compile(rb"\xff(?<=[\xf0-\xff]\xff)")
"""A pattern that starts with a literal byte is searched many times as fast."""


def decode(raw: bytes) -> Document:
    """Decode one BSON document losslessly.

    Raises:
        MongoError: InvalidBSON (22) for malformed bytes, Overflow (15) for more than
            `NESTING_MESSAGE_MAX` levels.
    """
    if len(raw) > _SHALLOW_BYTES:
        check_depth(raw, NESTING_MESSAGE_MAX)
    options = _WITH_REFERENCES if 0x24 in raw and _REFERENCE.search(raw) else OPTIONS
    try:
        doc: Document = (_c_decode if len(raw) < LARGE_BYTES else _decode_long)(raw, options)
        if _c_encode(doc, False, OPTIONS, False) == raw:
            return doc
    except InvalidBSON, RecursionError, SystemError:
        pass  # the exact decoder produces MongoDB's error message
    return exact_codec.decode(raw, NESTING_MESSAGE_MAX)


def decode_plain(raw: bytes) -> Document:
    """Decode, without validation, bytes that are known to be plain (see `is_plain`)."""
    if 0x24 in raw and _REFERENCE.search(raw):
        return decode(raw)
    try:
        doc: Document = (_c_decode if len(raw) < LONG_SCAN_BYTES else _decode_long)(raw, OPTIONS)
    except InvalidBSON:  # PyMongo 4.15 encodes a UUID of the wrong length, but does not decode it
        return exact_codec.decode(raw, NESTING_MESSAGE_MAX)
    return doc


def _decode_long(raw: bytes, options: CodecOptions[Document]) -> Document:
    """Decode with the C codec, and count the work."""
    is_crowded = (
        len(raw) >= _CROWDED_BYTES and raw.count(_OBJECT) + raw.count(_ARRAY) > _CROWDED_CONTAINERS
    )
    with LargeDocuments.building() if is_crowded else nullcontext():
        doc: Document = _c_decode(raw, options)
    pace_bytes(len(raw))
    return doc


def decode_all_plain(raws: Iterable[bytes]) -> list[Document]:
    """Decode documents like `decode_plain`, with a single call to the C codec."""
    joined = b"".join(listed := list(raws))
    if 0x24 in joined and _REFERENCE.search(joined):
        return _decode_joined(listed, joined) or list(map(decode_plain, listed))
    try:
        with LargeDocuments.building() if len(joined) >= LARGE_BYTES else nullcontext():
            return _c_decode_all(joined, OPTIONS)
    except InvalidBSON:
        return list(map(decode_plain, listed))


def has_plain_names(docs: list[Document]) -> bool:
    """Return True only if the C codec encodes the documents and no field name is reserved."""
    try:
        raw = _c_encode({"": docs}, False, OPTIONS, False)
    except _C_CODEC_ERRORS:
        return False
    pace(len(raw) // BYTES_PER_STEP)
    return 0x24 not in raw or RESERVED_NAME.search(raw) is None


def encode(doc: Mapping[str, Any]) -> bytes:
    """Encode a document; a plain `int` beyond 32 bits becomes a long.

    Raises:
        MongoError: InvalidBSON (22) for a NUL in a name or a lone surrogate, Overflow (15) for
            an integer beyond 64 bits or more than `NESTING_REPLY_MAX` levels.

    """
    try:
        raw: bytes = _c_encode(doc, False, OPTIONS, False)
    except _C_CODEC_ERRORS:
        return exact_codec.encode(doc, NESTING_REPLY_MAX)
    if len(raw) > _SHALLOW_BYTES:
        check_depth(raw, NESTING_REPLY_MAX)
    return raw


def is_plain(
    raw: bytes, doc: Document | None = None, *, fits_json: bool = False, round_trips: bool = False
) -> bool:
    """Return whether a valid document is plain: lossless in the C codec and in Extended JSON.

    A plain document re-encodes to the same bytes and has no repeated name, no `RESERVED_NAME`, and
    no NaN with a sign or a payload.

    Args:
        raw: A valid BSON document.
        doc: The decoded document, if the caller already has it.
        fits_json: The caller has checked its doubles, and that it repeats no name.
        round_trips: The caller knows that the C codec encodes `doc` as `raw`.
    """
    needs_scan = (0x24 in raw and RESERVED_NAME.search(raw) is not None) or (
        not fits_json and may_be_non_finite(raw)
    )
    if doc is None:
        doc = decode(raw)
    if not fits_json and has_repeated_names(doc):
        return False
    if len(raw) >= LARGE_BYTES:
        pace_bytes(len(raw))
    try:
        if not round_trips and _c_encode(doc, False, OPTIONS, False) != raw:
            return False
    except InvalidDocument, SystemError:
        return False
    if len(raw) >= LARGE_BYTES:
        pace_bytes(len(raw))
    return not needs_scan or not exact_codec.has_non_plain_values(raw)


def may_be_non_finite(raw: bytes) -> bool:
    """Return False only if a document has no NaN and no infinity."""
    return (0x7F in raw and _POSITIVE_NOT_FINITE.search(raw) is not None) or (
        0xFF in raw and _NEGATIVE_NOT_FINITE.search(raw) is not None
    )


def decode_all(raws: list[bytes]) -> list[Document]:
    """Decode documents like `decode`, with few calls to the C codec if possible."""
    return try_decode_batch(raws) or list(map(decode, paced(raws, 5)))


def try_decode_batch(raws: list[bytes]) -> list[Document] | None:
    """Decode several documents with the C codec only; return None unless all round-trip."""
    if len(raws) < 2:
        return None
    docs: list[Document] = []
    count = max(1, LARGE_BYTES * len(raws) // sum(map(len, raws)))  # per call to the codec
    for start in range(0, len(raws), count):
        part = raws[start : start + count]
        joined = b"".join(part)
        decoded = _decode_joined(part, joined) if _are_shallow(part, NESTING_MESSAGE_MAX) else None
        if decoded is None:
            return None
        docs += decoded
    return docs


def decode_many(
    raws: list[bytes], joined: bytes, depth_max: int, decoded: list[Document] | None = None
) -> list[Document] | None:
    """Decode unvalidated documents with the C codec only; return None if any is unsuitable.

    A document is unsuitable if it is malformed, is nested too deeply, does not round-trip, or has a
    reserved field name. `decoded` is the result of `try_decode_batch`, if available.
    """
    if len(joined) > NESTED_LEVEL_BYTES_MIN * depth_max and not _are_shallow(raws, depth_max):
        return None
    docs = _decode_joined(raws, joined) if decoded is None else decoded
    if docs is None or 0x24 not in joined or not RESERVED_NAME.search(joined):
        return docs
    return (
        None
        if any(map(exact_codec.has_non_plain_values, filter(RESERVED_NAME.search, raws)))
        else docs
    )


def _are_shallow(raws: list[bytes], depth_max: int) -> bool:
    try:
        if max(map(len, raws), default=0) > NESTED_LEVEL_BYTES_MIN * depth_max:
            for raw in raws:
                if len(raw) > NESTED_LEVEL_BYTES_MIN * depth_max:
                    check_depth(raw, depth_max)
    except (MongoError, *_C_CODEC_ERRORS):
        return False
    return True


def _decode_joined(raws: list[bytes], joined: bytes) -> list[Document] | None:
    options = _WITH_REFERENCES if 0x24 in joined and _REFERENCE.search(joined) else OPTIONS
    try:
        if len(raws) == 1:
            doc = (_c_decode if len(joined) < LONG_SCAN_BYTES else _decode_long)(joined, options)
            return [doc] if _c_encode(doc, False, OPTIONS, False) == joined else None
        docs: list[Document] = _c_decode_all(joined, options)
        pace(len(joined) // BYTES_PER_STEP)
        reencoded = _c_encode({"": docs}, False, OPTIONS, False)
    except (InvalidBSON, *_C_CODEC_ERRORS):
        return None
    return docs if reencoded[6:-1] == array_of(raws) else None


def encode_plain(docs: list[Document]) -> list[bytes]:
    """Encode documents that were stored as plain (see `is_plain`)."""
    try:
        array: bytes = _c_encode({"": docs}, False, OPTIONS, False)
    except _C_CODEC_ERRORS:  # they were classified as plain under another PyMongo version
        return list(map(encode, docs))
    return documents_in(array[len(b"size\x04\0") : -1])


def documents_in(array: bytes) -> list[bytes]:
    """Split a BSON array of documents. Raises InvalidBSON (22) if it is anything else."""
    raws: list[bytes] = []
    end, last, append, find = 4, len(array) - 1, raws.append, array.index
    with suppress(IndexError, ValueError, struct.error):
        while array[end] == 0x03:
            stop, count = end + LARGE_BYTES, len(raws)
            while end < stop and array[end] == 0x03:
                start = find(0, end) + 1  # skip the element's key
                append(array[start : (end := start + _size_at(array, start)[0])])
            pace((len(raws) - count) // 2)
    if end != last:
        raise MongoError(Code.INVALID_BSON, "an array of documents was expected")
    return raws


def with_size(rest: bytes) -> bytes:
    """Complete a document or array, given its elements and terminator, with the length prefix."""
    return (4 + len(rest)).to_bytes(4, "little") + rest


def split(raws: bytes) -> Iterator[bytes]:
    """Split a concatenation of valid BSON documents."""
    end, size = 0, len(raws)
    while end < size:
        start, end = end, end + _size_at(raws, end)[0]
        yield raws[start:end]


def fields(raw: bytes) -> Iterator[tuple[str, int, bytes]]:
    """Yield name, type and value bytes of each top-level element of a valid document."""
    for name, kind, start, end in iterate(raw):
        yield name, kind, raw[start:end]
