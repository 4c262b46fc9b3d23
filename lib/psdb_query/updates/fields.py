"""The field update operators, such as `$set`, `$unset`, `$inc`, `$min`, `$rename` and `$bit`.

Each `make_*` function parses one field of the operator's document and returns its leaf node, or
raises MongoDB's parse error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents import order
from psdb_base.documents.diff import Rewritten
from psdb_base.documents.paths import updated_index
from psdb_base.documents.values import MISSING
from psdb_base.errors import Code, MongoError
from psdb_query import numeric
from psdb_query.context import LOCAL_TIME, Collation
from psdb_query.describe import type_name
from psdb_query.filters.predicates import is_nan
from psdb_query.updates.context import ParseContext
from psdb_query.updates.nodes import Leaf, Path
from psdb_query.updates.state import REMOVED, UpdateState, dotted, element_text, immutable_id

_SCALARS: Final = (str, int, bool, Int64)
"""Types for which equal values of the same type have identical encodings."""
_NATIVE_NUMBERS: Final = (int, float, Int64)


def is_identical(old: Any, new: Any) -> bool:
    """Return whether two values have identical BSON encodings."""
    if old is new:
        return True
    if type(old) is not type(new):
        return False
    if type(old) in _SCALARS:
        return bool(old == new)
    return order.identical(old, new)


class Set(Leaf):
    """`$set`."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def change(self, old: Any, _state: UpdateState, _path: Path) -> Any:
        return old if is_identical(old, self.value) else self.value

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self.value


class SetOnInsert(Set):
    """`$setOnInsert`: acts as `$set` when an upsert inserts, and does nothing otherwise."""

    __slots__ = ()

    def apply(self, old: Any, state: UpdateState, path: Path) -> Any:
        return super().apply(old, state, path) if state.is_insert else old

    def block(self, value: Any, state: UpdateState, path: Path, rest: Path) -> None:
        if state.is_insert:
            super().block(value, state, path, rest)


class Unset(Leaf):
    """`$unset`: removes a field, or sets an array element to null."""

    __slots__ = ()
    creates = False
    tolerant = True
    logged = Rewritten(lambda old: old is None)

    def change(self, _old: Any, _state: UpdateState, _path: Path) -> Any:
        return REMOVED


