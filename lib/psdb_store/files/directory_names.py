"""Escaping of database and collection names into portable directory names.

Lowercase letters, digits, `_`, `-` and interior dots are kept. Every other UTF-8 byte is written as
`%xx`, including uppercase letters, so that `a` and `A` differ on case-insensitive file systems.
Names reserved on Windows have their first letter escaped.

A result longer than 120 bytes is truncated to 80, followed by `%~` and a hash of the full name.
Escaping never produces `%~`. On its own it encodes the empty database name, which is invalid but
was accepted by earlier versions.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

_PLAIN: Final = frozenset(b"abcdefghijklmnopqrstuvwxyz0123456789_-.")
_RESERVED: Final = frozenset(
    ["aux", "con", "nul", "prn"]
    + [f"com{digit}" for digit in range(10)]
    + [f"lpt{digit}" for digit in range(10)]
)
_LONGEST_BYTES: Final = 120
_KEPT_BYTES: Final = 80


def directory_name(name: str) -> str:
    """Return the directory name for a database or collection name."""
    if not name:
        return "%~"
    raw = name.encode("utf-8", "surrogatepass")
    last = len(raw) - 1
    parts = [
        chr(byte)
        if byte in _PLAIN and not (byte == 0x2E and position in (0, last))
        else f"%{byte:02x}"
        for position, byte in enumerate(raw)
    ]
    if name.partition(".")[0] in _RESERVED:
        parts[0] = f"%{raw[0]:02x}"
    escaped = "".join(parts)
    if len(escaped) <= _LONGEST_BYTES:
        return escaped
    kept = escaped[:_KEPT_BYTES]
    cut = kept.rfind("%", _KEPT_BYTES - 2)
    digest = blake2b(raw, digest_size=16).hexdigest()
    return f"{kept[:cut] if cut >= 0 else kept}%~{digest}"
