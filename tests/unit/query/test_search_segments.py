"""Searches on segments equal naive ones, and their costs do not grow with the index."""

from __future__ import annotations

import hashlib
import random
import re
import tracemalloc
from functools import cache
from typing import Any

import pytest
from bson import Binary, DatetimeMS, Int64, ObjectId
from msgspec.structs import replace

from psdb_base.encoding import bson_codec
from psdb_query.search.engines import parse_definition
from psdb_query.search.fulltext.analysis.version import SOURCE_DIGEST
from psdb_query.search.fulltext.index import indexer
from psdb_query.search.fulltext.index.contents import FullTextContents
from psdb_query.search.fulltext.matching import phrases
from psdb_query.search.segments import builders, encoding
from psdb_query.search.segments.contents import ExpansionError
from psdb_query.search.vector import contents as vector_contents
from support import search_kit
from support.full_text_kit import (
    SMALL_THRESHOLDS,
    Doc,
    Index,
    at_pause_points,
    publish,
    settle,
    static,
    text,
)
from support.slices import seeds
from support.sources import ROOT
from support.thresholds import shrunk
from support.work import calls_of

SEEDS = seeds("PSDB_FULL_TEXT_SEEDS", 1, 6)
KEYWORDS = static(t={"type": "string", "analyzer": "lucene.keyword"})


@pytest.fixture
def small() -> Any:
    with shrunk(SMALL_THRESHOLDS):
        yield


def word(rng: random.Random, letters: str = "ab\0éê日😀", longest: int = 5) -> str:
    return "".join(rng.choices(letters, k=rng.randint(1, longest)))


def in_batches(index: Index, texts: list[str]) -> Index:
    """Spread texts over several segments, which also hold deleted documents."""
    for key, source in enumerate(texts):
        index.put(key, {"t": source})
        index.put(1000 + key % 3, {"t": source[::-1]})
        if key % 17 == 0:
            index.advance()
    for key in range(3):
        index.remove(1000 + key)
    return index


def distance(a: str, b: str) -> int:
    @cache
    def between(i: int, j: int) -> int:
        if not i or not j:
            return i + j
        costs = [
            between(i - 1, j),
            between(i, j - 1),
            between(i - 1, j - 1) - (a[i - 1] == b[j - 1]),
        ]
        if i > 1 and j > 1 and a[i - 2 : i] == b[j - 2 : j][::-1]:
            costs.append(between(i - 2, j - 2))
        return 1 + min(costs)

    return between(len(a), len(b))


@pytest.mark.long
@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("seed", SEEDS)
def test_dictionary_walks_find_what_a_scan_finds(seed: int) -> None:
    rng = random.Random(seed)
    terms = [word(rng) for _ in range(120)]
    index = in_batches(Index(definition=KEYWORDS), terms)

    def having(test: Any) -> list[int]:
        return [key for key, term in enumerate(terms) if test(term)]

    for _ in range(15):
        query, edits, fixed = word(rng), rng.randint(1, 2), rng.choice([0, 0, 1, 3])
        fuzzy = {"maxEdits": edits, "prefixLength": fixed, "maxExpansions": 1000}
        prefix = query[:fixed]
        assert index.found(text(query, fuzzy=fuzzy)) == [
            key
            for key, term in enumerate(terms)
            if term.startswith(prefix) and distance(term[len(prefix) :], query[fixed:]) <= edits
        ]
        wildcard = word(rng, "abé😀*?", 4)
        pattern = re.compile(wildcard.replace("?", ".").replace("*", ".*"))
        assert index.found({"wildcard": {"path": "t", "query": wildcard}}) == having(
            pattern.fullmatch
        )
        low, high = sorted((word(rng, "abé", 2), word(rng, "abé", 2)))
        found = index.found({"queryString": {"defaultPath": "t", "query": f"{{{low} TO {high}]"}})
        assert found == having(lambda term, low=low, high=high: low < term <= high)


