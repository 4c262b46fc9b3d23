"""Sort orders: parsing, sort key generation, in-memory sorting and top-k selection.

A document's sort key is the key that a compound index on the same fields would hold. A missing
field sorts as null, an empty array as undefined (below null), and any other array as the element
that comes first in the sort direction. Fields that traverse the same array take their values from
the same element. Fields that traverse different arrays raise BadValue (2). The exception is a sort
by `_id` alone, which compares whole values, including the arrays that a pipeline can put there.

`Sorter.key` returns bytes that compare in document order for all types. `Sorter.sort` produces the
same order faster by comparing native Python values when all values of a field have one simple type.
All sorts are stable.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cmp_to_key, partial
from operator import itemgetter
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.native_order import compare_natively, is_native
from psdb_base.documents.paths import array_index
from psdb_base.documents.repeated_names import from_pairs, repeated_name
from psdb_base.documents.values import MISSING, SCALAR_TYPES, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import INDEX_FIELDS_MAX
from psdb_base.scheduling.paced_sort import RUN, paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.dependencies import META, METADATA_PREFIX, Dependencies
from psdb_query.describe import text_of
from psdb_query.expressions.core import Expr, compile_expression, split_path
from psdb_query.numeric import clamp_to_long, is_number

__all__ = ["SortPart", "Sorter", "compile_sort", "key_values"]

META_SORTS: Final = (
    "geoNearDistance",
    "randVal",
    "score",
    "searchScore",
    "textScore",
    "vectorSearchScore",
)
"""The metadata that a `$meta` sort key may name. These keys always sort in descending order."""

_PLAIN_ELEMENTS_MAX: Final = 1024
_NO_ENV: Final[Env] = {}


class SortPart(Struct, frozen=True):
    """One key of a sort order.

    Attributes:
        path: The dotted path, or an empty string for a computed key.
        parts: The components of the path.
        meta: The name of a computed key: the `$meta` keyword, or a label such as `partitionBy`.
        evaluate: The function that computes the key.
        reads: The paths that `evaluate` reads.
        expression: The expression behind `evaluate`, if the key depends only on the document.
    """

    path: str
    parts: tuple[str, ...]
    ascending: bool
    meta: str | None = None
    evaluate: Callable[[Any, Env], Any] | None = None
    reads: frozenset[str] = frozenset()
    expression: Expr | None = None

    @property
    def direction(self) -> int:
        """1 for ascending, -1 for descending."""
        return 1 if self.ascending else -1


def compile_sort(spec: Any, ctx: CompileContext) -> Sorter:
    """Compile a sort specification such as `{"a.b": 1, "c": -1, "s": {"$meta": "textScore"}}`.

    An empty specification preserves the input order. Raises MongoError with MongoDB's code if the
    specification is invalid or has more than 32 keys.
    """
    if type(spec) is not dict:
        raise MongoError(15973, "the $sort key specification must be an object")
    if sum(type(value) is not dict for value in spec.values()) > INDEX_FIELDS_MAX:
        raise MongoError(13103, "too many compound keys")
    parts = tuple(_compile_part(str(name), value, ctx) for name, value in spec.items())
    paths = from_pairs((part.path, None) for part in parts if part.meta is None)
    if (repeated := repeated_name(paths)) is not None:
        raise MongoError(7472500, f"$sort key must not contain duplicates, duplicate: '{repeated}'")
    return Sorter(spec, parts, ctx.collation)


def _compile_part(name: str, value: Any, ctx: CompileContext) -> SortPart:
    if type(value) is dict:
        return _compile_meta(value, ctx)
    if not is_number(value):
        raise MongoError(15974, f"Illegal key in sort specification: {name}: {text_of(value)}")
    direction = clamp_to_long(value)
    if direction not in (1, -1):
        raise MongoError(
            15975, "$sort key ordering must be 1 (for ascending) or -1 (for descending)"
        )
    return SortPart(name, split_path(name), direction == 1)


def _compile_meta(value: Document, ctx: CompileContext) -> SortPart:
    if next(iter(value), None) != "$meta":
        raise MongoError(17312, "$meta is the only expression supported by $sort right now")
    if len(value) != 1:
        raise MongoError(
            Code.FAILED_TO_PARSE, "Cannot have additional keys in a $meta sort specification"
        )
    kind = value["$meta"]
    if kind not in META_SORTS:
        raise MongoError(31138, f"Illegal $meta sort: $meta: {text_of(kind)}")
    expr = compile_expression(value, ctx)
    return SortPart("", (), ascending=False, meta=kind, evaluate=expr.evaluate)


class Sorter:
    """A compiled sort order.

    Attributes:
        spec: The specification as the client sent it.
        parts: The sort keys, most significant first.
        single: The field name if the only key is a top-level field, otherwise None.
        paths: The paths that are sort keys.
        reads: `paths` and the paths that computed keys read.
        collation: The collation for strings, or None.
    """

    __slots__ = ("collation", "needs_meta", "parts", "paths", "reads", "single", "spec")

    def __init__(
        self, spec: Document, parts: tuple[SortPart, ...], collation: Collation | None
    ) -> None:
        self.spec = spec
        self.parts = parts
        self.collation = collation
        self.paths: frozenset[str] = frozenset(part.path for part in parts if part.meta is None)
        self.reads = self.paths.union(*[part.reads for part in parts])
        self.needs_meta = any(part.meta is not None for part in parts)
        plain = len(parts) == 1 and len(parts[0].parts) == 1
        self.single: str | None = parts[0].path if plain else None

    @property
    def dependencies(self) -> Dependencies:
        return Dependencies.of((META, METADATA_PREFIX + p.meta) for p in self.parts if p.meta)

    def key(self, doc: Document, env: Env = _NO_ENV) -> bytes:
        """Return the binary sort key of a document.

        `env` is needed only if `needs_meta` is true. Raises BadValue (2) for parallel arrays.
        """
        if self.single is not None and type(value := doc.get(self.single)) in SCALAR_TYPES:
            key = order.key(value, self.collation)
            return key if self.parts[0].ascending else order.descending(key)
        return self.key_of_values(self.values(doc, env))

    def values(self, doc: Document, env: Env = _NO_ENV) -> tuple[Any, ...]:
        """Return the document's value for each sort key, with None for a missing field.

        If arrays produce several index keys, the one that sorts first is returned.
        """
        parts = self.parts
        if self.single == "_id":
            return (doc.get("_id"),)
        if self.needs_meta:
            metas = [None if p.evaluate is None else p.evaluate(doc, env) for p in parts]
            plain = [part.parts for part in parts if part.meta is None]
            if not plain:
                return tuple([None if meta is MISSING else meta for meta in metas])
            entries = [self._with_meta(metas, entry) for entry in key_values(doc, plain)]
        elif len(parts) == 1 and (found := _plain_elements(doc, parts[0].parts)):
            first = min if parts[0].ascending else max
            if len(found) == 1 or is_native(found, self.collation):
                return (first(found),)
            return (first(found, key=cmp_to_key(partial(order.compare, collation=self.collation))),)
        else:
            entries = key_values(doc, [part.parts for part in parts])
        return entries[0] if len(entries) == 1 else min(paced(entries), key=self.key_of_values)

    def _with_meta(self, metas: list[Any], entry: tuple[Any, ...]) -> tuple[Any, ...]:
        rest = iter(entry)
        return tuple(
            (None if meta is MISSING else meta) if part.meta is not None else next(rest)
            for part, meta in zip(self.parts, metas, strict=True)
        )

    def key_of_values(self, values: Sequence[Any]) -> bytes:
        """Encode a result of `values`, which may have been computed on another server."""
        collation = self.collation
        if len(values) == 1:
            key = order.key(values[0], collation)
            return key if self.parts[0].ascending else order.descending(key)
        return b"".join(
            order.key(value, collation)
            if part.ascending
            else order.descending(order.key(value, collation))
            for part, value in zip(self.parts, values, strict=True)
        )

    def sort(self, docs: Sequence[Document], env: Env = _NO_ENV) -> list[Document]:
        """Return the documents as a new, stably sorted list."""
        if len(docs) > RUN or not self._is_natively_sortable(docs):
            return list(map(docs.__getitem__, paced(self.order(docs, env))))
        result = list(docs)
        for part in reversed(self.parts):
            result.sort(key=itemgetter(part.path), reverse=not part.ascending)
        return result

    def _is_natively_sortable(self, docs: Sequence[Document]) -> bool:
        """Return whether all keys are present and Python's ordering of their values is correct."""
        for part in self.parts:
            if len(part.parts) != 1:
                return False
            try:
                values = list(map(itemgetter(part.path), docs))
            except KeyError:
                return False
            if comparable(values, self.collation, plain_only=True) is None:
                return False
        return True

    def order(self, docs: Sequence[Document], env: Env = _NO_ENV) -> list[int]:
        """Return the positions of the documents in sorted order."""
        positions = list(range(len(docs)))
        if not self.parts:
            return positions
        columns = self._plain_columns(docs)
        if columns is None:
            keys = [self.key(doc, env) for doc in paced(docs, 2)]
            return paced_sorted(positions, keys.__getitem__)
        for part, column in zip(reversed(self.parts), reversed(columns), strict=True):
            positions = paced_sorted(positions, column.__getitem__, reverse=not part.ascending)
        return positions

    def _plain_columns(self, docs: Sequence[Document]) -> list[list[Any]] | None:
        """Return a column of natively comparable values for each key, or None."""
        columns = []
        for part in self.parts:
            if not part.parts:
                return None
            values = column_of(docs, part.parts[0])
            for name in part.parts[1:]:
                if set(map(type, values)) != {dict}:
                    return None
                values = column_of(values, name)
            plain = comparable(values, self.collation)
            if plain is None:
                return None
            columns.append(plain)
        return columns


