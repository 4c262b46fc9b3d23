"""The operators on analyzed text: `text`, `phrase`, `term`, `wildcard`, `regex`, `autocomplete`."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby, product
from operator import attrgetter

from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.analysis.autocomplete import SHINGLE_WORDS
from psdb_query.search.fulltext.analysis.tokens import Token
from psdb_query.search.fulltext.index.synonyms import Words
from psdb_query.search.fulltext.matching.fuzzy import Fuzzy, parse_fuzzy
from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.paths import Path, parse_paths, text_field, text_fields
from psdb_query.search.fulltext.matching.patterns import Pattern, compile_regexp, compile_wildcard
from psdb_query.search.fulltext.matching.searcher import Operator, Phrase, Searcher
from psdb_query.search.fulltext.matching.text_fields import TextField
from psdb_query.search.model import search_error
from psdb_query.search.options import Options


def _each_field_and_query(options: Options, match: Callable[[TextField, str], Matches]) -> Operator:
    """Return an operator that sums the matches of every query string in every field."""
    paths, queries = parse_paths(options), options.strings("query")

    def run(searcher: Searcher) -> Matches:
        fields = text_fields(searcher, paths)
        # A query without tokens is not a clause, but is work nonetheless.
        searcher.clauses.add(len(fields) * len(queries))
        return searcher.any_of(match(*pair) for pair in product(fields, queries))

    return run


def analyze(field: TextField, query: str) -> list[Token]:
    """Return the tokens of a query, and count those after the first as further clauses."""
    tokens = field.searcher.analyze(field.type.search_analyzer, query)
    field.searcher.clauses.add(max(len(tokens) - 1, 0))
    return tokens


def as_phrase(tokens: list[Token], slop: int = 0) -> Phrase:
    """Group tokens by position."""
    slots = [
        (position - tokens[0].position, tuple(dict.fromkeys(token.term for token in group)))
        for position, group in groupby(tokens, attrgetter("position"))
    ]
    return Phrase(tuple(slots), slop)


def word_clauses(
    field: TextField, tokens: list[Token], fuzzy: Fuzzy | None = None
) -> Iterator[Matches]:
    """Yield the matches of each position of a query."""
    for _, terms in as_phrase(tokens).slots:
        if fuzzy:
            yield field.searcher.any_of(field.fuzzy(term, fuzzy) for term in terms)
        else:
            yield field.term(*terms)


def parse_text(options: Options) -> Operator:
    fuzzy = parse_fuzzy(options)
    synonyms = options.string("synonyms") if options.has("synonyms") else None
    if fuzzy and synonyms:
        raise options.error("cannot have both fuzzy and synonyms")
    match_all = options.choice("matchCriteria", ("any", "all"), "any") == "all"
    as_whole = synonyms is not None and not options.has("matchCriteria")

    def match(field: TextField, query: str) -> Matches:
        searcher = field.searcher
        tokens = analyze(field, query)
        if synonyms is None:
            clauses = word_clauses(field, tokens, fuzzy)
        else:
            segments = _segments(field, synonyms, tokens)
            if as_whole:
                return _synonym_phrases(field, segments, 0)
            clauses = (_synonym_phrases(field, [segment], 0) for segment in segments)
        return (searcher.all_of if match_all else searcher.any_of)(clauses)

    return _each_field_and_query(options, match)


def parse_phrase(options: Options) -> Operator:
    slop = options.integer("slop", 0)
    synonyms = options.string("synonyms") if options.has("synonyms") else None

    def match(field: TextField, query: str) -> Matches:
        tokens = analyze(field, query)
        if synonyms is None:
            return field.phrase(as_phrase(tokens, slop))
        segments = _segments(field, synonyms, tokens)
        return _synonym_phrases(field, segments, slop)

    return _each_field_and_query(options, match)


def _segments(
    field: TextField, name: str, tokens: list[Token]
) -> list[tuple[list[Token], list[Words]]]:
    synonyms = field.searcher.contents.synonyms.get(name)
    if synonyms is None:
        raise search_error(f'unknown synonym mapping name "{name:.200}"')
    if synonyms.analyzer.name != field.type.search_analyzer.name:
        raise search_error(
            f'Synonym mapping "{name}" uses the analyzer "{synonyms.analyzer.name}", '
            f"but path '{field.path}' uses \"{field.type.search_analyzer.name}\""
        )
    field.require_positions()
    synonyms.prepare()
    return list(synonyms.segments(tokens))


def _synonym_phrases(
    field: TextField, segments: list[tuple[list[Token], list[Words]]], slop: int
) -> Matches:
    """Match each phrase that results from choosing one alternative for every segment."""
    choices: list[list[list[Words]]] = []
    for _, alternatives in segments:
        # Single words share one position, and so do not multiply the number of phrases.
        single = tuple(words[0] for words in alternatives if len(words) == 1)
        longer: list[list[Words]] = [
            [(word,) for word in words] for words in alternatives if len(words) > 1
        ]
        choices.append([[single], *longer] if single else longer)
    field.searcher.clauses.add(math.prod(map(len, choices)) - 1)
    phrases = []
    for chosen in product(*choices):
        slots: list[tuple[int, Words]] = []
        growth = -segments[0][0][0].position if segments else 0
        for (tokens, _), words in zip(segments, chosen, strict=True):
            slots += enumerate(words, tokens[0].position + growth)
            growth += len(words) - (tokens[-1].position - tokens[0].position + 1)
        phrases.append(Phrase(tuple(slots), slop))
        pace(len(slots))
    return field.searcher.any_of(map(field.phrase, phrases))


def parse_term(options: Options) -> Operator:
    """Parse the deprecated `term`, whose query is not analyzed."""
    fuzzy = parse_fuzzy(options)
    modes = [mode for mode in ("prefix", "regex", "wildcard") if options.boolean(mode, False)]
    if len(modes) + bool(fuzzy) > 1:
        raise options.error("can have only one of [fuzzy, prefix, regex, wildcard]")

    def match(field: TextField, query: str) -> Matches:
        if modes == ["prefix"]:
            return field.between(query.encode(), query.encode() + b"\xff")
        if modes:
            return _match_pattern(
                field, compile_regexp if "regex" in modes else compile_wildcard, query
            )
        return field.fuzzy(query, fuzzy) if fuzzy else field.term(query)

    return _each_field_and_query(options, match)


def _match_pattern(
    field: TextField, compile_pattern: Callable[[str], Pattern], text: str
) -> Matches:
    pattern = compile_pattern(text)
    pace(len(text))
    return field.pattern(pattern)


def _pattern_operator(options: Options, *, is_regex: bool) -> Operator:
    allow_analyzed = options.boolean("allowAnalyzedField", False)

    def match(field: TextField, query: str) -> Matches:
        analyzer = field.type.search_analyzer
        if not allow_analyzed and not analyzer.whole_value:
            raise search_error(
                f"Field {field.path} is analyzed. Use the keyword analyzer, or set "
                "allowAnalyzedField to true."
            )
        if is_regex:
            return _match_pattern(field, compile_regexp, query)
        return _match_pattern(field, compile_wildcard, analyzer.normalize(query))

    return _each_field_and_query(options, match)


def parse_wildcard(options: Options) -> Operator:
    return _pattern_operator(options, is_regex=False)


def parse_regex(options: Options) -> Operator:
    return _pattern_operator(options, is_regex=True)


def _shingles(words: list[str], sizes: Iterable[int]) -> list[str]:
    return [
        " ".join(words[at : at + size]) for size in sizes for at in range(len(words) - size + 1)
    ]


def parse_autocomplete(options: Options) -> Operator:
    path, queries = options.string("path", empty=True), options.strings("query")
    fuzzy = parse_fuzzy(options)
    sequential = options.choice("tokenOrder", ("any", "sequential"), "any") == "sequential"

    def match(field: TextField, query: str) -> Matches:
        searcher = field.searcher
        words = [token.term for token in analyze(field, query)]
        longest = min(len(words), SHINGLE_WORDS)
        shingles = _shingles(words, range(max(longest, 1) if sequential else 1, longest + 1))
        grams = dict.fromkeys(shingle[: field.type.longest_gram] for shingle in shingles)
        clauses = (field.fuzzy(gram, fuzzy) if fuzzy else field.term(gram) for gram in grams)
        found = (searcher.all_of if sequential else searcher.any_of)(clauses)
        if "string" not in searcher.level.types_at(path):
            return found
        # An exact match ranks higher if the field is also indexed as a string.
        exact = text_field(searcher, Path(path)).term(query)
        return searcher.combine(must=[found], should=[exact])

    def run(searcher: Searcher) -> Matches:
        text_type = searcher.level.types_at(path).get("autocomplete")
        if text_type is None:
            raise search_error(f"autocomplete index field definition not present at path {path}")
        searcher.clauses.add(len(queries))
        searcher.sought.completed_paths.add(path)
        field = TextField(searcher, path, "autocomplete", text_type)
        return searcher.any_of(match(field, query) for query in queries)

    return run