@pytest.mark.sweep("0-nGram")
@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("tokenization", ["edgeGram", "nGram"])
@pytest.mark.parametrize("seed", SEEDS)
def test_autocomplete_scores_as_if_every_fragment_were_stored(seed: int, tokenization: str) -> None:
    rng = random.Random(seed)

    def words(most: int) -> str:
        letters = rng.choice(["abc", "abéд"])
        return " ".join(word(rng, letters, 4) for _ in range(rng.randint(1, most)))

    sizes = {"minGrams": rng.randint(1, 3), "maxGrams": rng.randint(4, 9)}
    definition = static(t={"type": "autocomplete", "tokenization": tokenization, **sizes})
    index, reference = Index(definition=definition), Index(definition=definition)
    root = reference.contents.root.mapping
    plain = replace(root.fields["t"]["autocomplete"], stored_analyzer=None, prefix_lengths=None)
    root = replace(root, fields={"t": {"autocomplete": plain}})
    reference.contents = FullTextContents(root, plain, {})
    texts = [words(5) for _ in range(25)]
    in_batches(index, texts)
    in_batches(reference, texts)
    for _ in range(10):
        fuzzy = rng.choice([None, {"maxEdits": 1, "prefixLength": 1}, {"maxExpansions": 5}])
        order = rng.choice(["any", "sequential"])
        spec = {
            "autocomplete": {"path": "t", "query": words(2), "tokenOrder": order, "fuzzy": fuzzy}
        }
        assert index.scores(spec) == reference.scores(spec), spec


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_sloppy_phrases_score_alike_on_arrays_and_one_by_one(seed: int, monkeypatch: Any) -> None:
    rng = random.Random(seed)
    index = Index(" ".join(rng.choices("abcd", k=rng.randint(1, 14))) for _ in range(60))
    for _ in range(25):
        query = " ".join(rng.choices("abcd", k=rng.randint(2, 4)))
        spec = {"phrase": {"path": "t", "query": query, "slop": rng.choice([1, 2, 5, 2**31 - 1])}}
        monkeypatch.setattr(phrases, "_FEW_DOCUMENTS", 1000)
        expected = index.scores(spec)
        monkeypatch.setattr(phrases, "_FEW_DOCUMENTS", rng.choice([0, 3]))
        assert index.scores(spec) == expected, spec


@pytest.mark.usefixtures("small")
def test_a_decoded_segment_gives_the_same_results() -> None:
    point = {"type": "Point", "coordinates": [1, 2]}
    line = {"type": "LineString", "coordinates": [[0, 0], [2, 4]]}
    definition = static(
        g={"type": "geo", "indexShapes": True}, e={"type": "embeddedDocuments", "dynamic": True}
    )
    definition["mappings"]["dynamic"] = True
    values = [True, 2.5, ObjectId(bytes(12)), Binary(bytes(16), 4), None, "text", ""]
    documents = [{"v": v, "g": [point, line][n % 2], "e": [{"n": n}]} for n, v in enumerate(values)]
    index = Index(documents, definition)
    index.advance()
    index.remove(1)
    specs: list[Doc] = [
        {"exists": {"path": "v"}, "sort": {"v": -1}},
        text("text", "v"),
        {"geoShape": {"path": "g", "relation": "intersects", "geometry": point}},
        {"embeddedDocument": {"path": "e", "operator": {"range": {"path": "e.n", "gt": 3}}}},
    ]
    expected = [[0, 2, 3, 4, 5, 6], [5], [0, 2, 3, 4, 5, 6], [4, 5, 6]]
    assert list(map(index.ranked, specs)) == expected
    views = []
    for view in index.contents.snapshot().views:
        encoded = encoding.EncodedSegment(view.segment)
        segment = encoding.decode_segment(encoded.header, encoded.pages.__getitem__)
        views.append(encoding.decode_live(segment, encoding.encode_live(view)))
    index.contents.install(views)
    assert list(map(index.ranked, specs)) == expected


