"""The description of a case, and the data sets that cases share."""

from __future__ import annotations

import datetime
import math
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from bson import Timestamp

Document = dict[str, Any]
Commands = Document | list[Document]
Deployment = Literal["member", "standalone", "router", "replica set", "shards"]
"""A one-member replica set, a server without one, or `psdb up` as one or several processes."""

ELEMENTS_MAX = 1_200_000
"""The integers that fit into an array of 16 MiB."""
SUBDOCUMENTS_MAX = 367_000
FIELDS_MAX = 1_000_000
CHARACTERS_MAX = 16_000_000
BATCH_MAX = 100_000
START = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
ADMIN = {"$db": "admin"}
IN_TRANSACTION = {"autocommit": False}


class Data(NamedTuple):
    """The contents of the collection `c` for a size, and the size at which a stated limit applies.

    Attributes:
        limit: None if no limit is stated, as for the number of documents.
        options: The options of `create`.
    """

    name: str
    documents: Callable[[int], list[Document]]
    limit: int | None = None
    indexes: tuple[Document, ...] = ()
    search_indexes: tuple[Document, ...] = ()
    options: Document = {}  # noqa: RUF012 -- never modified


class Case(NamedTuple):
    """A request whose cost is measured at several sizes.

    Attributes:
        table, name: The table row that it covers.
        commands: The commands for a size, which run in order. The default database is `stalls`.
        variant: Distinguishes the cases of one row.
        limit: Overrides the limit of the data set.
        scales_data: False if only the request grows with the size.
        modifies: Whether the data must be loaded again afterward.
        on: Where it runs. MongoDB is measured only as a member or a standalone server.
        is_refused: Whether the last command must fail, as in this deployment it always does.
        also: Other rows of the table that its commands cover.
    """

    table: str
    name: str
    data: Data
    commands: Callable[[int], Commands]
    variant: str = ""
    usual: int = 1000
    limit: int | None = None
    scales_data: bool = True
    modifies: bool = False
    on: Deployment = "member"
    is_refused: bool = False
    also: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        return f"{self.table} {self.name} {self.variant}".strip()

    def sizes(self, share: float) -> list[int]:
        """Return the usual size, ten times that, and `share` of the limit if that is larger."""
        limit = round((self.limit or self.data.limit or 0) * share)
        return [self.usual, 10 * self.usual, *([limit] if limit > 10 * self.usual else [])]


def numbers(count: int) -> list[int]:
    """Return distinct integers in a scrambled order."""
    return [number * 7919 % 1_299_709 for number in range(count)]


def fields(count: int, value: Any = 1) -> Document:
    return {f"f{number}": value for number in range(count)}


def items(count: int) -> list[Document]:
    return [{"n": number, "name": "an item", "ok": True} for number in range(count)]


def ring(count: int, radius: float = 5) -> Document:
    """Return a polygon with `count` vertices."""
    angles = [2 * math.pi * number / count for number in range(count)]
    points = [[radius * math.cos(angle), 40 + radius * math.sin(angle)] for angle in angles]
    return {"type": "Polygon", "coordinates": [[*points, points[0]]]}


def rows(count: int) -> list[Document]:
    """Return small documents with a field of each common type."""
    return [
        {
            "_id": number,
            "n": value,
            "x": (number % 97 + 1) / 100,
            "g": number % 10,
            "s": f"word{number % 100} text",
            "a": [number % 5, 7],
            "o": {f"k{number % 50}": 1},
            "d": START + datetime.timedelta(minutes=number),
            "ts": Timestamp(1, number + 1),
            "at": [number % 100 / 10, 40 + number % 71 / 10],
        }
        for number, value in enumerate(numbers(count))
    ]


EMPTY = Data("nothing", lambda _: [])
ROWS = Data("documents", rows)
SCANNED = Data("scanned documents", lambda _: rows(1000))
"""Enough documents for vectorized execution, whatever the size of the request."""
INDEXED = Data("indexed documents", rows, None, ({"n": 1}, {"s": "text"}, {"at": "2dsphere"}))
_VECTORS = {"type": "vector", "path": "at", "numDimensions": 2, "similarity": "euclidean"}
SEARCHED = Data(
    "searched documents",
    rows,
    search_indexes=(
        {"name": "default", "definition": {"mappings": {"dynamic": True}}},
        {"name": "vectors", "type": "vectorSearch", "definition": {"fields": [_VECTORS]}},
    ),
)
ARRAY = Data("array", lambda n: [{"_id": 0, "a": numbers(n)}], ELEMENTS_MAX)
NESTED = Data("subdocuments", lambda n: [{"_id": 0, "a": items(n)}], SUBDOCUMENTS_MAX)
MEDIUM = Data(
    "medium documents",
    lambda n: [
        {"_id": at, "n": at, "a": items(min(n - done, 4000))}
        for at, done in enumerate(range(0, n, 4000))
    ],
    400_000,
    ({"n": 1},),
)
"""Documents of 170 KB: each is too small to be sliced, but a batch of them is not."""
WIDE = Data("fields", lambda n: [{"_id": 0, "o": fields(n)}], FIELDS_MAX)
TEXT = Data(
    "string", lambda n: [{"_id": 0, "s": "lorem ipsum dolor s " * (n // 20)}], CHARACTERS_MAX
)
POLYGON = Data("polygon", lambda n: [{"_id": 0, "at": ring(n)}], 400_000)
MULTIPOINT = Data(
    "multipoint",
    lambda n: [{"_id": 0, "at": {"type": "MultiPoint", "coordinates": ring(n)["coordinates"][0]}}],
    400_000,
)


def aggregate(*stages: Document, source: str | int = "c") -> Document:
    """Return a command that runs the stages to their end, and returns little."""
    last = [] if {"$out", "$merge"} & stages[-1].keys() else [{"$match": {"$sampleRate": 1e-9}}]
    return {"aggregate": source, "pipeline": [*stages, *last], "cursor": {}}


def find(filter_: Document, **options: Any) -> Document:
    return {"find": "c", "filter": filter_, "batchSize": BATCH_MAX, **options}


def insert(documents: list[Document], **options: Any) -> Document:
    return {"insert": "c", "documents": documents, **options}


def small(count: int) -> list[Document]:
    return [{"_id": number, "n": number, "name": "Ada"} for number in range(count)]


def update(change: Any, **options: Any) -> Document:
    return {"update": "c", "updates": [{"q": {}, "u": change, **options}]}


def operand(
    table: str, name: str, commands: Callable[[int], Commands], limit: int, **more: Any
) -> Case:
    """Return a case in which the request grows and the collection has 10 documents."""
    more = {"variant": "large operand", "data": ROWS, **more}
    return Case(table, name, commands=commands, limit=limit, scales_data=False, **more)
