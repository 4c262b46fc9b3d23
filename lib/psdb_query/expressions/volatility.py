"""Recognition of specifications whose result can differ between two evaluations."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.scheduling.pausing import paced

RANDOM: Final = frozenset(
    ("$createObjectId", "$createUUID", "$currentDate", "$rand", "$sample", "$sampleRate")
)
_NONDETERMINISTIC: Final = RANDOM | {"$accumulator", "$function"}


def is_nondeterministic(spec: Any, operators: frozenset[str] = _NONDETERMINISTIC) -> bool:
    """Return whether an expression, a filter or a list of stages may be nondeterministic."""
    if type(spec) is dict and not operators.isdisjoint(spec):
        return True
    parts = spec.values() if type(spec) is dict else spec if type(spec) is list else ()
    return any(is_nondeterministic(part, operators) for part in paced(parts))
