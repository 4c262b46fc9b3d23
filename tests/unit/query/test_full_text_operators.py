"""The operators and options of `$search`, one example at a time."""

from __future__ import annotations

import math
from typing import Any

import pytest
from bson import Binary, DatetimeMS, Int64, ObjectId

from psdb_base.errors import MongoError
from psdb_query.search.fulltext.query import parse_query
from support.full_text_kit import Doc, Index, static, text

TEXTS = ["the quick brown fox", "a quick quick rabbit", "brown quack", "fox 42", "slow turtle"]


def phrase(query: str, **options: Any) -> Doc:
    return {"phrase": {"query": query, "path": "t", **options}}


def pattern(operator: str, query: str) -> Doc:
    return {operator: {"query": query, "path": "t", "allowAnalyzedField": True}}


def query_string(query: str) -> Doc:
    return {"queryString": {"defaultPath": "t", "query": query}}


def span(word: str) -> Doc:
    return {"term": {"path": "t", "query": word}}


def near(*words: str, **options: Any) -> Doc:
    return {"near": {"clauses": [*map(span, words)], **options}}


def point(x: float, y: float) -> Doc:
    return {"type": "Point", "coordinates": [x, y]}


def square(low: float, high: float) -> list[list[float]]:
    return [[low, low], [high, low], [high, high], [low, high], [low, low]]


def polygon(*rings: list[list[float]]) -> Doc:
    return {"type": "Polygon", "coordinates": list(rings)}


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (text("QUICK turtle"), [0, 1, 4]),
        (text("quick brown", matchCriteria="all"), [0]),
        (text("!"), []),
        (text("qiuck", fuzzy={"maxEdits": 1}), [0, 1]),
        (text("quick", fuzzy={"maxExpansions": 1}), [0, 1]),
        (text("quick", fuzzy={}), [0, 1, 2]),
        (text("quick", fuzzy={"prefixLength": 3}), [0, 1]),
        (text("fox", {"wildcard": "*"}), [0, 3]),
        (phrase("quick fox"), []),
        (phrase("quick fox", slop=1), [0]),
        (phrase("brown quick", slop=1), []),
        (phrase("brown quick", slop=2), [0]),
        (phrase("quick quick", slop=9), [1]),
        (pattern("wildcard", "QU?CK"), [0, 1, 2]),
        (pattern("wildcard", r"qu\*"), []),
        (pattern("regex", "uick"), []),
        (pattern("regex", r"(r|t)[^h]\w{4}"), [1, 4]),
        (pattern("regex", "q.*&~(.*a.*)"), [0, 1]),
        (pattern("regex", "<40-45>"), [3]),
        (query_string("fox AND (quick OR slow)"), [0]),
        (query_string("fox OR brown AND quack"), [2]),
        (query_string("quick NOT rabbit"), [0]),
        (query_string("NOT rabbit"), []),
        (query_string("*:* AND NOT t:(fox quick)"), [2, 4]),
        (query_string('"quick fox"~1 turtel~1'), [0, 4]),
        (query_string("Rab* /sl.w/"), [1, 4]),
        (query_string("{quack TO rabbit}"), [0, 1]),
        ({"term": {"path": "t", "query": "Fox"}}, []),
        ({"term": {"path": "t", "query": "qua", "prefix": True}}, [2]),
        ({"span": {"first": {"operator": span("fox"), "endPositionLte": 1}}}, [3]),
        ({"span": near("fox", "quick", slop=1)}, [0]),
        ({"span": near("fox", "quick", slop=1, inOrder=True)}, []),
        ({"span": {"subtract": {"include": span("brown"), "exclude": near("brown", "fox")}}}, [2]),
        (
            {
                "span": {
                    "contains": {
                        "big": near("quick", "fox", slop=1),
                        "little": span("brown"),
                        "spanToReturn": "inner",
                    }
                }
            },
            [0],
        ),
        ({"moreLikeThis": {"like": [{"t": "slow fox"}, {"other": "quack"}]}}, [0, 3, 4]),
        ({"compound": {"mustNot": text("quick brown")}}, [3, 4]),
        (
            {"compound": {"should": [*map(text, ("quick", "fox", "42"))], "minimumShouldMatch": 2}},
            [0, 3],
        ),
    ],
)
def test_text_operators(spec: Doc, expected: list[int]) -> None:
    assert Index(TEXTS).found(spec) == expected


