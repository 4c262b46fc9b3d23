"""Vectorized filters: from a batch of documents to the mask of those that match.

A predicate on values is a NumPy comparison where the types allow it. Otherwise the row predicate is
called once for each distinct value, which also covers regular expressions and collations.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from functools import partial
from itertools import chain, repeat, takewhile
from operator import contains
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.objectid import ObjectId
from msgspec import Struct

from psdb_base.documents.paths import array_index
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import chunks, paced
from psdb_query.columnar.column import (
    ARRAY,
    DATE,
    INTEGERS,
    MISSING,
    NUMBERS,
    OBJECT,
    OBJECT_ID,
    OTHER,
    STRING,
    Column,
    used_strings,
)
from psdb_query.columnar.decimals import Scaled
from psdb_query.columnar.expressions.core import ColumnScope, evaluate, is_vectorizable, truth
from psdb_query.columnar.fallback import UnsupportedError, attempt, count_kernel, require
from psdb_query.columnar.nested import distinct_values
from psdb_query.columnar.ordering import EXACT_BITS
from psdb_query.columnar.segments import Ints, Mask, owners_of
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.filters import tree
from psdb_query.filters.build import compile_test, is_leaf, looks_at_elements, split_or
from psdb_query.filters.filter import Filter, conjuncts, is_costly, walk
from psdb_query.filters.predicates import PLAIN_NUMBERS, RELATIONS
from psdb_query.filters.traverse import Test
from psdb_query.filters.types import NUMBER_CODES
from psdb_query.regex.engine import compile_regex, quick_search

type Match = Callable[[Column, Env], Mask]
"""A predicate on a batch of documents."""
type ColumnTest = Callable[[Column], Mask]
"""A predicate on the values of a column."""
type Kernel = Callable[[Column], "Mask | None"]
"""A predicate on values of one type, which returns None if it does not handle them."""


class ColumnFilter:
    """A filter, split into the conditions that run on columns and those that need documents.

    Attributes:
        is_selective: Whether there is any vectorized condition.
        rest: The other conditions except the guard, or None.
    """

    def __init__(self, filter_: Filter) -> None:
        context, parts = filter_.context, conjuncts(filter_.tree)
        # An `$expr` can fail, so it must not overtake a condition that stays behind.
        count = len(list(takewhile(is_supported, parts)))
        self._matches = _all_of([_compile(part, context) for part in paced(parts[:count], 50)])
        self.is_selective = count > 0
        rest = tree.And(tuple(parts[count:]))
        self.rest = Filter(filter_.spec, rest, context) if rest.children else None

    def select(self, documents: Column, env: Env) -> Column:
        """Return the documents that satisfy the vectorized conditions."""
        return documents.take(self._matches(documents, env))


def is_supported(root: tree.Node) -> bool:
    for node in paced(walk(root)):
        if isinstance(node, tree.ExprNode):
            if not is_vectorizable(node.expression):
                return False
        elif is_leaf(node):
            if isinstance(node, _GEOSPATIAL) or is_costly(node):
                return False
        elif not isinstance(node, (tree.Always, tree.And, tree.Nor, tree.Not, tree.Or)):
            return False
    return True


_GEOSPATIAL: Final = (tree.GeoIntersects, tree.GeoWithin, tree.Near)


# Predicates on documents


def _compile(node: Any, ctx: CompileContext) -> Match:
    match node:
        case tree.Always():
            return lambda documents, _env: np.full(len(documents), node.value)
        case tree.And():
            return _all_of([_compile(child, ctx) for child in paced(node.children, 50)])
        case tree.Nor():
            return _all_of([_negated(_compile(child, ctx)) for child in paced(node.children, 50)])
        case tree.Or():
            implied, branches = split_or(node)
            some = _negated(_compile(tree.Nor(branches.children), ctx))
            return some if implied is None else _all_of([_compile(implied, ctx), some])
        case tree.Not():
            return _negated(_compile(node.child, ctx))
        case tree.ExprNode():
            return lambda documents, env: truth(
                evaluate(node.expression, ColumnScope(documents, env))
            )
    return _on_path(node, ctx)


def _negated(match: Match) -> Match:
    return lambda documents, env: ~match(documents, env)


def _all_of(matches: Sequence[Match]) -> Match:
    """Evaluate each condition only on the documents that passed the earlier ones."""

    def match_all(documents: Column, env: Env) -> Mask:
        mask = np.ones(len(documents), bool)
        for match in matches:
            if not mask.any():
                break
            count_kernel(len(documents))
            mask = _where(documents, mask, lambda some: match(some, env))  # noqa: B023
        return mask

    return match_all


def _on_path(node: Any, ctx: CompileContext) -> Match:
    path = _PathTest(_compile_test(node, ctx), expands=looks_at_elements(node))
    parts = node.path.split(".")
    return lambda documents, _env: path.in_objects(documents, parts)


class _PathTest(Struct, frozen=True):
    """Applies a test to the values at a path, by the rules of `psdb_query.filters.traverse`."""

    test: ColumnTest
    expands: bool

    def in_objects(self, objects: Column, parts: Sequence[str]) -> Mask:
        values, rest = objects.field(parts[0]), parts[1:]
        if ARRAY not in values.kinds:
            return self.in_objects(values, rest) if rest else self.test(values)
        if not rest:
            passed = self.test(values)
            return passed | _any_element(values, self.test) if self.expands else passed
        passed = self._in_arrays(values, rest)
        return passed | _where(values, values.tags != ARRAY, partial(self.in_objects, parts=rest))

    def _in_arrays(self, arrays: Column, parts: Sequence[str]) -> Mask:
        passed = _any_element(arrays, partial(self._if_object, parts=parts))
        position = array_index(parts[0])
        if position is not None:
            starts, lengths, elements = arrays.spans()
            rows = np.flatnonzero(lengths > position)
            if len(rows):
                passed[rows] |= self._in_element(elements.take(starts[rows] + position), parts[1:])
        return passed

    def _if_object(self, values: Column, parts: Sequence[str]) -> Mask:
        return _where(values, values.tags == OBJECT, partial(self.in_objects, parts=parts))

    def _in_element(self, values: Column, parts: Sequence[str]) -> Mask:
        """Continue from the element that an array index selected."""
        if not parts:
            return self.test(values)
        return self._if_object(values, parts) | self._in_arrays(values, parts)


def _where(values: Column, eligible: Mask, test: ColumnTest) -> Mask:
    """Test the eligible values. The others do not pass."""
    if not eligible.any():
        return eligible
    if eligible.all():
        return test(values)
    rows = np.flatnonzero(eligible)
    return _marked(rows[test(values.take(rows))], len(values))


def _marked(rows: Ints, size: int) -> Mask:
    mask = np.zeros(size, bool)
    mask[rows] = True
    return mask


def _any_element(values: Column, test: ColumnTest) -> Mask:
    lengths, elements = values.elements()
    return _marked(owners_of(lengths)[test(elements)], len(values))


# Predicates on values


def _compile_test(node: Any, ctx: CompileContext) -> ColumnTest:
    row_test = compile_test(node, ctx)
    match node:
        case tree.Not():
            negated = _compile_test(node.child, ctx)
            return lambda values: ~negated(values)
        case tree.And():
            return _conjunction(node.children, ctx)
        case tree.Size():
            return lambda values: (values.tags == ARRAY) & (values.spans()[1] == node.count)
        case tree.ElemMatchValue() | tree.ElemMatchObject():
            return _elem_match(element_test(node, ctx), row_test)
    operands = node.values if isinstance(node, tree.In) else (getattr(node, "value", None),)
    kernel = _KERNELS[type(node)](node) if type(node) in _KERNELS else None
    if type(node) is tree.Regex and "plainPatterns" in ctx.disabled:
        kernel = None
    if ctx.collation is not None and str in set(map(type, operands)):
        kernel = _compare_collated(node, ctx.collation) if type(node) is tree.Compare else None
    return _by_type(row_test, kernel, frozenset(map(type, operands)))


def _conjunction(nodes: Sequence[tree.Node], ctx: CompileContext) -> ColumnTest:
    tests = [_compile_test(node, ctx) for node in nodes]

    def test_all(values: Column) -> Mask:
        mask = np.ones(len(values), bool)
        for test in tests:
            count_kernel(len(values))
            mask &= test(values)
        return mask

    return test_all


def element_test(
    node: tree.ElemMatchObject | tree.ElemMatchValue, ctx: CompileContext
) -> ColumnTest:
    """Compile `$elemMatch` for a column of elements."""
    if isinstance(node, tree.ElemMatchValue):
        return _conjunction(node.children, ctx)
    match = _compile(node.child, ctx)

    def test(elements: Column) -> Mask:
        require(ARRAY not in elements.kinds)  # a nested array is matched like an object
        return _where(elements, elements.tags == OBJECT, lambda objects: match(objects, {}))

    return test


def _elem_match(each: ColumnTest, row_test: Test) -> ColumnTest:
    def test(values: Column) -> Mask:
        try:
            return _any_element(values, each)
        except UnsupportedError:
            return _each_distinct(values, row_test)

    return test


_EMPTY: Final[dict[int, Any]] = {ARRAY: [], OBJECT: {}}


def _by_type(row_test: Test, kernel: Kernel | None, operand_types: frozenset[type]) -> ColumnTest:
    """Test the values of each type in the cheapest way."""

    def test_uniform(tag: int, values: Column) -> Mask:
        if tag in _EMPTY and type(_EMPTY[tag]) not in operand_types:
            return np.full(len(values), row_test(_EMPTY[tag]))  # only the type matters
        mask = None if kernel is None else kernel(values)
        return _each_distinct(values, row_test) if mask is None else mask

    def test(values: Column) -> Mask:
        if len(values.kinds) == 1:
            return test_uniform(next(iter(values.kinds)), values)
        mask = np.zeros(len(values), bool)
        for tag in values.kinds:
            rows = np.flatnonzero(values.tags == tag)
            mask[rows] = test_uniform(tag, values.take(rows))
        return mask

    return test


def _each_distinct(values: Column, row_test: Test) -> Mask:
    groups, distinct = distinct_values(values)
    return np.fromiter(map(row_test, distinct), bool)[groups]


_TEXTUAL: Final = {ObjectId: OBJECT_ID, str: STRING}
"""The types whose values compare like their dictionary entries."""
_BINARY: Final = frozenset((Binary, bytes))


def _on_dictionary(tag: int, test_all: Callable[[Sequence[str]], Iterable[object]]) -> Kernel:
    """Build a kernel that tests the dictionary entries of one type with a loop in C."""

    def test(values: Column) -> Mask | None:
        if values.kinds != {tag}:
            return None
        texts, codes = used_strings(values.strings, values.data)
        results = chain.from_iterable(map(test_all, chunks(texts)))
        return np.fromiter(map(bool, results), bool, len(texts))[codes]

    return test


def _compare(node: tree.Compare) -> Kernel | None:
    relation: Callable[[Any, Any], Any] = RELATIONS[node.op]
    operand = node.value
    if type(operand) is DatetimeMS:
        return lambda dates: relation(dates.data, int(operand)) if dates.kinds == {DATE} else None
    if type(operand) in _TEXTUAL:
        text = str(operand)
        return _on_dictionary(
            _TEXTUAL[type(operand)], lambda all_: map(relation, all_, repeat(text))
        )
    if type(operand) in _BINARY and node.op == "$eq":
        return _among([operand])
    if type(operand) is Decimal128:
        number = operand.to_decimal()
        return lambda values: attempt(_compare_decimals, relation, number, values)
    if type(operand) not in PLAIN_NUMBERS or operand != operand:
        return None

    def compare_numbers(values: Column) -> Any:
        if values.kinds == {OTHER}:
            return attempt(_compare_decimals, relation, Decimal(operand), values)
        if values.kinds <= INTEGERS and type(operand) is not float:
            return relation(values.data, int(operand))
        if values.kinds <= NUMBERS and float(operand) == operand:
            if values.integers_within(EXACT_BITS):
                return relation(values.doubles(), float(operand))
        return None

    return compare_numbers


def _compare_decimals(relation: Callable[[Any, Any], Any], number: Decimal, values: Column) -> Any:
    return relation(Scaled.of(values).compare(number), 0)


def _compare_collated(node: tree.Compare, collation: Collation) -> Kernel:
    relation, compare = RELATIONS[node.op], collation.comparison_with(node.value)
    return _on_dictionary(STRING, lambda all_: map(relation, repeat(0), map(compare, all_)))


def _among(operands: list[Any]) -> Kernel:
    """Test for equality with values of one type, which are equal only if their entries are."""
    entries = frozenset(chain.from_iterable(Column.of(some).strings for some in chunks(operands)))
    return _on_dictionary(
        _TEXTUAL.get(type(operands[0]), OTHER), partial(map, entries.__contains__)
    )


def _membership(node: tree.In) -> Kernel | None:
    types = set(map(type, node.values))
    if node.regexes or not types:
        return None
    if types <= _BINARY or (len(types) == 1 and types <= _TEXTUAL.keys()):
        return _among(list(node.values))
    if not types <= PLAIN_NUMBERS - {float}:
        return None
    wanted = np.array(node.values, np.int64)
    return lambda values: np.isin(values.data, wanted) if values.kinds <= INTEGERS else None


def _modulo(node: tree.Mod) -> Kernel | None:
    if node.divisor <= 0:
        return None

    def test(values: Column) -> Any:
        is_integral = values.kinds <= INTEGERS
        return np.fmod(values.data, node.divisor) == node.remainder if is_integral else None

    return test


def _exists(_node: tree.Exists) -> Kernel:
    return lambda values: values.tags != MISSING


def _of_type(node: tree.Type) -> Kernel:
    """The entry of a rare value begins with its type, which is -1 modulo 256 for `MinKey`."""
    codes = {*node.codes, *(NUMBER_CODES if node.number else ())}
    prefixes = tuple(f"{code & 0xFF:02x}" for code in codes)
    return _on_dictionary(OTHER, lambda all_: [text.startswith(prefixes) for text in all_])


def _pattern(node: tree.Regex) -> Kernel:
    compiled = compile_regex(node.pattern, node.options).core
    search, longest = quick_search(compiled.pattern, node.options)

    def test_all(texts: Sequence[str]) -> Iterable[object]:
        if compiled.literal is not None:
            return map(contains, texts, repeat(compiled.literal))
        is_quick = max(map(len, texts)) <= longest and all(map(str.isascii, texts))
        return map(search if is_quick else compiled.test, texts)

    return _on_dictionary(STRING, test_all)


_KERNELS: Final[dict[type, Callable[[Any], Kernel | None]]] = {
    tree.Compare: _compare,
    tree.Exists: _exists,
    tree.In: _membership,
    tree.Mod: _modulo,
    tree.Regex: _pattern,
    tree.Type: _of_type,
}
