"""Random searches equal a naive evaluation, under inserts, updates, deletes and merges."""

from __future__ import annotations

import copy
import heapq
import math
import random
import re
from collections import Counter
from contextlib import suppress
from functools import cache
from itertools import islice, permutations
from typing import Any

import pytest
from bson import DatetimeMS, Int64

from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_query.search.fulltext.query import parse_query
from psdb_query.search.model import SearchScope
from support.full_text_kit import SMALL_THRESHOLDS, Doc, Index, at_pause_points, static, text
from support.slices import seeds, size
from support.thresholds import shrunk

WORDS = ("ant", "and", "tan", "bee", "been", "cat", "coat", "dog")
DEFINITION = static(
    t="string",
    k=[{"type": "token"}, {"type": "number"}],
    n="number",
    e={"type": "embeddedDocuments", "dynamic": True},
)
Scores = dict[Any, float]
SEEDS = seeds("PSDB_FULL_TEXT_SEEDS", 1, 6)


@pytest.fixture(autouse=True)
def small_thresholds() -> Any:
    with shrunk(SMALL_THRESHOLDS):
        yield


# -- random inputs -------------------------------------------------------------------------------


def words(rng: random.Random, most: int) -> str:
    return " ".join(rng.choices(WORDS, k=rng.randint(1, most)))


def random_document(rng: random.Random, *, is_root: bool = True) -> Doc:
    def one_or_several(make: Any) -> Any:
        return make() if rng.random() < 0.7 else [make() for _ in range(rng.randint(0, 3))]

    fields = {
        "t": one_or_several(lambda: words(rng, 6)),
        "k": one_or_several(lambda: rng.choice([*WORDS[:4], 1, 2.5, None])),
        "n": one_or_several(lambda: rng.randrange(10)),
        "e": one_or_several(lambda: random_document(rng, is_root=False)) if is_root else [],
    }
    return {name: value for name, value in fields.items() if rng.random() < 0.85}


def random_operator(rng: random.Random, depth: int = 2, prefix: str = "") -> Doc:
    t, n = {"path": f"{prefix}t"}, {"path": f"{prefix}n"}
    choices: list[Doc] = [
        {"text": {**t, "query": words(rng, 3), "matchCriteria": rng.choice(["any", "all"])}},
        {"text": {**t, "query": words(rng, 1), "fuzzy": {"maxEdits": rng.randint(1, 2)}}},
        {"phrase": {**t, "query": words(rng, 3)}},
        {
            "wildcard": {
                **t,
                "query": rng.choice(["a*", "*a?", "b??n", "*"]),
                "allowAnalyzedField": True,
            }
        },
        {"range": {**n, "gte": rng.randrange(5), "lt": rng.randrange(5, 10)}},
        {"in": {**n, "value": rng.sample(range(10), 2)}},
        {"near": {**n, "origin": rng.randrange(10), "pivot": 2}},
        {"exists": n},
    ]
    if not prefix:
        choices.append({"in": {"path": "k", "value": rng.sample(WORDS, 2)}})
    if depth and not prefix and rng.random() < 0.15:
        choices = [{"embeddedDocument": {"path": "e", "operator": random_operator(rng, 1, "e.")}}]
    elif depth and rng.random() < 0.5:
        clauses = {
            name: [random_operator(rng, depth - 1, prefix) for _ in range(rng.randint(1, 2))]
            for name in rng.sample(["must", "filter", "should", "mustNot"], rng.randint(1, 3))
        }
        minimum = rng.randint(0, len(clauses.get("should", [])))
        choices = [{"compound": {**clauses, "minimumShouldMatch": minimum}}]
    operator = rng.choice(choices)
    if rng.random() < 0.2:
        next(iter(operator.values()))["score"] = {rng.choice(["boost", "constant"]): {"value": 3}}
    return operator


def random_write(rng: random.Random, index: Index) -> None:
    if rng.random() < 0.25:
        index.remove(rng.randrange(50))
    else:
        index.put(rng.randrange(50), random_document(rng))


# -- naive evaluation ----------------------------------------------------------------------------