def test_a_phrase_keeps_the_gaps_of_stop_words_and_stays_in_one_array_element() -> None:
    documents = ["king of spain", "king spain", {"t": ["king", "spain"]}]
    index = Index(documents, static(t={"type": "string", "analyzer": "lucene.english"}))
    assert index.found(phrase("kings in spain")) == [0]
    assert index.found(phrase("king spain", slop=5)) == [0, 1]
    assert index.found(query_string("the AND king")) == [0, 1, 2]


def test_bm25_and_its_details() -> None:
    index = Index(["a b", "a a " + "c " * 39, "d"])
    idf, average = math.log(1 + 1.5 / 2.5), 44 / 3
    expected = {
        0: idf / (1 + 1.2 * (0.25 + 0.75 * 2 / average)),
        1: idf * 2 / (2 + 1.2 * (0.25 + 0.75 * 40 / average)),  # the length 41 is stored as 40
    }
    assert index.scores(text("a")) == pytest.approx(expected)
    _, meta = index.rows({**text("a b", score={"boost": {"value": 2}}), "scoreDetails": True})[0]
    boost = meta["searchScoreDetails"]
    (total,) = boost["details"]
    assert boost["value"] == meta["searchScore"] == 2 * total["value"]
    idf_detail, tf_detail = total["details"][0]["details"][0]["details"]
    assert [part["value"] for part in idf_detail["details"]] == [2, 3]
    assert idf_detail["value"] * tf_detail["value"] == pytest.approx(expected[0])


@pytest.mark.parametrize(
    ("options", "same"),
    [
        ({}, False),
        ({"norms": "omit", "indexOptions": "docs"}, True),
        ({"similarity": {"type": "boolean"}}, True),
    ],
)
def test_field_options_remove_factors_of_the_score(options: Doc, same: bool) -> None:
    scores = Index(["a", "a a b"], static(t={"type": "string", **options})).scores(text("a"))
    assert (scores[0] == scores[1]) == same


@pytest.mark.parametrize(
    ("score", "expected"),
    [
        ({"boost": {"value": 3}}, [3, 3]),
        ({"boost": {"path": "n", "undefined": 7}}, [100, 7]),
        ({"constant": {"value": 5}}, [5, 5]),
        ({"function": {"log": {"path": "n"}}}, [2, 0]),
        ({"function": {"log1p": {"constant": 9}}}, [1, 1]),
        ({"function": {"add": [{"score": "relevance"}, {"constant": -3}, {"path": "n"}]}}, [98, 0]),
        (
            {"function": {"multiply": [{"constant": 2}, {"path": {"value": "n", "undefined": 4}}]}},
            [200, 8],
        ),
        (
            {"function": {"gauss": {"path": "n", "origin": 0, "offset": 50, "scale": 25}}},
            [1 / 16, 1],
        ),
    ],
)
def test_score_options(score: Doc, expected: list[float]) -> None:
    scores = Index([{"t": "a", "n": 100}, "a"]).scores({"exists": {"path": "t", "score": score}})
    assert [scores[0], scores[1]] == pytest.approx(expected)


@pytest.mark.parametrize(
    ("field", "query", "options", "expected"),
    [
        ({}, "CAF", {}, [0]),
        ({}, "c", {}, []),
        ({}, "cafe", {}, [0]),
        ({"foldDiacritics": False}, "cafe", {}, []),
        ({}, "noir ca", {}, [0, 1]),
        ({}, "noir ca", {"tokenOrder": "sequential"}, []),
        ({}, "cafe no", {"tokenOrder": "sequential"}, [0]),
        ({"maxGrams": 3}, "pinball", {}, [1]),
        ({}, "pimot", {"fuzzy": {"maxEdits": 1}}, [1]),
        ({"tokenization": "rightEdgeGram"}, "not", {}, [1]),
        ({"tokenization": "rightEdgeGram"}, "ino", {}, []),
        ({"tokenization": "nGram"}, "ot no", {"tokenOrder": "sequential"}, [1]),
    ],
)
def test_autocomplete(field: Doc, query: str, options: Doc, expected: list[int]) -> None:
    index = Index(["Café noir", "Pinot noir"], static(t={"type": "autocomplete", **field}))
    assert index.found({"autocomplete": {"path": "t", "query": query, **options}}) == expected


