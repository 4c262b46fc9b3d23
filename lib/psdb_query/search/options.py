"""Validation of the nested option documents in index definitions and search stages."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from types import TracebackType
from typing import Any, Final, Self

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.search.model import search_error

NUMBER_TYPES: Final = (int, Int64, float)
"""Search does not support decimals."""

INT32_MAX: Final = 2**31 - 1
LIST_LENGTH_MAX: Final = 1024
_NAME_SHOWN_MAX: Final = 200


class Options:
    """A document of options, in which null means absent.

    An option without a default is required. Used as a context manager, the object rejects on exit
    any option that was not read, so that no option can be accepted and ignored. All errors are
    UnknownError (8).

    Args:
        where: The dotted location of the document, for error messages.
    """

    def __init__(self, document: Any, where: str = "") -> None:
        self.where = where
        if type(document) is not dict:
            raise self.error("must be a document")
        self.raw: Document = document
        self._read: set[str] = set()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        if kind is None:
            for name in self.raw:
                if name not in self._read:
                    raise self.error(f'unrecognized field "{name[:_NAME_SHOWN_MAX]}"')

    def error(self, problem: str, name: str | None = None) -> MongoError:
        """Return an error about one option, or about the whole document."""
        where = self.where if name is None else self.locate(name)
        return search_error(f'"{where}" {problem}' if where else problem)

    def locate(self, name: str) -> str:
        name = name[:_NAME_SHOWN_MAX]
        return f"{self.where}.{name}" if self.where else name

    def has(self, name: str) -> bool:
        self._read.add(name)
        return self.raw.get(name) is not None

    def value(self, name: str, default: Any = None) -> Any:
        if self.has(name):
            return self.raw[name]
        if default is None:
            raise self.error("is required", name)
        return default

    def one_of(self, names: Collection[str]) -> str:
        """Return the name of the only option that is present among `names`."""
        present = [name for name in names if self.has(name)]
        if len(present) == 1:
            return present[0]
        unknown = next((name for name in self.raw if name not in self._read), None)
        prefix = "" if present or unknown is None else f'unrecognized field "{unknown:.200}"; '
        raise self.error(f"{prefix}must contain exactly one of [{', '.join(names)}]")

    def string(self, name: str, default: str | None = None, *, empty: bool = False) -> str:
        value = self.value(name, default)
        if type(value) is not str:
            raise self.error("must be a string", name)
        if not value and not empty:
            raise self.error("cannot be empty", name)
        return value

    def choice(self, name: str, choices: Collection[str], default: str | None = None) -> str:
        value = self.string(name, default)
        if value not in choices:
            raise self.error(f'must be one of [{", ".join(choices)}], not "{value:.200}"', name)
        return value

    def boolean(self, name: str, default: bool) -> bool:
        value = self.value(name, default)
        if type(value) is not bool:
            raise self.error("must be a boolean", name)
        return value

    def integer(
        self, name: str, default: int | None = None, *, low: int = 0, high: int = INT32_MAX
    ) -> int:
        value = self.value(name, default)
        if type(value) not in NUMBER_TYPES or value % 1 != 0:
            raise self.error("must be an integer", name)
        if not low <= value <= high:
            raise self.error(f"must be within bounds [{low}..{high}]", name)
        return int(value)

    def number(self, name: str, default: float | None = None, *, low: float = -math.inf) -> float:
        value = self.value(name, default)
        if type(value) not in NUMBER_TYPES or not math.isfinite(value):
            raise self.error("must be a finite number", name)
        if value < low:
            raise self.error(f"must be at least {low:g}", name)
        return float(value)

    def positive(self, name: str) -> float:
        value = self.number(name)
        if value <= 0:
            raise self.error("must be positive", name)
        return value

    def array(self, name: str, *, empty: bool = False, limit: int = LIST_LENGTH_MAX) -> list[Any]:
        """Return an array. If it may be empty, it may also be absent."""
        value = self.value(name, [] if empty else None)
        if type(value) is not list:
            raise self.error("must be an array", name)
        if not value and not empty:
            raise self.error("cannot be empty", name)
        if len(value) > limit:
            raise self.error(f"cannot have more than {limit} elements", name)
        return value

    def one_or_more(self, name: str, *, limit: int = LIST_LENGTH_MAX) -> list[Any]:
        """Return a non-empty array, or a single value as an array."""
        value = self.value(name)
        return self.array(name, limit=limit) if type(value) is list else [value]

    def strings(self, name: str, *, limit: int = LIST_LENGTH_MAX) -> list[str]:
        """Return one or more non-empty strings."""
        values = self.one_or_more(name, limit=limit)
        if any(type(value) is not str for value in values):
            raise self.error("must be a string or an array of strings", name)
        if not all(values):
            raise self.error("cannot be empty", name)
        return values

    def child(self, name: str, default: Document | None = None) -> Options:
        return Options(self.value(name, default), self.locate(name))

    def children(self, name: str, documents: list[Any]) -> Iterator[Options]:
        """Yield the documents that were read from the option `name`."""
        for index, document in enumerate(documents):
            yield Options(document, f"{self.locate(name)}[{index}]")
