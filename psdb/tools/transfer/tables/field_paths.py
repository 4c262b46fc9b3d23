"""Maps column names to field paths: `address.city` is a field of an embedded document."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

from psdb.tools.transfer.errors import TransferError, excerpt

FieldPath: TypeAlias = tuple[str | int, ...]
"""Field names and array indexes."""

_ARRAY_INDEX: Final = re.compile(r"0|[1-9][0-9]{0,8}")


def field_path(name: str, *, array_indexes: bool) -> FieldPath:
    """Split a name at its dots, unless they are punctuation, as in `No.` or `Avg. price`."""
    first, *rest = parts = name.split(".")
    if any(
        not part or part != part.strip() or part.count("(") != part.count(")") for part in parts
    ):
        return (name,)
    return first, *(int(p) if array_indexes and _ARRAY_INDEX.fullmatch(p) else p for p in rest)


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
                    "a dot denotes an embedded field; rename one of them",
                    line,
                )
        set_path(template, path, None, line)


def set_path(document: dict[str, Any], path: FieldPath, value: Any, line: int | None) -> None:
    """Set a value, creating the embedded documents and arrays that lead to it."""
    container: Any = document
    for depth, key in enumerate(path, 1):
        new = value if depth == len(path) else [] if type(path[depth]) is int else {}
        if type(key) is not int:
            container.setdefault(key, new)
        elif key == len(container):
            container.append(new)
        elif key > len(container):
            raise TransferError(
                f"{excerpt('.'.join(map(str, path)))} would leave a gap in its array; array "
                "indexes must start from 0 and increase sequentially",
                line,
            )
        container = container[key]