def test_synonyms() -> None:
    mapping = {"name": "s", "analyzer": "lucene.standard", "source": {"collection": "c"}}
    index = Index(
        ["i like nyc", "i like new york city", "new shoes", "beer", "pint"],
        {"mappings": {"dynamic": True}, "synonyms": [mapping]},
    )
    assert index.found(text("nyc", synonyms="s")) == [0]
    equivalent = {"mappingType": "equivalent", "synonyms": ["NYC", "New York City"]}
    explicit = {"mappingType": "explicit", "input": ["pint"], "synonyms": ["beer"]}
    index.contents.load_synonyms("s", [equivalent, explicit])
    assert index.found(text("like new york city", synonyms="s")) == [0, 1]
    assert index.found(text("nyc like", synonyms="s")) == []
    assert index.found(text("nyc like", synonyms="s", matchCriteria="all")) == [0, 1]
    assert index.found(text("nyc pint", synonyms="s", matchCriteria="any")) == [0, 1, 3]
    assert index.found(phrase("i nyc", synonyms="s", slop=1)) == [0, 1]
    assert index.found(text("beer", synonyms="s")) == [3]
    index.contents.load_synonyms("s", [{"mappingType": "explicit", "synonyms": ["a"]}])
    with pytest.raises(MongoError, match='"input" is required'):
        index.found(text("beer", synonyms="s"))


def test_values_match_only_their_own_type() -> None:
    uuid, oid = Binary(bytes(16), 4), ObjectId(bytes(12))
    values = [1, True, DatetimeMS(1), "1", None, uuid, oid]
    kinds = ("number", "boolean", "date", "token", "uuid", "objectId")
    index = Index([{"v": value} for value in values], static(v=[{"type": kind} for kind in kinds]))
    for key, value in enumerate(values):
        assert index.scores({"equals": {"path": "v", "value": value}}) == {key: 1}
    assert index.ranked({"exists": {"path": "v"}, "sort": {"v": 1}}) == [4, 0, 3, 5, 6, 1, 2]
    assert index.found({"range": {"path": "v", "gte": oid}}) == [6]
    assert index.scores({"near": {"path": "v", "origin": DatetimeMS(4), "pivot": 1}}) == {2: 0.25}


@pytest.mark.parametrize(("representation", "expected"), [("double", [0, 1]), ("int64", [1])])
def test_number_representation(representation: str, expected: list[int]) -> None:
    documents = [{"n": Int64(2**53)}, {"n": Int64(2**53 + 1)}, {"n": math.nan}]
    index = Index(documents, static(n={"type": "number", "representation": representation}))
    assert index.found({"equals": {"path": "n", "value": Int64(2**53 + 1)}}) == expected
    assert index.found({"range": {"path": "n", "gte": Int64(2**53 + 1)}}) == expected


SHAPES = [
    point(1, 1),
    point(179, 0),
    {"type": "LineString", "coordinates": [[-5, 1], [5, 1]]},
    polygon(square(0, 2)),
    polygon(square(-9, 9), square(-4, 4)),
    point(400, 0),
]


