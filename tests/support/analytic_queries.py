"""Random documents and analytic queries, for comparing vectorized execution with row execution.

Each field has a usual type, and most operators get operands of a type that they accept, so that
kernels run. A data set then replaces some share of its values with values of any type.
"""

from __future__ import annotations

import math
import random
from typing import Any

from bson import Binary, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import UNDEFINED, Symbol

WORDS = ["", "a", "b", "ab", "Ab", "a\0", "é", "z" * 8, "z" * 9, "lamp of steel, " * 3]
IDS = [ObjectId(bytes([n]) * 12) for n in (0, 1, 0x80, 0xFF)]
EDGES = [
    0, -0.0, 1.0, Int64(1), 2**31 - 1, -(2**31), Int64(2**31), Int64(2**53 + 1), 2.0**53,
    Int64(2**63 - 1), Int64(-(2**63)), 1e300, 5e-324, 1e20, math.inf, -math.inf, math.nan,
]  # fmt: skip
PLAIN = [None, True, False, 3, 2.5, "a", IDS[1], DatetimeMS(5), [], {}, [1, [2]], {"x": [1, 2]}]
PLAIN += [[{"q": 1}, 2, [{"q": 3}], {}], [None, "a"]]
RARE = [Decimal128("1"), Decimal128("2.5"), Binary(b"x", 4), Regex("a", "i"), Timestamp(1, 2)]
RARE += [MinKey(), MaxKey(), UNDEFINED, Symbol("a")]
ABSENT = object()
NOISES = [[ABSENT, None], [ABSENT, None, *EDGES], [ABSENT, *PLAIN], [ABSENT, *EDGES, *PLAIN, *RARE]]

