"""The built-in analyzers, and the custom ones of an index definition."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Final

from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.analysis import light_stemmers, token_filters, tokenizers
from psdb_query.search.fulltext.analysis.char_filters import CHAR_FILTERS
from psdb_query.search.fulltext.analysis.stop_words import STOP_WORDS
from psdb_query.search.fulltext.analysis.token_filters import (
    LOWERCASE,
    TOKEN_FILTERS,
    keeping,
    mapping,
)
from psdb_query.search.fulltext.analysis.tokenizers import TOKENIZERS
from psdb_query.search.fulltext.analysis.tokens import Analyzer, TokenFilter
from psdb_query.search.options import Options
from psdb_query.text.languages import snowball_stemmer

STANDARD: Final = Analyzer(
    "lucene.standard", tokenizers.standard, (LOWERCASE,), shortcut=tokenizers.lowercase_ascii_words
)
_FILTERS_MAX: Final = 32
_COMPONENT_STEPS: Final = 5000
"""A component may compile a regular expression."""
_RESERVED_PREFIXES: Final = ("lucene.", "builtin.", "mongodb.")
_LIGHT_STEMMERS: Final = {
    "french": light_stemmers.light_french,
    "german": light_stemmers.light_german,
    "italian": light_stemmers.light_italian,
    "portuguese": light_stemmers.light_portuguese,
    "spanish": light_stemmers.light_spanish,
}
_IRREGULAR_DUTCH: Final = {
    "bromfiets": "bromfiets",
    "ei": "eier",
    "fiets": "fiets",
    "kind": "kinder",
}
_ELIDED_ARTICLES: Final = {
    "french": "l m t qu n s j d c jusqu quoiqu lorsqu puisqu",
    "italian": "c l all dall dell nell sull coll pell gl agl dagl degl negl sugl un m t s v d",
}


def _elision(articles: list[str]) -> TokenFilter:
    def elide(term: str) -> str:
        article, apostrophe, _ = term.replace("’", "'").partition("'")
        return term[len(article) + 1 :] if apostrophe and article in articles else term

    return mapping(elide)


def _turkish_stem_part(term: str) -> str:
    """Drop the suffixes that follow an apostrophe, and preserve the dotless I."""
    return term.replace("’", "'").partition("'")[0].replace("I", "ı")


def _stop_filter(language: str) -> TokenFilter:
    stops = frozenset(STOP_WORDS[language].split())
    return keeping(lambda term: term not in stops)


def _stem_filter(language: str) -> TokenFilter:
    if language in _LIGHT_STEMMERS:
        return token_filters.stemming(_LIGHT_STEMMERS[language])
    if language != "dutch":
        return token_filters.snowball(language)
    stem = snowball_stemmer(language)
    return token_filters.stemming(lambda word: _IRREGULAR_DUTCH.get(word) or stem(word))


@cache
def _language(language: str) -> Analyzer:
    filters = [LOWERCASE]
    if language == "turkish":
        filters.insert(0, mapping(_turkish_stem_part))
    if language in _ELIDED_ARTICLES:
        filters.append(_elision(_ELIDED_ARTICLES[language].split()))
    filters.append(_stop_filter(language))
    filters.append(_stem_filter(language))
    return Analyzer(f"lucene.{language}", tokenizers.standard, tuple(filters))


def _english() -> Analyzer:
    filters = (token_filters.POSSESSIVE, LOWERCASE, _stop_filter("english"), token_filters.PORTER)
    return Analyzer("lucene.english", tokenizers.standard, filters)


_BUILT_IN: Final[dict[str, Callable[[], Analyzer]]] = {
    **{f"lucene.{language}": partial(_language, language) for language in STOP_WORDS},
    "lucene.english": _english,
    "lucene.keyword": lambda: Analyzer("lucene.keyword", tokenizers.keyword, whole_value=True),
    "lucene.simple": lambda: Analyzer("lucene.simple", tokenizers.letters, (LOWERCASE,)),
    "lucene.standard": lambda: STANDARD,
    "lucene.whitespace": lambda: Analyzer("lucene.whitespace", tokenizers.whitespace),
}


class Analyzers:
    """The analyzers that one index definition can refer to."""

    def __init__(self, definition: Options) -> None:
        self._custom: dict[str, Analyzer] = {}
        for options in definition.children("analyzers", definition.array("analyzers", empty=True)):
            analyzer = _parse_custom(options)
            if self._custom.setdefault(analyzer.name, analyzer) is not analyzer:
                raise options.error(f'repeats the name "{analyzer.name}"')

    def named(self, options: Options, option: str, default: Analyzer | None = None) -> Analyzer:
        """Return the analyzer that an option names."""
        if default is not None and not options.has(option):
            return default
        name = options.string(option)
        if name in self._custom:
            return self._custom[name]
        if name not in _BUILT_IN:
            raise options.error(f'names an unknown or unsupported analyzer "{name:.200}"', option)
        return _BUILT_IN[name]()


def _component[T](options: Options, table: Mapping[str, Callable[[Options], T]]) -> T:
    pace(_COMPONENT_STEPS)
    with options:
        return table[options.choice("type", table)](options)


def _chain[T](
    options: Options, name: str, table: Mapping[str, Callable[[Options], T]]
) -> tuple[T, ...]:
    listed = options.array(name, empty=True, limit=_FILTERS_MAX)
    return tuple(_component(child, table) for child in options.children(name, listed))


def _parse_custom(options: Options) -> Analyzer:
    with options:
        name = options.string("name")
        if name.startswith(_RESERVED_PREFIXES):
            raise options.error(f"cannot begin with {', '.join(_RESERVED_PREFIXES)}", "name")
        tokenizer = _component(options.child("tokenizer"), TOKENIZERS)
        return Analyzer(
            name,
            tokenizer,
            _chain(options, "tokenFilters", TOKEN_FILTERS),
            _chain(options, "charFilters", CHAR_FILTERS),
            whole_value=tokenizer is tokenizers.keyword,
        )