@pytest.mark.parametrize(
    ("operator", "options", "expected"),
    [
        ("geoWithin", {"geometry": polygon(square(1, 3))}, [0]),
        ("geoWithin", {"geometry": polygon(square(-3, 3), square(0, 2))}, []),
        ("geoWithin", {"box": {"bottomLeft": point(170, -5), "topRight": point(-170, 5)}}, [1]),
        ("geoWithin", {"circle": {"center": point(1, 0), "radius": 111_200}}, [0]),
        ("geoWithin", {"circle": {"center": point(1, 0), "radius": 111_190}}, []),
        ("geoShape", {"relation": "within", "geometry": polygon(square(-3, 3))}, [0, 3]),
        ("geoShape", {"relation": "intersects", "geometry": polygon(square(-3, 3))}, [0, 2, 3]),
        ("geoShape", {"relation": "disjoint", "geometry": polygon(square(-3, 3))}, [1, 4]),
        ("geoShape", {"relation": "contains", "geometry": point(1, 1)}, [0, 2, 3]),
        ("geoShape", {"relation": "contains", "geometry": polygon(square(5, 6))}, [4]),
        ("geoShape", {"relation": "contains", "geometry": polygon(square(-5, 5))}, []),
        ("near", {"origin": point(0, 0), "pivot": 1000}, [0, 1]),
    ],
)
def test_geo(operator: str, options: Doc, expected: list[int]) -> None:
    index = Index(
        [{"g": shape} for shape in SHAPES], static(g={"type": "geo", "indexShapes": True})
    )
    assert index.found({operator: {"path": "g", **options}}) == expected


@pytest.fixture
def orders() -> Index:
    items = {"type": "embeddedDocuments", "dynamic": True, "storedSource": {"exclude": ["n"]}}
    documents = [
        {
            "t": "first",
            "items": [{"t": "red", "n": 1}, {"t": "blue", "n": 5}, {"t": "red", "n": 3}],
        },
        {"t": "second", "items": [7, {"t": "red", "n": 5}]},
    ]
    return Index(documents, static(t="string", items=items))


def test_embedded_documents_match_one_at_a_time(orders: Index) -> None:
    both = {"must": [text("red", "items.t"), {"equals": {"path": "items.n", "value": 5}}]}
    assert orders.found(
        {"embeddedDocument": {"path": "items", "operator": {"compound": both}}}
    ) == [1]
    assert orders.found(text("red", "items.t")) == []
    inner = text("red", "items.t", score={"function": {"path": "items.n"}})
    for aggregate, expected in {"sum": 8, "mean": 4, "minimum": 2, "maximum": 6}.items():
        score = {"embedded": {"aggregate": aggregate, "outerScore": {"boost": {"value": 2}}}}
        spec = {"embeddedDocument": {"path": "items", "operator": inner, "score": score}}
        assert orders.scores(spec) == {0: expected, 1: 10}
    facet = {"type": "number", "path": "items.n", "boundaries": [0, 4, 8]}
    buckets = orders.meta({"facet": {"facets": {"f": facet}}})["facet"]["f"]["buckets"]
    assert buckets == [{"_id": 0, "count": 1}, {"_id": 4, "count": 2}]


def test_return_scope_returns_the_embedded_documents(orders: Index) -> None:
    scope = {"returnScope": {"path": "items"}, "returnStoredSource": True}
    rows = orders.rows({"range": {"path": "items.n", "gt": 1}, "sort": {"items.n": -1}, **scope})
    assert [row for row, _ in rows] == [{"t": "blue"}, {"t": "red"}, {"t": "red"}]
    assert orders.ranked({"hasRoot": {"operator": text("first")}, **scope}) == [0, 0, 0]


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ({"include": ["a.b"]}, {"_id": 1, "a": [{"b": 1}]}),
        ({"exclude": ["a.b", "t"]}, {"_id": 1, "a": [{"c": 2}, 3]}),
    ],
)
def test_stored_source(stored: Doc, expected: Doc) -> None:
    document = {"_id": 1, "t": "x", "a": [{"b": 1, "c": 2}, 3]}
    index = Index([document], {"mappings": {"dynamic": True}, "storedSource": stored})
    assert index.rows({**text("x"), "returnStoredSource": True})[0][0] == expected


def marked(index: Index, spec: Doc, **options: Any) -> list[tuple[str, float]]:
    ((_, meta),) = index.rows({**spec, "highlight": {"path": "t", **options}})
    forms = {"hit": "[{}]", "text": "{}"}
    return [
        ("".join(forms[part["type"]].format(part["value"]) for part in one["texts"]), one["score"])
        for one in meta["searchHighlights"]
    ]