class Arithmetic(Leaf):
    """`$inc` and `$mul`. A missing field is set to `initial`."""

    __slots__ = ("compute", "initial", "name", "operand")
    logged = Rewritten(is_nan)

    def __init__(
        self, name: str, operand: Any, compute: Callable[[Any, Any], Any], initial: Any
    ) -> None:
        self.name = name
        self.operand = operand
        self.compute = compute
        self.initial = initial

    def change(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Return the result, or `old` itself if its type and value are unchanged."""
        if type(old) not in numeric.RANKS:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"Cannot apply {self.name} to a value of non-numeric type. "
                f"{{{state.id_text}}} has the field '{path[-1]}' of non-numeric type "
                f"{type_name(old)}",
            )
        new = self.compute(old, self.operand)
        if type(new) is type(old) and type(old) in _NATIVE_NUMBERS:
            return old if new == old else new
        if type(new) is float and type(old) is not float and type(self.operand) is not float:
            raise MongoError(
                Code.BAD_VALUE,
                f"Failed to apply {self.name} operations to current value "
                f"({_number_kind(old)}){old}) for document {{{state.id_text}}}",
            )
        # NaN differs from itself, so MongoDB counts it as a modification.
        is_unchanged = type(old) is type(new) and order.equal(old, new) and not is_nan(new)
        return old if is_unchanged else new

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self.initial


def _number_kind(value: Any) -> str:
    return "(NumberInt" if numeric.rank(value) == numeric.INT else "(NumberLong"


class MinMax(Leaf):
    """`$min` (`sign` is -1) and `$max` (`sign` is 1)."""

    __slots__ = ("collation", "sign", "value")

    def __init__(self, value: Any, sign: int, collation: Collation | None) -> None:
        self.value = value
        self.sign = sign
        self.collation = collation

    def change(self, old: Any, _state: UpdateState, _path: Path) -> Any:
        beyond = order.compare(self.value, old, self.collation) * self.sign > 0
        return self.value if beyond else old

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self.value


class CurrentDate(Leaf):
    """`$currentDate`: sets the field to the time of the statement."""

    __slots__ = ("timestamp",)

    def __init__(self, *, timestamp: bool) -> None:
        self.timestamp = timestamp

    def change(self, old: Any, state: UpdateState, path: Path) -> Any:
        new = self.create(state, path)
        return old if is_identical(old, new) else new

    def create(self, state: UpdateState, _path: Path) -> Any:
        """Return the current date, or a timestamp that this server gives to no other field."""
        # A router's time can precede the document's previous write.
        now, tick = state.env.get(LOCAL_TIME) or (state.env["NOW"], None)
        if not self.timestamp:
            return now
        found = state.env.get("CLUSTER_TIME") if tick is None else tick()
        return Timestamp(max(int(now) // 1000, 0), 1) if found is None else found


class RenameSource(Leaf):
    """The source path of a `$rename`, which is removed if it exists."""

    __slots__ = ()
    creates = False
    tolerant = True

    def change(self, _old: Any, _state: UpdateState, _path: Path) -> Any:
        return REMOVED


class RenameTarget(Leaf):
    """The destination path of a `$rename`, which receives the source's original value."""

    __slots__ = ("source", "target")

    def __init__(self, source: Path, target: Path) -> None:
        self.source = source
        self.target = target

    def apply(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Return the source's value, or `old` if the source does not exist."""
        value = self._find(state)
        if value is MISSING:
            return old
        if path[0] == "_id" and old is not MISSING:
            raise immutable_id(path)  # even if the value is equal
        return value

    def block(self, value: Any, state: UpdateState, path: Path, rest: Path) -> None:
        """Reject the path, unless the source does not exist."""
        if self._find(state) is not MISSING:
            self._refuse(value, path, rest, state)

    def _find(self, state: UpdateState) -> Any:
        """Return the source's value. An array on the source or destination path is an error."""
        value: Any = state.original
        array: str | None = None
        for at, name in enumerate(self.source):
            if value.__class__ is dict:
                value = value.get(name, MISSING)
            elif value.__class__ is list and (index := updated_index(name)) is not None:
                array = self.source[at - 1]
                is_padding = index < state.padded.get(self.source[:at], 0)
                value = value[index] if index < len(value) else None if is_padding else MISSING
            else:
                element = element_text(self.source[at - 1], value)
                raise MongoError(
                    Code.PATH_NOT_VIABLE,
                    f"Cannot use the part ({name}) of ({dotted(self.source)}) "
                    f"to traverse the element ({{{element}}})",
                )
            if value is MISSING:
                return MISSING
        if array is not None:
            self._refuse_array("source", self.source, array, state)
        self._check_target(state)
        return value

    def _check_target(self, state: UpdateState) -> None:
        value: Any = state.original
        for at, name in enumerate(self.target):
            if value.__class__ is list:
                self._refuse_array("destination", self.target, self.target[at - 1], state)
            if value.__class__ is not dict:
                return
            value = value.get(name, MISSING)

    @staticmethod
    def _refuse_array(which: str, path: Path, array: str, state: UpdateState) -> None:
        raise MongoError(
            Code.BAD_VALUE,
            f"The {which} field cannot be an array element, '{dotted(path)}' in doc with "
            f"{state.id_text} has an array field called '{array}'",
        )


class Bits(Leaf):
    """`$bit`: applies `and`, `or` and `xor` in the order given."""

    __slots__ = ("steps",)

    def __init__(self, steps: list[tuple[Callable[[int, int], int], int]]) -> None:
        self.steps = steps

    def change(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Apply the operations. The result is a long if any operand is."""
        if type(old) not in (int, Int64):
            raise MongoError(
                Code.BAD_VALUE,
                "Cannot apply $bit to a value of non-integral type."
                f"{{{state.id_text}}} has the field {path[-1]} of non-integer type "
                f"{type_name(old)}",
            )
        new = self._compute(old)
        return old if is_identical(old, new) else new

    def create(self, _state: UpdateState, _path: Path) -> Any:
        return self._compute(0)

    def _compute(self, value: Any) -> Any:
        widest = numeric.rank(value)
        bits = int(value)
        for operate, operand in self.steps:
            widest = max(widest, numeric.rank(operand))
            bits = operate(bits, int(operand))
        return numeric.bson_integer(bits, widest)


# Operand parsing


def make_set(_name: str, operand: Any, _build: ParseContext) -> Leaf:
    return Set(operand)


def make_set_on_insert(_name: str, operand: Any, _build: ParseContext) -> Leaf:
    return SetOnInsert(operand)


def make_unset(_name: str, _operand: Any, _build: ParseContext) -> Leaf:
    return Unset()


def make_inc(name: str, operand: Any, _build: ParseContext) -> Leaf:
    _check_number("increment", name, operand)
    return Arithmetic("$inc", operand, numeric.add, operand)


def make_mul(name: str, operand: Any, _build: ParseContext) -> Leaf:
    """Parse a `$mul` operand. A missing field becomes a zero of the operand's type."""
    _check_number("multiply", name, operand)
    return Arithmetic("$mul", operand, numeric.multiply, numeric.multiply(operand, 0))


def _check_number(verb: str, name: str, operand: Any) -> None:
    if type(operand) not in numeric.RANKS:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"Cannot {verb} with non-numeric argument: {{{element_text(name, operand)}}}",
        )


def make_min(_name: str, operand: Any, context: ParseContext) -> Leaf:
    return MinMax(operand, -1, context.ctx.collation)


def make_max(_name: str, operand: Any, context: ParseContext) -> Leaf:
    return MinMax(operand, 1, context.ctx.collation)


_TYPE_REQUIRED: Final = (
    "The '$type' string field is required to be 'date' or 'timestamp': "
    "{$currentDate: {field : {$type: 'date'}}}"
)


def make_current_date(_name: str, operand: Any, _build: ParseContext) -> Leaf:
    """Parse a `$currentDate` operand: a bool, or `{$type: "date" | "timestamp"}`."""
    if type(operand) is bool:
        return CurrentDate(timestamp=False)
    if type(operand) is not dict:
        raise MongoError(
            Code.BAD_VALUE,
            f"{type_name(operand)} is not valid type for $currentDate. Please use a boolean "
            "('true') or a $type expression ({$type: 'timestamp/date'}).",
        )
    for option in operand:
        if option != "$type":
            raise MongoError(Code.BAD_VALUE, f"Unrecognized $currentDate option: {option}")
    kind = operand.get("$type")
    if type(kind) is not str or kind not in ("date", "timestamp"):
        raise MongoError(Code.BAD_VALUE, _TYPE_REQUIRED)
    return CurrentDate(timestamp=kind == "timestamp")


def make_rename(name: str, operand: Any, context: ParseContext) -> Leaf:
    """Parse a `$rename` operand and return the leaf for the destination path."""
    shown = element_text(name, operand)
    source, target = tuple(name.split(".")), tuple(str(operand).split("."))
    if "\0" in operand:
        raise MongoError(
            Code.BAD_VALUE, "The 'to' field for $rename cannot contain an embedded null byte"
        )
    if source == target:
        raise MongoError(
            Code.BAD_VALUE, f"The source and target field for $rename must differ: {shown}"
        )
    shared = min(len(source), len(target))
    if source[:shared] == target[:shared]:
        raise MongoError(
            Code.BAD_VALUE,
            f"The source and target field for $rename must not be on the same path: {shown}",
        )
    for which, path in (("source", source), ("destination", target)):
        if any(map(context.is_dynamic, path)):
            raise MongoError(
                Code.BAD_VALUE, f"The {which} field for $rename may not be dynamic: {dotted(path)}"
            )
    return RenameTarget(source, target)


_BIT_STEPS: Final[dict[str, Callable[[int, int], int]]] = {
    "and": int.__and__,
    "or": int.__or__,
    "xor": int.__xor__,
}
_BIT_FORM: Final = "{$bit: {field: {and/or/xor: #}}"


def make_bit(_name: str, operand: Any, _build: ParseContext) -> Leaf:
    """Parse a `$bit` operand: `{and | or | xor: <int or long>, ...}`."""
    if type(operand) is not dict:
        raise MongoError(
            Code.BAD_VALUE,
            f"The $bit modifier is not compatible with a {type_name(operand)}. "
            f"You must pass in an embedded document: {_BIT_FORM}",
        )
    steps: list[tuple[Callable[[int, int], int], int]] = []
    for step, value in operand.items():
        if str(step) not in _BIT_STEPS:
            raise MongoError(
                Code.BAD_VALUE,
                f"The $bit modifier only supports 'and', 'or', and 'xor', not '{step}' which is "
                f"an unknown operator: {{{element_text(step, value)}}}",
            )
        if type(value) not in (int, Int64):
            raise MongoError(
                Code.BAD_VALUE,
                "The $bit modifier field must be an Integer(32/64 bit); a "
                f"'{type_name(value)}' is not supported here: {{{element_text(step, value)}}}",
            )
        steps.append((_BIT_STEPS[str(step)], value))
    if not steps:
        raise MongoError(
            Code.BAD_VALUE,
            "You must pass in at least one bitwise operation. The format is: " + _BIT_FORM,
        )
    return Bits(steps)
