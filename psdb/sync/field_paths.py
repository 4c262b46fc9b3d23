"""The dotted paths of documents and of update events. As in `--mask`, they omit array positions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from psdb_base.documents.values import Document


def paths_in(value: Any, prefix: str = "") -> Iterator[str]:
    """Yield the path of every field within a value."""
    if isinstance(value, list):
        for element in value:
            yield from paths_in(element, prefix)
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield f"{prefix}{name}"
            yield from paths_in(inner, f"{prefix}{name}.")


def is_within(path: str, parents: Iterable[str]) -> bool:
    """Return whether a path is one of these, or leads into one."""
    return any(f"{path}.".startswith(f"{parent}.") for parent in parents)


class Update:
    """The `updateDescription` of a change event. `assigned` has every path that it sets."""

    def __init__(self, description: Document) -> None:
        self._parts = description.get("disambiguatedPaths", {})
        self._removed = [self._path(name) for name in description.get("removedFields", [])]
        self._replaced: list[str] = []
        self.assigned: set[str] = set()
        for name, value in description.get("updatedFields", {}).items():
            self._replaced.append(path := self._path(name))
            self.assigned |= {path, *paths_in(value, f"{path}.")}

    def removes(self, path: str) -> bool:
        """Return whether the update removes a field, a part of it, or its parent."""
        if is_within(path, self._removed) or any(is_within(one, [path]) for one in self._removed):
            return True
        return is_within(path, self._replaced) and path not in self.assigned

    def _path(self, name: str) -> str:
        first, *rest = name.split(".")
        parts = self._parts.get(name) or [first, *(one for one in rest if not one.isdecimal())]
        return ".".join(part for part in parts if isinstance(part, str))
