"""Table-driven tests of filters and projections.

A filter case is (manual page, values or documents, filter, expected). Each document gets its list
index as `_id`, and `expected` is the list of matching indexes or an `Err`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS

from psdb_base.encoding.bson_codec import encode, is_plain
from psdb_base.errors import MongoError
from psdb_query.columnar.column import Column, batch_of
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.filters import ColumnFilter
from psdb_query.context import CompileContext, make_env
from psdb_query.filters import compile_filter
from psdb_query.projection import compile_projection
from psdb_store.columns.reader import ColumnReader
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record
from support.expression_kit import Err, exactly
from support.slices import size

FilterCase = tuple[str, Sequence[Any], dict[str, Any], Any]
ProjectionCase = tuple[str, dict[str, Any], dict[str, Any], Any]

CTX = CompileContext(random=lambda: 0.5)
ENV = make_env(DatetimeMS(1_700_000_000_000))
_PAIRS_MAX = 10


def with_ids(docs: Sequence[Any]) -> list[dict[str, Any]]:
    """Add `_id` to documents. Any other value becomes the field `a`; `...` is a missing field."""
    out: list[dict[str, Any]] = []
    for index, doc in enumerate(docs):
        fields = doc if type(doc) is dict and not doc.get("$value") else {"a": doc}
        if doc is ...:
            fields = {}
        if type(doc) is dict and doc.get("$value"):
            fields = {"a": {k: v for k, v in doc.items() if k != "$value"}}
        out.append({"_id": index, **fields})
    return out


def stored_batch(docs: list[Any]) -> Column:
    """Return documents as a batch whose columns are read from their BSON."""
    raws = [encode(doc) for doc in docs]
    records = [
        Record(rid, raw, 0, doc=None if is_plain(raw) else NOT_PLAIN)
        for rid, raw in enumerate(raws, 1)
    ]
    return ColumnReader(Collection("db", "c", bytes(16), {})).batch_of(records)


def selected(filter_: Any, batch: Column, docs: list[Any], env: Any = ENV) -> list[Any]:
    """Return the documents that a filter selects from their batch, as a collection scan does."""
    vectorized = ColumnFilter(filter_)
    matches = attempt(vectorized.select, batch, env)
    if matches is None:
        return filter_.batch([docs[row] for row in batch.data], env)
    found = [docs[row] for row in matches.data]
    return found if vectorized.rest is None else vectorized.rest.batch(found, env)


def scanned(filter_: Any, docs: list[Any]) -> list[Any]:
    """Run the vectorized filter on all documents, and on pairs of equal ones (a single type).

    From a long list, `make test` pairs a sample, which varies with the number of matches.
    """
    found = selected(filter_, batch_of(docs), docs)
    stride = size(1 + len(docs) // _PAIRS_MAX, 1)
    for doc in docs[len(found) % stride :: stride]:
        expected = [id(doc)] * 2 * any(match is doc for match in found)
        assert list(map(id, selected(filter_, batch_of([doc, doc]), [doc, doc]))) == expected
    return found


def find(docs: Sequence[Any], spec: dict[str, Any], ctx: CompileContext = CTX) -> Any:
    """Return the matching ids or the MongoError. The scan must agree with `Filter.matches`."""
    try:
        filter_ = compile_filter(spec, ctx)
        numbered = with_ids(docs)
        single = [doc["_id"] for doc in numbered if filter_.matches(doc, ENV)]
    except MongoError as error:
        return error
    assert [doc["_id"] for doc in scanned(filter_, numbered)] == single
    return single


def agrees(page: str, found: Any, expected: Any) -> None:
    """Assert that an outcome is the expected value or error."""
    if isinstance(expected, Err):
        assert isinstance(found, MongoError), f"{page}: {found!r} instead of {expected}"
        assert found.code == expected.code, f"{page}: {found}"
        if expected.message is not None:
            assert found.message == expected.message, page
    else:
        assert not isinstance(found, MongoError), f"{page}: {found}"
        assert exactly(found, expected), f"{page}: {found!r} is not {expected!r}"


def check_filter(case: FilterCase) -> None:
    page, docs, spec, expected = case
    agrees(page, find(docs, spec), expected)


def project(doc: dict[str, Any], spec: dict[str, Any], query: dict[str, Any] | None = None) -> Any:
    """Apply a `find` projection, or return the MongoError."""
    before = repr(doc)
    try:
        filter_ = None if query is None else compile_filter(query, CTX)
        out = compile_projection(spec, CTX, filter_).apply(doc, ENV)
    except MongoError as error:
        return error
    assert repr(doc) == before, "the document itself was changed"
    return out


def check_projection(case: ProjectionCase) -> None:
    page, doc, spec, expected = case
    agrees(page, project(doc, spec), expected)


def table(cases: Sequence[Any]) -> Any:
    """Return a decorator that parametrizes a test with the cases."""
    ids = [f"{case[0]}-{number}" for number, case in enumerate(cases)]
    return pytest.mark.parametrize("case", cases, ids=ids)