_TOP_K_SLACK: Final = 16
"""Extra capacity of the top-k buffer. Each trim of a full buffer tightens the cutoff value."""


class TopK:
    """Top-k selection: keeps the first `count` documents of a stream in bounded memory."""

    __slots__ = ("_bound", "_capacity", "_count", "_kept", "_sorter")

    def __init__(self, sorter: Sorter, count: int) -> None:
        self._sorter = sorter
        self._count = count
        self._capacity = 2 * count + _TOP_K_SLACK
        self._kept: list[Document] = []
        self._bound: Any = MISSING

    def add(self, docs: list[Document], env: Env = _NO_ENV) -> list[Document]:
        """Add a batch and return the documents that were buffered. Ties go to earlier documents."""
        candidates = self._candidates(docs)
        if candidates:
            self._kept += candidates
            if len(self._kept) > self._capacity:
                self._trim(env)
        return candidates

    def finish(self, env: Env = _NO_ENV) -> list[Document]:
        """Return the first `count` documents in sorted order."""
        return self._sorter.sort(self._kept, env)[: self._count]

    def __len__(self) -> int:
        return len(self._kept)

    def _trim(self, env: Env) -> None:
        self._kept = self.finish(env)
        sorter = self._sorter
        if sorter.single is not None and len(self._kept) == self._count:
            self._bound = _scalar(self._kept[-1].get(sorter.single, MISSING))

    def _candidates(self, docs: list[Document]) -> list[Document]:
        """Drop the documents that certainly sort after the current cutoff value."""
        bound = self._bound
        name = self._sorter.single
        if bound is MISSING or name is None:
            return docs
        docs = self._drop_behind_bound(docs, name, bound)
        if len(docs) < _TOP_K_SLACK:
            return docs
        values = column_of(docs, name)
        kinds = set(map(type, values))
        if type(bound) is str:
            fits = kinds == {str} and self._sorter.collation is None
        else:
            fits = kinds <= _EXACT_NUMBERS
        if not fits:
            return docs
        pairs = zip(values, docs, strict=True)
        if self._sorter.parts[0].ascending:
            if type(bound) is str and min(values) >= bound:
                return []
            return [doc for value, doc in pairs if not value >= bound]
        if max(values) <= bound:
            # A NaN sorts last here, and `max` either skips it or returns it; both are safe.
            return []
        return [doc for value, doc in pairs if not value <= bound]

    def _drop_behind_bound(self, docs: list[Document], name: str, bound: Any) -> list[Document]:
        """Drop, in one pass, the documents whose value has the bound's type and is not ahead of it.

        A NaN compares false with everything, so it is kept.
        """
        kind = type(bound)
        if kind is str and self._sorter.collation is not None:
            return docs
        try:
            if self._sorter.parts[0].ascending:
                return [
                    doc
                    for doc in docs
                    if (value := doc[name]).__class__ is not kind or not value >= bound
                ]
            return [
                doc
                for doc in docs
                if (value := doc[name]).__class__ is not kind or not value <= bound
            ]
        except KeyError:
            return docs


