"""Dependencies: what a compiled query reads, other than the fields in its `paths`.

Only the compiler knows whether `"$$x"` is a variable or a string, and whether `$meta` is an
operator or part of a constant. Other code therefore asks the compiled form, and never searches a
specification.

Every dependency is a name in `Expr.variables`: a variable, or a pseudo-variable, which starts with
`$`. An expression inherits the names of its operands. Filters, sorts and projections collect those
of their expressions. A stage declares nothing: whatever its parser compiles calls
`CompileContext.report`, and the pipeline compiler records the names for that stage.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from psdb_base.scheduling.pausing import paced

META: Final = "META"
"""The environment key for the current document's metadata, such as `{"textScore": 1.5}`."""
SEARCH_META: Final = "SEARCH_META"
"""The variable that holds the counts and facets of a leading `$search`."""
JAVASCRIPT: Final = "$javascript"
RANDOM: Final = "$random"
"""Random numbers, new identifiers and the clock."""
METADATA_PREFIX: Final = "$meta."
"""Followed by a keyword of `$meta`."""

_NESTED_RANDOM: Final = "$nestedRandom"
_VOLATILE: Final = frozenset((JAVASCRIPT, RANDOM, _NESTED_RANDOM))
_OF_OPERATION: Final = frozenset(("CLUSTER_TIME", "NOW", "USER_ROLES", META))


class Dependencies(Struct, frozen=True):
    """A superset of the variables and pseudo-variables that a part of a query reads."""

    names: frozenset[str] = frozenset()

    @staticmethod
    def of(parts: Iterable[Iterable[str]]) -> Dependencies:
        """Return the union of some sets of names."""
        return Dependencies(frozenset([name for part in paced(parts) for name in part]))

    @property
    def metadata(self) -> frozenset[str]:
        """The keywords that it passes to `$meta`."""
        if META not in self.names:
            return frozenset()
        marked = (name for name in paced(self.names) if name.startswith(METADATA_PREFIX))
        return frozenset(name.removeprefix(METADATA_PREFIX) for name in marked)

    @property
    def reads_text_score(self) -> bool:
        return not self.metadata.isdisjoint(("score", "textScore"))

    @property
    def calls_scripts(self) -> bool:
        return JAVASCRIPT in self.names

    @property
    def is_volatile(self) -> bool:
        """Whether two evaluations on the same input can differ."""
        return not _VOLATILE.isdisjoint(self.names)

    @property
    def is_random(self) -> bool:
        """Whether a join must repeat it. As in MongoDB, scripts and sub-pipelines do not count."""
        return RANDOM in self.names

    @property
    def needs_operation(self) -> bool:
        """Whether it reads metadata or system variables, which only a running operation has."""
        return not _OF_OPERATION.isdisjoint(self.names)

    def reads_any(self, variables: Iterable[str]) -> bool:
        return not self.names.isdisjoint(variables)

    def inherited_by(self, place: str) -> frozenset[str]:
        """Return the names that a pipeline contributes to the stage that contains it."""
        names = self.names
        if place in ("$lookup", "$unionWith"):  # their documents have their own metadata
            names -= {META, SEARCH_META, *(METADATA_PREFIX + kind for kind in self.metadata)}
        if place.startswith("$") and self.is_random:
            names = (names - {RANDOM}) | {_NESTED_RANDOM}
        return names


INDEPENDENT: Final = Dependencies()
