"""Emulation of the visible differences of MongoDB's slot-based execution engine (SBE).

MongoDB runs the `$group` and `$lookup` stages that directly follow the query plan in SBE, and all
other stages in its classic engine. In SBE, expressions raise different errors.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace
from psdb_query.filters import tree
from psdb_query.filters.filter import walk
from psdb_query.stages.emulation.sbe_errors import SBE_ERRORS, SBE_ERRORS_BY_MESSAGE
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.model import Stage
from psdb_query.stages.streaming.match import MatchStage

_CLASSIC_ONLY_EXPRESSIONS: Final = frozenset(
    (
        "$allElementsTrue", "$arrayElemAt", "$avg", "$binarySize", "$bitAnd", "$bitNot", "$bitOr",
        "$bitXor", "$convert", "$createObjectId", "$createUUID", "$deserializeEJSON", "$filter",
        "$first", "$firstN", "$function", "$getField", "$hash", "$hexHash", "$indexOfArray",
        "$last", "$lastN", "$log", "$map", "$max", "$maxN", "$median", "$mergeObjects", "$meta",
        "$min", "$minN", "$percentile", "$reduce", "$replaceAll", "$replaceOne", "$serializeEJSON",
        "$setField", "$similarityCosine", "$similarityDotProduct", "$similarityEuclidean", "$size",
        "$slice", "$split", "$stdDevPop", "$stdDevSamp", "$subtype", "$sum", "$toArray", "$toBool",
        "$toDate", "$toDecimal", "$toDouble", "$toHashedIndexKey", "$toInt", "$toLong", "$toObject",
        "$toObjectId", "$toString", "$toUUID", "$type", "$unsetField",
    )
)  # fmt: skip
"""Expressions that SBE does not support. A `$group` that uses one runs in the classic engine."""
_CLASSIC_ONLY_ACCUMULATORS: Final = frozenset(("$accumulator", "$median", "$percentile"))
_CLASSIC_ONLY_FILTERS: Final = (
    tree.Bits, tree.GeoIntersects, tree.GeoWithin, tree.JsonSchema, tree.Near, tree.Where,
)  # fmt: skip
_QUERY_PLAN_STAGES: Final = ("$match", "$sort", "$skip", "$limit", "$project")
"""The stages that may precede the first `$group`: in this order, each any number of times."""
_N_CODES: Final = frozenset((31109, 5787902, 5787903, 5787908))
_VALUE_MARKERS: Final = (", found", ", but ", "; value")


def emulate(stages: list[Stage]) -> None:
    """Make the stages that MongoDB would run in SBE behave as they do there."""
    if not any(isinstance(stage, GroupStage | LookupStage) for stage in stages):
        return
    at = _query_plan_length(stages)
    if at is None:
        return
    while at < len(stages):
        stage = stages[at]
        at += 1
        if isinstance(stage, LookupStage):
            if stage.pipeline is not None or stage.unwind is not None:
                return
            stage.slot_based = True
        elif not isinstance(stage, GroupStage) or not _supports_group(stage):
            return
        else:
            stage.slot_based = True
            stage.translate_error = _translator(stage)


def revert(stages: Iterable[Stage]) -> None:
    """Undo `emulate` for stages that merge the results of shards, which SBE never runs."""
    for stage in stages:
        if isinstance(stage, GroupStage):
            stage.slot_based, stage.translate_error = False, None


def _query_plan_length(stages: list[Stage]) -> int | None:
    """Return the position of the first stage after the query plan, or None if SBE is not used."""
    kinds = iter(_QUERY_PLAN_STAGES)
    kind = next(kinds)
    for at, stage in enumerate(stages):
        while stage.name != kind:
            following = next(kinds, None)
            if following is None:
                return at
            kind = following
        if isinstance(stage, MatchStage) and not supports_filter(stage.spec, stage.filter.tree):
            return None
        if stage.name == "$project" and not stage.reads_exhaustive:
            return None
    return None


def supports_filter(spec: Document, node: tree.Node | None) -> bool:
    """Return whether SBE runs a filter. `node` may omit its simple conditions."""
    if len(spec) == 1 and type(spec.get("_id", {})) is not dict:
        return False  # MongoDB's fast path for `_id` lookups does not use SBE
    return node is None or not any(isinstance(each, _CLASSIC_ONLY_FILTERS) for each in walk(node))


def _supports_group(stage: GroupStage) -> bool:
    names = {accumulator.name for accumulator in stage.accumulators.values()}
    return names.isdisjoint(_CLASSIC_ONLY_ACCUMULATORS) and _CLASSIC_ONLY_EXPRESSIONS.isdisjoint(
        _operators(_expressions(stage))
    )


def _expressions(stage: GroupStage) -> list[object]:
    return [stage.key.spec, *(accumulator.argument for accumulator in stage.accumulators.values())]


def _operators(expressions: list[object]) -> Iterator[str]:
    """Yield the names of all operators in some expressions."""
    pending = list(expressions)
    while pending:
        pace(2)
        value = pending.pop()
        if type(value) is dict:
            yield from (name for name in value if name.startswith("$"))
            if "$literal" not in value:
                pending += value.values()
        elif type(value) is list:
            pending += value


def _translator(stage: GroupStage) -> Callable[[MongoError], MongoError]:
    expressions = _expressions(stage)  # the stage holds the result, which must not refer back to it

    def translate(error: MongoError) -> MongoError:
        if error.code in _N_CODES:
            return MongoError(
                7548606, "parameter 'n' must be coercible to a positive 64-bit integer"
            )
        if error.code == 40400:
            return MongoError(5911200, "$mergeObjects only supports objects")
        used = set(_operators(expressions))
        for classic_code, pattern, code, message in SBE_ERRORS_BY_MESSAGE:
            if classic_code == error.code and re.search(pattern, error.message):
                return MongoError(code, message)
        for classic_code, operators, code, message in SBE_ERRORS:
            if classic_code == error.code:
                name = next((operator for operator in operators.split() if operator in used), None)
                if name is not None:
                    text = message.format(
                        name=name, plain=name[1:], text=_strip_value(error.message)
                    )
                    return MongoError(code, text)
        return error

    return translate


def _strip_value(message: str) -> str:
    """Return an error message without the trailing description of the offending value."""
    return message[
        : min((at for end in _VALUE_MARKERS if (at := message.find(end)) >= 0), default=None)
    ]