@pytest.mark.usefixtures("small")
def test_a_deletion_during_a_merge_is_kept() -> None:
    index = Index()
    contents = index.contents
    for key in range(4):
        publish(contents, {key: {"t": "ant bee " * 20}, key + 10: {"t": "ant"}})
    writes: list[dict[int, Doc | None]] = [{0: None, 10: None, 1: {"t": "cat"}}]
    with at_pause_points(lambda: writes and publish(contents, writes.pop())):
        assert contents.merge()
    assert not writes
    assert [index.found(text(one)) for one in ("ant", "cat")] == [[2, 3, 11, 12, 13], [1]]


@pytest.mark.long
def test_the_segments_stay_few() -> None:
    index = Index()
    for key in range(200):
        index.put(key, {"t": " ".join(f"w{key}x{n}" for n in range(30))})
        index.advance()
        assert len(index.contents.snapshot().views) <= 8


def test_the_analysis_version_follows_the_code() -> None:
    package = ROOT / "lib/psdb_query/search/fulltext"
    paths = [*sorted(package.glob("analysis/*.py")), package / "index/indexer.py"]
    lines = [
        line
        for path in paths
        for line in path.read_text(encoding="utf-8").splitlines()
        if path.name != "version.py" and not line.startswith(("from ", "import "))
    ]
    digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]
    assert digest == SOURCE_DIGEST, "update SOURCE_DIGEST, so that stored indexes are rebuilt"


# -- costs ---------------------------------------------------------------------------------------


@cache
def catalog(count: int) -> Index:
    rng = random.Random(1)
    words = ["the", "of"] * 500 + [word(rng, "etaoinshrdlu", 9) for _ in range(count * 2)]
    documents = [
        {"t": " ".join(rng.choices(words, k=12)), "k": f"item {rng.random()}"} for _ in range(count)
    ]
    index = Index(documents, static(t=[{"type": "string"}, {"type": "autocomplete"}], k="token"))
    index.advance()
    return index


def test_an_autocomplete_index_takes_a_small_multiple_of_its_text() -> None:
    texts = [document["t"] for document in catalog(200).documents.values()]
    index = Index(texts, static(t="autocomplete"))
    index.advance()
    assert index.contents.size_bytes < 6 * sum(map(len, texts))


@pytest.mark.sweep("token range")
@pytest.mark.parametrize(
    "spec",
    [
        text("treason", fuzzy={"maxEdits": 1, "maxExpansions": 1}),
        {
            "autocomplete": {
                "path": "t",
                "query": "teh",
                "fuzzy": {"maxEdits": 1, "maxExpansions": 1},
            }
        },
        {"wildcard": {"path": "t", "query": "the*", "allowAnalyzedField": True}},
        {"phrase": {"path": "t", "query": "the of", "slop": 2}},
        {**text("the of"), "sort": {"k": 1}},
        {"range": {"path": "k", "gt": "item 0.5"}},
    ],
    ids=["fuzzy", "fuzzy autocomplete", "wildcard", "slop", "token sort", "token range"],
)
def test_a_first_query_does_no_python_work_per_term_or_document(spec: Doc) -> None:
    catalog(200).ranked(spec)  # imports what NumPy loads on first use
    index = catalog(4000)
    assert calls_of(lambda: next(index.results(spec, limit=10).hits(), None)) < 3000


def test_a_rare_field_costs_no_arrays() -> None:
    def wide(prefix: str) -> Index:
        return Index([{f"{prefix}{n}": "ant" if n % 2 else n for n in range(500)}])

    wide("g").advance()  # loads what is needed on first use, unless an earlier test has
    index = wide("f")
    assert calls_of(index.advance) < 100 * 500
    assert index.found(text("ant", "f499")) == index.found({"exists": {"path": "f2"}}) == [0]


