"""Token filters, which change, remove or add tokens."""

from __future__ import annotations

import unicodedata
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache
from typing import Any, Final

import regex
from msgspec.structs import replace

from psdb_query.search.fulltext.analysis.porter import stem_english
from psdb_query.search.fulltext.analysis.tokenizers import (
    TERM_LENGTH_MAX,
    TOKEN_LENGTH_MAX,
    all_matches,
    gram_sizes,
    gram_spans,
    parse_pattern,
)
from psdb_query.search.fulltext.analysis.tokens import Batches, Token, TokenFilter
from psdb_query.search.fulltext.analysis.word_delimiter import parse_word_delimiter
from psdb_query.search.options import Options
from psdb_query.search.slices import batched
from psdb_query.text.languages import snowball_stemmer

_STEM_CACHE_MAX: Final = 50_000
_STOP_WORDS_MAX: Final = 100_000
_SHINGLE_MAX: Final = 16
_SNOWBALL_LANGUAGES: Final = [
    "arabic",
    "armenian",
    "basque",
    "catalan",
    "danish",
    "dutch",
    "english",
    "finnish",
    "french",
    "german",
    "hungarian",
    "irish",
    "italian",
    "lithuanian",
    "norwegian",
    "porter",
    "portuguese",
    "romanian",
    "russian",
    "spanish",
    "swedish",
    "turkish",
]
_WITHOUT_DECOMPOSITION: Final = dict(
    zip(
        "ÆæŒœØøĐđÐðÞþßẞŁłĦħıŊŋŦŧĸƒ‘’‚‛“”„«»‹›‐‑‒–—⁄",
        [
            "AE",
            "ae",
            "OE",
            "oe",
            "O",
            "o",
            "D",
            "d",
            "D",
            "d",
            "TH",
            "th",
            "ss",
            "SS",
            "L",
            "l",
            "H",
            "h",
            "i",
            "N",
            "n",
            "T",
            "t",
            "q",
            "f",
            "'",
            "'",
            "'",
            "'",
            '"',
            '"',
            '"',
            '"',
            '"',
            "'",
            "'",
            "-",
            "-",
            "-",
            "-",
            "-",
            "/",
        ],
        strict=True,
    )
)
_MARKS: Final = regex.compile(r"[\p{Diacritic}&&\p{M}]|\p{Default_Ignorable_Code_Point}", regex.V1)


def lowercase(text: str) -> str:
    """Convert each character to lowercase on its own, whatever its context."""
    return text.lower() if text.isascii() else text.replace("Σ", "σ").replace("İ", "i").lower()


@lru_cache(maxsize=4096)
def _ascii_equivalent(character: str) -> str:
    parts = unicodedata.normalize("NFKD", character)
    folded = "".join(
        _WITHOUT_DECOMPOSITION.get(part, part) for part in parts if not unicodedata.combining(part)
    )
    return folded if folded.isascii() and folded.strip() else character


def fold_to_ascii(text: str) -> str:
    """Replace each character that has an ASCII equivalent."""
    return text if text.isascii() else "".join(map(_ascii_equivalent, text))


def fold_diacritics(text: str) -> str:
    """Remove diacritics and compatibility distinctions in any script."""
    if text.isascii():
        return text
    bare = _MARKS.sub("", unicodedata.normalize("NFKD", text))
    return fold_to_ascii(unicodedata.normalize("NFC", bare))


def mapping(change: Callable[[str], str], *, normalizes: bool = False) -> TokenFilter:
    """Return a filter that changes each term."""

    def apply(batches: Batches) -> Batches:
        for batch in batches:
            for token in batch:
                if len(token.term) <= TERM_LENGTH_MAX:
                    token.term = change(token.term)
            yield batch

    return TokenFilter(apply, change if normalizes else None)


def stemming(stem: Callable[[str], str]) -> TokenFilter:
    cached = lru_cache(maxsize=_STEM_CACHE_MAX)(stem)

    def apply(batches: Batches) -> Batches:
        for batch in batches:
            # An uncached stem takes tens of microseconds.
            for part in batched(batch, 128):
                for token in part:
                    if not token.keyword and len(token.term) <= TOKEN_LENGTH_MAX:
                        token.term = cached(token.term)
                yield part
            yield []

    return TokenFilter(apply)


def keeping(keep: Callable[[str], bool]) -> TokenFilter:
    return TokenFilter(
        lambda batches: ([token for token in batch if keep(token.term)] for batch in batches)
    )


def _expanding(expand: Callable[[Token], Iterable[Token]]) -> TokenFilter:
    def apply(batches: Batches) -> Batches:
        for batch in batches:
            yield from batched(new for token in batch for new in expand(token))
            yield []

    return TokenFilter(apply)


def windows(size: int, combine: Callable[[list[Token]], Iterable[Token]]) -> TokenFilter:
    """Return a filter that replaces each token, given it and up to `size - 1` following ones."""

    def apply(batches: Batches) -> Batches:
        window: deque[Token] = deque()

        def advance(tokens: list[Token]) -> Iterator[Token]:
            for token in tokens:
                window.append(token)
                if len(window) == size:
                    yield from combine(list(window))
                    window.popleft()

        for batch in batches:
            yield from batched(advance(batch))
            yield []
        while window:
            yield from batched(combine(list(window)))
            window.popleft()

    return TokenFilter(apply)


