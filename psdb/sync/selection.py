"""The selection of a sync: the namespaces that it copies, and the fields that it omits or masks."""

from __future__ import annotations

from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, NamedTuple, Self

from psdb.sync.errors import SyncError
from psdb.sync.job import Job
from psdb.sync.masking import Masker
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec


class Rule(NamedTuple):
    """An `--omit` or a `--mask`: a namespace pattern and the components of a field's path."""

    flag: str
    pattern: str
    path: tuple[str, ...]

    @classmethod
    def parse(cls, flag: str, text: str) -> Self:
        pattern, colon, path = text.partition(":")
        if not colon or not pattern or not path:
            raise SyncError(f"'{text}' is not a field: write it as shop.customers:address.street")
        if path.split(".")[0] == "_id":
            raise SyncError("_id cannot be omitted or masked, because it identifies the document")
        return cls(flag, pattern, tuple(path.split(".")))

    def __str__(self) -> str:
        return f"{self.flag} '{self.pattern}:{'.'.join(self.path)}'"

    def values(self, document: Document) -> list[Any]:
        """Return the values of the field in a document."""
        found: list[Any] = []

        def collect(value: Any) -> Any:
            found.append(value)
            return value

        _replace_at(document, self.path, collect)
        return found


class Selection:
    def __init__(self, job: Job) -> None:
        self._job = job
        self._masker = Masker(bytes.fromhex(job.secret))
        self.rules = [Rule.parse("--omit", text) for text in job.omit]
        self.rules += [Rule.parse("--mask", text) for text in job.mask]

    def includes(self, ns: str) -> bool:
        return (
            any(fnmatchcase(ns, pattern) for pattern in self._job.include or ["*"])
            and not self.excludes(ns)
            and ns not in self._job.left_out
        )

    def excludes(self, ns: str) -> bool:
        return any(fnmatchcase(ns, pattern) for pattern in self._job.exclude)

    def rules_for(self, ns: str) -> list[Rule]:
        """Return the rules that match a collection's name, or a name that it had earlier."""
        names = [ns, *self._job.former_names.get(ns, [])]
        return [r for r in self.rules if any(fnmatchcase(name, r.pattern) for name in names)]

    def is_masked(self, ns: str) -> bool:
        return bool(self._paths("--mask", ns))

    def rewrite(self, ns: str, raw: bytes) -> bytes:
        """Return a source document as the target stores it."""
        if not self.rules:
            return raw
        raw = _rewrite(raw, self._paths("--omit", ns), None)
        return _rewrite(raw, self._paths("--mask", ns), self._masker.mask)

    def without_masked_fields(self, ns: str, raw: bytes) -> bytes:
        return _rewrite(raw, self._paths("--mask", ns), None)

    def _paths(self, flag: str, ns: str) -> list[tuple[str, ...]]:
        """Return a namespace's paths, without overlaps: masking twice would break equality."""
        paths: list[tuple[str, ...]] = []
        for path in sorted((r.path for r in self.rules_for(ns) if r.flag == flag), key=len):
            if not any(path[: len(prefix)] == prefix for prefix in paths):
                paths.append(path)
        return paths


def _rewrite(
    raw: bytes, paths: list[tuple[str, ...]], replace: Callable[[Any], Any] | None
) -> bytes:
    if not paths:
        return raw
    document = bson_codec.decode(raw)
    for path in paths:
        _replace_at(document, path, replace)
    return bson_codec.encode(document)


def _replace_at(value: Any, path: tuple[str, ...], replace: Callable[[Any], Any] | None) -> None:
    """Replace the values at a path, traversing arrays. Without `replace`, remove the field."""
    first, rest = path[0], path[1:]
    if isinstance(value, list):
        is_position = first.isdecimal() and int(first) < len(value)
        if is_position and not any(isinstance(one, dict) and first in one for one in value):
            raise SyncError(
                f"--mask and --omit cannot name an array's element by its position ({first}): "
                "a path without it applies to every element"
            )
        for element in value:
            _replace_at(element, path, replace)
    elif isinstance(value, dict) and first in value:
        for name in [name for name in value if name == first]:  # an object can repeat a name
            if rest:
                _replace_at(value[name], rest, replace)
            elif replace is None:
                del value[name]
            else:
                value[name] = replace(value[name])
