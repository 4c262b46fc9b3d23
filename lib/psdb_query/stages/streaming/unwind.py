"""The `$unwind` stage, which outputs one document per array element."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import PATH_PARTS_MAX, split_path
from psdb_query.sorting import column_of
from psdb_query.stages.meta import cut
from psdb_query.stages.model import ModifiedPaths, Stage, StageContext, Transform
from psdb_query.stages.ports import Batch

_OUTPUT_FIELDS: Final = 200_000
"""The number of top-level fields in one batch of output."""
_COPY_FIELDS: Final = 8
"""An empty document takes as much memory as this many fields."""


class _ArraySlice(dict[str, Any]):
    """A document whose array has been cut down to the elements from `first_index` on."""

    first_index = 0


class UnwindStage(Transform):
    """Replaces the array at `path` with each of its elements in turn.

    Args:
        path: The dotted path, without `$`.
        preserve: Whether to keep documents whose value is null, missing or an empty array.
        index: The path that receives the array index, or None.
        needed: The top-level fields that later stages read, or None for all fields.
    """

    name = "$unwind"
    may_be_slow = may_expand = False

    def __init__(
        self,
        path: str,
        *,
        preserve: bool = False,
        index: str | None = None,
        needed: tuple[str, ...] | None = None,
    ) -> None:
        self.path = path
        self.needed = needed
        self.parts = split_path(path)
        self.preserve = preserve
        self.index = index
        self._index_parts = None if index is None else split_path(index)
        self.reads = frozenset((path,))

    def split(self, batch: Batch) -> Iterator[Batch]:
        """Yield parts whose output is of bounded size. A long array is unwound in slices."""
        for part in super().split(batch):
            arrays = column_of(part, self.path) if len(self.parts) == 1 else map(self._value, part)
            lengths = [len(value) if type(value) is list else 1 for value in arrays]
            # Each output is a copy of the top level of its input.
            fields = _COPY_FIELDS + max(map(len, part), default=0)
            limit = max(1, _OUTPUT_FIELDS // fields)
            if sum(lengths) <= limit:
                yield part
                continue
            start = total = 0
            for at, length in enumerate(lengths):
                if total + length > limit and start < at:
                    yield cut(part, start, at)
                    start, total = at, 0
                total += length
                if length > limit:
                    yield from self._sliced(cut(part, at, at + 1), limit)
                    start, total = at + 1, 0
            if start < len(part):
                yield cut(part, start, len(part))

    def _sliced(self, single: Batch, size: int) -> Iterator[Batch]:
        array = self._value(single[0])
        for start in range(0, len(array), size):
            part = cut(single, 0, 1)
            sliced = _ArraySlice(replace_at(single[0], self.parts, array[start : start + size]))
            sliced.first_index, part[0] = start, sliced
            yield part

    def transform(self, batch: Batch, env: Env) -> Batch:  # noqa: ARG002
        if len(self.parts) == 1 and self.index is None:
            if self.needed is not None:
                return self._transform_needed(batch, self.needed)
            return self._transform_plain(batch)
        return [made for doc in batch for made in self._unwind(doc)]

    def _transform_plain(self, batch: Batch) -> Batch:
        """Fast path for a top-level field without `includeArrayIndex`."""
        name = self.path
        result: Batch = []
        for doc in batch:
            value = doc.get(name, MISSING)
            if type(value) is list:
                if value:
                    result += [{**doc, name: element} for element in paced(value)]
                elif self.placeholders:
                    result.append({**doc, **self.placeholders})
                elif self.preserve:
                    result.append({key: kept for key, kept in doc.items() if key != name})
            elif value is None or value is MISSING or value is UNDEFINED:
                if self.preserve:
                    result.append(doc)
            else:
                result.append(doc)
        return result

    def with_needed(self, needed: tuple[str, ...]) -> UnwindStage:
        """Return a copy of the stage that may omit all other top-level fields."""
        return UnwindStage(self.path, preserve=self.preserve, index=self.index, needed=needed)

    def _transform_needed(self, batch: Batch, needed: tuple[str, ...]) -> Batch:
        """Unwind a top-level field, copying only the needed fields."""
        name = self.path
        others = [field for field in needed if field != name]
        if not others:
            arrays = column_of(batch, name)
            if set(map(type, arrays)) == {list} and all(arrays):
                return [{name: element} for element in paced([*chain(*arrays)])]
        result: Batch = []
        for doc in batch:
            value = doc.get(name, MISSING)
            if type(value) is list and value:
                if others:
                    rest = {field: doc[field] for field in others if field in doc}
                    result += [{**rest, name: element} for element in paced(value)]
                else:
                    result += [{name: element} for element in paced(value)]
            else:
                result += self._transform_plain([doc])
        return result

    def _unwind(self, doc: Document) -> Iterator[Document]:
        value = self._value(doc)
        if type(value) is list:
            elements = enumerate(paced(value, 3), getattr(doc, "first_index", 0))
            path, index = self.path, self.index
            if len(self.parts) == 1 and index is not None and "." not in index:
                yield from [{**doc, path: element, index: Int64(at)} for at, element in elements]
            else:
                for at, element in elements:
                    yield self.with_index(replace_at(doc, self.parts, element), at)
            if not value and self.preserve:
                kept = (
                    {**doc, **self.placeholders}
                    if self.placeholders
                    else remove_at(doc, self.parts)
                )
                yield self.with_index(kept, None)
        elif value is None or value is MISSING or value is UNDEFINED:
            if self.preserve:
                yield self.with_index(doc, None)
        else:
            yield self.with_index(doc, None)

    def _value(self, doc: Any) -> Any:
        value = doc
        for name in self.parts:
            if type(value) is not dict and value is not doc:
                return MISSING
            value = value.get(name, MISSING)
        return value

    def with_index(self, doc: Document, at: int | None) -> Document:
        """Add the array index to the document if `includeArrayIndex` is set."""
        parts = self._index_parts
        if parts is None:
            return doc
        return set_at(doc, parts, None if at is None else Int64(at))

    def modified(self) -> ModifiedPaths:
        index = None if self.index is None else self.index.partition(".")[0]
        return ModifiedPaths(paths=frozenset({self.path} if index is None else {self.path, index}))

    def serialize(self) -> Document:
        spec: Document = {"path": f"${self.path}"}
        if self.preserve:
            spec["preserveNullAndEmptyArrays"] = True
        if self.index is not None:
            spec["includeArrayIndex"] = self.index
        return {"$unwind": spec}


def replace_at(doc: Document, parts: tuple[str, ...], value: Any) -> Document:
    """Return a copy with the value set at a path whose parent documents all exist."""
    if len(parts) == 1:
        return {**doc, parts[0]: value}
    return {**doc, parts[0]: replace_at(doc[parts[0]], parts[1:], value)}


def remove_at(doc: Document, parts: tuple[str, ...]) -> Document:
    """Return a copy without the field at a path that exists."""
    copy = dict(doc)
    if len(parts) == 1:
        del copy[parts[0]]
    else:
        copy[parts[0]] = remove_at(copy[parts[0]], parts[1:])
    return copy


def set_at(doc: Any, parts: tuple[str, ...], value: Any) -> Document:
    """Return a copy with the value set at a path, replacing non-documents along the path."""
    if len(parts) >= PATH_PARTS_MAX:
        raise MongoError(5984700, "Field path exceeds path length limit")
    copy = dict(doc) if type(doc) is dict else {}
    if len(parts) == 1:
        copy[parts[0]] = value
    else:
        copy[parts[0]] = set_at(copy.get(parts[0]), parts[1:], value)
    return copy


def _parse_unwind(spec: Any, _context: StageContext) -> list[Stage]:
    if type(spec) is dict:
        return [_parse_object(spec)]
    if type(spec) is not str:
        raise MongoError(
            15981,
            "expected either a string or an object as specification for $unwind stage, got "
            f"{type_name(spec)}",
        )
    return [UnwindStage(_unprefixed(spec))]


def _parse_object(spec: Document) -> UnwindStage:
    path: str | None = None
    preserve = False
    index: str | None = None
    for name, value in spec.items():
        if name == "path":
            if type(value) is not str:
                raise MongoError(
                    28808,
                    f"expected a string as the path for $unwind stage, got {type_name(value)}",
                )
            path = value
        elif name == "preserveNullAndEmptyArrays":
            if type(value) is not bool:
                raise MongoError(
                    28809,
                    "expected a boolean for the preserveNullAndEmptyArrays option to $unwind "
                    f"stage, got {type_name(value)}",
                )
            preserve = value
        elif name == "includeArrayIndex":
            index = _check_index(value)
        else:
            raise MongoError(28811, f"unrecognized option to $unwind stage: {name}")
    if not path:
        raise MongoError(28812, "no path specified to $unwind stage")
    return UnwindStage(_unprefixed(path), preserve=preserve, index=index)


def _check_index(value: Any) -> str:
    if type(value) is not str or not value:
        raise MongoError(
            28810,
            "expected a non-empty string for the includeArrayIndex  option to $unwind stage, got "
            f"{type_name(value)}",
        )
    if value.startswith("$"):
        raise MongoError(
            28822,
            f"includeArrayIndex option to $unwind stage should not be prefixed with a '$': {value}",
        )
    return value


def _unprefixed(path: str) -> str:
    if not path:
        raise MongoError(28812, "no path specified to $unwind stage")
    if not path.startswith("$"):
        raise MongoError(
            28818, f"path option to $unwind stage should be prefixed with a '$': {path}"
        )
    if "\0" in path:
        raise MongoError(16419, "FieldPath field names may not contain a null byte")
    return path[1:]


PARSERS: Final = {"$unwind": _parse_unwind}
