"""The difference of two versions of a document: what an update has changed.

A diff is a document with any of these fields, applied in this order:

| field | of an object | of an array |
|---|---|---|
| `d` | list of names removed | |
| `l` | | length of the new array |
| `t` | | true: the old one was longer |
| `u` | names to new values, set in place | positions (as text) to new values |
| `s` | names to diffs of inner objects and arrays | positions to diffs |
| `i` | names to values, added behind the rest in this order | |

A field that has moved to the end is removed and added. A diff of an array also holds `a: true`.
`apply` copies what it changes and shares the rest.
Names stand for themselves: `.`, `$` and empty names mean nothing special.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from psdb_base import order
from psdb_base.values import Document

_LEVELS_MAX: Final = 10
"""Further down a value that has changed is set whole. Each level of a document takes two of its
diff, which must not nest deeper than a message may."""


class Added(NamedTuple):
    """Elements were put behind those of an array: so many; None: those that were not there."""

    number: int | None


Places: TypeAlias = Mapping[str, "Places | Added | None"]
"""Where an update has written, by name: further places below, or None for a value set whole."""
Along: TypeAlias = Callable[[], Places]


def diff(old: Document, new: Document, along: Along | None = None) -> Document:
    """Return what turns `old` into exactly `new`, field order and types included.

    Args:
        old: A document.
        new: What has become of it.
        along: Tells where an update has written: the diff says the same as the update then. Else
            a value of which most has changed is set whole.

    """
    return _diff_objects(old, new, _LEVELS_MAX, along)


def apply(old: Document, delta: Document) -> Document:
    """Return the document that `delta` makes of `old`; `old` is left as it is."""
    result = dict(old)
    for name in delta.get("d", ()):
        del result[name]
    result.update(delta.get("u", {}))
    for name, inner in delta.get("s", {}).items():
        result[name] = _apply_value(result[name], inner)
    result.update(delta.get("i", {}))
    return result


def _apply_value(old: Any, delta: Document) -> Any:
    if "a" not in delta:
        return apply(old, delta)
    length = delta["l"]
    result = old[:length] + [None] * (length - len(old))
    for position, value in delta.get("u", {}).items():
        result[int(position)] = value
    for position, inner in delta.get("s", {}).items():
        result[int(position)] = _apply_value(old[int(position)], inner)
    return result


def _diff_objects(
    old: Document, new: Document, levels: int, along: Along | None = None
) -> Document:
    """Diff two objects (empty: nothing changed), down so many levels."""
    removed: list[str] = []
    kept: Iterable[str] = old
    count = len(old)
    # What is new must stand behind what was kept, in the old order.
    if list(old) != list(islice(new, count)):
        kept = unmoved = _unmoved(old, new)
        removed = [name for name in old if name not in unmoved]
        count = len(unmoved)
    updated: Document = {}
    inner: Document = {}
    for name in kept:
        before, after = old[name], new[name]
        if before is not after:
            _diff_values(name, before, after, updated, inner, levels, along)
    added = dict(islice(new.items(), count, None)) if len(new) > count else {}
    delta: Document = {}
    if removed:
        delta["d"] = removed
    if updated:
        delta["u"] = updated
    if inner:
        delta["s"] = inner
    if added:
        delta["i"] = added
    return delta


def _unmoved(old: Document, new: Document) -> dict[str, None]:
    """Return the names at the beginning of `new` that `old` has in the same order."""
    names: dict[str, None] = {}
    left = iter(old)
    for name in new:
        if not any(one == name for one in left):  # it goes on behind the last one
            break
        names[name] = None
    return names


def _diff_arrays(
    old: list[Any], new: list[Any], levels: int, along: Along | None = None
) -> Document:
    """Diff two arrays (empty: nothing changed)."""
    updated: Document = {}
    inner: Document = {}
    for index, (value, other) in enumerate(zip(old, new, strict=False)):
        if value is not other:
            _diff_values(str(index), value, other, updated, inner, levels, along)
    written = along() if along is not None and len(old) < len(new) else {}
    for index in range(len(old), len(new)):
        if new[index] is not None or not written or str(index) in written:  # else it only fills up
            updated[str(index)] = new[index]
    if len(old) == len(new) and not updated and not inner:
        return {}
    parts = {"a": True, "l": len(new), "t": len(new) < len(old), "u": updated, "s": inner}
    return {part: content for part, content in parts.items() if content or part == "l"}


def _has_grown(old: list[Any], new: list[Any], count: int | None) -> bool:
    """Tell whether an array that was not empty has so many elements more behind the old ones."""
    more = len(new) - len(old)
    if not old or more <= 0 or count not in (None, more):
        return False
    return order.identical(old, new[: len(old)])


def _diff_values(
    name: str,
    old: Any,
    new: Any,
    updated: Document,
    inner: Document,
    levels: int,
    along: Along | None,
) -> None:
    """Put what changed at `name` into `updated` or `inner`, nothing when nothing did."""
    kind = type(old)
    if kind is type(new) and (kind is dict or kind is list) and levels:
        # Most is as it was: C tells that of a whole value at once.
        if order.identical(old, new):
            return
        compare: Any = _diff_objects if kind is dict else _diff_arrays
        places = {} if along is None else along()
        if name in places:
            place = places[name]
            if type(place) is Added:
                place = {} if _has_grown(old, new, place.number) else None
            if place is None:
                updated[name] = new
            else:
                inner[name] = compare(old, new, levels - 1, lambda: place)
            return
        delta = compare(old, new, levels - 1)
        touched = len(delta.get("u", ())) + len(delta.get("i", ())) + len(delta.get("d", ()))
        # An inner value of which most has changed is set whole: its diff would be larger.
        if 2 * touched <= len(new):
            inner[name] = delta
            return
    elif order.identical(old, new):
        return
    updated[name] = new
