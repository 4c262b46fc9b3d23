"""The selection of a sync: the namespaces that it copies, and the fields that it omits or masks."""

from __future__ import annotations

from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any

from psdb.sync.errors import SyncError
from psdb.sync.job import Job
from psdb.sync.masking import Masker
from psdb_base.encoding import bson_codec


class Selection:
    def __init__(self, job: Job) -> None:
        self._include = job.include or ["*"]
        self._exclude = job.exclude
        self._skipped = job.left_out
        self._masker = Masker(bytes.fromhex(job.secret))
        self._omitted = [_parse_field(text) for text in job.omit]
        self._masked = [_parse_field(text) for text in job.mask]

    def includes(self, ns: str) -> bool:
        return (
            any(fnmatchcase(ns, pattern) for pattern in self._include)
            and not any(fnmatchcase(ns, pattern) for pattern in self._exclude)
            and ns not in self._skipped
        )

    def is_masked(self, ns: str) -> bool:
        return bool(_paths(self._masked, ns))

    def rewrite(self, ns: str, raw: bytes) -> bytes:
        """Return a source document as the target stores it."""
        if not self._omitted and not self._masked:
            return raw
        raw = _rewrite(raw, _paths(self._omitted, ns), None)
        return _rewrite(raw, _paths(self._masked, ns), self._masker.mask)

    def without_masked_fields(self, ns: str, raw: bytes) -> bytes:
        return _rewrite(raw, _paths(self._masked, ns), None)


def _parse_field(text: str) -> tuple[str, list[str]]:
    """Split `namespace:path` into the namespace pattern and the components of the path."""
    pattern, colon, path = text.partition(":")
    if not colon or not pattern or not path:
        raise SyncError(f"'{text}' is not a field: write it as shop.customers:address.street")
    if path.split(".")[0] == "_id":
        raise SyncError("_id cannot be omitted or masked, because it identifies the document")
    return pattern, path.split(".")


def _paths(fields: list[tuple[str, list[str]]], ns: str) -> list[list[str]]:
    """Return the paths for a namespace, without overlaps: masking twice would break equality."""
    paths: list[list[str]] = []
    for path in sorted((path for pattern, path in fields if fnmatchcase(ns, pattern)), key=len):
        if not any(path[: len(prefix)] == prefix for prefix in paths):
            paths.append(path)
    return paths


def _rewrite(raw: bytes, paths: list[list[str]], replace: Callable[[Any], Any] | None) -> bytes:
    if not paths:
        return raw
    document = bson_codec.decode(raw)
    for path in paths:
        _replace_at(document, path, replace)
    return bson_codec.encode(document)


def _replace_at(value: Any, path: list[str], replace: Callable[[Any], Any] | None) -> None:
    """Replace the values at a path, traversing arrays. Without `replace`, remove the field."""
    if isinstance(value, list):
        for element in value:
            _replace_at(element, path, replace)
    elif isinstance(value, dict) and path[0] in value:
        first, *rest = path
        for name in [name for name in value if name == first]:  # an object can repeat a name
            if rest:
                _replace_at(value[name], rest, replace)
            elif replace is None:
                del value[name]
            else:
                value[name] = replace(value[name])
