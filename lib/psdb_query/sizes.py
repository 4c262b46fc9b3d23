"""Cheap estimates of BSON sizes, and checks that keep computed values from growing too large."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from operator import length_hint
from sys import getsizeof
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, EXPANDED_BYTES_MAX
from psdb_base.scheduling.pausing import CHUNK, chunks, pace, paced

_FIXED: Final = {
    bool: 3, float: 10, int: 7, type(None): 3, DatetimeMS: 16, Decimal128: 18, ObjectId: 16,
}  # fmt: skip
_SAMPLE: Final = 3
_SUMMARIZING: Final = frozenset(
    """
    $abs $add $and $avg $ceil $cmp $dateAdd $dateDiff $dateToString $dateTrunc $dayOfMonth
    $dayOfWeek $divide $eq $floor $gt $gte $hour $in $literal $lt $lte $minute $mod $month $multiply
    $ne $not $or $round $size $strLenCP $subtract $sum $toDouble $toInt $toLong $type $week $year
    """.split()  # noqa: SIM905
)
"""Common operators whose result is small, whatever they read."""
_REPEATING: Final = frozenset(("$concatArrays", "$map", "$setWindowFields", "$zip"))
"""The operators and stages whose result may hold one value any number of times."""
_PROJECTING: Final = ("$addFields", "$project", "$set")
_NODES_PER_DOCUMENT: Final = 64


def size_of(value: Any) -> int:
    """Estimate the encoded size of a value with a short field name."""
    kind = type(value)
    if kind is dict:
        size, parts = 8 + 2 * len(value) + sum(map(len, value)), value.values()
    elif kind is list:
        size, parts = 8, value
    elif kind is str:
        return 8 + len(value)
    else:
        return _FIXED.get(kind) or 16 + (len(value) if isinstance(value, (bytes, str)) else 0)
    for part in parts if len(value) <= CHUNK else paced(parts):
        size += _FIXED.get(type(part)) or size_of(part)
    return size


def decoded_size_of(value: Any) -> int:
    """Estimate the memory of a decoded value, without field names, which documents often share."""
    size, kind = getsizeof(value), type(value)
    if kind is dict or kind is list:
        parts = value.values() if kind is dict else value
        size += sum(map(decoded_size_of, parts if len(value) <= CHUNK else paced(parts)))
    return size


def sizes_of(values: list[Any], measure: Callable[[Any], int] = size_of) -> int:
    """Estimate the size of a list of values from a sample of at most three.

    Summed over many lists, the estimates approach the true total even if the sizes vary widely.
    """
    count = len(values)
    if count <= _SAMPLE:
        return sum(map(measure, values))
    first, middle, last = values[0], values[count // 2], values[-1]
    return (measure(first) + measure(middle) + measure(last)) * count // 3


ARRAY_ELEMENTS_MAX: Final = 4_000_000
"""A longer array cannot fit in a 16 MiB document, since an element takes at least four bytes."""
NODES_MAX: Final = 4_200_000
"""A value with more nodes cannot fit in a document."""
GUARDED_STAGES: Final = 4
"""The number of consecutive reshaping stages after which their output is checked for size."""


def check_text_length(characters: int) -> None:
    """Raise Location16493 if a string about to be built would reach the document size limit."""
    if characters >= DOCUMENT_BYTES_MAX:
        raise MongoError(16493, "Tried to create string longer than 16MB")


def checked_text(text: str) -> str:
    """Return a computed string, or raise Location16493 if it reaches the document size limit."""
    if len(text) >= DOCUMENT_BYTES_MAX // 4:
        check_text_length(len(text) if text.isascii() else len(text.encode()))
    return text


def check_array_length(elements: int, operator: str) -> None:
    """Raise ExceededMemoryLimit (146) if an array is too long to be stored or returned."""
    if elements > ARRAY_ELEMENTS_MAX:
        raise MongoError(
            Code.EXCEEDED_MEMORY_LIMIT,
            f"{operator} would use too much memory: an array of {elements} elements",
        )


def _is_summary(spec: Document) -> bool:
    """Return whether an operator has a small result. An `onNull` argument is returned as it is."""
    return _SUMMARIZING.issuperset(spec) and not any(
        type(argument) is dict and "onNull" in argument for argument in spec.values()
    )


def repeats(spec: Any) -> bool:
    """Return whether an expression may hold the same path or variable more than once."""
    references = list(references_in(spec, skips_summaries=True))
    return len(set(references)) < len(references)


def copies(spec: Document) -> int:
    """Return the most fields of a projection that may hold one field or variable of its input."""
    counts: Counter[str] = Counter()
    pending: list[Any] = [spec]
    for part in pending:
        pace(1)
        if type(part) is dict and not next(iter(part), "").startswith("$"):
            pending += part.values()
        elif not (type(part) is dict and _is_summary(part)):
            counts.update(set(references_in(part)))
    return max(counts.values(), default=0)


def may_multiply(stages: Iterable[Document]) -> bool:
    """Return whether some stages may share a value so often that their results must be checked."""
    factor = 1
    for name, spec in chain.from_iterable(map(dict.items, paced(stages))):
        if name in _REPEATING or (name in _PROJECTING and _sets_nested_fields(spec)):
            return True
        if name != "$match" and type(spec) is dict:
            factor *= max(1, copies(spec))
            if factor * DOCUMENT_BYTES_MAX > EXPANDED_BYTES_MAX or _has_repeating_operator(spec):
                return True
    return False


def _sets_nested_fields(spec: Any) -> bool:
    """Return whether a projection may set a value in every element of an array."""
    return type(spec) is dict and any(
        ("." in name and type(value) not in _FIXED)
        or (type(value) is dict and not next(iter(value), "$").startswith("$"))
        for name, value in paced(spec.items())
    )


def _has_repeating_operator(spec: Any) -> bool:
    pending = [spec]
    for part in pending:
        pace(1)
        if type(part) is dict and not _REPEATING.isdisjoint(part):
            return True
        if type(part) in (dict, list):
            pending += part.values() if type(part) is dict else part
    return False


def references_in(spec: Any, *, skips_summaries: bool = False) -> Iterator[str]:
    """Yield the paths and variables that an expression reads."""
    pending = [spec]
    while pending:
        pace(1)
        part = pending.pop()
        if type(part) is dict and "$literal" not in part:
            if not (skips_summaries and _is_summary(part)):
                pending += part.values()
        elif type(part) is list:
            pending += part
        elif type(part) is str and part.startswith("$"):
            yield part


def _is_flat(value: Any) -> bool:
    parts = value.values() if type(value) is dict else value
    return {dict, list}.isdisjoint(map(type, paced(parts)))


def _text_bytes(parts: Iterable[Any]) -> int:
    return sum([len(part) for part in paced(parts) if isinstance(part, (bytes, str))])


def _count_if_small(value: Any, nodes_max: int) -> int | None:
    """Count every occurrence of each node, or return None if a value has many or large ones.

    Each level of nesting takes a few calls.
    """
    level, nodes, length = [value], 1, 0
    while level:
        kinds = set(map(type, level))
        objects = [each for each in level if type(each) is dict] if dict in kinds else []
        arrays = [each for each in level if type(each) is list] if list in kinds else []
        nodes += sum(map(len, objects)) + sum(map(len, arrays))
        length += sum(map(length_hint, level))
        if nodes > nodes_max or length > EXPANDED_BYTES_MAX:
            return None
        level = [*chain.from_iterable(map(dict.values, objects)), *chain.from_iterable(arrays)]
    pace(nodes // 8)
    return nodes


def check_results(documents: list[Document], operator: str = "The pipeline") -> int:
    """Apply `check_expanded` to many documents at once, and count the nodes of all."""
    total = 0
    for part in chunks(documents, _NODES_PER_DOCUMENT // 8):
        nodes = _count_if_small(part, _NODES_PER_DOCUMENT * CHUNK)
        total += (
            sum(check_expanded(each, operator) for each in part) if nodes is None else nodes - 1
        )
    return total


def check_expanded(value: Any, operator: str) -> int:
    """Count the nodes of an array or object as encoded, or raise ExceededMemoryLimit (146).

    Structural sharing can make a huge value small in memory: a loop of 40 iterations that embeds
    its value twice each time creates 40 objects that encode to 2^40. The size of each distinct node
    is memoized, so the check's cost is proportional to the size in memory. Raises Location13548 if
    the strings alone, which can be shared too, would exceed `EXPANDED_BYTES_MAX`.
    """
    if (nodes := _count_if_small(value, CHUNK)) is not None:
        return nodes
    sizes: dict[int, tuple[int, int]] = {}  # nodes and bytes of text
    pending = [value]
    while pending:
        pace(1)
        part = pending[-1]
        if id(part) in sizes:
            pending.pop()
            continue
        children = part.values() if type(part) is dict else part
        nested = () if _is_flat(part) else [c for c in paced(children) if type(c) in (dict, list)]
        if missing := [child for child in paced(nested) if id(child) not in sizes]:
            pending += missing
            continue
        nodes, text = 1 + len(part) - len(nested), _text_bytes(children)
        for child in paced(nested):
            nodes, text = nodes + sizes[id(child)][0], text + sizes[id(child)][1]
        if nested and nodes > NODES_MAX:
            raise MongoError(
                Code.EXCEEDED_MEMORY_LIMIT, f"{operator} would make a value too large to write"
            )
        if text > EXPANDED_BYTES_MAX:
            raise MongoError(13548, f"{operator} would make a value of more than {text} bytes")
        sizes[id(pending.pop())] = nodes, text
    return sizes[id(value)][0]