_EXACT_NUMBERS: Final = {int, float, Int64}


def _scalar(value: Any) -> Any:
    """Return the value if Python can compare it natively, otherwise MISSING."""
    if type(value) is str or (type(value) in _EXACT_NUMBERS and value == value):
        return value
    return MISSING


def column_of(docs: Sequence[Document], name: str, absent: Any = MISSING) -> list[Any]:
    """Return the value of a top-level field in each document, or `absent` if it is missing."""
    try:
        return list(map(itemgetter(name), docs))
    except KeyError:
        return [doc.get(name, absent) for doc in docs]


def comparable(
    values: list[Any], collation: Collation | None, *, plain_only: bool = False
) -> list[Any] | None:
    """Return equivalents of the values that Python sorts in BSON order, or None for arrays.

    Values that are all strings or all numbers are returned unchanged. Others are converted to
    binary keys, unless `plain_only` is set, in which case the result is None.
    """
    kinds = set(map(type, values))
    if list in kinds:
        return None
    if compare_natively(values, kinds, collation):
        return values
    if plain_only:
        return None
    if kinds == {DatetimeMS}:
        return list(map(int, values))
    return [order.key(None if value is MISSING else value, collation) for value in values]


# Index key generation


def key_values(doc: Document, paths: Sequence[tuple[str, ...]]) -> list[tuple[Any, ...]]:
    """Return the keys that a compound index on `paths` would hold for the document.

    Each key has one value per path: None for a missing field and UNDEFINED for an empty array.
    Raises BadValue (2) if the paths traverse two different arrays.
    """
    values = []
    for path in paths:
        value = _plain_value(doc, path)
        if value is _ARRAY:
            return _expand(doc, paths)
        values.append(value)
    return [tuple(values)]


