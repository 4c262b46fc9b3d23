"""The `$redact` stage, which prunes documents and subdocuments according to an expression."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.describe import value_text
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.stages.model import (
    EVERYTHING,
    REPLACED,
    ModifiedPaths,
    Stage,
    StageContext,
    Transform,
)
from psdb_query.stages.ports import Batch

_DECISIONS: Final = {"DESCEND": "descend", "KEEP": "keep", "PRUNE": "prune"}
"""The values of the system variables that exist only in this stage."""
_NESTED: Final = frozenset((dict, list))


class RedactStage(Transform):
    name = "$redact"
    reads = EVERYTHING

    def __init__(self, spec: Any, expression: Expr) -> None:
        self.spec = spec
        self.expression = expression

    def transform(self, batch: Batch, env: Env) -> Batch:
        scope = {**env, **_DECISIONS}
        results = [self._redact(scope["ROOT"], scope) for scope["ROOT"] in batch]
        return [kept for kept in results if kept is not MISSING]

    def _redact(self, doc: Document, env: Env) -> Any:
        """Redact a document or subdocument. Return MISSING if it is pruned."""
        decision = self.expression.evaluate(doc, env)
        if decision == "keep":
            return doc
        if decision == "prune":
            return MISSING
        if decision == "descend":
            result = doc.copy()
            for name, value in paced(doc.items()):
                if type(value) in _NESTED:
                    result[name] = kept = self._descend(value, env)
                    if kept is MISSING:
                        del result[name]
            return result
        raise MongoError(
            17053,
            "$redact's expression should not return anything aside from the variables $$KEEP, "
            f"$$DESCEND, and $$PRUNE, but returned {value_text(decision)}",
        )

    def _descend(self, value: Any, env: Env) -> Any:
        if type(value) is dict:
            return self._redact(value, env)
        if type(value) is not list or _NESTED.isdisjoint(map(type, paced(value))):
            return value
        found = [self._descend(element, env) for element in paced(value, 3)]
        return [element for element in found if element is not MISSING]

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {"$redact": self.spec}


def _parse_redact(spec: Any, context: StageContext) -> list[Stage]:
    ctx = context.expressions.rebinding_current(*_DECISIONS)
    return [RedactStage(spec, compile_expression(spec, ctx))]


PARSERS: Final = {"$redact": _parse_redact}
