"""The paths that a wildcard index covers, according to its specification."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.paths import array_index
from psdb_base.documents.values import Document


def projected_paths(projection: Document) -> dict[str, bool]:
    """Flatten a `wildcardProjection` to a mapping from dotted path to whether it is included."""
    paths: dict[str, bool] = {}
    for name, value in projection.items():
        if type(value) is dict:
            inner = projected_paths(value)
            paths |= {f"{name}.{path}": included for path, included in inner.items()}
        else:
            paths[name] = bool(value)
    return paths


def covers(spec: dict[str, Any], wildcard: str, path: str) -> bool:
    """Return whether a wildcard index covers a path."""
    if any(array_index(part) is not None for part in path.split(".")):
        return False
    if wildcard != "$**":
        root = wildcard[: -len(".$**")]
        return path == root or path.startswith(root + ".")
    paths = projected_paths(spec.get("wildcardProjection") or {})
    with_id = paths.pop("_id", False)
    if path == "_id" or path.startswith("_id."):
        return with_id
    if not paths:
        return not with_id  # `{_id: true}` alone includes no other field
    within = any(path == name or path.startswith(name + ".") for name in paths)
    return within == any(paths.values())
