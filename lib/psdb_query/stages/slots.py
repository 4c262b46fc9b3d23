"""Emulation of the visible differences of MongoDB's slot-based execution engine (SBE).

MongoDB runs the `$group` and `$lookup` stages that directly follow the query plan in SBE, and all
other stages in its classic engine. In SBE, expressions raise different errors, and a few values
change type when they are passed on to a classic stage.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from bson.code import Code
from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_query.filters import tree
from psdb_query.filters.filter import Filter, walk
from psdb_query.stages.group import GroupStage
from psdb_query.stages.lookup import LookupStage
from psdb_query.stages.match import MatchStage
from psdb_query.stages.model import Stage
from psdb_query.stages.ports import Batch
from psdb_query.stages.slot_errors import ROWS

_ELSEWHERE: Final = frozenset(
    (
        "$allElementsTrue", "$arrayElemAt", "$avg", "$binarySize", "$bitAnd", "$bitNot", "$bitOr",
        "$bitXor", "$convert", "$filter", "$first", "$firstN", "$function", "$getField", "$in",
        "$indexOfArray", "$last", "$lastN", "$log", "$map", "$max", "$maxN", "$median",
        "$mergeObjects", "$meta", "$min", "$minN", "$percentile", "$rand", "$reduce",
        "$replaceAll", "$setField", "$size", "$slice", "$split", "$stdDevPop", "$stdDevSamp",
        "$strLenCP", "$strcasecmp", "$substr", "$substrBytes", "$substrCP", "$sum", "$toBool",
        "$toDate", "$toDecimal", "$toDouble", "$toHashedIndexKey", "$toInt", "$toLong",
        "$toObjectId", "$toString", "$toUUID", "$type", "$unsetField", "$zip",
    )
)  # fmt: skip
"""Expressions that SBE does not support. A `$group` that uses one runs in the classic engine."""
_ACCUMULATORS_ELSEWHERE: Final = frozenset(("$accumulator", "$median", "$percentile"))
_FILTERS_ELSEWHERE: Final = (
    tree.Bits, tree.GeoIntersects, tree.GeoWithin, tree.JsonSchema, tree.Near, tree.Where,
)  # fmt: skip
_PLANNED: Final = ("$match", "$sort", "$skip", "$limit", "$project")
"""The stages that may precede the first `$group`: in this order, each any number of times."""
_N_CODES: Final = frozenset((31109, 5787902, 5787903, 5787908))
_ENDS: Final = (", found", ", but ", "; value")


def mark(stages: list[Stage]) -> None:
    """Make the `$group` stages that MongoDB would run in SBE behave as they do there."""
    if not any(isinstance(stage, GroupStage) for stage in stages):
        return
    at = _planned(stages)
    if at is None:
        return
    while at < len(stages):
        stage = stages[at]
        at += 1
        if isinstance(stage, LookupStage):
            if stage.pipeline is not None or stage.unwind is not None:
                return
        elif not isinstance(stage, GroupStage) or not _is_here(stage):
            return
        else:
            stage.translate = _translator(stage)
            behind = stages[at] if at < len(stages) else None
            if behind is not None and not isinstance(behind, GroupStage):
                stage.hand_over = _hand_over


def _planned(stages: list[Stage]) -> int | None:
    """Return the position of the first stage after the query plan, or None if SBE is not used."""
    kinds = iter(_PLANNED)
    kind = next(kinds)
    for at, stage in enumerate(stages):
        while stage.name != kind:
            following = next(kinds, None)
            if following is None:
                return at
            kind = following
        if isinstance(stage, MatchStage) and not _filters_here(stage.filter):
            return None
        if stage.name == "$project" and not stage.closed:
            return None
    return None


def _filters_here(filter_: Filter) -> bool:
    if len(filter_.spec) == 1 and type(filter_.spec.get("_id", {})) is not dict:
        return False  # MongoDB's fast path for `_id` lookups does not use SBE
    return not any(isinstance(node, _FILTERS_ELSEWHERE) for node in walk(filter_.tree))


def _is_here(stage: GroupStage) -> bool:
    names = {accumulator.name for accumulator in stage.accumulators.values()}
    return names.isdisjoint(_ACCUMULATORS_ELSEWHERE) and _ELSEWHERE.isdisjoint(_operators(stage))


def _operators(stage: GroupStage) -> Iterator[str]:
    """Yield the names of all operators in a group's expressions."""
    left = [stage.key.spec, *(one.argument for one in stage.accumulators.values())]
    while left:
        value = left.pop()
        if type(value) is dict:
            yield from (name for name in value if name.startswith("$"))
            if "$literal" not in value:
                left += value.values()
        elif type(value) is list:
            left += value


def _translator(stage: GroupStage) -> Callable[[MongoError], MongoError]:
    def translate(error: MongoError) -> MongoError:
        if error.code in _N_CODES:
            return MongoError(
                7548606, "parameter 'n' must be coercible to a positive 64-bit integer"
            )
        if error.code == 40400:
            return MongoError(5911200, "$mergeObjects only supports objects")
        there = set(_operators(stage))
        for elsewhere, operators, code, message in ROWS:
            if elsewhere == error.code:
                name = next((one for one in operators.split() if one in there), None)
                if name is not None:
                    text = message.format(name=name, plain=name[1:], text=_beginning(error.message))
                    return MongoError(code, text)
        return error

    return translate


def _beginning(message: str) -> str:
    """Return an error message without the trailing description of the offending value."""
    return message[: min((at for end in _ENDS if (at := message.find(end)) >= 0), default=None)]


_CHANGED: Final = frozenset((Code, MaxKey, MinKey))


def _hand_over(batch: Batch) -> Batch:
    """Convert values as SBE does when it passes groups to a classic stage."""
    return [
        doc if _CHANGED.isdisjoint(_kinds(doc)) else {n: _handed_over(v) for n, v in doc.items()}
        for doc in batch
    ]


def _kinds(doc: Document) -> Iterator[type]:
    for value in doc.values():
        if type(value) is list:
            yield from map(type, value)
        yield type(value)


def _handed_over(value: Any) -> Any:
    if type(value) is MinKey or type(value) is MaxKey:
        return {"": value}
    if type(value) is Code:
        return str(value) if value.scope is None else value
    return [_handed_over(item) for item in value] if type(value) is list else value
