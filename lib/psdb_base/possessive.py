"""Possessive repetition of a group, which `re` gets wrong before Python 3.11.5.

When the last attempt to match the group fails partway, those versions continue from the point of
failure instead of the end of the last repetition (CPython issue gh-106052). Trying another
alternative resets the position, so the group ends with one that always fails. Possessive
repetition of a single character is not affected.
"""

from __future__ import annotations

from typing import AnyStr


def any_number_of(alternatives: AnyStr) -> AnyStr:
    """Return a pattern that is equivalent to `(?:alternatives)*+`."""
    if isinstance(alternatives, bytes):
        return b"(?:%b|(?!))*+" % alternatives
    return f"(?:{alternatives}|(?!))*+"
