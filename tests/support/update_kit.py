"""Table-driven tests of update operators."""

from __future__ import annotations

import copy
from dataclasses import dataclass, field
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId
from bson.timestamp import Timestamp

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_query.context import DEFAULT_CONTEXT, Env, make_env
from psdb_query.updates import compile_update

NOW = DatetimeMS(1_700_000_000_123)
CLUSTER_TIME = Timestamp(1_700_000_000, 7)
ENV: Env = make_env(NOW, CLUSTER_TIME)
NEW_ID = ObjectId(b"\x01" * 12)


@dataclass(frozen=True)
class Fails:
    """An expected error: its code and, if known, a prefix of its message."""

    code: int
    message: str = ""


SAME: Any = object()
"""The expected result of a no-op update, which must return the same object."""


@dataclass(frozen=True)
class Case:
    """One case: applying `update` to `doc` gives `expected`.

    Args:
        page: The page of MongoDB's manual that specifies the behavior.
        doc: The stored document, or the filter of an upsert.
        expected: The new document, `SAME`, or `Fails`.
        options: `array_filters`, `constants`, `position`, `is_insert` and `upsert`.
    """

    page: str
    doc: Document
    update: Any
    expected: Any
    options: dict[str, Any] = field(default_factory=dict)

    @property
    def id(self) -> str:
        return f"{self.page}-{self.update}"[:90]


def case(page: str, doc: Document, update: Any, expected: Any, **options: Any) -> Case:
    return Case(page, doc, update, expected, options)


def run(one: Case) -> Document:
    options = dict(one.options)
    position, is_insert = options.pop("position", None), options.pop("is_insert", False)
    upsert = options.pop("upsert", False)
    compiled = compile_update(one.update, DEFAULT_CONTEXT, **options)
    if upsert:
        return compiled.upsert(one.doc, ENV, lambda: NEW_ID)
    return compiled.apply(one.doc, ENV, position=position, is_insert=is_insert)


def check(one: Case) -> None:
    """Run a case and compare types, values and field order."""
    before = copy.deepcopy([one.doc, one.update])
    if isinstance(one.expected, Fails):
        with pytest.raises(MongoError) as caught:
            run(one)
        assert caught.value.code == one.expected.code, str(caught.value)
        assert caught.value.message.startswith(one.expected.message), caught.value.message
    else:
        found = run(one)
        if one.expected is SAME:
            assert found is one.doc, found
        else:
            assert order.identical(found, one.expected), found
            assert found is not one.doc
            bson_codec.encode(found)
    assert order.identical(before, [one.doc, one.update]), "an input was changed"
