"""Document diffs: the delta between two versions of a document, as produced by an update.

A diff is a document with any of these fields, which are applied in this order:

| field | in an object diff | in an array diff |
|---|---|---|
| `d` | list of deleted field names | |
| `l` | | length of the new array |
| `t` | | true if the array was truncated |
| `u` | new values by name, set in place | new values by position (as a string) |
| `s` | diffs of nested objects and arrays by name | nested diffs by position |
| `i` | fields to append, in order | |

A field that moved to the end is deleted and appended. An array diff also contains `a: true`.
`apply` copies the containers that it changes and shares the rest with the old version.

Field names are literal: `.`, `$` and the empty name have no special meaning.

A diff cannot address one occurrence of a repeated name. In the log, it therefore applies to the
`collapsed` document, and an update that involves such a name is logged as a `rewrite`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import compress, islice
from operator import is_not
from typing import Any, Final, NamedTuple

from psdb_base.documents import order
from psdb_base.documents.paths import updated_index
from psdb_base.documents.repeated_names import SECOND_ID, collapsed
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import CHUNK, paced

_LEVELS_MAX: Final = 10
"""Below this depth a changed value is replaced whole.

Each document level adds two levels to the diff, which must respect a message's nesting limit.
"""
POSITION: Final = "$"
"""In `WrittenPaths`, the name of the element that the positional operator selects."""
_NOT_WRITTEN: Final[Any] = object()
_PLAIN_SCALARS: Final = (int, str)
"""The types whose values are identical if they are equal."""
_SAME_IN_OPLOG: Final = frozenset(("i", "u"))
_CONTAINERS: Final = frozenset((dict, list))
_COUNTED_CONTAINERS: Final = 32
_CONTAINER_BYTES: Final = 5
_ELEMENT_BYTES_MIN: Final = 2
_WRAPPER_BYTES: Final = 7
"""The bytes of a BSON document around the value of its only field, whose name is empty."""


class Appended(NamedTuple):
    """An insert into an array: `number` elements, or None if only absent ones were added.

    With a `position`, it is an append only to an array that ends before it.
    """

    number: int | None
    position: int | None = None


class Rewritten(NamedTuple):
    """A write that is logged, even though it changes nothing, if `test` accepts the old value."""

    test: Callable[[Any], bool]


class EachElement(NamedTuple):
    """A write at `paths` within the elements that `$[]` or `$[identifier]` selects.

    `selected` returns the positions of those elements in an array.
    """

    paths: Written
    selected: Callable[[list[Any]], Sequence[int]]


type Written = WrittenPaths | Appended | Rewritten | EachElement | None
type WrittenPaths = Mapping[str, Written]
"""A tree of the paths that an update wrote. None marks a value that was replaced whole."""
type WrittenPathsGetter = Callable[[], WrittenPaths]


def diff(old: Document, new: Document, along: WrittenPathsGetter | None = None) -> Document:
    """Return the diff that turns `old` into exactly `new`, including field order and types.

    Args:
        old: The previous version.
        new: The new version.
        along: Returns the paths that the update wrote, so that the diff can mirror the update.
            Without it, a value is replaced whole if that is shorter than its diff.
    """
    return _diff_objects(old, new, _LEVELS_MAX, along)


def rewrite(old: Document, new: Document) -> Document:
    """Return a diff from `collapsed(old)` that deletes the fields and appends those of `new`."""
    old = collapsed(old)
    leading = [dict(islice(each.items(), 1)) for each in (old, new)]
    kept = int("_id" in leading[0] and SECOND_ID not in new and order.identical(*leading))
    return {"d": list(old)[kept:], "i": dict(islice(new.items(), kept, None))}


def apply(old: Document, delta: Document) -> Document:
    """Return the result of applying `delta` to `old`, which is not modified."""
    result = dict(old)
    for name in delta.get("d", ()):
        del result[name]
    result.update(delta.get("u", {}))
    for name, inner in paced(delta.get("s", {}).items()):
        result[name] = _apply_value(result[name], inner)
    result.update(delta.get("i", {}))
    return result


def reapply(old: Document, delta: Document) -> Document:
    """Like `apply`, for a document that may already have this diff and later ones.

    The parts that no longer fit are skipped. Only a later diff can have removed or replaced their
    fields, and it does so again. Reapplying a document's diffs in order, from any point up to its
    version, therefore gives its last version exactly.
    """
    removed = set(delta.get("d", ())).union(delta.get("i", ()))
    result = {name: value for name, value in old.items() if name not in removed}
    result.update({name: value for name, value in delta.get("u", {}).items() if name in result})
    for name, inner in delta.get("s", {}).items():
        if name in result:
            result[name] = _reapply_value(result[name], inner)
    result.update(delta.get("i", {}))
    return result


def _reapply_value(old: Any, delta: Document) -> Any:
    if "a" not in delta:
        return reapply(old, delta) if type(old) is dict else old
    if type(old) is not list:
        return old
    result = _apply_value(old, delta | {"s": {}})
    for position, inner in delta.get("s", {}).items():
        result[int(position)] = _reapply_value(result[int(position)], inner)
    return result


def oplog_form(delta: Document) -> Document:
    """Return a diff in the form of MongoDB's delta oplog entries."""
    if _SAME_IN_OPLOG.issuperset(delta):
        return delta
    if "a" in delta:
        changed: Document = delta.get("u", {})
        inner: Document = delta.get("s", {})
        shown: Document = {"a": True}
        if delta.get("t", not changed and not inner):
            shown["l"] = delta["l"]
        if not inner:  # `diff` lists the positions in order
            return shown | {f"u{position}": value for position, value in changed.items()}
        for position in sorted([*changed, *inner], key=int):
            if position in changed:
                shown[f"u{position}"] = changed[position]
            else:
                shown[f"s{position}"] = oplog_form(inner[position])
        return shown
    shown = {}
    # There, an insert implies the removal of a field that moves to the end.
    if removed := [name for name in delta.get("d", ()) if name not in delta.get("i", ())]:
        shown["d"] = dict.fromkeys(removed, False)
    for part in ("u", "i"):
        if part in delta:
            shown[part] = delta[part]
    shown |= {f"s{name}": oplog_form(sub) for name, sub in paced(delta.get("s", {}).items())}
    return shown


