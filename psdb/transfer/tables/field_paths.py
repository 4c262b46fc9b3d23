"""Maps column names to field paths: `address.city` is an embedded field, `tags[0]` an element."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from psdb.transfer.errors import TransferError, excerpt
from psdb_base.documents.values import MISSING

type FieldPath = tuple[str | int, ...]
"""Field names and array indexes."""

_ARRAY_INDEX: Final = re.compile(r"0|[1-9][0-9]{0,8}")
_SEPARATOR: Final = re.compile(r"(?<![0-9])\.|\.(?![0-9])")
"""A dot that is not between digits, as the one in `PM2.5` is."""
_BRACKETS: Final = re.compile(rf"(?<=[^\s.])\[({_ARRAY_INDEX.pattern})\](?=$|[.\[])")


def field_path(name: str, *, array_indexes: bool, brackets: bool = False) -> FieldPath:
    """Split a name at its dots, unless they are punctuation, as in `No.` or `Avg. price`.

    Args:
        array_indexes: A number between dots is an array index.
        brackets: A number in brackets is an array index.
    """
    parts = name.split(".") if array_indexes else _SEPARATOR.split(name)
    if any(
        not part or part != part.strip() or part.count("(") != part.count(")") for part in parts
    ):
        return (name,)
    path: list[str | int] = []
    for part in parts:
        if array_indexes and path and _ARRAY_INDEX.fullmatch(part):
            path.append(int(part))
        elif brackets:
            field, *rest = _BRACKETS.split(part)
            path += [field, *map(int, rest[::2])] if not any(rest[1::2]) else [part]
        else:
            path.append(part)
    return tuple(path)


def element_columns(names: Sequence[str]) -> set[str]:
    """Return the names that denote array elements, as Compass writes them: `a[0]`, `a[1].b`.

    The indexes must count from 0, because `Weight[1]` alone is a name with a footnote.
    """
    elements = {name[: match.end()] for name in names for match in _BRACKETS.finditer(name)}
    return {
        name
        for name in names
        if (matches := list(_BRACKETS.finditer(name)))
        and all(
            f"{name[: match.start()]}[{index}]" in elements
            for match in matches
            for index in (0, max(0, int(match[1]) - 1))
        )
        and all(int(match[1]) < len(names) for match in matches)
    }


def array_name(name: str) -> str:
    """Return the name that the columns of all elements share: `a[].b` for `a[1].b`."""
    return _BRACKETS.sub("[]", name)


def check_paths(columns: Iterable[tuple[str, FieldPath]], line: int | None) -> None:
    """Raise TransferError unless one document can hold a value for each column."""
    roles: dict[FieldPath, tuple[type | None, str]] = {}
    template: dict[str, Any] = {}
    for name, path in columns:
        for length in range(1, len(path) + 1):
            role = type(path[length]) if length < len(path) else None
            other_role, other = roles.setdefault(path[:length], (role, name))
            if other_role is not role:
                raise TransferError(
                    f"the columns {excerpt(other)} and {excerpt(name)} are incompatible, because "
                    "a dot denotes an embedded field; rename one of them, or add --literalNames",
                    line,
                )
        set_path(template, path, None, line, pad=False)


def set_path(
    document: Any, path: FieldPath, value: Any, line: int | None, *, pad: bool, force: bool = False
) -> FieldPath:
    """Set a value, and return the shortest path that was created or replaced.

    `pad` fills the gaps of an array with null, and `force` overwrites what is in the way.
    """
    container = document
    changed: FieldPath = ()
    for depth, key in enumerate(path, 1):
        new = value if depth == len(path) else [] if type(path[depth]) is int else {}
        if type(key) is int:
            if key > len(container) and not pad:
                raise TransferError(
                    f"{excerpt(dotted(path))} would leave a gap in its array; array indexes must "
                    "start from 0 and increase sequentially",
                    line,
                )
            container += [None] * (key + 1 - len(container))
        old = value_at(container, (key,))
        if depth == len(path) or type(old) is not type(new):
            if not force and old not in (None, MISSING):
                raise TransferError(
                    f"{excerpt(dotted(path[:depth]))} has values in several columns; clear one of "
                    "them, or add --literalNames",
                    line,
                )
            container[key], changed = new, changed or path[:depth]
        container = container[key]
    return changed


def dotted(path: FieldPath) -> str:
    return ".".join(map(str, path))


def value_at(value: Any, path: FieldPath) -> Any:
    """Return the value at a path, or `MISSING`."""
    for key in path:
        if type(key) is int:
            value = value[key] if type(value) is list and key < len(value) else MISSING
        else:
            value = value.get(key, MISSING) if type(value) is dict else MISSING
    return value


def find_field(container: Any, name: str) -> tuple[FieldPath, Any]:
    """Return the path and the value that an export writes to a column, or `(), MISSING`.

    A dot in the column's name may separate two names or be part of one.
    """
    if type(container) is dict and name in container:
        return (name,), container[name]
    if type(container) is list:
        first, dot, rest = name.partition(".")
        if first.isdecimal() and int(first) < len(container):
            element = container[int(first)]
            path, value = find_field(element, rest) if dot else ((), element)
            if value is not MISSING:
                return (int(first), *path), value
    elif type(container) is dict:
        end = -1
        while (end := name.find(".", end + 1)) >= 0:
            path, value = find_field(container.get(name[:end]), name[end + 1 :])
            if path:
                return (name[:end], *path), value
    return (), MISSING
