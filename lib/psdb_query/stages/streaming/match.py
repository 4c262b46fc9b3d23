"""The `$match` stage."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.filters import tree
from psdb_query.filters.canonical import filter_document
from psdb_query.filters.conditions import can_fail
from psdb_query.filters.filter import Filter, compile_filter, walk
from psdb_query.filters.restricted import reject_near
from psdb_query.stages.model import Stage, StageContext, Transform
from psdb_query.stages.ports import Batch

_UNAVAILABLE: Final = {
    "geoNearDistance": "$geoNear distance",
    "geoNearPoint": "$geoNear point",
    "score": "score",
    "scoreDetails": "scoreDetails",
    "textScore": "text score",
}
"""The metadata that MongoDB refuses to a `$match`, even if an earlier stage produces it."""
_PREFILTER: Final = "$_internalPrefilter"


class FilterStage(Transform):
    """Base class of the stages that apply a filter."""

    name = "$match"

    def __init__(self, filter_: Filter) -> None:
        self.filter = filter_
        self.reads = filter_.paths
        self.is_text = filter_.text is not None

    @property
    def spec(self) -> Document:
        return self.filter.spec

    @property
    def may_be_slow(self) -> bool:
        return self.filter.is_scripted or self.filter.is_costly


class MatchStage(FilterStage):
    def transform(self, batch: Batch, env: Env) -> Batch:
        return self.filter.batch(batch, env)

    def serialize(self) -> Document:
        return {"$match": self.filter.spec}

    def explained(self) -> Document:
        return {"$match": filter_document(self.filter.tree)}


class PrefilterStage(FilterStage):
    """An early copy of conditions that a later `$match` applies again.

    Each keeps a document on which it fails. The `$match` then raises the error, unless a condition
    in between has excluded the document. The stage is sent as the comment of an empty `$match`, so
    a shard of another version or engine ignores it and the answer stays the same.
    """

    is_redundant = True

    def __init__(self, filter_: Filter) -> None:
        super().__init__(filter_)
        parts = paced(conjuncts(filter_.spec), 50)
        self._conditions = [compile_filter(each, filter_.context) for each in parts]

    def added_to(self, earlier: Filter | None, env: Env) -> Filter | None:
        """Extend a filter by the conditions that cannot fail with the values of the variables.

        An index can then serve a comparison with a computed value, such as a week before `$$NOW`.
        """
        safe = [each for each in paced(self._conditions, 50) if not can_fail(each.tree, env)]
        if not safe:
            return earlier
        specs = [each.spec for each in (earlier, *safe) if each is not None]
        return compile_filter(conjunction(specs), self.filter.context)

    def transform(self, batch: Batch, env: Env) -> Batch:
        return [each for each in paced(batch, len(self._conditions)) if self.keeps(each, env)]

    def keeps(self, document: Document, env: Env) -> bool:
        # The failure of one condition must not disable another, which may protect a stage.
        for condition in self._conditions:
            try:
                if not condition.matches(document, env):
                    return False
            except MongoError as error:
                if is_interruption(error):
                    raise
        return True

    def serialize(self) -> Document:
        return {"$match": {"$comment": {_PREFILTER: self.filter.spec}}}


def conjuncts(spec: Document) -> list[Document]:
    """Split a filter into its conjuncts, flattening nested `$and`s."""
    found: list[Document] = []
    for name, value in paced(spec.items()):
        if name == "$and" and type(value) is list:
            for part in paced(value, 2):
                found += conjuncts(part)
        elif name != "$comment":
            found.append({str(name): value})
    return found


def conjunction(parts: list[Document]) -> Document:
    return parts[0] if len(parts) == 1 else {"$and": parts}


def make_match(spec: Document, context: StageContext) -> MatchStage:
    """Compile a `$match` from a filter that is already known to be allowed in a pipeline."""
    return MatchStage(compile_filter(spec, context.expressions))


def _parse_match(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(15959, "the match filter must be an expression in an object")
    may_be_copy = context.place in ("$unionWith", "internal")
    comment = spec.get("$comment") if may_be_copy and len(spec) == 1 else None
    if type(comment) is dict and type(copied := comment.get(_PREFILTER)) is dict:
        return [PrefilterStage(match_stage(copied, context, text=False).filter)]
    stage = match_stage(spec, context)
    refused = stage.filter.dependencies.metadata & _UNAVAILABLE.keys()
    # A view that an earlier version stored must survive a restore or a move. Only its reads fail.
    if refused and not stage.is_text and context.place not in ("internal", "view"):
        name = _UNAVAILABLE[min(refused)]
        raise MongoError(40218, f"query requires {name} metadata, but it is not available")
    return [stage]


def match_stage(spec: Document, context: StageContext, *, text: bool = True) -> MatchStage:
    """Validate and compile a client's filter. `text` says whether it may use `$text`."""
    reject_near(spec)
    filter_ = compile_filter(spec, context.expressions)
    for node in walk(filter_.tree):
        if not text and isinstance(node, tree.Text):
            raise MongoError(Code.BAD_VALUE, "$text is not allowed in this context")
        if isinstance(node, tree.Where):
            raise MongoError(Code.BAD_VALUE, "$where is not allowed in this context")
    return MatchStage(filter_)


PARSERS: Final = {"$match": _parse_match}