def oplog_size(delta: Document) -> int:
    """Return the size by which MongoDB decides between a diff and the whole value."""
    return len(encode(oplog_form(delta)))


def _is_larger(container: Any, size: int) -> bool:
    """Return whether the BSON of an object or array exceeds a size, if possible by counting."""
    pending, least = [container], 0
    for part in islice(pending, _COUNTED_CONTAINERS):
        least += _CONTAINER_BYTES + _ELEMENT_BYTES_MIN * len(part)
        if least > size:
            return True
        values = [*islice(part.values() if type(part) is dict else part, _COUNTED_CONTAINERS)]
        pending += compress(values, map(_CONTAINERS.__contains__, map(type, values)))
    return len(encode({"": container})) - _WRAPPER_BYTES > size


def _apply_value(old: Any, delta: Document) -> Any:
    if "a" not in delta:
        return apply(old, delta)
    length = delta["l"]
    result = old[:length] + [None] * (length - len(old))
    for position, value in paced(delta.get("u", {}).items()):
        result[int(position)] = value
    for position, inner in paced(delta.get("s", {}).items()):
        result[int(position)] = _apply_value(old[int(position)], inner)
    return result


def _diff_objects(
    old: Document, new: Document, levels: int, along: WrittenPathsGetter | None = None
) -> Document:
    """Diff two objects down to a depth of `levels`. The result is empty if they are identical."""
    removed: list[str] = []
    count = len(old)
    changed = list(compress(old, map(is_not, old.values(), new.values())))
    # In a diff, retained fields keep their order and appended fields follow them.
    if list(old) != list(new)[:count]:
        changed, removed = _align(old, new)
        count -= len(removed)
    if along is not None:
        # MongoDB applies and logs the paths of an update in the order of their names.
        changed = sorted(changed) if count <= CHUNK else paced_sorted(changed)
        removed = removed and paced_sorted(removed)
    updated: Document = {}
    inner: Document = {}
    for name in changed if count <= CHUNK else paced(changed):
        value, other = old[name], new[name]
        if along is not None or type(other) not in _PLAIN_SCALARS:
            _diff_values(name, value, other, updated, inner, levels, along)
        elif type(value) is not type(other) or value != other:
            updated[name] = other
    added = {name: new[name] for name in paced(list(new)[count:])} if len(new) > count else {}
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


def _align(old: Document, new: Document) -> tuple[list[str], list[str]]:
    """Find the longest prefix of the fields of `new` that is a subsequence of `old`.

    Return the names in that prefix whose values were replaced, and the names of `old` outside it.
    The objects are read in order, because lookups by name in a huge object miss the CPU cache.
    """
    changed, removed = [], []
    remaining = iter(new.items())
    expected, value = next(remaining, (None, None))
    for name, old_value in paced(old.items()):
        if name != expected or hash(name) != hash(expected):  # see `RepeatedName`
            removed.append(name)
            continue
        if value is not old_value:
            changed.append(name)
        expected, value = next(remaining, (None, None))
    return changed, removed


