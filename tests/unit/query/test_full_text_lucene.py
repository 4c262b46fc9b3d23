"""Every analyzer produces Lucene's tokens, and searches give Lucene's hits and scores."""

from __future__ import annotations

import pytest

from psdb_query.search.fulltext.analysis import analyzers, token_filters
from psdb_query.search.fulltext.analysis.stop_words import STOP_WORDS
from psdb_query.search.fulltext.definition import parse_definition
from support import lucene
from support.full_text_kit import Index, text

RECORDED = lucene.recorded_cases()


def assert_agrees(case):
    definition = lucene.definition_of(case["analyzer"])
    stop_words = STOP_WORDS.get(case["analyzer"].removeprefix("lucene."), "")
    assert sorted(stop_words.split()) == case["stopWords"]
    analyzer = parse_definition(definition).default_text.analyzer
    for source, expected in zip(case["texts"], case["tokens"], strict=True):
        tokens = [[one.term, one.position] for batch in analyzer.batches(source) for one in batch]
        assert tokens == expected, source
    index = Index(case["texts"], definition)
    for (kind, query), hits in zip(case["queries"], case["hits"], strict=True):
        operator, options = lucene.OPERATORS[kind]
        scores = index.scores({operator: {"path": "t", "query": query, **options}})
        assert scores == pytest.approx(dict(hits), rel=1e-5), (kind, query)


def test_every_offered_analyzer_and_stemmer_is_compared():
    stemmers = {f"snowball.{name}" for name in token_filters._SNOWBALL_LANGUAGES}
    assert RECORDED.keys() == analyzers._BUILT_IN.keys() | stemmers


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("analyzer", RECORDED)
def test_the_recorded_answers_of_lucene(analyzer):
    assert_agrees(RECORDED[analyzer])


def test_french_nouns_are_not_stop_words():
    texts = ["Un été à Paris", "Les avions de ligne", "Le son du piano"]
    index = Index(texts, lucene.definition_of("lucene.french"))
    assert [index.found(text(word)) for word in ("été", "avions", "son")] == [[0], [1], [2]]


def test_a_fuzzy_query_for_an_empty_stem_matches_only_that_stem():
    index = Index(
        ["s", "a", "b c", "ab", "s s a", "abc x"], lucene.definition_of("snowball.porter")
    )
    scores = index.scores({"text": {"path": "t", "query": "s", "fuzzy": {"maxEdits": 1}}})
    assert scores == pytest.approx({0: 0.55957574, 4: 0.525316}, rel=1e-5)


@pytest.mark.external
@pytest.mark.timeout(600)
def test_against_a_running_lucene(subtests):
    cases = []
    for analyzer in lucene.ANALYZERS:
        texts = lucene.sample_texts(analyzer) + lucene.translated_texts(analyzer, 1500)
        texts += lucene.recombined_texts(texts, 300)
        queries = lucene.queries_for(texts, 125)
        cases.append({"analyzer": analyzer, "texts": texts, "queries": queries})
    for case in lucene.ask_lucene(cases):
        with subtests.test(case["analyzer"]):
            assert_agrees(case)
