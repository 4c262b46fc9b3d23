"""Detection of searches that use synonyms, whose source collection may be on another shard."""

from __future__ import annotations

from typing import Any

from psdb_base.scheduling.pausing import paced


def uses_synonyms(spec: Any, *, in_search: bool = False) -> bool:
    """Return whether a stage or pipeline contains a text search that names a synonym mapping."""
    if type(spec) is list:
        return any(uses_synonyms(item, in_search=in_search) for item in paced(spec))
    if type(spec) is not dict:
        return False
    return (in_search and "synonyms" in spec) or any(
        uses_synonyms(value, in_search=in_search or name in ("$search", "$searchMeta"))
        for name, value in paced(spec.items())
        if name != "$vectorSearch"
    )
