"""The `updateDescription` of a change event, computed from the logged diff."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document

Path = tuple[str | int, ...]
_DIGITS: Final = frozenset("0123456789")


def describe(delta: Document, *, expanded: bool) -> Document:
    """Return the `updateDescription` of a diff (`psdb_base.documents.diff`).

    With `expanded`, it includes `disambiguatedPaths`.
    """
    found = _Description()
    found.of_object(delta, ())
    shown: Document = {
        "updatedFields": found.updated,
        "removedFields": found.removed,
        "truncatedArrays": found.truncated,
    }
    if expanded:
        shown["disambiguatedPaths"] = found.ambiguous
    return shown


class _Description:
    """Accumulates the fields of an `updateDescription`."""

    def __init__(self) -> None:
        self.updated: Document = {}
        self.removed: list[str] = []
        self.truncated: list[Document] = []
        self.ambiguous: Document = {}

    def _named(self, path: Path) -> str:
        name = ".".join(map(str, path))
        if any(
            type(part) is str and ("." in part or (at and part and _DIGITS.issuperset(part)))
            for at, part in enumerate(path)
        ):
            self.ambiguous[name] = list(path)
        return name

    def of_object(self, delta: Document, path: Path) -> None:
        added = delta.get("i", {})
        for name in delta.get("d", ()):
            if name not in added:  # otherwise the field only moved to the end
                self.removed.append(self._named((*path, name)))
        for part in (delta.get("u", {}), added):
            for name, value in part.items():
                self.updated[self._named((*path, name))] = value
        for name, inner in delta.get("s", {}).items():
            self._of_inner(inner, (*path, name))

    def _of_inner(self, delta: Document, path: Path) -> None:
        if "a" not in delta:
            self.of_object(delta, path)
            return
        changed: Document = delta.get("u", {})
        inner: Document = delta.get("s", {})
        # Older diffs have no `t` flag, and show a truncation only if nothing else changed.
        if delta.get("t", not changed and not inner):
            self.truncated.append({"field": self._named(path), "newSize": delta["l"]})
        for position in sorted([*changed, *inner], key=int):
            if position in changed:
                self.updated[self._named((*path, int(position)))] = changed[position]
            else:
                self._of_inner(inner[position], (*path, int(position)))
