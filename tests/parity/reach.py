"""Which of PSDB's operators, stages and commands the cases have used without an error."""

from __future__ import annotations

from psdb_query.accumulators.table import ACCUMULATORS
from psdb_query.expressions.table import OPERATORS
from psdb_query.filters.parse import FIELD, PATHLESS
from psdb_query.stages.table import STAGES
from psdb_query.updates.table import MODIFIERS
from psdb_query.windows.table import FUNCTIONS
from psdb_router.commands.routes import ROUTES

KNOWN = {
    "commands": set(ROUTES),
    "query operators": {*FIELD, *PATHLESS},
    "update operators": set(MODIFIERS),
    "stages": {name for name, row in STAGES.items() if row.module},
    "expressions": {name for name, module in OPERATORS.items() if module},
    "accumulators": set(ACCUMULATORS),
    "window functions": set(FUNCTIONS),
}
LANGUAGE_OF_FIELD = {
    **dict.fromkeys(("$match", "filter", "q", "query", "validator"), "query operators"),
    **dict.fromkeys(("u", "update", "updateMods"), "update operators"),
    "$expr": "expressions",
    "$group": "accumulators",
    "$setWindowFields": "window functions",
    "pipeline": "stages",
}
"""The language of the `$` names below a field. The same name can belong to several."""
TAKE_EXPRESSIONS = frozenset({"stages", "accumulators", "window functions"})


def names_in(command):
    """Return the `(language, name)` pairs of a command and of the operators in it."""
    return {("commands", next(iter(command))), *_operators(command, "expressions")}


def _operators(value, language):
    if isinstance(value, list):
        for item in value:
            yield from _operators(item, language)
    elif isinstance(value, dict):
        for name, field in value.items():
            inner = language
            if name[:1] == "$":
                yield language, name
                inner = "expressions" if language in TAKE_EXPRESSIONS else language
            if isinstance(field, dict | list):
                yield from _operators(field, LANGUAGE_OF_FIELD.get(name, inner))


class Reach:
    def __init__(self):
        self._used = set()

    def add(self, case, answers):
        for step, answer in zip(case.steps, answers, strict=True):
            if "error" not in answer and "writeErrors" not in answer:
                self._used |= names_in(step.command)

    def missing(self):
        """Return the public names that no case has reached, by language."""
        return {
            language: sorted(n for n in names if (language, n) not in self._used and "_" not in n)
            for language, names in KNOWN.items()
        }
