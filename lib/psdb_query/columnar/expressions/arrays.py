"""Kernels for array operators. A loop evaluates its body once, on the elements of all arrays."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.accumulators.n_argument import check_n
from psdb_query.columnar.column import (
    ARRAY,
    BOOL,
    DATE,
    DOUBLE,
    ELEMENTS_MAX,
    IN_DICTIONARY,
    IN_HEAP,
    INT,
    MISSING,
    NULL,
    NULLISH,
    NUMBERS,
    OTHER,
    Column,
)
from psdb_query.columnar.decimals import Scaled
from psdb_query.columnar.expressions.core import (
    ColumnScope,
    Kernel,
    evaluate,
    kept_elements,
    nullish,
    operands_of,
    strict,
    truth,
)
from psdb_query.columnar.fallback import attempt, count_kernel, require
from psdb_query.columnar.nested import arrays, flattened
from psdb_query.columnar.ordering import compare, extremes, sort_keys
from psdb_query.columnar.segments import (
    Ints,
    first_rows,
    offsets_of,
    owners_of,
    ranges,
    segment_sums,
)
from psdb_query.columnar.summation import RangeSums, range_sums
from psdb_query.expressions.aggregates import fractions_of
from psdb_query.expressions.core import Expr
from psdb_query.numeric import INT32_MAX, INT64_MAX, INT64_MIN

_REDUCE_STEPS_MAX: Final = 64
_ROWS_PER_REDUCE_STEP: Final = 4
_PADDING_RATIO_MAX: Final = 4
"""Arrays are sorted as the rows of a matrix, if that has at most this many cells per element."""
_SORTED_ELEMENTS_MAX: Final = 1 << 16
_MAPPED_VALUES_MAX: Final = 256
"""The longest array of strings or nested values that `$map` builds without checking its size."""


def _size(operand: Column) -> Column:
    require(operand.kinds == {ARRAY})
    return Column.uniform(INT, operand.spans()[1])


def _element_at(operand: Column, positions: Ints | int) -> Column:
    require(operand.kinds <= NULLISH | {ARRAY})
    starts, lengths, elements = operand.spans()
    positions = np.where(np.less(positions, 0), positions + lengths, positions)
    rows = np.flatnonzero((positions >= 0) & (positions < lengths))
    absent = Column.filled(MISSING, len(operand)).blank(nullish(operand), NULL)
    found = elements.take(starts[rows] + positions[rows])
    return absent.replaced(rows, found)


def _array_elem_at(operand: Column, position: Column) -> Column:
    require(position.kinds == {INT})
    return _element_at(operand, position.data)


def _contains(value: Column, operand: Column) -> Column:
    require(operand.kinds == {ARRAY})
    lengths, elements = operand.elements()
    equal = compare(value.take(owners_of(lengths)), elements) == 0
    return Column.uniform(BOOL, segment_sums(equal, lengths) > 0)


def _in(expr: Expr, scope: ColumnScope) -> Column:
    require(not expr.operands[1].is_constant)  # row code looks a value up in a set
    return strict(_contains)(expr, scope)


def _index_of(*operands: Column) -> Column:
    require(len(operands) == 2 and operands[0].kinds == {ARRAY})
    lengths, elements = operands[0].elements()
    rows = owners_of(lengths)
    equal = np.flatnonzero(compare(operands[1].take(rows), elements) == 0)
    first = first_rows(rows[equal], len(lengths))
    positions = np.append(equal - offsets_of(lengths)[rows[equal]], -1)
    return Column.uniform(INT, positions[first])


def _quantified(operand: Column, *, every: bool) -> Column:
    require(operand.kinds == {ARRAY})
    lengths, elements = operand.elements()
    counts = segment_sums(truth(elements), lengths)
    return Column.uniform(BOOL, counts == lengths if every else counts > 0)


# Rearrangement


def _side_by_side(operands: Sequence[Column]) -> tuple[Ints, Ints, Column]:
    """Return the starts and the lengths of arrays, with a row for each row, and their elements."""
    require(operands and all(operand.kinds == {ARRAY} for operand in operands))
    require(sum(operand.spans()[1].sum() for operand in operands) <= ELEMENTS_MAX)
    each, elements = zip(*[operand.elements() for operand in operands], strict=True)
    lengths = np.array(each)
    starts = offsets_of(lengths.ravel())[:-1].reshape(lengths.shape)
    return starts.T, lengths.T, Column.concat(elements)


def concatenated(*operands: Column) -> Column:
    starts, lengths, elements = _side_by_side(operands)
    return arrays(lengths.sum(axis=1), elements.take(ranges(starts.ravel(), lengths.ravel())))


def _zip(expr: Expr, scope: ColumnScope) -> Column:
    require(not expr.argument.get("useLongestLength"))
    starts, lengths, elements = _side_by_side(operands_of(expr, scope))
    counts = lengths.min(axis=1)
    positions = starts[owners_of(counts)] + ranges(np.zeros_like(counts), counts)[:, None]
    widths = np.full(len(positions), len(expr.operands))
    return arrays(counts, arrays(widths, elements.take(positions.ravel())))


def _range(*operands: Column) -> Column:
    require(len(operands) == 2 and all(operand.kinds == {INT} for operand in operands))
    start, end = (operand.data for operand in operands)
    lengths = np.maximum(end - start, 0)
    require(lengths.max() <= _MAPPED_VALUES_MAX and lengths.sum() <= ELEMENTS_MAX)
    return arrays(lengths, Column.uniform(INT, ranges(start, lengths)))


def _reversed(operand: Column) -> Column:
    require(operand.kinds == {ARRAY})
    lengths, elements = operand.elements()
    return arrays(lengths[::-1], elements.take(slice(None, None, -1))).take(slice(None, None, -1))


# Selection and sorting


def _count_of(expr: Expr, scope: ColumnScope) -> tuple[Column, int]:
    """Return the `input` and the constant `n` of an operator such as `$firstN`."""
    operands = dict(zip(expr.argument, expr.operands, strict=True))
    require(operands["n"].is_constant)
    source = evaluate(operands["input"], scope)
    require(source.kinds == {ARRAY})
    return source, min(check_n(operands["n"].value), ELEMENTS_MAX)


def _edge_n(expr: Expr, scope: ColumnScope, *, last: bool) -> Column:
    source, n = _count_of(expr, scope)
    starts, lengths, elements = source.spans()
    counts = np.minimum(lengths, n)
    require(counts.sum() <= ELEMENTS_MAX)
    return arrays(counts, elements.take(ranges(starts + (lengths - counts) * last, counts)))


def _slice(source: Column, *numbers: Column) -> Column:
    require(source.kinds == {ARRAY} and all(number.kinds <= NUMBERS for number in numbers))
    values = [number.doubles() for number in numbers]
    require(all(((value % 1 == 0) & (np.abs(value) <= INT32_MAX)).all() for value in values))
    position, *count = (value.astype(np.int64) for value in values)
    starts, lengths, elements = source.spans()
    first = np.clip(np.where(position < 0, lengths + position, position), 0, lengths)
    if count:
        require((count[0] > 0).all())
        end = np.minimum(first + count[0], lengths)
    else:
        first, end = np.where(position < 0, first, 0), np.where(position < 0, lengths, first)
    require((end - first).sum() <= ELEMENTS_MAX)
    return arrays(end - first, elements.take(ranges(starts + first, end - first)))


def _extreme_n(expr: Expr, scope: ColumnScope, *, greatest: bool) -> Column:
    return _sorted(*_count_of(expr, scope), descending=greatest)


def _sorted(source: Column, n: int, *, descending: bool) -> Column:
    """Return the first `n` elements of each array in order. Equal elements must be identical."""
    lengths, elements = source.elements()
    require(len(elements.kinds) == 1 and elements.kinds <= NUMBERS | {DATE})
    (tag,), width = elements.kinds, int(lengths.max())
    require(width * len(lengths) <= _PADDING_RATIO_MAX * len(elements))
    keys = elements.data
    if tag == DOUBLE:
        require(not np.isnan(elements.doubles()).any() and not (keys == INT64_MIN).any())
        keys = _ordered_doubles(keys)
    columns = np.arange(width)
    matrix = np.full((len(lengths), width), INT64_MAX)
    matrix[columns < lengths[:, None]] = ~keys if descending else keys
    matrix.sort()
    counts = np.minimum(lengths, n)
    keys = matrix[:, :n][columns[:n] < counts[:, None]]
    keys = ~keys if descending else keys
    data = _ordered_doubles(keys) if tag == DOUBLE else keys
    return arrays(counts, Column(np.full(len(data), tag, np.uint8), data))


def _sort_array(expr: Expr, scope: ColumnScope) -> Column:
    source, sort_by = evaluate(expr.operands[0], scope), expr.argument["sortBy"]
    require(source.kinds <= NULLISH | {ARRAY})
    lengths, elements = source.elements()
    require(0 < len(elements) <= _SORTED_ELEMENTS_MAX)
    keys = [owners_of(lengths)]
    for path, direction in sort_by.items() if type(sort_by) is dict else [("", sort_by)]:
        require(direction in (1, -1))
        values = elements
        for name in path.split(".") if path else ():
            require(ARRAY not in values.kinds)
            values = values.field(name)
        keys += [key if direction == 1 else ~key for key in sort_keys(values.null_if_missing())]
    return arrays(lengths, elements.take(np.lexsort(keys[::-1]))).blank(nullish(source), NULL)


def _ordered_doubles(bits: Ints) -> Ints:
    """Convert between the bits of doubles and integers that sort like them, in either direction."""
    return np.where(bits < 0, bits ^ INT64_MAX, bits)


# Loops


def _for_each(
    body: Expr, source: Column, element: str, index: str, scope: ColumnScope
) -> tuple[Ints, Column, Column]:
    """Return the lengths of arrays, their elements, and the value of `body` for each element."""
    lengths, elements = source.elements()
    positions = Column.uniform(INT, ranges(np.zeros_like(lengths), lengths))
    inner = scope.take(owners_of(lengths)).binding({element: elements, index: positions})
    return lengths, elements, evaluate(body, inner)


def _loop(expr: Expr, scope: ColumnScope) -> tuple[Column, Ints, Column, Column]:
    """Return the input of `$map` or `$filter`, and the results of `_for_each`."""
    source = evaluate(expr.operands[0], scope)
    element, index = expr.argument.get("as", "this"), expr.argument.get("arrayIndexAs", "IDX")
    require(source.kinds <= NULLISH | {ARRAY} and "CURRENT" not in (element, index))
    return source, *_for_each(expr.operands[-1], source, element, index, scope)


def _map(expr: Expr, scope: ColumnScope) -> Column:
    source, lengths, _, results = _loop(expr, scope)
    if results.kinds & (IN_DICTIONARY | IN_HEAP):
        require(lengths.max() <= _MAPPED_VALUES_MAX)
    return arrays(lengths, results.null_if_missing()).blank(nullish(source), NULL)


def _filter(expr: Expr, scope: ColumnScope) -> Column:
    require("limit" not in expr.argument)
    source, lengths, elements, results = _loop(expr, scope)
    return kept_elements(lengths, elements, truth(results)).blank(nullish(source), NULL)


def _reduce(expr: Expr, scope: ColumnScope) -> Column:
    """Take one step in all arrays at a time. The accumulated values must be scalars."""
    source, initial, body = expr.operands
    defaults = {"as": "this", "valueAs": "value", "arrayIndexAs": "IDX"}
    names = [expr.argument.get(option, name) for option, name in defaults.items()]
    inputs = evaluate(source, scope)
    require(inputs.kinds <= NULLISH | {ARRAY} and "CURRENT" not in names)
    values = evaluate(initial, scope)
    if body.operator == "$add" and (
        totals := attempt(_running_sum, body, names, inputs, values, scope)
    ):
        return totals.blank(nullish(inputs), NULL)
    starts, lengths, elements = inputs.spans()
    require(lengths.max() <= max(_REDUCE_STEPS_MAX, len(lengths) // _ROWS_PER_REDUCE_STEP))
    for position in range(lengths.max()):
        rows = np.flatnonzero(lengths > position)
        index = Column.constant(position, len(rows))
        bound = elements.take(starts[rows] + position), values.take(rows), index
        results = evaluate(body, scope.take(rows).binding(dict(zip(names, bound, strict=True))))
        require(results.kinds.isdisjoint(IN_HEAP))
        values = values.replaced(rows, results)
    return values.blank(nullish(inputs), NULL)


def _running_sum(
    body: Expr, names: list[str], inputs: Column, initial: Column, scope: ColumnScope
) -> Column:
    """Reduce with an `$add` of the accumulated value and a term, evaluating all terms at once."""
    element, accumulated, index = names
    terms = [operand for operand in body.operands if operand.argument != (accumulated, ())]
    require(len(body.operands) == 2 and len(terms) == 1 and accumulated not in terms[0].variables)
    require(len(set(names)) == len(names))
    lengths, _, values = _for_each(terms[0], inputs, element, index, scope)
    addends = Column.concat([initial, values])
    rows = np.concatenate((np.arange(len(initial)), owners_of(lengths)))
    require(addends.kinds <= {INT, DOUBLE} and np.isfinite(numbers := addends.doubles()).all())
    totals = np.bincount(rows, numbers)  # it adds in order, and therefore rounds as row code does
    if addends.kinds == {INT}:
        require(np.bincount(rows, np.abs(numbers)).max() <= INT32_MAX)
        return Column.uniform(INT, totals)
    require(values.kinds == {DOUBLE} or initial.kinds == {DOUBLE})
    empty = np.flatnonzero(lengths == 0)
    return Column.uniform(DOUBLE, totals).replaced(empty, initial.take(empty))


# Accumulators as expressions


def _aggregated(*operands: Column) -> tuple[Column, Ints]:
    """Return the values that each row aggregates, in row order, and the row of each."""
    require(operands)
    if len(operands) == 1:
        return flattened(operands[0])
    size, count = len(operands[0]), len(operands)
    interleaved = np.arange(size * count).reshape(count, size).T.ravel()
    return Column.concat(operands).take(interleaved), np.repeat(np.arange(size), count)


def _sums(values: Column, rows: Ints, size: int) -> RangeSums:
    offsets = offsets_of(np.bincount(rows, minlength=size))
    return range_sums(values, offsets[:-1], offsets[1:], joined=True)


def _sum(*operands: Column) -> Column:
    values, rows = _aggregated(*operands)
    size, is_decimal = len(operands[0]), values.tags == OTHER
    sums = _sums(values.blank(is_decimal, NULL), rows, size)
    totals = sums.totals(sums.doubles)
    if OTHER not in values.kinds:
        return totals
    is_number, owners = values.has(NUMBERS | {OTHER}), np.unique(rows[is_decimal])
    decimals = Scaled.of(values.take(is_number)).sums(rows[is_number], size)
    return totals.replaced(owners, decimals.column().take(owners))


def _average(*operands: Column) -> Column:
    sums = _sums(*_aggregated(*operands), len(operands[0]))
    return Column.uniform(DOUBLE, sums.doubles / sums.counts).blank(sums.counts == 0, NULL)


def _extreme(*operands: Column, greatest: bool) -> Column:
    values, rows = _aggregated(*operands)
    return extremes(values, rows, len(operands[0]), greatest=greatest)


def _deviation(*operands: Column, ddof: int) -> Column:
    """Take one step of Welford's method in all arrays at a time, which rounds as row code does."""
    values, rows = _aggregated(*operands)
    require(OTHER not in values.kinds)
    is_number, size = values.has(NUMBERS), len(operands[0])
    numbers, counts = values.doubles()[is_number], np.bincount(rows[is_number], minlength=size)
    require(counts.max() <= size and np.isfinite(numbers).all())
    starts, means, squares = offsets_of(counts)[:-1], np.zeros(size), np.zeros(size)
    for position in range(counts.max()):
        count_kernel(size)
        at = slice(None) if position < counts.min() else np.flatnonzero(counts > position)
        deltas = (step := numbers[starts[at] + position]) - means[at]
        means[at] += deltas / (position + 1)
        squares[at] += deltas * (step - means[at])
    require((squares >= 0).all())
    return Column.uniform(DOUBLE, np.sqrt(squares / (counts - ddof))).blank(counts <= ddof, NULL)