def _diff_arrays(
    old: list[Any], new: list[Any], levels: int, along: WrittenPathsGetter | None = None
) -> Document:
    """Diff two arrays. The result is empty if they are identical."""
    updated: Document = {}
    inner: Document = {}
    written = {} if along is None else along()
    if any(name[0] == "0" and name != "0" for name in written):
        written = {str(updated_index(name)): paths for name, paths in written.items()}
        along = written.copy
    positions: Iterable[int] = paced(range(min(len(old), len(new))), 2)
    if not written:
        positions = compress(positions, map(is_not, old, new))
    for index in positions:
        value, other = old[index], new[index]
        if not written and type(other) in _PLAIN_SCALARS:
            if type(value) is not type(other) or value != other:
                updated[str(index)] = other
        elif value is not other or (value is None and str(index) in written):
            _diff_values(str(index), value, other, updated, inner, levels, along)
    for index in paced(range(len(old), len(new))):
        # Null padding is implied by the new length.
        if new[index] is not None or not written or str(index) in written:
            updated[str(index)] = new[index]
    if len(old) == len(new) and not updated and not inner:
        return {}
    parts = {"a": True, "l": len(new), "t": len(new) < len(old), "u": updated, "s": inner}
    return {part: content for part, content in parts.items() if content or part == "l"}


def _has_grown(old: list[Any], new: list[Any], added: Appended) -> bool:
    """Return whether `new` is `old` plus the appended elements.

    As in MongoDB, `$push` replaces an empty array whole, but `$addToSet` does not.
    """
    count, appended = added.number, len(new) - len(old)
    if (not old and count is not None) or appended <= 0 or count not in (None, appended):
        return False
    if added.position is not None and added.position <= len(old):
        return False
    return order.identical(old, new[: len(old)])


def _is_rewritten(value: Any, written: Written) -> bool:
    """Return whether a write that left `value` unchanged is logged nevertheless."""
    if isinstance(written, Rewritten):
        return written.test(value)
    if isinstance(written, Appended):  # a `$slice` has removed the new elements
        return bool(written.number)
    if isinstance(written, EachElement):
        selected = written.selected(value) if type(value) is list else ()
        return any(_is_rewritten(value[at], written.paths) for at in paced(selected))
    if type(written) is not dict or type(value) not in (dict, list):
        return False
    fields = value.items() if type(value) is dict else enumerate(value)
    return any(_is_rewritten(field, written.get(str(name))) for name, field in paced(fields))


def _only_element(old: list[Any], new: list[Any], each: EachElement) -> WrittenPaths | None:
    """Return the paths written if one element was modified, or None to log the whole array.

    MongoDB logs the paths within the element only if no other element was selected.
    """
    selected = each.selected(old)
    modifications = (
        at
        for at in paced(selected)
        if not order.identical(old[at], new[at]) or _is_rewritten(old[at], each.paths)
    )
    modified = list(islice(modifications, 2))
    if len(modified) != 1:
        return None
    return {str(modified[0]): each.paths if len(selected) == 1 else Rewritten(lambda _old: True)}


def _diff_values(
    name: str,
    old: Any,
    new: Any,
    updated: Document,
    inner: Document,
    levels: int,
    along: WrittenPathsGetter | None,
) -> None:
    """Record the change at `name`, if there is one, in `updated` or `inner`."""
    kind = type(old)
    if kind is not type(new) or (kind is not dict and kind is not list) or not levels:
        if not order.identical(old, new) or (along and _is_rewritten(old, along().get(name))):
            updated[name] = new
        return
    compare: Any = _diff_objects if kind is dict else _diff_arrays
    written = {} if along is None else along()
    subpaths = written[name] if name in written else written.get(POSITION, _NOT_WRITTEN)
    if subpaths is _NOT_WRITTEN:
        # Most values are unchanged, and comparing them in C detects that quickly.
        is_same = old == new and order.identical(old, new)
        if not is_same and (delta := compare(old, new, levels - 1)):
            is_replaced = len(delta.get("u", ())) == len(new)  # such a diff cannot be shorter
            if not is_replaced and _is_larger(new, oplog_size(delta)):
                inner[name] = delta
            else:
                updated[name] = new
    elif name not in written and order.identical(old, new):
        return
    elif type(subpaths) is dict:
        if delta := compare(old, new, levels - 1, lambda: subpaths):
            inner[name] = delta
    elif name in written and order.identical(old, new) and not _is_rewritten(old, subpaths):
        return
    elif type(subpaths) is Appended and _has_grown(old, new, subpaths):
        inner[name] = compare(old, new, levels - 1, dict)
    elif type(subpaths) is EachElement and (only := _only_element(old, new, subpaths)):
        inner[name] = compare(old, new, levels - 1, lambda: only)
    else:
        updated[name] = new
