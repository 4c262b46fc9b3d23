"""The vector search engine: scores, validation, and comparisons with a naive implementation."""

from __future__ import annotations

import random
from typing import Any

import pytest
from bson.binary import Binary
from bson.decimal128 import Decimal128

from psdb_base.errors import MongoError
from psdb_query.search.engines import parse_definition, parse_query
from psdb_query.search.model import SearchScope
from support import search_kit as kit
from support.full_text_kit import SMALL_THRESHOLDS, at_pause_points, settle
from support.search_kit import Doc
from support.slices import sample
from support.thresholds import shrunk


def contents_of(documents: list[Doc], similarity: str = "cosine", **options: Any) -> Any:
    definition = kit.vector_index(similarity=similarity, **options)["definition"]
    contents = parse_definition("vectorSearch", definition).create_contents()
    settle(contents, dict(enumerate(documents, 1)))
    return contents


def put(contents: Any, key: int, document: Doc | None) -> None:
    settle(contents, {key: document})


def search(contents: Any, stage: Doc, scope: SearchScope | None = None) -> list[Doc]:
    query = parse_query("$vectorSearch", stage["$vectorSearch"])
    hits = query.search(contents, scope or SearchScope()).hits()
    return [{"_id": hit.key, "score": hit.score} for hit in hits]


@pytest.fixture
def small_slices() -> Any:
    with shrunk(SMALL_THRESHOLDS):
        yield


@pytest.mark.parametrize(
    ("similarity", "score"),
    [
        ("cosine", 0.9850712418556213),
        ("dotProduct", 0.8999999761581421),
        ("euclidean", 0.9259259104728699),
    ],
)
def test_scores_are_those_of_mongodb(similarity: str, score: float) -> None:
    contents = contents_of([{"v": [0.8, 0.2, 0, 0]}], similarity)
    assert search(contents, kit.nearest([1, 0, 0, 0])) == [{"_id": 1, "score": score}]


@pytest.mark.long
@pytest.mark.usefixtures("small_slices")
@pytest.mark.parametrize("seed", sample(range(30), 3))
def test_results_equal_a_naive_search_under_writes(seed: int) -> None:
    rng, similarity = random.Random(seed), kit.SIMILARITIES[seed % 3]
    contents, documents = contents_of([], similarity), {}
    for removals in (0, 0.1, 0.3, 0.95, 0.95, 0.1):
        for key in rng.choices(range(1, 200), k=150):
            if rng.random() < removals:
                put(contents, key, None)
                documents.pop(key, None)
            else:
                documents[key] = kit.random_fields(rng)
                put(contents, key, documents[key])
        for limit in (1, 5, 30, 500):
            pre_filter = kit.random_filter(rng) if rng.random() < 0.7 else {}
            stage = kit.nearest(kit.random_vector(rng), limit, filter=pre_filter)
            orphans = set(rng.sample(range(1, 200), rng.choice([0, 50])))
            owned = {key: doc for key, doc in documents.items() if key not in orphans}
            scores = kit.vector_scores(owned, stage["$vectorSearch"], similarity)
            kit.assert_best(search(contents, stage, SearchScope([*orphans])), scores, limit)


@pytest.mark.usefixtures("small_slices")
def test_writes_during_a_scan_do_not_hide_other_documents() -> None:
    rng = random.Random(1)
    documents = {key: {"v": kit.random_vector(rng), "g": key % 2} for key in range(1, 301)}
    contents = contents_of(list(documents.values()))
    others = list(range(2, 301, 2))

    def write() -> None:
        for key in rng.sample(others, 20):
            put(contents, key, None)
        others.append(others[-1] + 2)
        put(contents, others[-1], {"v": kit.random_vector(rng), "g": 0})

    stage = kit.nearest([1, 0, 0, 0], 300, filter={"g": {"$eq": 1}})
    scores = kit.vector_scores(documents, stage["$vectorSearch"], "cosine")
    with at_pause_points(write):
        found = search(contents, stage)
    kit.assert_best(found, scores)


def test_small_distances_between_long_vectors_are_exact() -> None:
    contents = contents_of([{"v": [5000, 5000, 5000, n / 64]} for n in range(200)], "euclidean")
    found = search(contents, kit.nearest([5000, 5000, 5000, 100.25 / 64], 3))
    assert [row["_id"] for row in found] == [101, 102, 100]


@pytest.mark.parametrize("similarity", kit.SIMILARITIES)
@pytest.mark.parametrize("scale", [1e-40, 1e-20, 1e20, 3e38])
def test_extreme_magnitudes_have_finite_scores(similarity: str, scale: float) -> None:
    contents = contents_of([{"v": [scale, scale, 0, 0]}, {"v": [-scale, 0, 0, 0]}], similarity)
    found = search(contents, kit.nearest([scale, scale, 0, 0]))
    assert [row["_id"] for row in found] == [1, 2]
    assert all(0 <= row["score"] < 1e39 for row in found)