def listed(document: Doc, path: str) -> list[Any]:
    value = document.get(path.removeprefix("e."), [])
    return value if type(value) is list else [value]


@cache
def edits(a: str, b: str) -> int:
    if not a or not b:
        return len(a + b)
    costs = [edits(a[1:], b) + 1, edits(a, b[1:]) + 1, edits(a[1:], b[1:]) + (a[0] != b[0])]
    if len(a) > 1 and a[:2] == b[1::-1]:
        costs.append(edits(a[2:], b[2:]) + 1)
    return min(costs)


def total(parts: list[Scores], *, required: int = 1) -> Scores:
    counts = Counter(key for part in parts for key in part)
    return {
        key: sum(part.get(key, 0) for part in parts) for key in counts if counts[key] >= required
    }


def naive_text(documents: dict[Any, Doc], name: str, spec: Doc) -> Scores:
    texts = {key: [one.split() for one in listed(doc, "t")] for key, doc in documents.items()}
    lengths = {key: sum(map(len, values)) for key, values in texts.items() if values}

    def occurrences(terms: list[str]) -> Counter[Any]:
        return Counter(
            key
            for key, values in texts.items()
            for value in values
            for at in range(len(value))
            if value[at : at + len(terms)] == terms
        )

    def bm25(terms: list[str], frequency: int = 0, boost: float = 1) -> Scores:
        frequencies = [frequency or len(occurrences([term])) for term in terms]
        idf = sum(math.log(1 + (len(lengths) - n + 0.5) / (n + 0.5)) for n in frequencies)
        average = sum(lengths.values()) / max(len(lengths), 1)
        return {
            key: boost * idf * f / (f + 1.2 * (0.25 + 0.75 * lengths[key] / average))
            for key, f in occurrences(terms).items()
        }

    query = spec["query"]
    if name == "phrase":
        return bm25(query.split())
    if name == "wildcard":
        pattern = query.replace("?", ".").replace("*", ".*")
        return {
            key: 1 for word in WORDS if re.fullmatch(pattern, word) for key in occurrences([word])
        }
    if "fuzzy" in spec:
        similar = [word for word in WORDS if edits(word, query) <= spec["fuzzy"]["maxEdits"]]
        frequency = max(len(occurrences([word])) for word in similar)
        boosts = {word: 1 - edits(word, query) / min(len(word), len(query)) for word in similar}
        return total([bm25([word], frequency, boost) for word, boost in boosts.items()])
    parts = [bm25([term]) for term in query.split()]
    return total(parts, required=len(parts) if spec["matchCriteria"] == "all" else 1)


def naive_compound(documents: dict[Any, Doc], spec: Doc) -> Scores:
    must, filters, should, must_not = (
        [naive(documents, clause) for clause in spec.get(name, [])]
        for name in ("must", "filter", "should", "mustNot")
    )
    minimum = max(spec["minimumShouldMatch"], bool(should and not must and not filters))
    return {
        key: sum(part.get(key, 0) for part in must + should)
        for key in documents
        if all(key in part for part in must + filters)
        and sum(key in part for part in should) >= minimum
        and not any(key in part for part in must_not)
    }


def naive_value(name: str, spec: Doc, value: Any) -> float:
    if name == "near":
        return spec["pivot"] / (spec["pivot"] + abs(value - spec["origin"]))
    if name == "range":
        return spec["gte"] <= value < spec["lt"]
    return name == "exists" or value in spec["value"]


def naive(documents: dict[Any, Doc], operator: Doc) -> Scores:
    ((name, spec),) = operator.items()
    if name == "compound":
        scores = naive_compound(documents, spec)
    elif name == "embeddedDocument":
        children = {
            (key, at): one
            for key, doc in documents.items()
            for at, one in enumerate(listed(doc, "e"))
        }
        scores = total(
            [{key: score} for (key, _), score in naive(children, spec["operator"]).items()]
        )
    elif "query" in spec:
        scores = naive_text(documents, name, spec)
    else:
        best = {
            key: max((naive_value(name, spec, one) for one in listed(doc, spec["path"])), default=0)
            for key, doc in documents.items()
        }
        scores = {key: float(score) for key, score in best.items() if score}
    if "score" in spec:
        return {key: 3 * score if "boost" in spec["score"] else 3 for key, score in scores.items()}
    return scores