def _without_possessive(term: str) -> str:
    return term[:-2] if term[-2:-1] in ("'", "’", "＇") and term[-1] in "sS" else term


LOWERCASE: Final = mapping(lowercase, normalizes=True)
POSSESSIVE: Final = mapping(_without_possessive)
PORTER: Final = stemming(stem_english)


@cache
def snowball(language: str) -> TokenFilter:
    return stemming(snowball_stemmer(language))


def _includes(options: Options, name: str) -> bool:
    return options.choice(name, ("include", "omit"), "omit") == "include"


def _ascii_folding(options: Options) -> TokenFilter:
    if not _includes(options, "originalTokens"):
        return mapping(fold_to_ascii, normalizes=True)

    def expand(token: Token) -> Iterator[Token]:
        if len(token.term) <= TERM_LENGTH_MAX and (term := fold_to_ascii(token.term)) != token.term:
            yield replace(token, term=term)
        yield token

    return _expanding(expand)


def _grams(options: Options, *, edge: bool) -> TokenFilter:
    sizes, keep_others = gram_sizes(options), _includes(options, "termNotInBounds")

    def expand(token: Token) -> Iterator[Token]:
        for start, end in gram_spans(len(token.term), sizes, edge=edge):
            yield replace(token, term=token.term[start:end])
        if keep_others and len(token.term) not in sizes:
            yield token

    return _expanding(expand)


def _icu_normalizer(options: Options) -> TokenFilter:
    form: Any = options.choice("normalizationForm", ("nfd", "nfc", "nfkd", "nfkc"), "nfc").upper()
    return mapping(lambda term: unicodedata.normalize(form, term), normalizes=True)


def _length(options: Options) -> TokenFilter:
    shortest = options.integer("min", 0)
    longest = options.integer("max", TOKEN_LENGTH_MAX, low=shortest)
    return keeping(lambda term: shortest <= len(term) <= longest)


def _regex(options: Options) -> TokenFilter:
    pattern = parse_pattern(options)
    replacement = options.string("replacement", empty=True)
    if len(replacement) > TOKEN_LENGTH_MAX:
        raise options.error(f"cannot be longer than {TOKEN_LENGTH_MAX} characters", "replacement")
    first_only = options.choice("matches", ("all", "first")) == "first"

    def substitute(term: str) -> str:
        parts, offset = [], 0
        for found in all_matches(pattern, term):
            parts += [term[offset : found.start()], replacement]
            offset = found.end()
            if first_only or len(parts) * len(replacement) > 2 * TERM_LENGTH_MAX:
                break
        return "".join(parts) + term[offset:]

    return mapping(substitute)


def _remove_duplicates(batches: Batches) -> Batches:
    position = -1
    seen: set[str] = set()
    for batch in batches:
        kept = []
        for token in batch:
            if token.position != position:
                position, seen = token.position, set()
            if token.term not in seen:
                seen.add(token.term)
                kept.append(token)
        yield kept


def _shingle(options: Options) -> TokenFilter:
    smallest = options.integer("minShingleSize", low=2, high=_SHINGLE_MAX)
    largest = options.integer("maxShingleSize", low=smallest, high=_SHINGLE_MAX)

    def combine(tokens: list[Token]) -> Iterator[Token]:
        for size in range(smallest, len(tokens) + 1):
            term = " ".join(token.term for token in tokens[:size])[: TERM_LENGTH_MAX + 1]
            yield replace(tokens[0], term=term, end=tokens[size - 1].end)

    return windows(largest, combine)


def _stopword(options: Options) -> TokenFilter:
    words = options.strings("tokens", limit=_STOP_WORDS_MAX)
    fold = lowercase if options.boolean("ignoreCase", True) else str
    stops = frozenset(map(fold, words))
    return keeping(lambda term: fold(term) not in stops)


TOKEN_FILTERS: Final[dict[str, Callable[[Options], TokenFilter]]] = {
    "asciiFolding": _ascii_folding,
    "edgeGram": lambda options: _grams(options, edge=True),
    "englishPossessive": lambda _: POSSESSIVE,
    # Every filter here produces a stream that is already flat.
    "flattenGraph": lambda _: TokenFilter(iter),
    "icuFolding": lambda _: mapping(lambda term: fold_diacritics(term).casefold(), normalizes=True),
    "icuNormalizer": _icu_normalizer,
    "keywordRepeat": lambda _: _expanding(lambda token: (replace(token, keyword=True), token)),
    "length": _length,
    "lowercase": lambda _: LOWERCASE,
    "nGram": lambda options: _grams(options, edge=False),
    "porterStemming": lambda _: PORTER,
    "regex": _regex,
    "removeDuplicates": lambda _: TokenFilter(_remove_duplicates),
    "reverse": lambda _: mapping(lambda term: term[::-1]),
    "shingle": _shingle,
    "snowballStemming": lambda options: snowball(
        options.choice("stemmerName", _SNOWBALL_LANGUAGES)
    ),
    "stopword": _stopword,
    "trim": lambda _: mapping(str.strip, normalizes=True),
    "wordDelimiterGraph": parse_word_delimiter,
}
