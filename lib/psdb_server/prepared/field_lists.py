"""Recognition of the projections that are only a list of fields."""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

_FLAG_TYPES: Final = frozenset((bool, float, int, Int64))
_PROJECTED_FIELDS_MAX: Final = 256


def has_only_fields(spec: Any) -> bool:
    """Return whether a projection only includes or excludes a moderate number of fields.

    Their order then affects only which error an invalid projection has. It is no part of a cache's
    key, because Go encodes a map in a new order each time.
    """
    return (
        type(spec) is dict
        and len(spec) <= _PROJECTED_FIELDS_MAX
        and _FLAG_TYPES.issuperset(map(type, spec.values()))
        and "$" not in "".join(spec)
    )
