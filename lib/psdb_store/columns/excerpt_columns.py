"""Columns of records that are not in memory, which are parsed from the lines of the data file.

The parser is given a type that has only the wanted paths, so it builds no object for other values.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from itertools import chain, repeat
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.extjson import TYPE_TAGS, read_value
from psdb_base.numpy_import import np
from psdb_query.columnar.column import DATE, ELEMENTS_MAX, Column, batch_of
from psdb_query.columnar.fallback import UnsupportedError, require
from psdb_query.columnar.segments import Ints
from psdb_store.columns.packing import Into, Packed, Path
from psdb_store.pages.excerpts import Excerpts
from psdb_store.records.record import peek_all

_NO_FIELDS: Final[Document] = {}
_NO_ELEMENTS: Final[list[Any]] = []
_UNSUPPORTED_NAME: Final = re.compile(r'^\$|[\0-\x1f"\\]')
"""Matches the names of type tags, and those that msgspec rejects because they need escaping."""
_RID: Final = attrgetter("rid")
_DOCUMENT: Final = attrgetter("o")


class ExcerptColumns:
    """Extracts the columns of one chunk.

    Args:
        paths: Those that the scan has needed so far. One pass over the lines parses them all, and
            the next chunk shares the list.
    """

    def __init__(self, excerpts: Excerpts, paths: list[Path]) -> None:
        self._excerpts, self._paths = excerpts, paths
        self._others = batch_of(peek_all(excerpts.records))
        self._parsed: dict[Path, _Leaves] = {}
        self._rows: Ints | None = None

    def extract(self, path: Path) -> Packed:
        """Return a column. Raises UnsupportedError if only the decoded documents can give it."""
        packed = Packed.extract(_JsonValues(self, ()), path)
        if self._rows is None:
            return packed
        return packed.spliced(Packed.extract(self._others, path), self._rows)

    def leaves(self, path: Path) -> _Leaves:
        """Return the values at a path, in the order of the lines."""
        if path not in self._parsed:
            require(not any(type(step) is str and _UNSUPPORTED_NAME.search(step) for step in path))
            if path not in self._paths:
                self._paths.append(path)
            self._parse([one for one in self._paths if one not in self._parsed])
        return self._parsed[path]

    def _parse(self, paths: list[Path]) -> None:
        excerpts, parse = self._excerpts, _parser(tuple(paths))
        columns, rids = {path: _Leaves() for path in paths}, list[int]()
        for text in excerpts.texts:
            try:
                lines = parse(text)
            except msgspec.ValidationError:  # a path continues below a type tag
                raise UnsupportedError from None
            found = {(): list(map(_DOCUMENT, lines))}
            for path, column in columns.items():
                column.extend(_follow(found, path))
            if not excerpts.is_in_order:
                rids += map(_RID, lines)
        if not excerpts.is_in_order:
            rids += map(_RID, excerpts.records)
            self._rows = np.argsort(np.fromiter(rids, np.int64, len(rids)), kind="stable")
        self._parsed |= columns


class _Leaves:
    """JSON values whose objects and arrays are emptied, so that a block's are freed at once."""

    def __init__(self) -> None:
        self.values: list[Any] = []
        self._may_have_tags = False

    def extend(self, values: list[Any]) -> None:
        kinds = set(map(type, values))
        if list in kinds:
            values = _replaced(values, kinds, list, _NO_ELEMENTS)
        for kind in filter(_Object.__subclasscheck__, kinds):
            values = _replaced(values, kinds, kind, _NO_FIELDS)
        if dict in kinds:
            values = [
                _NO_FIELDS if type(value) is dict and TYPE_TAGS.isdisjoint(value) else value
                for value in values
            ]
            self._may_have_tags = True
        self.values += values

    def column(self) -> Column:
        values = self.values
        if self._may_have_tags:
            with suppress(KeyError, TypeError):  # NumPy parses dates, but not their suffix "Z"
                dates = np.array([value["$date"][:-1] for value in values], "datetime64[ms]")
                return Column.uniform(DATE, dates.view(np.int64))
            values = [read_value(v) if type(v) is dict and v else v for v in values]
        return Column.of(values)


def _replaced(values: list[Any], kinds: set[type], kind: type, empty: object) -> list[Any]:
    if len(kinds) == 1:
        return [empty] * len(values)
    return [empty if type(value) is kind else value for value in values]


class _JsonValues(Struct, frozen=True):
    """The counterpart of `BsonValues` for the values at one path."""

    source: ExcerptColumns
    path: Path

    def field(self, name: str) -> _JsonValues:
        return _JsonValues(self.source, (*self.path, name))

    def elements(self) -> tuple[Ints, _JsonValues]:
        lengths = np.array(self.source.leaves((*self.path, Into.LENGTHS)).values, np.int64)
        require(lengths.sum() <= ELEMENTS_MAX)
        return lengths, _JsonValues(self.source, (*self.path, Into.ELEMENTS))

    def scalars(self) -> Column:
        return self.source.leaves(self.path).column()


class _Object(Struct, gc=False):
    """The base of the types of objects that a path passes through."""


def _attribute(name: str) -> str:
    return sys.intern(f"field_{name.encode().hex()}")


@lru_cache(maxsize=64)
def _parser(paths: tuple[Path, ...]) -> Callable[[bytes], list[Any]]:
    fields = [("rid", int), ("o", _object_type(_by_first_step(paths), ()))]
    return msgspec.json.Decoder(msgspec.defstruct("Line", fields, gc=False)).decode_lines


def _by_first_step(paths: Iterable[Path]) -> dict[str | Into, list[Path]]:
    below: dict[str | Into, list[Path]] = {}
    for path in filter(None, paths):
        below.setdefault(path[0], []).append(path[1:])
    return below


def _type_of(paths: Iterable[Path]) -> Any:
    """Return the type of a value of which only some paths are wanted."""
    if not (below := _by_first_step(paths)):
        return Any
    arrays: Any = list[_type_of(below.get(Into.ELEMENTS, ()))]  # type: ignore[misc]
    return _object_type(below, TYPE_TAGS) | arrays | str | int | float | bool | None


def _object_type(below: dict[str | Into, list[Path]], refused: Iterable[str]) -> Any:
    """Return the type of an object. Parsing fails if it has a `refused` field that is not null."""
    fields: dict[str, tuple[Any, Any]] = {
        name: (_type_of(below[name]), MISSING) for name in below if type(name) is str
    }
    if not fields:
        return dict
    fields |= dict.fromkeys(refused, (None, None))
    return msgspec.defstruct(
        "Object",
        [(_attribute(name), *field) for name, field in fields.items()],
        bases=(_Object,),
        rename={_attribute(name): name for name in fields},
    )


def _follow(found: dict[Any, list[Any]], path: Path) -> list[Any]:
    """Return the values at a path. `found` has the documents, and remembers the path's prefixes."""
    if path not in found:
        values, step = _follow(found, path[:-1]), path[-1]
        if isinstance(step, Into):
            arrays = [value if type(value) is list else () for value in values]
            inner = map(len, arrays) if step is Into.LENGTHS else chain.from_iterable(arrays)
            found[path] = list(inner)
        else:
            found[path] = list(map(getattr, values, repeat(_attribute(step)), repeat(MISSING)))
    return found[path]
