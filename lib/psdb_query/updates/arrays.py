"""The array update operators: `$push`, `$addToSet`, `$pull`, `$pullAll` and `$pop`.

Each `make_*` function parses one field of the operator's document and returns its leaf node.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.diff import Appended, Rewritten
from psdb_base.documents.repeated_names import repeated_name
from psdb_base.documents.values import MISSING, Symbol
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query import numeric
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.describe import text_of, type_name
from psdb_query.filters import compile_filter
from psdb_query.filters.operands import is_regex, parse_long
from psdb_query.filters.parse import FIELD
from psdb_query.filters.restricted import reject_special
from psdb_query.updates.context import ParseContext
from psdb_query.updates.nodes import Leaf, Path
from psdb_query.updates.state import HAS_VALIDATOR, UpdateState, dotted

type Sorter = Callable[[list[Any]], list[Any]]
type Test = Callable[[Any, Env], bool]
_SORTED: Final = Rewritten(lambda _old: True)
"""A sorted array is logged even if its order is unchanged."""


class Push(Leaf):
    """`$push`: inserts values, then applies `$sort`, then `$slice`."""

    __slots__ = ("logged", "position", "slice", "sort", "values")

    def __init__(
        self, values: list[Any], position: int | None, sort: Sorter | None, slice_: int | None
    ) -> None:
        self.values = values
        self.position = position
        self.sort = sort
        self.slice = slice_
        self.logged = Appended(len(values), position) if sort is None else _SORTED

    def change(self, old: Any, state: UpdateState, path: Path) -> Any:
        if old.__class__ is not list:
            raise MongoError(
                Code.BAD_VALUE,
                f"The field '{dotted(path)}' must be an array but is of type {type_name(old)} "
                f"in document {{{state.id_text}}}",
            )
        new = self._put(old)
        # As in MongoDB, inserting or sorting is a modification even if the result is the same.
        is_sorted = self.sort is not None and (bool(old) or HAS_VALIDATOR in state.env)
        return new if self.values or is_sorted or len(new) != len(old) else old

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self._put([])

    def _put(self, old: list[Any]) -> list[Any]:
        at = self.position
        if at is None or at >= len(old):
            new = old + self.values
        else:
            start = max(len(old) + at, 0) if at < 0 else at
            new = old[:start] + self.values + old[start:]
        if self.sort is not None:
            new = self.sort(new)
        if self.slice is None:
            return new
        return new[: self.slice] if self.slice >= 0 else new[self.slice :]


class AddToSet(Leaf):
    """`$addToSet`: appends the values that are not yet in the array."""

    __slots__ = ("collation", "keys", "values")
    logged = Appended(None)

    def __init__(self, values: list[Any], collation: Collation | None) -> None:
        keyed: dict[bytes, Any] = {}
        for value in paced(values):
            keyed.setdefault(order.key(value, collation), value)
        self.keys = list(keyed)
        self.values = list(keyed.values())
        self.collation = collation

    def change(self, old: Any, _state: UpdateState, path: Path) -> Any:
        if old.__class__ is not list:
            raise MongoError(
                Code.BAD_VALUE,
                "Cannot apply $addToSet to a non-array field. "
                f"Field named '{path[-1]}' has a non-array type {type_name(old)}",
            )
        values = self.values
        if len(values) == 1 and values[0].__class__ is str and self.collation is None:
            if values[0] in old:
                return old
            if Symbol not in map(type, paced(old)):
                return old + values
        collation = self.collation
        present = {order.key(element, collation) for element in paced(old)}
        pairs = zip(self.keys, values, strict=True)
        fresh = [value for key, value in paced(pairs) if key not in present]
        return old + fresh if fresh else old

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self.values


class Pull(Leaf):
    """`$pull` and `$pullAll`: remove the elements that satisfy a predicate."""

    __slots__ = ("test",)
    creates = False

    def __init__(self, test: Test) -> None:
        self.test = test

    def change(self, old: Any, state: UpdateState, _path: Path) -> Any:
        if old.__class__ is not list:
            raise MongoError(Code.BAD_VALUE, "Cannot apply $pull to a non-array value")
        test, env = self.test, state.env
        new = [element for element in paced(old) if not test(element, env)]
        return old if len(new) == len(old) else new


class Pop(Leaf):
    """`$pop`: removes the last or the first element."""

    __slots__ = ("last",)
    creates = False

    def __init__(self, *, last: bool) -> None:
        self.last = last

    def change(self, old: Any, _state: UpdateState, path: Path) -> Any:
        if old.__class__ is not list:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"Path '{dotted(path)}' contains an element of non-array type '{type_name(old)}'",
            )
        if not old:
            return old
        return old[:-1] if self.last else old[1:]


# Operand parsing


def make_push(_name: str, operand: Any, context: ParseContext) -> Leaf:
    """Parse a `$push` operand: a value, or `{$each, $position, $slice, $sort}`."""
    if operand.__class__ is not dict or "$each" not in operand:
        return Push([operand], None, None, None)
    if (repeated := repeated_name(operand)) is not None:
        raise MongoError(Code.BAD_VALUE, f"Only one {repeated} is supported.")
    for clause in operand:
        if clause not in ("$each", "$position", "$slice", "$sort"):
            raise MongoError(Code.BAD_VALUE, f"Unrecognized clause in $push: {clause}")
    values = operand["$each"]
    if values.__class__ is not list:
        raise MongoError(
            Code.BAD_VALUE,
            "The argument to $each in $push must be an array but it was of type: "
            f"{type_name(values)}",
        )
    sort = operand.get("$sort", MISSING)
    return Push(
        values,
        _whole_number(
            operand, "$position", "The value for $position must be an integer value, not of type: "
        ),
        None if sort is MISSING else make_sorter(sort, context.ctx.collation),
        _whole_number(
            operand, "$slice", "The value for $slice must be an integer value but was given type: "
        ),
    )


def _whole_number(operand: dict[str, Any], clause: str, message: str) -> int | None:
    value = operand.get(clause, MISSING)
    if value is MISSING:
        return None
    found = numeric.as_integer(value)
    if found is None or not numeric.fits_long(found):
        raise MongoError(Code.BAD_VALUE, message + type_name(value))
    return found


_SORT_FORM: Final = (
    "The sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} "
    "to sort embedded fields"
)


def make_sorter(spec: Any, collation: Collation | None) -> Sorter:
    """Parse `$sort`: 1, -1 or a sort pattern. Raises BadValue (2) if it is invalid."""
    if type(spec) in numeric.RANKS:
        descending = _is_descending(spec)

        def sort_elements(array: list[Any]) -> list[Any]:
            return paced_sorted(array, lambda v: order.key(v, collation), reverse=descending)

        return sort_elements
    if spec.__class__ is not dict:
        raise MongoError(Code.BAD_VALUE, _SORT_FORM)
    if not spec:
        raise MongoError(
            Code.BAD_VALUE, "The sort pattern is empty when it should be a set of fields."
        )
    keys = [(_sort_path(name), _is_descending(value)) for name, value in spec.items()]

    def field_key(path: tuple[str, ...], element: Any) -> bytes:
        return order.key(_field(element, path), collation)

    def sort_by_fields(array: list[Any]) -> list[Any]:
        for path, reverse in reversed(keys):
            array = paced_sorted(array, partial(field_key, path), reverse=reverse)
        return array

    return sort_by_fields


def _is_descending(direction: Any) -> bool:
    number = numeric.to_double(direction) if type(direction) in numeric.RANKS else 0
    if number not in (1, -1):
        raise MongoError(Code.BAD_VALUE, "The sort element value must be either 1 or -1")
    return number == -1


def _sort_path(name: str) -> Path:
    if not name:
        raise MongoError(Code.BAD_VALUE, "The sort field cannot be empty")
    path = tuple(name.split("."))
    if "" in path:
        raise MongoError(
            Code.BAD_VALUE, f"The sort field is a dotted field but has an empty part: {name}"
        )
    return path


def _field(value: Any, path: Path) -> Any:
    """Follow a path through subdocuments only. A missing value sorts as null."""
    for name in path:
        if value.__class__ is not dict:
            return None
        value = value.get(name)
    return value


def make_add_to_set(_name: str, operand: Any, context: ParseContext) -> Leaf:
    """Parse an `$addToSet` operand: a value, or `{$each: [...]}`."""
    collation = context.ctx.collation
    if operand.__class__ is not dict or next(iter(operand), "") != "$each":
        return AddToSet([operand], collation)
    values = operand["$each"]
    if values.__class__ is not list:
        raise MongoError(
            Code.TYPE_MISMATCH,
            "The argument to $each in $addToSet must be an array but it was of type "
            f"{type_name(values)}",
        )
    if len(operand) > 1:
        raise MongoError(
            Code.BAD_VALUE, f"Found unexpected fields after $each in $addToSet: {text_of(operand)}"
        )
    return AddToSet(values, collation)


def make_pull(_name: str, operand: Any, context: ParseContext) -> Leaf:
    """Parse a `$pull` operand: a value, a condition on elements, or a filter on objects."""
    if operand.__class__ is dict:
        first = next(iter(operand), "")
        if first not in FIELD or first == "$not":  # MongoDB rejects a leading `$not`
            return Pull(_object_test(operand, context.ctx))
        return Pull(_value_test(operand, context.ctx))
    if is_regex(operand):
        return Pull(_value_test(operand, context.ctx))
    return Pull(_equality_test([operand], context.ctx.collation))


def _compile_condition(spec: dict[str, Any], ctx: CompileContext) -> Test:
    compiled = compile_filter(spec, ctx)
    reject_special(compiled.tree)
    return compiled.matches


def _object_test(spec: dict[str, Any], ctx: CompileContext) -> Test:
    matches = _compile_condition(spec, ctx)
    return lambda element, env: element.__class__ is dict and matches(element, env)


def _value_test(condition: Any, ctx: CompileContext) -> Test:
    matches = _compile_condition({"v": condition}, ctx)
    return lambda element, env: matches({"v": element}, env)


def _equality_test(values: list[Any], collation: Collation | None) -> Test:
    keys = {order.key(value, collation) for value in paced(values)}
    return lambda element, _env: order.key(element, collation) in keys


def make_pull_all(_name: str, operand: Any, context: ParseContext) -> Leaf:
    """Parse a `$pullAll` operand, which is an array of values."""
    if operand.__class__ is not list:
        raise MongoError(
            Code.BAD_VALUE,
            f"$pullAll requires an array argument but was given a {type_name(operand)}",
        )
    return Pull(_equality_test(operand, context.ctx.collation))


def make_pop(name: str, operand: Any, _build: ParseContext) -> Leaf:
    """Parse a `$pop` operand: 1 for the last element or -1 for the first."""
    number = parse_long(name, operand)
    if number not in (1, -1):
        raise MongoError(Code.FAILED_TO_PARSE, f"$pop expects 1 or -1, found: {number}")
    return Pop(last=number == 1)