_ARRAY: Final = object()
_IRREGULAR: Final = frozenset((list, type(None)))


def _plain_value(doc: Any, path: tuple[str, ...]) -> Any:
    """Follow a path through subdocuments, returning `_ARRAY` on reaching an array."""
    value = doc
    for name in path:
        if type(value) is not dict:
            return None
        value = value.get(name, MISSING)
        if type(value) is list:
            return _ARRAY
    return None if value is MISSING else value


def _plain_elements(doc: Document, path: tuple[str, ...]) -> list[Any]:
    """Return the keys of a path, if there is one, or none is null or an array. Otherwise return [].

    This covers one non-empty array on a path without positions, which `_expand` is slow for.
    """
    value = _plain_value(doc, path)
    if value is not _ARRAY:
        return [value]
    value, at = doc, 0
    while type(value) is dict:
        value, at = value[path[at]], at + 1
    for name in path[at:]:
        if len(value) > _PLAIN_ELEMENTS_MAX or array_index(name) is not None:
            return []
        value = [element.get(name) if type(element) is dict else None for element in value]
    is_plain = len(value) <= _PLAIN_ELEMENTS_MAX and _IRREGULAR.isdisjoint(map(type, value))
    return value if is_plain else []


class _PathCursor(Struct):
    """A partly traversed path: the current value, the remaining components and the full path."""

    value: Any
    rest: tuple[str, ...]
    path: tuple[str, ...]

    @property
    def traversed(self) -> tuple[str, ...]:
        """The components traversed so far."""
        return self.path[: len(self.path) - len(self.rest)]


