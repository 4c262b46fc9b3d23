"""The context that the update parser passes to each operator's parser."""

from __future__ import annotations

from msgspec import Struct, field

from psdb_query.context import CompileContext
from psdb_query.updates.nodes import ElementTest


class ParseContext(Struct):
    """The state of parsing one operator-style update.

    Attributes:
        tests: The compiled array filters, by identifier.
        used: The identifiers that have occurred in paths.
    """

    ctx: CompileContext
    tests: dict[str, ElementTest] = field(default_factory=dict)
    used: set[str] = field(default_factory=set)

    @staticmethod
    def is_dynamic(part: str) -> bool:
        """Return whether a path component is `$`, `$[]` or `$[identifier]`."""
        return part == "$" or is_array_filter(part)


def is_array_filter(part: str) -> bool:
    """Return whether a path component is `$[]` or `$[identifier]`."""
    return part.startswith("$[") and part.endswith("]")
