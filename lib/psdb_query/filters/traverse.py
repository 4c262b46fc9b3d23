"""Path traversal for filters, including implicit array traversal and array indexes.

`match_path` compiles MongoDB's rules for one path and one value predicate:

- A missing field, or a scalar where an object is needed, yields `MISSING`.
- For an array in the middle of the path, the rest of the path is followed in each element that is
  an object, but not in nested arrays. If the next component is an array index, the components after
  it are also followed in that element. Other elements yield nothing, not even `MISSING`.
- An array at the end of the path yields each element and then the array itself. It yields only
  itself for `$size` and `$elemMatch`, or if it was reached through an array index.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_base.documents.paths import array_index
from psdb_base.documents.values import MISSING
from psdb_base.scheduling.pausing import CHUNK, paced

type Test = Callable[[Any], bool]
"""A predicate on one value, which may be `MISSING`."""
type Walk = Callable[[Any], bool]
"""A predicate that follows a path from a document or an array."""


def match_path(parts: tuple[str, ...], test: Test, *, elements: bool = True) -> Walk:
    """Compile a predicate that is true if `test` holds for any value that the path yields.

    `elements` selects whether an array at the end yields its elements in addition to itself.
    """
    walk = _last_field(parts[-1], test, elements=elements)
    # Applied after an array index: the test at the end of the path, otherwise further traversal.
    after: Walk = test
    otherwise = test(MISSING)
    for part, previous in zip(reversed(parts), reversed(parts[:-1]), strict=False):
        in_array = _array_walk(part, walk, after)
        after = _element_walk(walk, in_array)
        walk = _field_walk(previous, walk, in_array, otherwise=otherwise)
    return walk


def _last_field(name: str, test: Test, *, elements: bool) -> Walk:
    if not elements:
        return lambda document: test(document.get(name, MISSING))

    def match_field(document: Any) -> bool:
        value = document.get(name, MISSING)
        if value.__class__ is list:
            for element in value if len(value) <= CHUNK else paced(value):
                if test(element):
                    return True
        return test(value)

    return match_field


def _field_walk(name: str, inner: Walk, in_array: Walk, *, otherwise: bool) -> Walk:
    def match_dotted(document: Any) -> bool:
        value = document.get(name, MISSING)
        kind = value.__class__
        if kind is dict:
            return inner(value)
        if kind is list:
            return in_array(value)
        return otherwise

    return match_dotted


def _array_walk(part: str, inner: Walk, after: Walk) -> Walk:
    """Apply `inner` to the objects in an array and `after` to the element at index `part`."""
    position = array_index(part)
    if position is None:

        def match_elements(array: Any) -> bool:
            elements = array if len(array) <= CHUNK else paced(array)
            for element in elements:  # noqa: SIM110 -- a generator would cost a frame
                if element.__class__ is dict and inner(element):
                    return True
            return False

        return match_elements

    def match_elements_or_position(array: Any) -> bool:
        for element in array if len(array) <= CHUNK else paced(array):
            if element.__class__ is dict and inner(element):
                return True
        return position < len(array) and after(array[position])

    return match_elements_or_position


def _element_walk(inner: Walk, in_array: Walk) -> Walk:
    """Traverse the element that an index selected. A scalar yields nothing."""

    def match_element(element: Any) -> bool:
        kind = element.__class__
        if kind is dict:
            return inner(element)
        return kind is list and in_array(element)

    return match_element
