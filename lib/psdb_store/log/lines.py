"""Checksummed JSON lines, the unit of every PSDB file.

Each line starts with a fixed-width field:

    {"c":"1a2b3c4d","…

Its eight hex digits are the CRC-32 of all bytes after that field's comma, excluding the newline. A
line can therefore be verified without parsing it, and a flipped bit anywhere in it is detected.
"""

from __future__ import annotations

import struct
from binascii import hexlify
from hashlib import blake2b
from operator import itemgetter
from typing import Final
from zlib import crc32

_PREFIX: Final = b'{"c":"%08x",'
_LINE: Final = _PREFIX + b"%b\n"
PREFIX_BYTES: Final = len(_PREFIX % 0)
_PREFIX_PART: Final = itemgetter(slice(PREFIX_BYTES))
_CHECKED_PART: Final = itemgetter(slice(PREFIX_BYTES, -1))
LONG_LINE_BYTES: Final = 4 * 1024 * 1024
"""A longer line is copied and hashed on a thread. Those calls release the interpreter lock."""
_EMPTY_DIGEST: Final = blake2b(digest_size=16)
HASH_ZERO: Final = "0" * 32
"""The initial value of a log's hash chain."""


def seal(rest: bytes) -> bytes:
    """Return a full line: the checksum field, `rest` (JSON without its `{`) and a newline."""
    return _LINE % (crc32(rest), rest)


def prefixes(checksums: list[int], separator: bytes = b"") -> bytes:
    """Return the joined checksum fields of one or more lines, without a Python call for each."""
    digits = hexlify(struct.pack(f">{len(checksums)}I", *checksums), b" ", 4)
    return b'{"c":"%b",' % digits.replace(b" ", b'",%b{"c":"' % separator)


def seal_parts(parts: list[bytes]) -> bytes:
    """Like `seal` for the concatenation of `parts`, but with one copy and without the newline."""
    checksum = 0
    for part in parts:
        checksum = crc32(part, checksum)
    return b"".join([_PREFIX % checksum, *parts])


def has_valid_checksum(line: bytes) -> bool:
    """Return whether a line, given without its newline, has a valid checksum."""
    return line[:PREFIX_BYTES] == _PREFIX % crc32(memoryview(line)[PREFIX_BYTES:])


def valid_checksums(lines: list[bytes]) -> list[int] | None:
    """Return the checksums of a non-empty list of whole lines, or None if one is not valid."""
    sums = list(map(crc32, map(_CHECKED_PART, lines)))
    return sums if prefixes(sums) == b"".join(map(_PREFIX_PART, lines)) else None


def line_hash(line: bytes) -> str:
    """Return a line's link in the hash chain: 16 bytes of BLAKE2b in hex, newline excluded."""
    digest = _EMPTY_DIGEST.copy()
    digest.update(line)
    return digest.hexdigest()
