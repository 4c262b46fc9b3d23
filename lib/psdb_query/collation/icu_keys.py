"""Collation sort keys from ICU, the library that MongoDB uses.

MongoDB 8.0 uses ICU 57. The wheel contains a newer version, whose root order and tailorings differ
for characters added since then and in a few other cases.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

import icu

if TYPE_CHECKING:
    from psdb_query.collation.spec import Collation

VERSION: Final = f"ICU {icu.ICU_VERSION}"
_VALUE: Final[Any] = icu.UCollAttributeValue
_STRENGTHS: Final = (
    _VALUE.PRIMARY,
    _VALUE.SECONDARY,
    _VALUE.TERTIARY,
    _VALUE.QUATERNARY,
    _VALUE.IDENTICAL,
)
_CASE_FIRST: Final = {"lower": _VALUE.LOWER_FIRST, "off": _VALUE.OFF, "upper": _VALUE.UPPER_FIRST}
_ALTERNATE: Final = {"non-ignorable": _VALUE.NON_IGNORABLE, "shifted": _VALUE.SHIFTED}


def supports(_locale: str) -> bool:
    """See `Collation.is_supported`."""
    return True


def sort_keys(collation: Collation) -> Callable[[str], bytes]:
    """Return the sort key function of a collation."""
    make = _collator(collation).getSortKey

    def sort_key(text: str) -> bytes:
        key: bytes = make(text)
        return key[:-1]  # drop the terminator, which is the key's only NUL

    return sort_key


def comparison_with(collation: Collation, text: str) -> Callable[[str], int]:
    """See `Collation.comparison_with`. It takes a third of the time of a sort key, or less."""
    return partial(_collator(collation).compare, icu.UnicodeString(text))


@lru_cache(maxsize=64)
def _collator(collation: Collation) -> Any:
    # The binding cannot set maxVariable directly, so pass it as the locale keyword `kv`.
    separator = ";" if "@" in collation.locale else "@"
    locale = icu.Locale(f"{collation.locale}{separator}kv={collation.max_variable}")
    collator = icu.Collator.createInstance(locale)
    attribute: Any = icu.UCollAttribute
    for name, value in (
        (attribute.CASE_LEVEL, _switch(on=collation.case_level)),
        (attribute.CASE_FIRST, _CASE_FIRST[collation.case_first]),
        (attribute.STRENGTH, _STRENGTHS[collation.strength - 1]),
        (attribute.NUMERIC_COLLATION, _switch(on=collation.numeric_ordering)),
        (attribute.ALTERNATE_HANDLING, _ALTERNATE[collation.alternate]),
        (attribute.NORMALIZATION_MODE, _switch(on=collation.normalization)),
        (attribute.FRENCH_COLLATION, _switch(on=collation.backwards)),
    ):
        collator.setAttribute(name, value)
    return collator


def _switch(*, on: bool) -> Any:
    return _VALUE.ON if on else _VALUE.OFF
