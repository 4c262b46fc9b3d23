"""Skipping of a run of BSON elements in one call to the regular expression engine."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

FIXED_SIZES: Final = {0x01: 8, 0x07: 12, 0x08: 1, 0x09: 8, 0x0A: 0, 0x10: 4, 0x11: 8, 0x12: 8}
"""The size of a value by its type, for the common types."""
SHORT_VALUE_BYTES: Final = 100


@cache
def short_elements() -> re.Pattern[bytes]:
    """Return a pattern for a run of common, short elements, with one branch for each length."""

    def values(extra: int) -> bytes:
        lengths = range(max(1, 5 - extra), SHORT_VALUE_BYTES)
        return b"|".join(rb"\x%02x\0\0\0.{%d}" % (size, size + extra - 4) for size in lengths)

    fixed = b"|".join(
        rb"\x%02x[^\0]*+.{%d}" % (kind, size + 1) for kind, size in FIXED_SIZES.items()
    )
    pattern = rb"(?:%b|\x02[^\0]*+\0(?:%b)|[\x03\x04][^\0]*+\0(?:%b))*+"
    return re.compile(pattern % (fixed, values(4), values(0)), re.DOTALL)


def skip_short_elements(raw: bytes, start: int, end: int) -> int:
    """Return the offset after the run of common, short elements in `raw[start:end]`."""
    return short_elements().match(raw, start, end).end()  # type: ignore[union-attr]
