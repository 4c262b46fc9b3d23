"""The query of a `$vectorSearch` stage."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, is_among
from psdb_query.search.model import Hit, SearchScope, search_error
from psdb_query.search.options import INT32_MAX, Options
from psdb_query.search.segments.segment import ROOT
from psdb_query.search.segments.snapshot import Placed
from psdb_query.search.vector.contents import NESTED, VectorContents, VectorField
from psdb_query.search.vector.filters import Documents, PreFilter
from psdb_query.search.vector.scan import Scan
from psdb_query.search.vector.similarity import similarity_to, unsuitable
from psdb_query.search.vector.values import InvalidVectorError, dimensions_of, read_vector

CANDIDATES_MAX: Final = 10_000
_EXACT_LIMIT_MAX: Final = INT32_MAX - 17


class VectorResults:
    """The hits of a vector search, best first."""

    def __init__(self, keys: list[int], scores: list[float], shard: str) -> None:
        self._keys = keys
        self._scores = scores
        self._shard = shard

    def hits(self) -> Iterator[Hit]:
        return map(Hit, self._keys, self._scores)

    def present(self, hit: Hit, document: Document) -> tuple[Document, dict[str, Any]]:
        return document, {"vectorSearchScore": hit.score}

    def merge_key(self, hit: Hit) -> bytes:
        return order.key(-hit.score) + hit.key.to_bytes(8, "big") + self._shard.encode()

    def summary(self) -> Document:
        raise AssertionError("$vectorSearch has no $$SEARCH_META")


class VectorQuery:
    """A parsed `$vectorSearch`. As in MongoDB, unknown top-level options are ignored."""

    def __init__(self, spec: Document) -> None:
        options = Options(spec)
        self.index = options.string("index")
        self._path = options.string("path")
        self._vector = _query_vector(options)
        self._limit = _limit(options)
        self._filter = PreFilter(options.value("filter", {}), "filter")
        self._parent_filter = PreFilter(options.value("parentFilter", {}), "parentFilter")
        with options.child("nestedOptions", {}) as nested:
            self._score_mode = nested.choice("scoreMode", ("avg", "max"), "max")
        self._has_nested_options = options.has("nestedOptions")
        self._returns_stored_source = options.boolean("returnStoredSource", default=False)
        if options.has("searchNodePreference"):  # every member has its own index
            options.child("searchNodePreference").string("key")

    def combine(self, summaries: list[Document]) -> Document:  # noqa: ARG002
        raise AssertionError("$vectorSearch has no $$SEARCH_META")

    def search(self, contents: VectorContents, scope: SearchScope) -> VectorResults:
        field = self._check(contents)
        snapshot, level = contents.snapshot(), contents.level_of(self._path)
        columns = snapshot.columns(level, self._path, self._vector.dtype.char)
        orphans = np.sort(np.asarray(scope.excluded, np.int64))
        similarity = similarity_to(field.similarity, self._vector)
        scan = Scan(snapshot, columns, similarity, partial(self._eligible, orphans))
        if level == NESTED:
            keys, scores = scan.nearest_parents(self._limit, self._score_mode)
        else:
            keys, scores = scan.nearest(self._limit)
        return VectorResults(keys.tolist(), scores.tolist(), scope.shard)

    def _check(self, contents: VectorContents) -> VectorField:
        """Validate the query against its index, and return the field that it searches."""
        field = contents.fields.get(self._path)
        if field is None:
            raise search_error(f"{self._path} is not indexed as vector")
        if dimensions_of(self._vector) != field.dimensions:
            raise search_error(
                f"vector field is indexed with {field.dimensions} dimensions but queried with "
                f"{dimensions_of(self._vector)}"
            )
        if problem := unsuitable(field.similarity, self._vector):
            raise search_error(problem)
        for path in (*self._filter.paths, *self._parent_filter.paths):
            if path not in contents.filter_paths:
                raise search_error(f"Path '{path}' needs to be indexed as filter")
        if self._has_nested_options and contents.level_of(self._path) != NESTED:
            raise search_error(f"nestedOptions requires that {self._path} is in a nestedRoot")
        if self._returns_stored_source and not contents.stores_source:
            raise search_error("storedSource is not configured for this index")
        return field

    def _eligible(self, orphans: Array, placed: Placed) -> Array:
        """Return which documents of a column are live, are no orphans, and pass the pre-filters.

        For a nested vector, `filter` sees only its element and `parentFilter` only the rest.
        """
        view, segment = placed.view, placed.view.segment

        def passing(pre_filter: PreFilter, level: int, mask: Array) -> Array:
            if pre_filter.matches is None:
                return mask
            documents = Documents(len(mask), segment.columns.get(level, {}))
            return np.asarray(mask & pre_filter.matches(documents))

        mask = passing(self._parent_filter, ROOT, view.live())
        if len(orphans):
            mask = mask & ~is_among(segment.keys.read(), orphans)
        if placed.level == NESTED:
            mask = mask[segment.nestings[NESTED].roots.read()]
        return passing(self._filter, placed.level, mask)


def _query_vector(options: Options) -> Array:
    for name in ("model", "query"):
        if options.has(name):
            raise options.error("requires an embedding service; use queryVector instead", name)
    try:
        vector = read_vector(options.value("queryVector"))
    except InvalidVectorError as error:
        raise options.error(str(error), "queryVector") from None
    if not np.isfinite(vector).all():
        problem = "must contain only finite numbers in the range of float32"
        raise options.error(problem, "queryVector")
    return vector


def _limit(options: Options) -> int:
    """Return `limit`. Every search is exact, so `numCandidates` is only validated."""
    limit = options.integer("limit", low=1, high=_EXACT_LIMIT_MAX)
    is_exact = options.boolean("exact", default=False)
    if options.has("numCandidates"):
        if is_exact:
            raise options.error("must be omitted when exact is true", "numCandidates")
        if options.integer("numCandidates", low=1, high=CANDIDATES_MAX) < limit:
            raise options.error("should be less than or equal to numCandidates", "limit")
    return limit


def parse_query(spec: Document, _stage: str) -> VectorQuery:
    """Validate a `$vectorSearch` specification. Raises UnknownError (8) if it is invalid."""
    return VectorQuery(spec)
