"""The `$densify` stage, which generates documents for the gaps in a sequence of values.

The expected values form a grid. It starts at the smallest value overall (`full`), at the smallest
value of the partition (`partition`) or at the explicit lower bound, and advances by `step`. Each
grid point without a document gets one that contains the partition fields and the value. Documents
whose value is null or missing pass through unchanged.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.pausing import paced
from psdb_query import numeric, older_versions
from psdb_query.accumulators.keys import key_of
from psdb_query.dates.timezones import find_zone
from psdb_query.describe import type_name
from psdb_query.expressions.core import split_path
from psdb_query.expressions.dates import date_arithmetic
from psdb_query.sorting import compile_sort
from psdb_query.stages.model import ModifiedPaths, Run, Stage, StageContext
from psdb_query.stages.ports import Batch
from psdb_query.stages.series.time_units import check_unit
from psdb_query.stages.sort import SortStage
from psdb_query.stages.specs import check_strings, read_object
from psdb_query.stages.streaming.unwind import set_at

GENERATED_MAX: Final = 500_000
"""The maximum number of documents that one `$densify` generates (MongoDB's default)."""


class Range(Struct, frozen=True):
    """The step, its time unit (None for numbers) and the bounds: `full`, `partition` or a pair."""

    step: Any
    unit: str | None
    bounds: Any
    version: Version = LATEST

    def after(self, value: Any) -> Any:
        """Return the value plus one step."""
        if self.unit is None:
            return numeric.add(value, self.step)
        moved = date_arithmetic.add(int(value), self.unit, int(self.step), find_zone("UTC"))
        return numeric.date_plus(
            moved + older_versions.date_error_ms(self.version, int(value), self.unit)
        )

    def widened(self, value: Any) -> Any:
        """Return a value in the numeric type that adding a step would give it."""
        if self.unit is not None:
            return value
        return numeric.add(value, numeric.subtract(self.step, self.step))


class DensifyStage(Stage):
    """Inserts generated documents into sorted input."""

    name = "$densify"

    def __init__(
        self, spec: Document, field: str, partition: list[str], range_: Range, collation: Any
    ) -> None:
        self.spec = spec
        self.collation = collation
        self.field = field
        self.parts = split_path(field)
        self.partition = [split_path(path) for path in partition]
        self.range = range_
        self.reads = frozenset([field, *partition])

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        densifier = _Densifier(self, self.collation)
        out: Batch = []
        async for batch in source:
            for doc in batch:
                for output_doc in densifier.take(doc):
                    out.append(output_doc)
                    if len(out) >= 256:
                        await run.ports.yield_point(len(out))
                        yield out
                        out = []
            await run.ports.yield_point(len(batch))
            if out:
                yield out
                out = []
        for output_doc in densifier.finish():
            out.append(output_doc)
            if len(out) >= 256:
                await run.ports.yield_point(len(out))
                yield out
                out = []
        if out:
            yield out

    def modified(self) -> ModifiedPaths:
        return ModifiedPaths(everything=True)

    def serialize(self) -> Document:
        return {"$densify": self.spec}

    def sort_stages(self, context: StageContext) -> list[Stage]:
        """Return the implied sort that must precede this stage."""
        keys = {} if self.range.bounds == "full" else {".".join(p): 1 for p in self.partition}
        sorter = compile_sort({**keys, self.field: 1}, context.expressions)
        return [SortStage(sorter, implied=True)]


class _Partition:
    """The shared fields of a partition and the last grid point that it has reached.

    Equal values can differ in representation, such as 2 and 2.0 or strings under a collation. A
    document generated before an input document copies that document's fields. A document generated
    after the last input document copies the fields of the partition's first one.
    """

    __slots__ = ("fields", "last", "latest")

    def __init__(self, fields: Document) -> None:
        self.fields = fields
        self.last: Any = MISSING
        self.latest: Document | None = None


class _Densifier:
    """The state of one execution."""

    def __init__(self, stage: DensifyStage, collation: Any) -> None:
        self.stage = stage
        self.collation = collation
        self.range = stage.range
        self.partitions: dict[Any, _Partition] = {}
        self.least: Any = MISSING
        self.greatest: Any = MISSING
        self.generated = 0

    def take(self, doc: Document) -> Iterator[Document]:
        """Yield the generated documents that precede a document, then the document itself."""
        value = paths.get(doc, self.stage.parts)
        if value is MISSING or value is None or value is UNDEFINED:
            yield doc
            return
        self._check(value)
        partition = self._partition(doc)
        partition.latest = doc if self.stage.partition else None
        if self.range.bounds == "full":
            yield from self._take_full(partition, value)
        elif self.range.bounds == "partition":
            if partition.last is MISSING:
                partition.last = value
            else:
                yield from self._advance(partition, value)
        else:
            yield from self._take_explicit(partition, value)
        yield doc

    def _take_full(self, partition: _Partition, value: Any) -> Iterator[Document]:
        self.greatest = value
        if self.least is MISSING:
            self.least = partition.last = value
        elif partition.last is MISSING:
            yield from self._start(partition, self.range.widened(self.least), value)
        else:
            yield from self._advance(partition, value)

    def _take_explicit(self, partition: _Partition, value: Any) -> Iterator[Document]:
        low, high = self.range.bounds
        if order.compare(value, low) < 0:
            return
        end = value if order.compare(value, high) < 0 else high
        if partition.last is MISSING:
            yield from self._start(partition, low, end)
        else:
            yield from self._advance(partition, end)

    def _start(self, partition: _Partition, first: Any, end: Any) -> Iterator[Document]:
        """Generate documents from the first grid point up to but excluding `end`."""
        if order.compare(first, end) >= 0:
            partition.last = first if order.equal(first, end) else partition.last
            return
        yield self._make(partition, first)
        partition.last = first
        yield from self._advance(partition, end)

    def _advance(self, partition: _Partition, end: Any) -> Iterator[Document]:
        """Generate documents after the last grid point up to but excluding `end`."""
        following, step = self.range.after(partition.last), self.range.step
        if type(following) is type(step) is type(end) is int:  # the fast path
            for value in range(following, end, step):
                yield self._make(partition, value)
                partition.last = value
            following = self.range.after(partition.last)
        while order.compare(following, end) < 0:
            yield self._make(partition, following)
            partition.last = following
            following = self.range.after(following)
        if order.equal(following, end):
            partition.last = following

    def finish(self) -> Iterator[Document]:
        """Yield the generated documents that follow the last input document of each partition."""
        for partition in self.partitions.values():
            partition.latest = None
        if self.range.bounds == "partition":
            return
        if self.range.bounds != "full":
            if not self.partitions and not self.stage.partition:
                self.partitions[None] = _Partition({})
            low, high = self.range.bounds
            for partition in self.partitions.values():
                if partition.last is MISSING:
                    yield from self._start(partition, low, high)
                else:
                    yield from self._advance(partition, high)
        elif self.stage.partition:
            for partition in self.partitions.values():
                yield from self._to_greatest(partition)

    def _to_greatest(self, partition: _Partition) -> Iterator[Document]:
        following = self.range.after(partition.last)
        while order.compare(following, self.greatest) <= 0:
            yield self._make(partition, following)
            following = self.range.after(following)

    def _make(self, partition: _Partition, value: Any) -> Document:
        self.generated += 1
        if self.generated > GENERATED_MAX:
            raise MongoError(
                5897900,
                f"Generated {self.generated} documents in $densify, which is over the limit of "
                f"{GENERATED_MAX}. Increase the 'internalQueryMaxAllowedDensifyDocs' parameter to "
                "allow more generated documents",
            )
        fields = partition.fields
        if partition.latest is not None:
            fields = self._fields_of(partition.latest)
        return set_at(fields, self.stage.parts, value)

    def _partition(self, doc: Document) -> _Partition:
        if not self.stage.partition:
            key: Any = None
        else:
            values = [paths.get(doc, path) for path in self.stage.partition]
            key = tuple(key_of(value, self.collation) for value in values)
        found = self.partitions.get(key)
        if found is None:
            fields: Document = {}
            if key is not None:
                fields = self._fields_of(doc)
                self._check_overwrite(fields)
            found = self.partitions[key] = _Partition(fields)
        return found

    def _fields_of(self, doc: Document) -> Document:
        """Extract the partition fields of a document. A missing field still gets its parents."""
        fields: Document = {}
        for path in self.stage.partition:
            value = paths.get(doc, path)
            if value is not MISSING:
                fields = set_at(fields, path, value)
            elif len(path) > 1 and paths.get(fields, path[:-1]) is MISSING:
                fields = set_at(fields, path[:-1], {})
        return fields

    def _check_overwrite(self, fields: Document) -> None:
        """Reject a densified field that lies inside an array or scalar of the partition fields."""
        value: Any = fields
        for at, name in enumerate(self.stage.parts):
            value = value.get(name, MISSING)
            if type(value) is list:
                raise MongoError(5733307, "$densify cannot generate fields nested inside arrays")
            if type(value) is not dict:
                if value is not MISSING and at < len(self.stage.parts) - 1:
                    raise MongoError(
                        5733308, "$densify cannot overwrite non-object values with objects"
                    )
                return

    def _check(self, value: Any) -> None:
        is_date = type(value) is DatetimeMS
        if not is_date and not numeric.is_number(value):
            raise MongoError(5733201, "Densify field type must be numeric or a date")
        if is_date and self.range.unit is None:
            raise MongoError(
                6053600,
                "Encountered date densify value in collection when step does not have a date unit.",
            )
        if not is_date and self.range.unit is not None:
            raise MongoError(
                6053600,
                "Encountered numeric densify value in collection when step has a date unit.",
            )


def _parse_densify(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The $densify stage specification must be an object, found {type_name(spec)}",
        )
    spec = read_object(
        "$densify",
        spec,
        {"field": ("string",), "partitionByFields": ("array",), "range": ("object",)},
        ("field", "range"),
    )
    range_ = _parse_range(spec["range"])
    partition = check_strings("$densify.partitionByFields", spec.get("partitionByFields", []))
    if range_.bounds == "partition" and not partition:
        raise MongoError(
            5733408,
            "One cannot specify the bounds as 'partition' without specifying a non-empty array of "
            "partitionByFields. You may have meant to specify 'full' bounds.",
        )
    range_ = replace(range_, version=context.expressions.version)
    _check_overlap(spec["field"], partition, range_.version)
    if Former.DENSIFIED_BOUND.applies(range_.version) and type(range_.bounds) is tuple:
        low, high = range_.bounds
        if order.equal(low, high):  # an empty range generated its bound
            range_ = replace(range_, bounds=(low, range_.after(low)))
    stage = DensifyStage(spec, spec["field"], partition, range_, context.expressions.collation)
    return [*stage.sort_stages(context), stage]


def _parse_range(spec: Document) -> Range:
    spec = read_object(
        "$densify.range",
        spec,
        {"bounds": (), "step": ("decimal", "int", "long", "double"), "unit": ("string",)},
        ("step", "bounds"),
    )
    step, unit, bounds = spec["step"], spec.get("unit"), spec["bounds"]
    if order.compare(step, 0) <= 0:
        raise MongoError(
            5733401,
            "The step parameter in a range statement must be a strictly positive numeric value",
        )
    if unit is not None:
        number = numeric.as_integer(step)
        if number is None or not numeric.fits_long(number):
            raise MongoError(
                6586400,
                "The step parameter in a range statement must be a whole number when densifying a "
                "date range",
            )
        step = number
        check_unit(unit)
    if type(bounds) is list:
        _check_pair(bounds, spec["step"], unit)
        return Range(step, unit, tuple(bounds))
    if type(bounds) is not str:
        raise MongoError(
            5733404,
            "The bounds in a range statement must be the string 'full', 'partition', or an "
            "ascending array of two numbers or two dates",
        )
    if bounds not in ("full", "partition"):
        raise MongoError(5946802, "Bounds string must either be 'full' or 'partition'")
    return Range(step, unit, bounds)


def _check_pair(bounds: list[Any], step: Any, unit: str | None) -> None:
    if len(bounds) != 2:
        raise MongoError(
            5733403, "A bounding array in a range statement must have exactly two elements"
        )
    low, high = bounds
    if order.compare(low, high) > 0:
        raise MongoError(
            5733402,
            "A bounding array must be an ascending array of either two dates or two numbers",
        )
    mixed = "A bounding array must contain either both dates or both numeric types"
    if numeric.is_number(low):
        if unit is not None:
            raise MongoError(5733409, "Numeric bounds may not have unit parameter")
        if not numeric.is_number(high):
            raise MongoError(5733406, mixed)
        if not type(low) is type(high) is type(step):
            raise MongoError(
                5876900, "Upper bound, lower bound, and step must all have the same type"
            )
    elif type(low) is DatetimeMS:
        if type(high) is not DatetimeMS:
            raise MongoError(5733405, mixed)
        if unit is None:
            raise MongoError(5733410, "A bounding array of dates must specify a unit")
    else:
        raise MongoError(5946800, "Explicit bounds must be numeric or dates")


def _check_overlap(path: str, partition: list[str], version: Version) -> None:
    """Reject a partition field that the generated values would change."""
    may_nest = Former.NESTED_DENSIFY_FIELDS.applies(version)
    for other in paced(partition):
        message = f"The partition field '{other}' overlaps the densified field '{path}'"
        if other == path or (not may_nest and other.startswith(f"{path}.")):
            raise MongoError(8993000, message)
        if not may_nest and path.startswith(f"{other}."):
            raise MongoError(9554500, message)


PARSERS: Final = {"$densify": _parse_densify}
