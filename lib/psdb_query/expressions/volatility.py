"""Recognition of specifications whose result can differ between two evaluations."""

from __future__ import annotations

from typing import Any, Final

_NONDETERMINISTIC: Final = frozenset(
    (
        "$accumulator", "$createObjectId", "$createUUID", "$currentDate", "$function", "$rand",
        "$sample", "$sampleRate",
    )
)  # fmt: skip


def is_nondeterministic(spec: Any) -> bool:
    """Return whether an expression, a filter or a list of stages may be nondeterministic."""
    if type(spec) is dict:
        return any(
            name in _NONDETERMINISTIC or is_nondeterministic(value) for name, value in spec.items()
        )
    return type(spec) is list and any(map(is_nondeterministic, spec))
