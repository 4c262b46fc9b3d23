"""Naive implementations of vector and text search, and random inputs to compare them on."""

from __future__ import annotations

import math
import operator
import random
import struct
from collections import Counter
from typing import Any

import pytest
from bson.binary import Binary
from pymongo.operations import SearchIndexModel

Doc = dict[str, Any]

DIMENSIONS = 4
SIMILARITIES = ("cosine", "dotProduct", "euclidean")
WORDS = ("ant", "bee", "cat", "dog", "eel", "fox", "gnu")
_VALUES = (0, 1, 2.5, 3, "a", "b", True, None)
_RANGES = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def vector_index(name: str = "vectors", similarity: str = "cosine", **options: Any) -> Doc:
    """Return an index on the vector `v` with the filter paths `f` and `g`."""
    vector = {"type": "vector", "path": "v", "numDimensions": DIMENSIONS, "similarity": similarity}
    fields = [vector | options, {"type": "filter", "path": "f"}, {"type": "filter", "path": "g"}]
    return {"name": name, "type": "vectorSearch", "definition": {"fields": fields}}


TEXT_INDEX: Doc = {
    "name": "default",
    "definition": {"mappings": {"fields": {"t": {"type": "string"}, "k": {"type": "token"}}}},
}
ALL_INDEXES = [*(vector_index(name, name) for name in SIMILARITIES), TEXT_INDEX]


def create(collection: Any, indexes: list[Doc]) -> list[str]:
    """Create search indexes through PyMongo, and return their names."""
    return collection.create_search_indexes([SearchIndexModel(**index) for index in indexes])


def nearest(vector: Any, limit: int = 10, index: str = "vectors", **options: Any) -> Doc:
    """Return a `$vectorSearch` stage."""
    spec = {"index": index, "path": "v", "queryVector": vector, "limit": limit, "exact": True}
    return {"$vectorSearch": spec | options}


def matching(words: str, **options: Any) -> Doc:
    """Return a `$search` stage."""
    return {"$search": {"text": {"query": words, "path": "t"}, **options}}


SCORES: Doc = {"$project": {"score": {"$meta": "score"}}}


def binary_vector(values: list[float]) -> Binary:
    return Binary(struct.pack(f"<2B{len(values)}f", 0x27, 0, *values), 9)


# -- random inputs -------------------------------------------------------------------------------


def random_vector(rng: random.Random) -> list[float]:
    """Return a nonzero vector that float32 represents exactly. Ties between scores are common."""
    return [rng.randint(1, 8) / 8, *(rng.randint(-8, 8) / 8 for _ in range(DIMENSIONS - 1))]


def random_fields(rng: random.Random) -> Doc:
    """Return the fields of a document. Some are missing, and some cannot be indexed."""
    vector = random_vector(rng)
    unusable = rng.choice([vector[1:], "text", [*vector[1:], math.inf], [*vector[1:], None]])
    fields = {
        "v": rng.choices([vector, binary_vector(vector), unusable], [6, 3, 1])[0],
        "f": rng.choice([*_VALUES, rng.sample(_VALUES, rng.randint(0, 3))]),
        "g": rng.randrange(1000),
        "t": " ".join(rng.choices(WORDS, k=rng.randint(1, 6))),
        "k": rng.choice(WORDS[:3]),
    }
    return {name: value for name, value in fields.items() if rng.random() < 0.9}


def random_filter(rng: random.Random, depth: int = 2) -> Doc:
    if depth and rng.random() < 0.4:
        clauses = [random_filter(rng, depth - 1) for _ in range(rng.randint(1, 3))]
        return {rng.choice(["$and", "$or", "$nor"]): clauses}
    if rng.random() < 0.3:
        return {"g": {rng.choice(list(_RANGES)): rng.randrange(1000)}}
    condition = rng.choice(
        [
            {rng.choice(["$eq", "$ne"]): rng.choice(_VALUES)},
            {rng.choice(list(_RANGES)): rng.choice(_VALUES[:-1])},
            {rng.choice(["$in", "$nin"]): rng.choice([[0, 2.5], ["a"], [True]])},
            {"$exists": rng.random() < 0.5},
        ]
    )
    return {"f": {"$not": condition} if rng.random() < 0.2 else condition}


# -- naive searches ------------------------------------------------------------------------------


def passes(document: Doc, pre_filter: Doc) -> bool:
    for name, operand in pre_filter.items():
        if name.startswith("$"):
            results = [passes(document, clause) for clause in operand]
            passed = {"$and": all(results), "$or": any(results), "$nor": not any(results)}[name]
        else:
            value = document.get(name, [])
            passed = _holds(value if type(value) is list else [value], operand)
        if not passed:
            return False
    return True


def _holds(values: list[Any], condition: Doc) -> bool:
    ((name, operand),) = condition.items()
    if name == "$not":
        return not _holds(values, operand)
    if name == "$exists":
        return bool(values) == operand
    compare = _RANGES.get(name, operator.eq)
    found = any(
        _kind(value) is _kind(other) and compare(value, other)
        for value in values
        for other in (operand if name in ("$in", "$nin") else [operand])
    )
    return found != (name in ("$ne", "$nin"))


def _kind(value: Any) -> type:
    return float if type(value) is int else type(value)


def vector_scores(documents: dict[Any, Doc], spec: Doc, similarity: str) -> dict[Any, float]:
    """Return the score of every document that a `$vectorSearch` may return."""
    query, scores = spec["queryVector"], {}
    for key, document in documents.items():
        vector = document.get("v")
        if type(vector) is Binary:
            vector = list(struct.unpack(f"<{DIMENSIONS}f", vector[2:]))
        if type(vector) is not list or len(vector) != DIMENSIONS or {None, math.inf} & {*vector}:
            continue
        if passes(document, spec.get("filter", {})):
            dot = sum(map(operator.mul, vector, query))
            scores[key] = {
                "cosine": (1 + dot / math.hypot(*vector) / math.hypot(*query)) / 2,
                "dotProduct": max(0, (1 + dot) / 2),
                "euclidean": 1 / (1 + math.dist(vector, query) ** 2),
            }[similarity]
    return scores


def text_scores(documents: dict[Any, Doc], words: str) -> dict[Any, float]:
    """Return the BM25 score of every document that contains one of the distinct words."""
    texts = {key: Counter(doc["t"].split()) for key, doc in documents.items() if "t" in doc}
    average = sum(text.total() for text in texts.values()) / max(len(texts), 1)
    scores: dict[Any, float] = {}
    for word in words.split():
        having = {key: text for key, text in texts.items() if word in text}
        idf = math.log(1 + (len(texts) - len(having) + 0.5) / (len(having) + 0.5))
        for key, text in having.items():
            saturation = text[word] + 1.2 * (0.25 + 0.75 * text.total() / average)
            scores[key] = scores.get(key, 0) + idf * text[word] / saturation
    return scores


def assert_best(found: list[Doc], scores: dict[Any, float], limit: int | None = None) -> None:
    """Assert that `{_id, score}` rows are the best of `scores`, with ties in any order."""
    expected = sorted(scores.values(), reverse=True)[:limit]
    assert len({row["_id"] for row in found}) == len(found)
    assert [row["score"] for row in found] == pytest.approx(expected, abs=1e-5)
    assert [scores.get(row["_id"]) for row in found] == pytest.approx(expected, abs=1e-5)
