"""Analyzers and index definitions of full-text search."""

from __future__ import annotations

from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_query.search.fulltext.definition import parse_definition
from support.full_text_kit import Doc, Index, static, text


def custom(tokenizer: Any = "standard", *filters: Any, chars: Any = None) -> Doc:
    def expanded(component: Any) -> Doc:
        return {"type": component} if type(component) is str else component

    analyzer = {
        "name": "mine",
        "tokenizer": expanded(tokenizer),
        "tokenFilters": [*map(expanded, filters)],
        "charFilters": [expanded(chars)] if chars else [],
    }
    return {"mappings": {"dynamic": True}, "analyzer": "mine", "analyzers": [analyzer]}


def named(name: str) -> Doc:
    return {"mappings": {"dynamic": True}, "analyzer": f"lucene.{name}"}


def terms(definition: Doc, source: str) -> list[str]:
    analyzer = parse_definition(definition).default_text.analyzer
    found = [token.term for batch in analyzer.batches(source) for token in batch]
    if analyzer.shortcut is not None:
        assert analyzer.shortcut(source) in (None, found)
    return found


GRAMS = {"minGram": 2, "maxGram": 3}
ANALYSES = [
    (
        named("standard"),
        "Don't e-mail U.S.A. a_b __ 3.14 1,000 x:y",
        "don't|e|mail|u.s.a|a_b|3.14|1,000|x:y",
    ),
    (named("standard"), "ΟΔΟΣ İz 日本 カタカナ 👍🏽 café", "οδοσ|iz|日|本|カタカナ|👍🏽|café"),
    (named("standard"), "a" * 300, f"{'a' * 255}|{'a' * 45}"),
    (named("standard"), " " * 4090 + "across windows", "across|windows"),
    (named("simple"), "It's R2D2", "it|s|r|d"),
    (named("whitespace"), "It's  R2-D2,\u00a0x\ty", "It's|R2-D2,\u00a0x|y"),
    (named("keyword"), "As It Is", "As It Is"),
    (named("english"), "The dog's ponies are hopping hopefully", "dog|poni|hop|hopefulli"),
    (named("english"), "possibly analogies relational us agreed", "possibl|analog|relat|us|agre"),
    (named("german"), "Die Häuser der Straße", "haus|strass"),
    (named("spanish"), "Las luces rápidas", "luz|rapid"),
    (named("italian"), "dell'amica vecchie", "amica|vecch"),
    (named("french"), "l'avion et les chevaux", "avion|cheval"),
    (named("french"), "données impossibles", "done|imposibl"),
    (named("portuguese"), "datas válidas, amanhã", "data|valid|amanha"),
    (named("russian"), "и книгами", "книг"),
    (named("turkish"), "Istanbul'da", "ıstanbul"),
    (custom({"type": "edgeGram", **GRAMS}), "a bc", "a |a b"),
    (custom({"type": "nGram", **GRAMS}), "abcd", "ab|abc|bc|bcd|cd"),
    (custom({"type": "regexSplit", "pattern": "[-.]+"}), "-1--2.3", "1|2|3"),
    (custom({"type": "regexCaptureGroup", "pattern": r"#(\w+)", "group": 1}), "#a b #c", "a|c"),
    (custom({"type": "whitespace", "maxTokenLength": 2}), "abc d", "ab|c|d"),
    (
        custom("uaxUrlEmail"),
        "a.b@example.com, https://example.com/a?b=1.",
        "a.b@example.com|https://example.com/a?b=1",
    ),
    (custom("standard", "asciiFolding"), "Ærø Łódź", "AEro|Lodz"),
    (custom("standard", {"type": "asciiFolding", "originalTokens": "include"}), "é e", "e|é|e"),
    (custom("standard", "icuFolding"), "Ἀθῆναι ﬁß", "αθηναι|fiss"),
    (custom("standard", {"type": "icuNormalizer", "normalizationForm": "nfd"}), "é", "e\u0301"),
    (custom("standard", {"type": "edgeGram", **GRAMS}), "a abcd", "ab|abc"),
    (custom("standard", {"type": "nGram", **GRAMS, "termNotInBounds": "include"}), "a", "a"),
    (
        custom("standard", "keywordRepeat", "porterStemming", "removeDuplicates"),
        "cats dog",
        "cats|cat|dog",
    ),
    (custom("standard", {"type": "length", "min": 2, "max": 3}, "reverse"), "a ab abcd", "ba"),
    (
        custom("standard", {"type": "shingle", "minShingleSize": 2, "maxShingleSize": 3}),
        "a b c",
        "a b|a b c|b c",
    ),
    (
        custom("standard", {"type": "snowballStemming", "stemmerName": "english"}),
        "hopefully",
        "hope",
    ),
    (
        custom("standard", {"type": "stopword", "tokens": ["A"]}, "englishPossessive"),
        "a Al's",
        "Al",
    ),
    (custom("keyword", "trim", "lowercase", "flattenGraph"), " A B ", "a b"),
    (
        custom(
            "keyword", {"type": "regex", "pattern": "a+", "replacement": "-", "matches": "first"}
        ),
        "baaca",
        "b-ca",
    ),
    (custom("whitespace", "wordDelimiterGraph"), "PowerShot500 O'Neil's", "Power|Shot|500|O|Neil"),
    (
        custom(
            "whitespace",
            {
                "type": "wordDelimiterGraph",
                "delimiterOptions": {"concatenateWords": True},
                "protectedWords": {"words": ["c-3po"]},
            },
        ),
        "wi-fi C-3PO",
        "wifi|wi|fi|C-3PO",
    ),
    (custom(chars="htmlStrip"), "<p>a<b>b</b></p>c&eacute;<script>x</script><!-- y -->", "ab|cé"),
    (custom(chars={"type": "mapping", "mappings": {"-": "", "--": " "}}), "a-b--c", "ab|c"),
    (custom(chars="icuNormalize"), "ＡB", "ab"),
    (custom(chars="persian"), "a\u200cb", "a|b"),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(("definition", "source", "expected"), ANALYSES, ids=range(len(ANALYSES)))
def test_analysis(definition: Doc, source: str, expected: str) -> None:
    assert terms(definition, source) == expected.split("|")


def test_highlights_refer_to_the_text_before_character_filters() -> None:
    index = Index(["<p>A <b>bold</b> move</p>"], custom(chars="htmlStrip"))
    ((_, meta),) = index.rows({**text("bold"), "highlight": {"path": "t"}})
    texts = meta["searchHighlights"][0]["texts"]
    assert [part["value"] for part in texts] == ["<p>A <b>", "bold", "</b> move</p>"]


def test_the_search_analyzer_applies_to_queries_only() -> None:
    definition = custom("standard", {"type": "edgeGram", **GRAMS})
    assert Index(["abcd", "abx"], definition).found(text("abc")) == [0, 1]
    definition["searchAnalyzer"] = "lucene.standard"
    assert Index(["abcd", "abx"], definition).found(text("abc")) == [0]


def test_the_normalized_definition_has_the_defaults_and_is_valid() -> None:
    given = static(a="string", b=[{"type": "number"}, {"type": "token"}], c="embeddedDocuments")
    normalized = parse_definition(given).normalized
    number = {"representation": "double", "indexDoubles": True, "indexIntegers": True}
    assert normalized["mappings"] == {
        "dynamic": False,
        "fields": {
            "a": {"type": "string", "indexOptions": "offsets", "store": True, "norms": "include"},
            "b": [{"type": "number", **number}, {"type": "token"}],
            "c": {"type": "embeddedDocuments", "dynamic": False, "fields": {}},
        },
    }
    assert parse_definition(normalized).normalized == normalized


def test_a_type_set_applies_to_unlisted_fields_at_any_depth() -> None:
    definition = {
        "mappings": {"dynamic": {"typeSet": "s"}, "fields": {"hidden": []}},
        "typeSets": [{"name": "s", "types": [{"type": "token", "normalizer": "lowercase"}]}],
    }
    index = Index([{"a": {"b": "Yes"}, "n": 1, "hidden": "x"}], definition)
    assert index.found({"equals": {"path": "a.b", "value": "YES"}}) == [0]
    assert [index.found({"exists": {"path": path}}) for path in ("a", "n", "hidden")] == [
        [0],
        [],
        [],
    ]


@pytest.mark.parametrize(
    ("definition", "message"),
    [
        ({"fields": []}, "Attribute mappings missing"),
        ({"mappings": {}, "extra": 1}, 'unrecognized field "extra"'),
        ({"mappings": {"dynamic": 1}}, '"mappings.dynamic" must be a boolean'),
        (named("klingon"), '"lucene.klingon"'),
        (static(a="knnVector"), '"knnVector"'),
        (static(a={"type": "date", "store": True}), 'unrecognized field "store"'),
        (static(a=[{"type": "date"}, {"type": "date"}]), 'repeats the type "date"'),
        (static(a={"type": "autocomplete", "minGrams": 20}), "maxGrams"),
        (static(a={"type": "string", "similarity": {"type": "stableTfl"}}), '"stableTfl"'),
        (static(a={"type": "string", "multi": {"m": {"type": "token"}}}), '"token"'),
        (custom("standard", "kStemming"), '"kStemming"'),
        (custom({"type": "regexSplit", "pattern": "("}), "is invalid"),
        ({"mappings": {}, "storedSource": {"include": ["a"], "exclude": ["b"]}}, "exactly one"),
        ({"mappings": {}, "synonyms": [{"name": "s", "source": {"collection": "c"}}]}, "analyzer"),
    ],
)
def test_an_invalid_definition_is_rejected_by_name(definition: Doc, message: str) -> None:
    with pytest.raises(MongoError) as caught:
        parse_definition(definition)
    assert caught.value.code == 8
    assert message in caught.value.message