NUMBERS = ["i", "l", "d", "n", "o.x"]
SCALARS = [*NUMBERS, "s", "t", "b", "r", "o.y", "none"]
ARRAYS = ["a", "w", "e", "e.q", "o.v"]
PATHS = [*SCALARS, *ARRAYS, "o", "e.p", "e.v", "_id", "a.0", "e.1.q", "e.0.v.1"]
COMPARISONS = ["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]
PATTERNS = ["^a", "b", "l.*l", "z$", ".*a.*b"]
TYPES = ["number", "long", "array", "object", "null", "string", "decimal", "binData", "minKey"]
PICKS = ["$first", "$last", "$min", "$max"]
UNITS = ["year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond"]
ZONES = ["UTC", "+05:45", "America/New_York", "Australia/Lord_Howe"]


class Generator(random.Random):
    """A seeded source of documents and queries. `rare_types=False` suits a driver."""

    def __init__(self, seed: int, *, rare_types: bool = True) -> None:
        super().__init__(seed)
        self._noise = self.choice(NOISES if rare_types else NOISES[:3])
        self._rate = self.choice([0, 0, 0.01, 0.05, 0.3])
        self._literals = [*EDGES, *PLAIN, *(RARE[:-2] if rare_types else ())]
        self._variables: list[str] = []

    def _one_of(self, *makers: Any) -> Any:
        return self.choice(makers)()

    def _some(self, make: Any, least: int = 1, most: int = 3) -> list[Any]:
        return [make() for _ in range(self.randint(least, most))]

    # Documents

    def documents(self, count: int) -> list[dict[str, Any]]:
        return [{"_id": number, **self.document()} for number in range(count)]

    def document(self) -> dict[str, Any]:
        def integers() -> list[Any]:
            return self._noisy_list(self._some(self._int, 0))

        def line() -> dict[str, Any]:
            return self._noisy({"q": self._int(), "p": self._double(), "v": integers()})

        fields = {
            "i": self._int(), "l": Int64(self._int() << self.choice([0, 33])), "d": self._double(),
            "n": self._one_of(self._int, self._double), "s": self.choice(WORDS), "t": self._date(),
            "b": self.random() < 0.5, "r": self.choice(IDS), "a": integers(),
            "o": self._noisy({"x": self._int(), "y": self.choice(WORDS[:4]), "v": integers()}),
            "w": self._noisy_list(self.sample(WORDS, 2)),
            "e": self._noisy_list(self._some(line, 0)), "a field with a long name": 1,
        }  # fmt: skip
        return self._noisy(fields)

    def _noisy(self, fields: dict[str, Any]) -> dict[str, Any]:
        pairs = [(name, self._perturbed(value)) for name, value in fields.items()]
        if self.random() < self._rate:
            self.shuffle(pairs)
        return {name: value for name, value in pairs if value is not ABSENT}

    def _noisy_list(self, values: list[Any]) -> list[Any]:
        return [value for value in map(self._perturbed, values) if value is not ABSENT]

    def _perturbed(self, value: Any) -> Any:
        return self.choice(self._noise) if self.random() < self._rate else value

    def _int(self) -> int:
        return self.randint(-3, 6)

    def _double(self) -> float:
        return self.randint(-300, 3000) / self.choice([1, 4, 100, 7])

    def _date(self) -> DatetimeMS:
        near = self.choice([0, 1_710_054_000_000, 1_712_415_600_000, 1_735_689_600_000])
        return DatetimeMS(near + self.randint(-99, 99) * self.choice([1, 600_000, 86_400_000]))

    def value(self) -> Any:
        return self._one_of(
            self._int, self._int, self._double, self._date, lambda: self.choice(WORDS),
            lambda: self.choice(IDS), lambda: self.choice(self._literals),
        )  # fmt: skip

    # Filters

    def filter(self, depth: int = 2, paths: list[str] = PATHS) -> dict[str, Any]:
        chance = self.random()
        if depth and chance < 0.3:
            logic = self.choice(["$and", "$or", "$or", "$nor"])
            return {logic: self._some(lambda: self.filter(depth - 1, paths))}
        if paths is PATHS and chance < 0.45:
            return {"$expr": self.condition(2)}
        if paths is PATHS and chance < 0.55:
            return {"e": {"$elemMatch": self.filter(1, ["q", "p", "v"])}}
        return {self.choice(paths): self._predicate()}

    def _predicate(self) -> dict[str, Any]:
        def comparison() -> dict[str, Any]:
            value = self.value()
            return {self.choice(COMPARISONS): 1 if type(value) is Regex else value}

        return self._one_of(
            comparison, comparison, comparison,
            lambda: {self.choice(["$in", "$nin", "$all"]): self._some(self.value)},
            lambda: {"$in": self._some(self._int)},
            lambda: {"$exists": self.random() < 0.5},
            lambda: {"$type": self.choice(TYPES)},
            lambda: {"$size": self.randint(0, 2)},
            lambda: {"$mod": [self.choice([2, 3, -2]), self.choice([0, 1, -1])]},
            lambda: {"$regex": self.choice(PATTERNS), "$options": self.choice("im")},
            lambda: {"$elemMatch": comparison() | comparison()},
            lambda: {"$not": comparison()},
        )  # fmt: skip

    # Expressions

    def number(self, depth: int) -> Any:
        if depth <= 0:
            return self.choice([*(f"${path}" for path in NUMBERS), 2, 0.1, *self._variables * 3])

        def inner() -> Any:
            return self.number(depth - self.randint(1, 2))

        unary = ["$abs", "$ceil", "$floor", "$sqrt", "$toInt", "$toLong", "$toDouble", "$round"]
        unit = {"unit": self.choice(UNITS)}
        fold = {"input": "$a", "initialValue": 0}
        folds = ["$sum", "$avg", "$min", "$max"]
        parts = ["$year", "$month", "$dayOfMonth", "$dayOfWeek", "$dayOfYear", "$hour", "$minute"]
        parts += ["$second", "$millisecond", "$week", "$isoWeek", "$isoWeekYear", "$isoDayOfWeek"]
        return self._one_of(
            inner,
            lambda: {self.choice(["$add", "$multiply"]): self._some(inner)},
            lambda: {self.choice(["$add", "$multiply", *folds]): self._some(inner, 2)},
            lambda: {self.choice(["$subtract", "$divide", "$mod", "$ifNull"]): [inner(), inner()]},
            lambda: {self.choice(unary): inner()},
            lambda: {"$round": [inner(), self.choice([0, 1, 2, 2, -1, "$i"])]},
            lambda: {self.choice([*folds, "$size", "$first", "$last"]): [self.array(depth - 1)]},
            lambda: {"$arrayElemAt": [self.array(depth - 1), self.choice([-2, 1, "$i"])]},
            lambda: {"$cond": [self.condition(depth - 1), inner(), inner()]},
            lambda: {self.choice(parts): {"date": self.date(depth - 1), **self._zone()}},
            lambda: {"$subtract": [self.date(depth - 1), "$t"]},
            lambda: {"$dateDiff": {"startDate": self.date(1), "endDate": self._date(), **unit}},
            lambda: {"$cmp": [self.anything(depth - 1), self.anything(0)]},
            lambda: {"$let": {"vars": {"v": inner()}, "in": self._with(["$$v"], inner)}},
            lambda: {"$reduce": {**fold, "in": self._with(["$$value", "$$this"], inner)}},
        )  # fmt: skip

    def _with(self, variables: list[str], make: Any) -> Any:
        outer, self._variables = self._variables, [*self._variables, *variables]
        body, self._variables = make(), outer
        return body

    def _zone(self) -> dict[str, Any]:
        return self.choice([{}, {"timezone": self.choice(ZONES)}])

    def date(self, depth: int) -> Any:
        if depth <= 0:
            return "$t"
        unit = self.choice(UNITS)
        shift = {"unit": unit, "amount": self.choice(["$i", "$l", "$n", 40])}
        bins = {"unit": unit, "binSize": self.choice([1, 1, 7]), **self._zone()}
        return self._one_of(
            lambda: {self.choice(["$add", "$subtract"]): ["$t", self.number(depth - 1)]},
            lambda: {"$dateTrunc": {"date": self.date(depth - 1), **bins}},
            lambda: {self.choice(["$dateAdd", "$dateSubtract"]): {**shift, "startDate": "$t"}},
        )

    def array(self, depth: int) -> Any:
        if depth <= 0:
            return self.choice(["$a", "$e.q", "$e.p", "$o.v"])
        source, element = self.choice([("$e", "$$this.q"), (self.array(depth - 1), "$$this")])

        def body(make: Any, levels: int) -> Any:
            return self._with([element, element, "$$IDX"], lambda: make(levels))

        return self._one_of(
            lambda: {"$map": {"input": source, "in": body(self.number, depth)}},
            lambda: {"$filter": {"input": source, "cond": body(self.condition, 1)}},
            lambda: self._some(lambda: self.number(depth - 1)),
        )  # fmt: skip

    def condition(self, depth: int) -> Any:
        if depth <= 0:
            return f"${self.choice(PATHS)}"
        return self._one_of(
            lambda: {self.choice(COMPARISONS): [self.number(depth - 1), self.number(0)]},
            lambda: {self.choice(COMPARISONS): [self.anything(depth - 1), self.anything(0)]},
            lambda: {self.choice(["$and", "$or"]): self._some(lambda: self.condition(depth - 1))},
            lambda: {self.choice(["$not", "$isArray", "$isNumber"]): [self.anything(depth - 1)]},
            lambda: {"$in": [self.anything(0), self.choice(["$w", "$a", [1, "a"]])]},
            lambda: {self.choice(["$anyElementTrue", "$allElementsTrue"]): [self.array(depth - 1)]},
            lambda: {self.choice(COMPARISONS): [self.anything(0), self.choice([[], None, "$a"])]},
        )

    def anything(self, depth: int = 2) -> Any:
        if depth <= 0:
            return self.choice([f"${self.choice(PATHS)}"] * 3 + [{"$literal": self.value()}])

        def inner() -> Any:
            return self.anything(depth - self.randint(1, 2))

        def switch() -> Any:
            branches = self._some(lambda: {"case": self.condition(depth - 1), "then": inner()})
            return {"$switch": {"branches": branches, **self.choice([{}, {"default": inner()}])}}

        text = self.choice(["%Y-%m", "%d %H:%M", "%G-%V %u", "%z %S.%L", "%j", "%Z"])
        return self._one_of(
            inner, inner, switch,
            lambda: self.number(depth), lambda: self.number(depth), lambda: self.array(depth - 1),
            lambda: self.condition(depth), lambda: self.date(depth),
            lambda: {"$dateToString": {"date": "$t", "format": text, **self._zone()}},
            lambda: {"$concat": [{"$toUpper": "$s"}, "$o.y"]},
            lambda: self._text(inner),
            lambda: {"$ifNull": self._some(inner, 2)},
            lambda: {"$cond": [self.condition(depth - 1), inner(), self.choice(["$$REMOVE", "x"])]},
            lambda: {"x": inner(), "y": inner()},
            lambda: {"$mergeObjects": ["$o", {"y": inner(), "z": self.number(0)}]},
            lambda: {"$type": [inner()]},
            lambda: self._of_objects(inner), lambda: self._of_objects(inner),
        )  # fmt: skip

    def _of_objects(self, inner: Any) -> Any:
        def any_object() -> Any:
            return self.choice(["$o", "$o", "$none", "$$ROOT", {"$first": "$e"}, {"x": inner()}])

        source, order = self.choice(
            [("$e", {"q": 1}), ("$e", {"p": -1, "v.x": 1}), ("$a", -1), ("$w", 1), ("$a", {"q": 1})]
        )
        return self._one_of(
            lambda: {self.choice(["$bsonSize", "$objectToArray"]): any_object()},
            lambda: {"$binarySize": self.choice(["$s", "$o.y", "$e.q", {"$toUpper": "$s"}])},
            lambda: {"$mergeObjects": self._some(any_object, 2)},
            lambda: {"$sortArray": {"input": source, "sortBy": order}},
            lambda: {"$getField": {"field": self.choice("xq"), "input": self.anything(0)}},
            lambda: {"$setField": {"field": self.choice("xz"), "input": "$o", "value": inner()}},
            lambda: {"$unsetField": {"field": "y", "input": any_object()}},
            lambda: {"$range": ["$i", self.choice([3, "$o.x"])]},
            lambda: {"$toString": "$t"},
            lambda: {
                "$convert": {"input": inner(), "to": self.choice(["int", "double"]), "onError": 0}
            },
            lambda: {"$dateFromParts": {"year": {"$year": "$t"}, "day": self.number(0)}},
            lambda: {"$dateToString": {"date": "$t", "onNull": "none", **self._zone()}},
        )

    def _text(self, inner: Any) -> Any:
        text = self.choice(["$s", "$s", "$o.y", {"$toString": self.choice(["$r", "$s", "$i"])}])
        length = self.choice([0, 2, "$i"])
        return self._one_of(
            lambda: {"$split": [text, self.choice(["a", ", ", "z", "", "$s"])]},
            lambda: {"$substrCP": [text, self.choice([0, 1, 9, -1, 1.0]), length]},
            lambda: {self.choice(["$strLenBytes", "$strLenCP"]): text},
            lambda: {self.choice(["$setUnion", "$concatArrays"]): [self.array(0), ["a", 1]]},
            lambda: {"$toString": [inner()]},
        )  # fmt: skip

    # Stages

    def sort(self, most: int = 3) -> dict[str, int]:
        paths = self._some(lambda: self.choice(SCALARS * 4 + PATHS), 1, most)
        return {path: self.choice([1, -1]) for path in paths}

    def fields(self) -> list[str]:
        """Return paths of which none is a prefix of another."""
        choices = [
            ["i"],
            ["d"],
            ["s"],
            ["new"],
            ["o", "o.x", "o.z"],
            ["e", "e.q", "e.v.k"],
            ["n", "n.k.k"],
        ]
        return [self.choice(paths) for paths in self.sample(choices, self.randint(1, 4))]

    def projection(self) -> dict[str, Any]:
        return dict.fromkeys(self.fields(), self.randint(0, 1)) | self.choice([{}, {"_id": 0}])

    def _project(self) -> dict[str, Any]:
        def computed() -> Any:
            return self.choice([1, {"$let": {"vars": {}, "in": self.anything()}}, "$o"])

        return self._one_of(
            lambda: {"$project": self.projection()},
            lambda: {"$project": {path: computed() for path in self.fields()}},
            lambda: {"$set": {path: self.anything() for path in self.fields()}},
            lambda: {"$set": {self.choice(NUMBERS): self.number(3)}},
            lambda: {"$replaceWith": self.choice(["$o", {"i": self.number(1), "o": "$$ROOT"}])},
        )

    def _unwind(self) -> dict[str, Any]:
        index = self.choice([{}, {"includeArrayIndex": self.choice(["l", "o.x", "s.k"])}])
        options = {"preserveNullAndEmptyArrays": self.random() < 0.4, **index}
        return {"$unwind": {"path": f"${self.choice([*ARRAYS, 'i'])}", **options}}

    def _accumulator(self) -> dict[str, Any]:
        picks = [*PICKS, "$push", "$addToSet"]
        return self._one_of(
            lambda: {self.choice(["$sum", "$avg"]): self.number(self.randint(0, 2))},
            lambda: {self.choice(["$sum", "$avg", "$stdDevPop"]): self.anything(0)},
            lambda: {self.choice(picks): self.choice([self.anything(0), self.number(1), "$$ROOT"])},
            lambda: self.choice([{"$sum": 1}, {"$count": {}}, {"$sum": 0.1}]),
            lambda: {"$topN": {"n": 2, "sortBy": self.sort(), "output": self.anything(1)}},
            lambda: {
                self.choice(["$topN", "$bottomN"]): {
                    "n": self.randint(1, 3),
                    "sortBy": self.sort(2),
                    "output": self.choice(["$_id", "$$ROOT", ["$_id", "$s"]]),
                }
            },
        )

    def _group(self) -> dict[str, Any]:
        output = {f"f{at}": self._accumulator() for at in range(self.randint(0, 3))}
        key = self._one_of(
            lambda: None, lambda: self.anything(0), lambda: self.anything(2),
            lambda: {f"k{at}": f"${self.choice(PATHS)}" for at in range(self.randint(1, 2))},
        )  # fmt: skip
        bounds = self.choice([[-5, 0, 2.5, 100], ["", "ab", "zz"], [-math.inf, 0, math.inf]])
        bucket = {"groupBy": f"${self.choice(SCALARS)}", "boundaries": bounds, "output": output}
        return self.choice(
            [{"$group": {"_id": key, **output}}] * 5
            + [{"$bucket": bucket | self.choice([{}, {"default": None}, {"default": None}])}]
            + [{"$count": "n"}, {"$sortByCount": f"${self.choice(PATHS)}"}]
        )

    def _window(self) -> dict[str, Any]:
        def function() -> dict[str, Any]:
            lower, upper = sorted(self._some(lambda: self.randint(-4, 3), 2, 2))
            bounds = [self.choice([lower, "unbounded"]), self.choice([upper, "unbounded"])]
            window = {"window": {"documents": bounds}}
            shift = {
                "output": self.anything(1),
                "by": self._int(),
                "default": self.choice([None, 0]),
            }
            return self._one_of(
                lambda: {self.choice(["$sum", "$avg"]): self.number(self.randint(0, 1)), **window},
                lambda: {self.choice(PICKS): self.anything(0), **window},
                lambda: {self.choice(["$rank", "$denseRank", "$documentNumber", "$count"]): {}},
                lambda: {"$shift": shift},
            )  # fmt: skip

        partition = self.choice([{}, {"partitionBy": f"${self.choice(SCALARS)}"}])
        output = {path: function() for path in self.fields()}
        return {"$setWindowFields": {**partition, "sortBy": self.sort(1), "output": output}}

    def _lookup(self) -> list[dict[str, Any]]:
        join = {"localField": self.choice(PATHS), "foreignField": self.choice(["_id", "s", "a"])}
        unwind = {"path": "$o", "preserveNullAndEmptyArrays": self.random() < 0.5}
        lookup = {"$lookup": {"from": "other", **join, "as": "o"}}
        return self.choice([[lookup], [lookup, {"$unwind": unwind}]])

    def pipeline(self, *, in_facet: bool = False) -> list[dict[str, Any]]:
        stages: list[dict[str, Any]] = []
        for _ in range(self.randint(0, 3)):
            stage = self._one_of(
                lambda: {"$match": self.filter()}, lambda: {"$match": self.filter()},
                self._project, self._project, self._unwind, self._window, self._lookup,
                lambda: {"$sort": self.sort()},
                lambda: [{"$sort": self.sort()}, {"$limit": self.choice([1, 7, 300])}],
                lambda: {self.choice(["$skip", "$limit"]): self.randint(1, 90)},
            )  # fmt: skip
            stages += stage if type(stage) is list else [stage]
        if not in_facet and self.random() < 0.08:
            return [*stages, {"$facet": {name: self.pipeline(in_facet=True) for name in "xy"}}]
        return [*stages, self._group()] if not stages or self.random() < 0.5 else stages


def comparable(value: Any) -> Any:
    """Return a form in which types, field order and the sign of zero count, but not that of NaN."""
    if isinstance(value, dict):
        return [(name, comparable(field)) for name, field in value.items()]
    if isinstance(value, list):
        return tuple(map(comparable, value))
    if type(value) is int and not -(2**31) <= value < 2**31:
        value = Int64(value)
    shown = (value.pattern, int(value.flags)) if type(value) is Regex else value
    return f"{type(value).__name__} {shown!r}"


def difference(left: Any, right: Any) -> str:
    """Describe the first difference between two results of `comparable`, or return ""."""
    if left == right:
        return ""
    if type(left) is type(right) and type(left) is not str and len(left) == len(right):
        at = next(at for at in range(len(left)) if left[at] != right[at])
        return f"/{left[0] if type(left[0]) is str else at}{difference(left[at], right[at])}"
    return f": {str(left)[:300]} != {str(right)[:300]}"