def _expand(doc: Document, paths: Sequence[tuple[str, ...]]) -> list[tuple[Any, ...]]:
    entries: list[tuple[Any, ...]] = []
    _expand_into(entries, [_PathCursor(doc, path, path) for path in paths])
    return entries


def _expand_into(entries: list[tuple[Any, ...]], fields: list[_PathCursor]) -> None:
    array: list[Any] | None = None
    array_path: tuple[str, ...] = ()
    traversing: list[int] = []
    for at, pending in enumerate(fields):
        _advance(pending)
        if type(pending.value) is list and not _is_final(pending):
            if array is None:
                array, array_path = pending.value, pending.traversed
            elif array_path != pending.traversed:
                raise _parallel_arrays()
            traversing.append(at)
    if array is None:
        entries.append(tuple(_entry_value(p.value) for p in fields))
        return
    for element in paced(array or [_EMPTY], 3):
        branch = [_PathCursor(p.value, p.rest, p.path) for p in fields]
        for at in traversing:
            branch[at] = _enter(array, element, fields[at])
        if len(traversing) > 1 and _selects_several_arrays(fields, branch, traversing):
            raise _parallel_arrays()
        _expand_into(entries, branch)


def _selects_several_arrays(
    fields: list[_PathCursor], branch: list[_PathCursor], traversing: list[int]
) -> bool:
    """Return whether different positions of one array, such as `a.0` and `a.1`, hold arrays."""
    positional = (at for at in traversing if fields[at].rest and _is_final(branch[at]))
    return len({fields[at].rest for at in positional if type(branch[at].value) is list}) > 1


def _parallel_arrays() -> MongoError:
    return MongoError(Code.BAD_VALUE, "cannot sort with keys that are parallel arrays")


_EMPTY: Final = object()
_END: Final = ("",)
"""Marks a path that ended at an array element, whose value is not expanded further."""


def _is_final(pending: _PathCursor) -> bool:
    return pending.rest is _END


def _enter(array: list[Any], element: Any, field: _PathCursor) -> _PathCursor:
    """Descend into one array element, or into the element that the path selects by position.

    A nested array at the end of the path is a value and is not traversed.
    """
    if not field.rest:
        return _PathCursor(UNDEFINED if element is _EMPTY else element, _END, field.path)
    name, rest = field.rest[0], field.rest[1:]
    position = array_index(name)
    if position is None or position >= len(array):
        if type(element) is dict:
            return _PathCursor(element, field.rest, field.path)
        return _PathCursor(None, _END, field.path)
    if type(element) is dict and name in element:
        raise MongoError(
            16746,
            "Ambiguous field name found in array (do not use numeric field names in embedded "
            f"elements in an array), field: '{name}' for array: "
            + text_of({str(index): item for index, item in enumerate(array)}),
        )
    value = array[position]
    if rest:
        return _PathCursor(value, rest, field.path)
    return _PathCursor(UNDEFINED if value == [] else value, _END, field.path)


def _advance(pending: _PathCursor) -> None:
    """Follow subdocuments up to an array or the end of the path."""
    value, rest = pending.value, pending.rest
    if rest is _END:
        return
    while rest and type(value) is not list:
        if type(value) is dict:
            value, rest = value.get(rest[0], MISSING), rest[1:]
        else:
            value, rest = None, ()
    pending.value, pending.rest = value, rest


def _entry_value(value: Any) -> Any:
    return None if value is MISSING else value