def naive_order(documents: dict[int, Doc], keys: Any, sort: Doc) -> list[int]:
    ordered = sorted(keys)
    for path, spec in reversed(sort.items()):
        missing = (3 if spec["noData"] == "highest" else 0, 0)

        def rank(key: int, path: str = path, spec: Doc = spec, missing: Any = missing) -> Any:
            values = listed(documents[key], path)
            ranks = [missing if v is None else (1 + (type(v) is str), v) for v in values]
            return (max if spec["order"] < 0 else min)(ranks, default=missing)

        ordered.sort(key=rank, reverse=spec["order"] < 0)
    return ordered


FACETS = {
    "k": {"type": "string", "path": "k", "numBuckets": 3},
    "n": {"type": "number", "path": "n", "boundaries": [2, 5, 8], "default": "other"},
}


def naive_meta(matched: list[Doc]) -> Doc:
    strings = Counter(v for doc in matched for v in set(listed(doc, "k")) if type(v) is str)
    names = ["other"] * 2 + [2] * 3 + [5] * 3 + ["other"] * 2
    numbers = Counter(name for doc in matched for name in {names[v] for v in listed(doc, "n")})
    buckets = {
        "k": sorted(strings.items(), key=lambda pair: (-pair[1], pair[0]))[:3],
        "n": [(name, numbers[name]) for name in (2, 5, "other")],
    }
    facets = {
        name: {"buckets": [{"_id": value, "count": count} for value, count in pairs]}
        for name, pairs in buckets.items()
    }
    return {"count": {"lowerBound": len(matched)}, "facet": facets}


def random_sort(rng: random.Random) -> Doc:
    return {
        path: {"order": rng.choice([1, -1]), "noData": rng.choice(["lowest", "highest"])}
        for path in rng.sample(["k", "n"], rng.randint(1, 2))
    }


# -- properties ----------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_a_search_sees_the_documents_at_its_start(seed: int) -> None:
    rng, index = random.Random(seed), Index(definition=DEFINITION)

    def sometimes_write() -> None:
        if rng.random() < 0.1:
            random_write(rng, index)
            index.advance()

    for _ in range(size(60, 200)):
        for _ in range(rng.randrange(8)):
            random_write(rng, index)
        index.advance()
        documents, operator, sort = dict(index.documents), random_operator(rng), random_sort(rng)
        query = parse_query(
            {"facet": {"operator": operator, "facets": FACETS}, "sort": sort}, "$search"
        )

        with at_pause_points(sometimes_write):
            results = query.search(index.contents, SearchScope())
            summary = results.summary()
        expected = naive(documents, operator)
        found = {hit.key: hit.score for hit in results.hits()}
        assert found == pytest.approx(expected, abs=1e-5), operator
        assert list(found) == naive_order(documents, expected, sort)
        assert query.combine([summary]) == naive_meta([documents[key] for key in expected])


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_pages_and_facets_merge_across_shards(seed: int) -> None:
    rng = random.Random(seed)
    shards = {name: Index([random_document(rng) for _ in range(15)], DEFINITION) for name in "ab"}
    orphans = [3, 4]

    def search(spec: Doc) -> tuple[list[tuple[str, int]], list[str], Doc]:
        streams, summaries = [], []
        for name, index in shards.items():
            results = index.results(spec, shard=name, excluded=orphans)
            summaries.append(bson_codec.decode(bson_codec.encode(results.summary())))
            streams.append([(results.merge_key(hit), name, hit, results) for hit in results.hits()])
        rows = list(heapq.merge(*streams))
        assert [row[0] for row in rows] == sorted({row[0] for row in rows})
        tokens = [results.present(hit, {})[1]["searchSequenceToken"] for _, _, hit, results in rows]
        return (
            [(name, hit.key) for _, name, hit, _ in rows],
            tokens,
            parse_query(spec, "$search").combine(summaries),
        )

    for _ in range(size(15, 60)):
        operator = random_operator(rng, 1)
        sort = rng.choice(
            [None, random_sort(rng), {"s": {"$meta": "searchScore", "order": 1}, "k": -1}]
        )
        spec = {"facet": {"operator": operator, "facets": FACETS}, "sort": sort}
        found, tokens, meta = search(spec)
        assert sorted(found) == [
            (name, key)
            for name, index in shards.items()
            for key in sorted(naive(index.documents, operator).keys() - orphans)
        ]
        assert meta == naive_meta([shards[name].documents[key] for name, key in found])
        for at in rng.sample(range(len(found)), min(len(found), 2)):
            assert search({**spec, "searchAfter": tokens[at]})[::2] == (found[at + 1 :], meta)
            assert search({**spec, "searchBefore": tokens[at]})[0] == found[:at][::-1]


