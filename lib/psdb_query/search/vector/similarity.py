"""The similarity functions: exact scores, and fast estimates that preselect candidates.

A float32 matrix product is fast, but its rounding depends on a row's position, and it loses small
distances between long vectors. It therefore only preselects rows, with a margin that covers its
error. The candidates are then scored in float64, so equal vectors get equal scores on every server.
"""

from __future__ import annotations

import math
from typing import Final

from psdb_base.numpy_import import bitwise_count, np
from psdb_query.search.arrays import Array
from psdb_query.search.vector.values import is_bits

_EPSILON: Final = 2.0**-23
_SAFE_NORMS: Final = (1e-15, 1e15)
"""Products of norms in this range neither overflow nor underflow in float32."""


class Similarity:
    """The similarity of stored vectors to one query vector.

    A *closeness* is any measure that increases with the score.
    """

    def __init__(self, query: Array) -> None:
        self._query = query
        self._exact = query.astype(np.float64)
        self._norm = norm_of(query)

    def closeness(self, vectors: Array) -> Array:
        """Return the exact closeness of each row."""
        raise NotImplementedError

    def scores(self, closeness: Array) -> Array:
        """Convert closeness to MongoDB's scores."""
        raise NotImplementedError

    def estimate(self, vectors: Array, norms: Array) -> tuple[Array, float] | None:
        """Return the estimated closeness of each row and a bound on its error, if possible."""
        longest = float(norms.max())
        if not _SAFE_NORMS[0] < self._norm < _SAFE_NORMS[1] or longest > _SAFE_NORMS[1]:
            return None
        products = vectors.astype(np.float32, copy=False) @ self._query.astype(np.float32)
        return self._from_products(products, norms, longest, (len(self._query) + 8) * _EPSILON)

    def _from_products(
        self, products: Array, norms: Array, longest: float, relative_error: float
    ) -> tuple[Array, float] | None:
        raise NotImplementedError


class Cosine(Similarity):
    def closeness(self, vectors: Array) -> Array:
        wide = vectors.astype(np.float64)
        norms = np.sqrt((wide * wide).sum(axis=1))
        return np.divide((wide * self._exact).sum(axis=1), norms * self._norm)

    def scores(self, closeness: Array) -> Array:
        return np.clip((1 + closeness) / 2, 0, 1)  # type: ignore[no-any-return]

    def _from_products(
        self, products: Array, norms: Array, _longest: float, relative_error: float
    ) -> tuple[Array, float] | None:
        if norms.min() < _SAFE_NORMS[0]:
            return None
        return products / (norms * np.float32(self._norm)), relative_error


class DotProduct(Similarity):
    def closeness(self, vectors: Array) -> Array:
        products: Array = (vectors * self._exact).sum(axis=1)
        return products

    def scores(self, closeness: Array) -> Array:
        if self._query.dtype == np.int8:
            return 0.5 + closeness / (len(self._query) * 2**15)
        return np.maximum((1 + closeness) / 2, 0)  # type: ignore[no-any-return]

    def _from_products(
        self, products: Array, _norms: Array, longest: float, relative_error: float
    ) -> tuple[Array, float]:
        return products, relative_error * max(longest, _SAFE_NORMS[0]) * self._norm


class Euclidean(Similarity):
    """The closeness is the negated squared distance."""

    def closeness(self, vectors: Array) -> Array:
        difference = vectors - self._exact
        squares: Array = (difference * difference).sum(axis=1)
        return -squares

    def scores(self, closeness: Array) -> Array:
        return 1 / (1 - closeness)

    def _from_products(
        self, products: Array, norms: Array, longest: float, relative_error: float
    ) -> tuple[Array, float]:
        estimates = 2 * products - norms * norms - np.float32(self._norm**2)
        return estimates, relative_error * (longest + self._norm) ** 2


class Hamming(Similarity):
    """The Euclidean similarity of bit vectors. The closeness is the negated Hamming distance."""

    def closeness(self, vectors: Array) -> Array:
        distances: Array = bitwise_count(vectors ^ self._query).sum(axis=1, dtype=np.float64)
        return -distances

    def scores(self, closeness: Array) -> Array:
        return 1 + closeness / (8 * len(self._query))

    def estimate(self, vectors: Array, norms: Array) -> tuple[Array, float]:  # noqa: ARG002
        return self.closeness(vectors), 0.0


SIMILARITIES: Final[dict[str, type[Similarity]]] = {
    "cosine": Cosine,
    "dotProduct": DotProduct,
    "euclidean": Euclidean,
}


def norm_of(vector: Array) -> float:
    wide = vector.astype(np.float64)
    return math.sqrt(wide @ wide)


def unsuitable(name: str, vector: Array) -> str | None:
    """Return why a similarity function is undefined for a vector, or None."""
    if is_bits(vector) and name != "euclidean":
        return "bit vectors require the euclidean similarity function"
    if name == "cosine" and not vector.any():
        return "cosine similarity cannot be calculated against a zero vector"
    return None


def similarity_to(name: str, query: Array) -> Similarity:
    return Hamming(query) if is_bits(query) else SIMILARITIES[name](query)
