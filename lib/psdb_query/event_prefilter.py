"""Predicate pushdown for change streams: rejecting an event by its header before it is built.

The header of an event is its `ns` and its `operationType`. Its `documentKey` costs more to read,
but far less than its images. The leading stages of a pipeline are evaluated partially, on the
header alone. A projection adds the fields that it computes from known ones, and a `$match`
contributes the conditions on known fields. The evaluation ends before a stage that could fail on
the unknown fields, because skipping the event would hide that error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext
from psdb_query.expressions.core import OBJECT_LITERAL, Expr
from psdb_query.filters import tree
from psdb_query.filters.filter import Filter, walk
from psdb_query.projections.tree import Compute
from psdb_query.stages.model import Stage
from psdb_query.stages.streaming.match import MatchStage
from psdb_query.stages.streaming.projection import ProjectionStage, ReplaceRootStage

type _Step = Callable[[Document], Document | None]
"""Maps the known fields before a stage to those after it, or to None if the event is rejected."""

_STAGES_MAX: Final = 16
_HEADER: Final = frozenset(("ns", "operationType"))
_KEY: Final = "documentKey"
_CACHED_HEADERS: Final = 1024
_UNKNOWN: Final = tree.Always(value=True)


class Prefilter:
    """Decides from their headers which events a pipeline certainly filters out.

    Attributes:
        is_useful: Whether it can reject any event.
        reads_keys_first: Whether to try `rejects_key` before an entry is parsed.
        rejects: A cached function of an event's `operationType` and its dotted namespace.
    """

    def __init__(
        self, stages: Sequence[Stage], ctx: CompileContext, *, knows_key: bool = False
    ) -> None:
        self._steps: list[_Step] = []
        self._known = _HEADER | {_KEY} if knows_key else _HEADER
        self.is_useful = False
        for stage in stages[:_STAGES_MAX]:
            if stage.placeholders or not self._add(stage):
                break
        self.rejects = lru_cache(_CACHED_HEADERS)(self.decide)
        self._keyed: Prefilter | None = None
        paths = (path for stage in stages[:_STAGES_MAX] for path in paced(stage.reads))
        if not knows_key and any(path.partition(".")[0] == _KEY for path in paths):
            self._keyed = Prefilter(stages, ctx, knows_key=True)
            self.is_useful = self._keyed.is_useful
        self.reads_keys_first = bool(self._keyed) and self.is_useful and ctx.uses("eventKeys")

    def rejects_key(self, kind: str, ns: str, key: Document | None) -> bool:
        """Like `rejects`, given the `documentKey` of an event that has one."""
        return key is not None and self._keyed is not None and self._keyed.decide(kind, ns, key)

    def decide(self, kind: str, ns: str, key: Document | None = None) -> bool:
        """Return whether the steps reject an event."""
        db, _, collection = ns.partition(".")
        fields: Document = {"operationType": kind, "ns": {"db": db, "coll": collection}}
        fields[_KEY] = key
        try:
            for step in self._steps:
                if (following := step(fields)) is None:
                    return True
                fields = following
        except MongoError as error:  # the pipeline raises it again for the whole event
            if is_interruption(error):
                raise
        return False

    def _add(self, stage: Stage) -> bool:
        """Add the step for a stage, and return whether later stages may add theirs."""
        if stage.is_redundant:
            return True
        if isinstance(stage, MatchStage):
            return self._add_match(stage.filter)
        if isinstance(stage, ReplaceRootStage) and stage.expression.operator == OBJECT_LITERAL:
            root = stage.expression
            return self._add_fields(dict(zip(root.argument, root.operands, strict=True)), set())
        if isinstance(stage, ProjectionStage) and stage.projection.kind == "addition":
            leaves = stage.projection.tree.children
            fields = {
                name: leaf.expression for name, leaf in leaves.items() if type(leaf) is Compute
            }
            return len(fields) == len(leaves) and self._add_fields(fields, {*self._known})
        return False

    def _add_match(self, whole: Filter) -> bool:
        if whole.is_costly:
            return False
        implied = Filter(whole.spec, self._implied(whole.tree, whole), whole.context)
        if not implied.is_trivial:
            self.is_useful = True
            self._steps.append(lambda fields: fields if implied.matches(fields, {}) else None)
        return not whole.has_expression

    def _implied(self, node: tree.Node, whole: Filter) -> tree.Node:
        """Return a condition on the known fields that every match of `node` satisfies."""
        if isinstance(node, (tree.And, tree.Or)):
            parts = [self._implied(child, whole) for child in paced(node.children, 20)]
            known = tuple(part for part in parts if part is not _UNKNOWN)
            is_lost = not known if isinstance(node, tree.And) else len(known) < len(parts)
            return _UNKNOWN if is_lost else type(node)(known)
        for part in walk(node):
            if isinstance(part, tree.SampleRate) or (
                isinstance(part, tree.ExprNode) and part.expression.variables
            ):
                return _UNKNOWN
        return node if self._knows(Filter(whole.spec, node, whole.context).paths) else _UNKNOWN

    def _add_fields(self, fields: dict[str, Expr], kept: set[str]) -> bool:
        """Add a step that sets top-level fields, and keeps the known fields in `kept`."""
        computed = {
            name: expression.evaluate
            for name, expression in fields.items()
            if self._knows(expression.paths) and not expression.variables
        }
        if not all(name in computed or _is_reference(fields[name]) for name in fields):
            return False
        kept -= fields.keys()

        def step(old: Document) -> Document:
            new = {name: evaluate(old, {}) for name, evaluate in computed.items()}
            new |= {name: old.get(name, MISSING) for name in kept}
            return {name: value for name, value in new.items() if value is not MISSING}

        self._steps.append(step)
        self._known = frozenset(kept | computed.keys())
        return True

    def _knows(self, paths: Iterable[str]) -> bool:
        return all(path.partition(".")[0] in self._known for path in paths)


def _is_reference(expression: Expr) -> bool:
    """Return whether an expression only names a field or a variable, and so cannot fail."""
    return not expression.operands and expression.paths != frozenset()