def test_highlights_are_the_best_sentences() -> None:
    index = Index(["Pear varieties"], static(t={"type": "string", "analyzer": "lucene.english"}))
    # MongoDB's manual shows this score.
    assert marked(index, text("variety")) == [("Pear [varieties]", pytest.approx(1.3891443))]
    index = Index(["A red fox. No match, e.g. here! The fox is red, a red fox."])

    def passages(spec: Doc, **options: Any) -> list[str]:
        return [passage for passage, _ in marked(index, spec, **options)]

    assert passages(phrase("red fox")) == ["A [red] [fox]. ", "The fox is red, a [red] [fox]."]
    assert passages(pattern("wildcard", "her*")) == ["No match, e.g. [here]! "]
    assert passages(text("red is"), maxNumPassages=1) == ["The fox [is] [red], a [red] fox."]
    assert passages(text("red fox"), maxCharsToExamine=8) == ["A [red] fo"]
    excluded = {"compound": {"must": text("is"), "mustNot": text("fox wolf", matchCriteria="all")}}
    assert passages(excluded) == ["The fox [is] red, a red fox."]


def test_a_filter_does_not_affect_the_facet_that_it_names() -> None:
    index = Index(
        [{"k": "a", "n": 1}, {"k": "b", "n": 1}, {"k": "c", "n": 2}], static(k="token", n="number")
    )
    clauses = [
        {"equals": {"path": "k", "value": "a", "doesNotAffect": "free"}},
        {"equals": {"path": "n", "value": 1}},
    ]
    facets = {name: {"type": "string", "path": "k"} for name in ("free", "bound")}
    meta = index.meta({"facet": {"operator": {"compound": {"filter": clauses}}, "facets": facets}})
    assert meta["count"] == {"lowerBound": 1}
    assert [[one["_id"] for one in meta["facet"][name]["buckets"]] for name in facets] == [
        ["a", "b"],
        ["a"],
    ]


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({**text("a"), "limit": 1}, 'unrecognized field "limit"'),
        ({"knnBeta": {}}, 'unrecognized field "knnBeta"'),
        (
            {"compound": {"must": [text("a", slop=1)]}},
            '"compound.must[0].text" unrecognized field "slop"',
        ),
        (text("a", fuzzy={}, synonyms="s"), "both fuzzy and synonyms"),
        (text("a", synonyms="s"), 'unknown synonym mapping name "s"'),
        (text("a " * 1025), "maxClauseCount is set to 1024"),
        ({"compound": {"should": [text("a " * 600)] * 2}}, "maxClauseCount is set to 1024"),
        ({"wildcard": {"query": "a*", "path": "t"}}, "allowAnalyzedField"),
        (pattern("regex", "(a"), "expected ')'"),
        (pattern("regex", "(" * 500), "too complex"),
        (pattern("regex", "(q?)" * 3000), "too complex"),
        (query_string("*a"), "cannot begin with a wildcard"),
        (query_string("(" * 500), "too many nested parentheses"),
        (query_string('a "b'), "expected a term"),
        ({"equals": {"path": "t", "value": "a"}}, "Path 't' needs to be indexed as token"),
        ({"autocomplete": {"path": "t", "query": "a"}}, "not present at path t"),
        ({**text("a"), "sort": {"t": 1}}, "t is not indexed as sortable"),
        ({**text("a"), "searchAfter": "AAAA"}, "not a valid searchSequenceToken"),
        ({**text("a"), "highlight": {"path": "other"}}, "Highlights cannot be generated"),
        ({**text("a"), "returnStoredSource": True}, "has no storedSource"),
        ({"hasRoot": {"operator": text("a")}}, "requires a returnScope"),
        ({"facet": {"facets": {"f": {"type": "string", "path": "t"}}}}, "indexed as token"),
    ],
)
def test_errors_name_their_cause(spec: Doc, message: str) -> None:
    with pytest.raises(MongoError) as caught:
        Index(TEXTS, static(t="string")).results(spec)
    assert caught.value.code == 8
    assert message in caught.value.message


def test_without_an_index_the_count_is_a_total_of_zero() -> None:
    assert parse_query(text("a"), "$searchMeta").combine([]) == {"count": {"total": 0}}
