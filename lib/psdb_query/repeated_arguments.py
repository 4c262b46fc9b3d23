"""The meaning of a named argument that an operator or a stage is given twice.

MongoDB's handwritten parsers assign each argument as they read it, so the last value counts, or
they append it to a list. The compilers call `combine_arguments` first, so that parsers, optimizer
rules and vectorized operators see each name once. The stages that are absent here reject a
repetition (see `stages.specs`), or take field names instead of arguments.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.repeated_names import from_pairs, keep_first, repeated_name, single_valued
from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced

_LAST_COUNTS: Final = frozenset(
    (
        "$accumulator", "$bottom", "$bottomN", "$cond", "$convert", "$dateAdd", "$dateDiff",
        "$dateFromParts", "$dateFromString", "$dateSubtract", "$dateToParts", "$dateToString",
        "$dateTrunc", "$dayOfMonth", "$dayOfWeek", "$dayOfYear", "$derivative", "$deserializeEJSON",
        "$facet", "$filter", "$firstN", "$geoNear", "$getField", "$hash", "$hexHash", "$hour",
        "$integral", "$isoDayOfWeek", "$isoWeek", "$isoWeekYear", "$lastN", "$let", "$ltrim",
        "$map", "$maxN", "$millisecond", "$minN", "$minute", "$month", "$reduce", "$regexFind",
        "$regexFindAll", "$regexMatch", "$replaceAll", "$replaceOne", "$rtrim", "$sample",
        "$second", "$serializeEJSON", "$setField", "$shift", "$sortArray", "$top", "$topN", "$trim",
        "$unsetField", "$unwind", "$week", "$year",
    )
)  # fmt: skip
_CONCATENATED: Final = {
    "$bucket": ("boundaries", "output"),
    "$bucketAuto": ("output",),
    "$similarityCosine": ("vectors",),
    "$similarityDotProduct": ("vectors",),
    "$similarityEuclidean": ("vectors",),
    "$switch": ("branches",),
    "$zip": ("defaults", "inputs"),
}
"""The arguments whose values are joined. Of an operator's other arguments, the last counts."""
_FIRST_COUNTS: Final = frozenset(("$function",))
_REJECTED: Final = frozenset(("$collStats", "$median", "$percentile", "$replaceRoot"))


def combine_arguments(operator: str, arguments: Any) -> Any:
    """Return the named arguments of an operator with each name once, and any other operand as is.

    Raises IDLDuplicateField (40413) if the operator allows no repetition.
    """
    if type(arguments) is not dict or (name := repeated_name(arguments)) is None:
        return arguments
    if name.startswith("$"):  # a malformed expression, which has its own error
        return arguments
    if operator in _LAST_COUNTS or operator in _CONCATENATED:
        return _combined(arguments, _CONCATENATED.get(operator, ()))
    if operator in _FIRST_COUNTS:
        return keep_first(arguments)
    return single_valued(arguments, operator) if operator in _REJECTED else arguments


def _combined(arguments: Document, concatenated: tuple[str, ...]) -> Document:
    values: dict[str, list[Any]] = {}
    for name, value in paced(arguments.items()):
        values.setdefault(str(name), []).append(value)
    return {
        name: _joined(given) if name in concatenated else given[-1]
        for name, given in paced(values.items())
    }


def _joined(values: list[Any]) -> Any:
    """Concatenate arrays or objects. Anything else gives null, which the parser rejects."""
    kinds = set(map(type, values))
    if kinds == {list}:
        return [element for value in paced(values) for element in value]
    if kinds == {dict}:
        return from_pairs(pair for value in paced(values) for pair in value.items())
    return None