def _percentiles(source: Column, fractions: list[float]) -> Column:
    """Return the percentiles of the first row, then those of the second, and so on."""
    values, rows = flattened(source)
    require(OTHER not in values.kinds and len(source) * len(fractions) <= ELEMENTS_MAX)
    is_number = values.has(NUMBERS)
    counts = np.bincount(rows[is_number], minlength=len(source))
    numbers = arrays(counts, Column.uniform(DOUBLE, values.doubles()[is_number]))
    starts, _, ordered = _sorted(numbers, ELEMENTS_MAX, descending=False).spans()
    ranks = np.maximum(np.ceil(np.outer(counts, fractions)).astype(np.int64), 1)
    is_empty = np.repeat(counts == 0, len(fractions))
    positions = np.where(is_empty, 0, (starts[:, None] + ranks - 1).ravel())
    return ordered.take(positions).blank(is_empty, NULL)


def _percentile(expr: Expr, scope: ColumnScope) -> Column:
    source, p = expr.operands
    require(p.is_constant)
    fractions = fractions_of(p.value)
    found = _percentiles(evaluate(source, scope), fractions)
    return arrays(np.full(len(scope), len(fractions)), found)


KERNELS: Final[dict[str, Kernel]] = {
    "$allElementsTrue": strict(partial(_quantified, every=True)),
    "$anyElementTrue": strict(partial(_quantified, every=False)),
    "$arrayElemAt": strict(_array_elem_at),
    "$avg": strict(_average),
    "$concatArrays": strict(concatenated),
    "$filter": _filter,
    "$first": strict(partial(_element_at, positions=0)),
    "$firstN": partial(_edge_n, last=False),
    "$in": _in,
    "$indexOfArray": strict(_index_of),
    "$isArray": strict(lambda operand: Column.uniform(BOOL, operand.tags == ARRAY)),
    "$last": strict(partial(_element_at, positions=-1)),
    "$lastN": partial(_edge_n, last=True),
    "$map": _map,
    "$max": strict(partial(_extreme, greatest=True)),
    "$maxN": partial(_extreme_n, greatest=True),
    "$median": strict(partial(_percentiles, fractions=[0.5])),
    "$min": strict(partial(_extreme, greatest=False)),
    "$minN": partial(_extreme_n, greatest=False),
    "$percentile": _percentile,
    "$range": strict(_range),
    "$reduce": _reduce,
    "$reverseArray": strict(_reversed),
    "$size": strict(_size),
    "$slice": strict(_slice),
    "$sortArray": _sort_array,
    "$stdDevPop": strict(partial(_deviation, ddof=0)),
    "$stdDevSamp": strict(partial(_deviation, ddof=1)),
    "$sum": strict(_sum),
    "$zip": _zip,
}