def test_the_steps_of_a_search_do_not_depend_on_the_cache_of_sparse_columns() -> None:
    index = Index([{"t": "ant bee bean", "k": True, "n": 1}])
    clauses = [text("ant"), *({"exists": {"path": path}} for path in "kn")]
    index.advance()
    builders._expanded.cache_clear()

    def pause_points() -> int:
        points: list[None] = []
        with at_pause_points(lambda: points.append(None)):
            assert index.found({"compound": {"must": clauses}}) == [0]
        return len(points)

    assert pause_points() == pause_points()


def test_the_matches_of_all_clauses_are_not_in_memory_at_once() -> None:
    index, words = Index(["ant"] * 2000), " ".join(["ant"] * 200)
    index.found(text("ant"))
    for spec in (text(words), {"queryString": {"defaultPath": "t", "query": words}}):
        tracemalloc.start()
        try:
            index.results(spec)
            assert tracemalloc.get_traced_memory()[1] < 200 * 2000 * 4
        finally:
            tracemalloc.stop()


def test_a_write_that_changes_no_mapped_field_is_not_indexed() -> None:
    nested = {"type": "document", "fields": {"t": {"type": "string"}}}
    dynamic = {"mappings": {"dynamic": True, "fields": {"views": [], "d": nested}}}
    vectors = search_kit.vector_index()["definition"]
    vectors["fields"][1]["path"] = "d.t"
    for kind, definition in (
        ("search", static(d=nested)),
        ("search", dynamic),
        ("vectorSearch", vectors),
    ):
        contents = parse_definition(kind, definition).create_contents()

        def changes(views: int, title: str, contents: Any = contents) -> int:
            document = {"views": views, "v": [1.0] * 4, "d": [{"views": views, "t": title}]}
            before = contents.changes
            settle(contents, {1: document})
            return contents.changes - before

        assert [changes(1, "ant"), changes(2, "ant"), changes(2, "bee")] == [1, 0, 1]


@pytest.mark.parametrize("dimensions", [1, 10, 11, 384, 1001])
def test_an_array_of_doubles_is_not_decoded(dimensions: int, monkeypatch: Any) -> None:
    definition = search_kit.vector_index(numDimensions=dimensions)["definition"]
    contents = parse_definition("vectorSearch", definition).create_contents()
    read, types = vector_contents.read_vector, []
    monkeypatch.setattr(vector_contents, "read_vector", lambda v: types.append(type(v)) or read(v))
    vector = [n + 0.5 for n in range(dimensions)]
    others = [[Int64(1), *vector[1:]], [DatetimeMS(1), *vector[1:]], [1e39, *vector[1:]]]
    settle(contents, {key: {"v": v} for key, v in enumerate([vector, *others])})
    assert types == [Binary, list, list, Binary]
    (placed,) = contents.snapshot().columns(0, "v")
    assert placed.column.vectors.read().tolist() == [vector, [1, *vector[1:]]]


def test_the_filter_values_of_a_parent_are_stored_once() -> None:
    fields = [
        {"type": "vector", "path": "a.v", "numDimensions": 4, "similarity": "cosine"},
        {"type": "filter", "path": "g"},
    ]
    contents = parse_definition(
        "vectorSearch", {"nestedRoot": "a", "fields": fields}
    ).create_contents()
    document = {"a": [{"v": [1.0, 0.0, 0.0, 0.5]}] * 1000, "g": list(range(1000))}
    settle(contents, {1: document})
    assert contents.size_bytes < 2 * len(bson_codec.encode(document))


def test_expansion_is_limited_for_each_document(monkeypatch: Any) -> None:
    monkeypatch.setattr(indexer, "CHARACTERS_PER_DOCUMENT_MAX", 10)
    index = Index(["ant bee cat", "cat dog eel"])
    assert index.found(text("cat")) == [0, 1]
    index.put(7, {"t": "ant bee", "u": "cat dog"})
    with pytest.raises(ExpansionError, match="10 characters at the path 'u'") as caught:
        index.advance()
    assert caught.value.key == 7
    with pytest.raises(ExpansionError):
        Index([{"n" * 300: {"a": 1}}]).advance()