def test_each_element_type_is_searched_separately() -> None:
    def int8(*values: int) -> Binary:
        return Binary(b"\x03\x00" + bytes(value % 256 for value in values) + bytes(6), 9)

    stored = [[1.0] * 8, int8(3, -4), Binary(b"\x10\x00\xf0", 9), int8(0, 1)]
    contents = contents_of([{"v": v} for v in stored], "euclidean", numDimensions=8)
    assert search(contents, kit.nearest([1] * 8)) == [{"_id": 1, "score": 1}]
    kit.assert_best(search(contents, kit.nearest(int8(0, 0))), {2: 1 / 26, 4: 1 / 2})
    assert search(contents, kit.nearest(Binary(b"\x10\x00\xf3", 9))) == [{"_id": 3, "score": 0.75}]


def test_nested_vectors_are_filtered_and_combined_per_document() -> None:
    fields = [
        {"type": "vector", "path": "a.v", "numDimensions": 1, "similarity": "dotProduct"},
        {"type": "filter", "path": "a.n"},
        {"type": "filter", "path": "g"},
    ]
    definition = parse_definition("vectorSearch", {"nestedRoot": "a", "fields": fields})
    contents = definition.create_contents()
    put(contents, 1, {"g": 1, "a": [{"n": 1, "v": [1]}, {"n": 2, "v": [0]}]})
    put(contents, 2, {"g": 2, "a": [{"n": 2, "v": [0.75]}]})

    def scores(**options: Any) -> list[tuple[int, float]]:
        found = search(contents, kit.nearest([1], path="a.v", **options))
        return [(row["_id"], row["score"]) for row in found]

    assert scores() == [(1, 1), (2, 0.875)]
    assert scores(nestedOptions={"scoreMode": "avg"}) == [(2, 0.875), (1, 0.75)]
    assert scores(filter={"a.n": 2}, parentFilter={"g": 1}) == [(1, 0.5)]
    assert scores(filter={"g": 1}) == []
    put(contents, 1, {"a": [{"v": [-1]}]})
    assert scores() == [(2, 0.875), (1, 0)]
    put(contents, 1, {"a": [{}] * 9999 + [{"v": [0]}, {"v": [1]}]})
    assert scores() == [(2, 0.875), (1, 0.5)]


def test_the_number_of_candidates_is_optional() -> None:
    contents = contents_of([{"v": [1, n, 0, 0]} for n in range(3)])
    hits = search(contents, kit.nearest([1, 0, 0, 0], 2, exact=False))
    assert [hit["_id"] for hit in hits] == [1, 2]


def test_an_index_may_have_only_filter_fields() -> None:
    definition = {"fields": [{"type": "filter", "path": "f"}]}
    assert parse_definition("vectorSearch", definition).normalized == definition


@pytest.mark.long
def test_memory_follows_the_number_of_vectors() -> None:
    vector = kit.binary_vector([1.0] * 384)
    contents = contents_of([{"v": vector, "f": n % 5} for n in range(1000)], numDimensions=384)
    assert contents.size_bytes < 1.3 * 1000 * 384 * 4
    settle(contents, dict.fromkeys(range(1, 901)))
    assert contents.size_bytes < 1.6 * 100 * 384 * 4


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"path": "f"}, "f is not indexed as vector"),
        ({"queryVector": [1, 2]}, "indexed with 4 dimensions but queried with 2"),
        ({"queryVector": [0, 0, 0, 0]}, "zero vector"),
        ({"queryVector": [1e39, 0, 0, 0]}, "finite"),
        ({"queryVector": [True, 0, 0, 0]}, "only numbers"),
        ({"queryVector": Binary(b"\x27\x00\x01", 9)}, "malformed"),
        ({"queryVector": Binary(b"", 9)}, "malformed"),
        ({"filter": {"x": 1}}, "Path 'x' needs to be indexed as filter"),
        ({"filter": {"f": {"$size": 1}}}, r"does not support \$size"),
        ({"filter": {"f": Decimal128("1")}}, "supports only values"),
        ({"filter": {"f": {"$in": [1, "a"]}}}, "of one type"),
        ({"filter": {"f": {"$in": []}}}, "nonempty"),
        ({"filter": {"$or": [{"f": 1}] * 1025}}, "more than 1024 conditions"),
        ({"numCandidates": 10}, "must be omitted"),
        ({"exact": False, "numCandidates": 9}, "less than or equal to numCandidates"),
        ({"exact": False, "numCandidates": 10_001}, "within bounds"),
        ({"query": {"text": "a"}}, "embedding service"),
        ({"nestedOptions": {}}, "nestedRoot"),
        ({"returnStoredSource": True}, "not configured"),
    ],
)
def test_invalid_queries(options: Doc, message: str) -> None:
    with pytest.raises(MongoError, match=message) as caught:
        search(contents_of([]), kit.nearest([1, 0, 0, 0], **options))
    assert caught.value.code == 8


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"numDimensions": 8193}, "within bounds"),
        ({"similarity": "manhattan"}, "must be one of"),
        ({"path": "f"}, "duplicates the path"),
        ({"type": "autoEmbed"}, "embedding service"),
        ({"metric": 1}, 'unrecognized field "metric"'),
        ({"hnswOptions": {"maxEdges": 1}}, "within bounds"),
    ],
)
def test_invalid_definitions(options: Doc, message: str) -> None:
    definition = kit.vector_index()["definition"]
    definition["fields"][0] |= options
    with pytest.raises(MongoError, match=message) as caught:
        parse_definition("vectorSearch", definition)
    assert caught.value.code == 8
