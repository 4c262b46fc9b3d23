"""Recognition of specifications whose result can differ between two evaluations."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced

_RANDOM: Final = frozenset(
    ("$createObjectId", "$createUUID", "$currentDate", "$rand", "$sample", "$sampleRate")
)
_NONDETERMINISTIC: Final = _RANDOM | {"$accumulator", "$function"}


def is_nondeterministic(spec: Any, operators: frozenset[str] = _NONDETERMINISTIC) -> bool:
    """Return whether an expression, a filter or a list of stages may be nondeterministic."""
    if type(spec) is dict and not operators.isdisjoint(spec):
        return True
    parts = spec.values() if type(spec) is dict else spec if type(spec) is list else ()
    return any(is_nondeterministic(part, operators) for part in paced(parts))


def is_random(stage: Document) -> bool:
    """Return whether a join must repeat a stage. As in MongoDB, its sub-pipelines do not count."""
    return stage.keys().isdisjoint(("$facet", "$lookup", "$unionWith")) and is_nondeterministic(
        stage, _RANDOM
    )