def test_a_sloppy_phrase_matches_if_any_arrangement_is_close_enough() -> None:
    rng = random.Random(1)
    texts = [rng.choices("abc", k=6) for _ in range(20)]
    index = Index(map(" ".join, texts))
    for _ in range(20):
        terms, slop = rng.choices("abc", k=3), rng.randint(1, 3)
        expected = {
            key
            for key, tokens in enumerate(texts)
            for places in permutations(range(6), 3)
            if [tokens[at] for at in places] == terms
            and max(origins := [at - n for n, at in enumerate(places)]) - min(origins) <= slop
        }
        spec = {"phrase": {"path": "t", "query": " ".join(terms), "slop": slop}}
        assert index.found(spec) == sorted(expected)


@pytest.mark.long
def test_rewriting_documents_does_not_grow_the_index() -> None:
    index = Index()
    sizes = []
    for version in range(300):
        index.put(version % 5, {"t": f"word{version} common", f"field{version}": version})
        index.advance()
        sizes.append(index.contents.size_bytes)
    assert max(sizes[200:]) <= 1.1 * max(sizes[:100])


def test_a_large_document_is_indexed_in_slices_and_appears_at_once() -> None:
    index = Index(["old"])
    index.advance()
    before = index.results(text("old new"))
    index.put(0, {"t": "new wörds " * 2000})
    query, seen = parse_query(text("old new"), "$search"), []

    def search() -> None:
        (hit,) = query.search(index.contents, SearchScope()).hits()
        seen.append(hit.score)

    with at_pause_points(search):
        index.advance()
    assert len(seen) > 4
    assert set(seen) == {next(before.hits()).score}
    assert [index.found(text(word)) for word in ("old", "new")] == [[], [0]]
    assert [hit.key for hit in before.hits()] == [0]


JUNK = (
    None,
    True,
    -1,
    0,
    2,
    1e308,
    math.nan,
    math.inf,
    Int64(2**63 - 1),
    DatetimeMS(-(2**63)),
    "",
    "e",
    "k",
    "*",
    "\\",
    [],
    [[]],
    {},
    {"wildcard": "*"},
)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_damaged_query_is_answered_or_rejected(seed: int) -> None:
    rng = random.Random(seed)
    odd = [dict.fromkeys("tkne", value) for value in JUNK]
    index = Index([*odd, *(random_document(rng) for _ in range(10))], DEFINITION)

    def slots(value: Any) -> list[tuple[Any, Any]]:
        keys = value if type(value) is dict else range(len(value)) if type(value) is list else ()
        return [slot for key in keys for slot in ((value, key), *slots(value[key]))]

    for _ in range(size(300, 1500)):
        facet = {"operator": random_operator(rng, 1), "facets": copy.deepcopy(FACETS)}
        spec = {
            "facet": facet,
            "sort": random_sort(rng),
            "highlight": {"path": "t"},
            "scoreDetails": True,
        }
        holder, key = rng.choice(slots(rng.choice([spec, facet["operator"]])))
        holder[key] = rng.choice(JUNK)
        with suppress(MongoError):
            results = index.results(spec)
            bson_codec.encode(results.summary())
            for hit in islice(results.hits(), 3):
                assert 0 <= hit.score < math.inf
                bson_codec.encode(results.present(hit, index.documents[hit.key])[1])
