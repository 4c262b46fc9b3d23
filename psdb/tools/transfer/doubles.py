"""Detects numbers whose digits do not fit into a double."""

from __future__ import annotations

from decimal import Decimal


def may_be_rounded(text: str) -> bool:
    """Return False for most numbers, faster than `is_rounded` does."""
    return len(text) > 16 or "e" in text or "E" in text


def is_rounded(text: str) -> bool:
    """Return whether conversion to a double loses digits of a number in Python's syntax.

    It does not if the text is a double that was printed with more digits than it needs.
    """
    number = float(text)
    if repr(number) == text:  # the usual case, and much faster
        return False
    exact = Decimal(text)
    printed = f"{number:.{len(exact.as_tuple().digits)}g}"
    return exact != Decimal(repr(number)) and exact != Decimal(printed)
