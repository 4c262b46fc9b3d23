"""Runs generated reads on a server with vectorized execution on and off, and compares them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from bson.codec_options import CodecOptions, DatetimeConversion
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from support.analytic_queries import PATHS, Generator, comparable, difference

OPTIONS: CodecOptions[Any] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
Read = tuple[Any, Callable[[], Any]]


@contextmanager
def row_execution(member: MongoClient[Any]) -> Iterator[None]:
    member.admin.command("setParameter", 1, enableVectorizedExecution=False)
    try:
        yield
    finally:
        member.admin.command("setParameter", 1, enableVectorizedExecution=True)


def generated_read(generator: Generator, collection: Any, **options: Any) -> Read:
    """Return the description of a random read, and a function that runs it."""
    c, kind = collection.with_options(OPTIONS), generator.randrange(8)
    spec, key = generator.choice([generator.filter(), {}]), generator.choice(PATHS)
    if kind == 0:
        return (key, spec), lambda: c.distinct(key, spec, **options)
    if kind == 1:
        return spec, lambda: c.database.command("count", c.name, query=spec, **options)["n"]
    if kind < 4:
        shape = {
            "projection": generator.projection(),
            "sort": generator.choice([None, list(generator.sort().items())]),
            "skip": generator.choice([0, 300]),
            "limit": generator.choice([0, 5, 400]),
        }
        return (spec, shape), lambda: list(c.find(spec, **shape, **options))
    pipeline = generator.pipeline()
    return pipeline, lambda: list(c.aggregate(pipeline, **options))


def outcome(run: Callable[[], Any]) -> Any:
    """Return the result of a read in comparable form, or a constant if the query is in error."""
    try:
        return comparable(run())
    except OperationFailure as error:
        if error.code == 1:  # an internal error
            raise
        return "failed"


def check_agreement(member: MongoClient[Any], reads: list[Read]) -> None:
    """Assert that each read has the same result both ways, or fails both ways."""
    with row_execution(member):
        expected = [outcome(run) for _, run in reads]
    for (description, run), wanted in zip(reads, expected, strict=True):
        if (found := outcome(run)) != wanted:
            pytest.fail(f"{difference(found, wanted)} in {description}")
