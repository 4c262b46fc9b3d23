"""OP_COMPRESSED: compressor negotiation, and compression and decompression of messages.

Decompression is bounded by the size that the sender declared, which is bounded by the message size
limit, and the result must have exactly that size. This rejects both decompression bombs and
truncated data.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final

from msgspec import Struct

from psdb_base import libraries
from psdb_base.codes import Code
from psdb_base.errors import MongoError
from psdb_base.limits import MESSAGE_BYTES_MAX
from psdb_wire.frames import HEADER_BYTES, OP_COMPRESSED

_HEAD = struct.Struct("<iiiiiiB")
_HEADER = struct.Struct("<iiii")
_ZSTD_WINDOW_BYTES_MAX: Final = 1 << 27
"""The window of a stream at the highest level, 22."""
_ZLIB_LEVEL: Final = 6
_ZSTD_LEVEL: Final = 6


def _protocol_error(message: str) -> MongoError:
    return MongoError(Code.PROTOCOL_ERROR, message)


def _inflate_noop(data: bytes, size: int) -> bytes:  # noqa: ARG001 -- one signature for all
    return data


def _inflate_snappy(data: bytes, size: int) -> bytes:
    try:
        if libraries.cramjam.snappy.decompress_raw_len(data) != size:
            raise _protocol_error("snappy data declares a size that differs from the header")
        return bytes(libraries.cramjam.snappy.decompress_raw(data))
    except libraries.cramjam.DecompressionError as error:
        raise _protocol_error("malformed snappy data in a compressed message") from error


def _inflate_zlib(data: bytes, size: int) -> bytes:
    inflater = zlib.decompressobj()
    try:
        # Allow one extra byte, which is enough to detect oversized data.
        result = inflater.decompress(data, size + 1)
    except zlib.error as error:
        raise _protocol_error("malformed zlib data in a compressed message") from error
    if not inflater.eof or inflater.unused_data:
        raise _protocol_error("zlib data is incomplete or has trailing bytes")
    return result


def _inflate_zstd(data: bytes, size: int) -> bytes:
    try:
        # The one-shot API trusts the size in the zstd frame, so check that first.
        if libraries.zstandard.frame_content_size(data) not in {-1, size}:
            raise _protocol_error("zstd data declares a size that differs from the header")
        inflater = libraries.zstandard.ZstdDecompressor(max_window_size=_ZSTD_WINDOW_BYTES_MAX)
        return inflater.decompress(data, max_output_size=size, allow_extra_data=False)
    except libraries.zstandard.ZstdError as error:
        raise _protocol_error("malformed zstd data in a compressed message") from error


def _deflate_noop(data: bytes) -> bytes:
    return data


def _deflate_snappy(data: bytes) -> bytes:
    return bytes(libraries.cramjam.snappy.compress_raw(data))


def _deflate_zlib(data: bytes) -> bytes:
    return zlib.compress(data, _ZLIB_LEVEL)


def _deflate_zstd(data: bytes) -> bytes:
    return libraries.zstandard.ZstdCompressor(level=_ZSTD_LEVEL).compress(data)


def _stream_zstd(size: int) -> Any:
    return libraries.zstandard.ZstdCompressor(level=_ZSTD_LEVEL).compressobj(size)


class Compressor(Struct, frozen=True):
    """A compressor: its wire id, `inflate(data, size)` and `deflate(data)`.

    A slow one also has `stream(size)`, which returns an object like that of `zlib.compressobj`.
    """

    number: int
    inflate: Callable[[bytes, int], bytes]
    deflate: Callable[[bytes], bytes]
    stream: Callable[[int], Any] | None = None


COMPRESSORS: Final = {
    "noop": Compressor(0, _inflate_noop, _deflate_noop),
    "snappy": Compressor(1, _inflate_snappy, _deflate_snappy),
    "zlib": Compressor(2, _inflate_zlib, _deflate_zlib, lambda _: zlib.compressobj(_ZLIB_LEVEL)),
    "zstd": Compressor(3, _inflate_zstd, _deflate_zstd, _stream_zstd),
}
_NAMES: Final = {compressor.number: name for name, compressor in COMPRESSORS.items()}

DEFAULT_ENABLED: Final = ("snappy", "zstd", "zlib")
"""The default of `--networkMessageCompressors`."""


def negotiate(client_list: Iterable[Any], enabled: Collection[str]) -> list[str]:
    """Return the compressors that both sides support, in the client's order of preference."""
    chosen: list[str] = []
    for name in client_list:
        if type(name) is str and name in enabled and name in COMPRESSORS and name not in chosen:
            chosen.append(name)
    return chosen


def expanded_size(head: bytes) -> int:
    """Return the size that any message declares in its first bytes, once it is decompressed."""
    length, _, _, opcode = _HEADER.unpack_from(head)
    is_compressed = opcode == OP_COMPRESSED and len(head) >= _HEAD.size
    return int(max(length, HEADER_BYTES + _HEAD.unpack_from(head)[5]) if is_compressed else length)


def decompress(
    raw: bytes, allowed: Collection[str], limit: int = MESSAGE_BYTES_MAX
) -> tuple[bytes, str]:
    """Unwrap an OP_COMPRESSED message; return the inner message and the compressor's name.

    `allowed` are the connection's negotiated compressors and `limit` is the maximum message size.
    Raises ProtocolError (17) if the message is malformed or its declared size is wrong.
    """
    if len(raw) < _HEAD.size:
        raise _protocol_error("compressed message is truncated")
    length, request_id, response_to, opcode, original, size, number = _HEAD.unpack_from(raw)
    if length != len(raw) or opcode != OP_COMPRESSED:
        raise _protocol_error("not a whole compressed message")
    name = _NAMES.get(number)
    if name is None or name not in allowed:
        raise _protocol_error(f"compressor {number} was not negotiated on this connection")
    if original == OP_COMPRESSED:
        raise _protocol_error("compressed message within a compressed message")
    if size < 0 or size > limit - HEADER_BYTES:
        raise _protocol_error(f"uncompressed size {size} of a compressed message is out of range")
    inner = COMPRESSORS[name].inflate(raw[_HEAD.size :], size)
    if len(inner) != size:
        raise _protocol_error("compressed message does not have its declared size")
    return _HEADER.pack(HEADER_BYTES + size, request_id, response_to, original) + inner, name


def compress(raw: bytes, name: str) -> bytes:
    """Wrap a whole message in an OP_COMPRESSED message, using the named compressor."""
    packed = COMPRESSORS[name].deflate(raw[HEADER_BYTES:])
    return header_for(raw, name, len(packed)) + packed


def header_for(original: bytes, name: str, packed_bytes: int) -> bytes:
    """Return what precedes the compressed data, given the header of the original message."""
    size, request_id, response_to, opcode = _HEADER.unpack_from(original)
    length, number = _HEAD.size + packed_bytes, COMPRESSORS[name].number
    return _HEAD.pack(
        length, request_id, response_to, OP_COMPRESSED, opcode, size - HEADER_BYTES, number
    )
