"""Tokenizers, which split a text into tokens."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Any, Final

import regex

from psdb_base.errors import MongoError
from psdb_query.regex.engine import CompiledRegex, Match, compile_regex
from psdb_query.search.fulltext.analysis.tokens import Batches, Token, Tokenizer
from psdb_query.search.options import Options
from psdb_query.search.slices import batched

TOKEN_LENGTH_MAX: Final = 255
"""Longer words are split."""

TERM_LENGTH_MAX: Final = 32_766
"""Longer terms are not indexed."""

_WINDOW: Final = 4096
_GRAM_MAX: Final = 255

# The word boundaries of Unicode Standard Annex 29.
_IGNORED: Final = r"[\p{WB=Extend}\p{WB=Format}\p{WB=ZWJ}]*+"
_HEBREW: Final = r"\p{WB=Hebrew_Letter}"
# Lucene follows Unicode 12.1, in which Armenian punctuation and tone bars were not yet letters.
_ALPHABETIC: Final = r"[\p{WB=ALetter}--[\u02e5-\u02eb\u055a\u058a]]"
_LETTER: Final = f"[{_ALPHABETIC}{_HEBREW}]"
_DIGIT: Final = r"\p{WB=Numeric}"
_CONNECTOR: Final = rf"(?:\p{{WB=ExtendNumLet}}{_IGNORED})"
_RUN: Final = (
    rf"(?:(?:\p{{WB=Katakana}}{_IGNORED})++|(?:"
    rf"{_HEBREW}{_IGNORED}(?:'{_IGNORED}|\"{_IGNORED}(?={_HEBREW}))"
    rf"|(?:{_HEBREW}|{_ALPHABETIC}++){_IGNORED}"
    rf"(?:[\p{{WB=MidLetter}}\p{{WB=MidNumLet}}']{_IGNORED}(?={_LETTER}))?"
    rf"|{_DIGIT}++{_IGNORED}(?:[\p{{WB=MidNum}}\p{{WB=MidNumLet}}']{_IGNORED}(?={_DIGIT}))?)++)"
)
_PICTOGRAPH: Final = r"[\p{Extended_Pictographic}\p{Emoji_Modifier}][\p{WB=Extend}\p{WB=Format}]*+"
_WORD: Final = (
    rf"{_CONNECTOR}*+{_RUN}(?:{_CONNECTOR}++{_RUN})*+{_CONNECTOR}*+"
    rf"|[\p{{Script=Han}}\p{{Script=Hiragana}}]{_IGNORED}"
    rf"|(?:\p{{Line_Break=Complex_Context}}{_IGNORED})++"
    rf"|{_PICTOGRAPH}(?:\u200d{_PICTOGRAPH})*+{_IGNORED}"
    rf"|\p{{WB=Regional_Indicator}}{{2}}{_IGNORED}|[#*]\ufe0f?\u20e3"
    rf"|{_CONNECTOR}++(*SKIP)(*FAIL)"
)
_HOST: Final = r"(?:[A-Za-z0-9][A-Za-z0-9-]{0,62}+\.){1,8}[A-Za-z]{2,24}\b"
_ADDRESS: Final = (
    r"(?:https?|ftp|file)://[^\s<>\"]*[^\s<>\".,;:!?)]"
    rf"|[A-Za-z0-9][A-Za-z0-9._%+-]{{0,63}}+@{_HOST}"
    rf"|{_HOST}(?:/[^\s<>\"]*[^\s<>\".,;:!?)])?"
)
_ASCII_WORD: Final = re.compile(
    r"\w+(?:(?:(?<=[a-z])[:.'](?=[a-z])|(?<=\d)[,;.'](?=\d))\w+)*", re.ASCII
)


def lowercase_ascii_words(text: str) -> list[str] | None:
    """Return the terms of the standard analyzer for a short ASCII text, or None for another."""
    if len(text) > _WINDOW or not text.isascii():
        return None
    words = _ASCII_WORD.findall(text.lower())
    if len(text) > TOKEN_LENGTH_MAX and max(map(len, words), default=0) > TOKEN_LENGTH_MAX:
        return None
    return [word for word in words if word.strip("_")] if "_" in text else words


@cache
def _compiled(pattern: str) -> Any:
    return regex.compile(pattern, regex.V1)


def _matching(pattern: str, length_max: int = TOKEN_LENGTH_MAX) -> Tokenizer:
    """Return a tokenizer whose tokens are the matches of one of this module's patterns."""

    def tokenize(text: str) -> Batches:
        search = _compiled(pattern).search
        offset = position = 0
        while offset < len(text):
            batch = []
            stop = offset + _WINDOW
            while offset < stop:
                found = search(text, offset, stop + 2 * length_max)
                if found is None or found.start() >= stop:
                    offset = stop
                    break
                start, offset = found.span()
                if offset - start > length_max:
                    found = _compiled(pattern).match(text, start, start + length_max)
                    offset = start + length_max if found is None else found.end()
                if found is not None:
                    batch.append(Token(found[0], position, start, offset))
                    position += 1
            yield batch

    return tokenize


standard: Final = _matching(_WORD)
letters: Final = _matching(r"\p{L}+")
_NOT_WHITESPACE: Final = r"[^[\p{Z}\t-\r\x1c-\x1f]--[\xa0\u2007\u202f]]+"
whitespace: Final = _matching(_NOT_WHITESPACE)


def keyword(text: str) -> Batches:
    yield [Token(text, 0, 0, len(text))]


def _from_spans(spans: Callable[[str], Iterable[tuple[int, int]]]) -> Tokenizer:
    def tokenize(text: str) -> Batches:
        position = 0
        for batch in batched(spans(text), 256):
            found = [(start, end) for start, end in batch if start < end]
            yield [
                Token(text[start:end], at, start, end)
                for at, (start, end) in enumerate(found, position)
            ]
            position += len(found)

    return tokenize


def gram_sizes(options: Options, low: str = "minGram", high: str = "maxGram") -> range:
    """Parse the minimum and maximum length of n-grams."""
    shortest = options.integer(low, low=1, high=_GRAM_MAX)
    return range(shortest, options.integer(high, low=shortest, high=_GRAM_MAX) + 1)


def gram_spans(length: int, sizes: range, *, edge: bool) -> Iterator[tuple[int, int]]:
    """Yield the spans of the n-grams of a string, or only of its prefixes."""
    for start in range(1 if edge else length):
        for end in range(start + sizes.start, min(start + sizes.stop, length + 1)):
            yield start, end


def _grams(options: Options, *, edge: bool) -> Tokenizer:
    sizes = gram_sizes(options)
    return _from_spans(lambda text: gram_spans(len(text), sizes, edge=edge))


def parse_pattern(options: Options) -> CompiledRegex:
    """Parse the option `pattern`, a regular expression."""
    pattern = options.string("pattern")
    try:
        return compile_regex(pattern)
    except MongoError as error:
        raise options.error(f"is invalid: {error.message}", "pattern") from None


def all_matches(pattern: CompiledRegex, text: str) -> Iterator[Match]:
    """Yield the consecutive matches of a pattern."""
    offset = 0
    while offset <= len(text) and (found := pattern.search(text, offset)) is not None:
        yield found
        offset = max(found.end(), found.start() + 1)


def _regex_split(options: Options) -> Tokenizer:
    pattern = parse_pattern(options)

    def spans(text: str) -> Iterator[tuple[int, int]]:
        start = 0
        for found in all_matches(pattern, text):
            yield start, found.start()
            start = found.end()
        yield start, len(text)

    return _from_spans(spans)


def _regex_capture_group(options: Options) -> Tokenizer:
    pattern = parse_pattern(options)
    group = options.integer("group")

    def spans(text: str) -> Iterator[tuple[int, int]]:
        for found in all_matches(pattern, text):
            if group <= len(found.groups()):
                yield found.start(group), found.end(group)

    return _from_spans(spans)


def _with_length_option(pattern: str) -> Callable[[Options], Tokenizer]:
    return lambda options: _matching(
        pattern, options.integer("maxTokenLength", TOKEN_LENGTH_MAX, low=1, high=_WINDOW)
    )


TOKENIZERS: Final[dict[str, Callable[[Options], Tokenizer]]] = {
    "edgeGram": lambda options: _grams(options, edge=True),
    "keyword": lambda _: keyword,
    "nGram": lambda options: _grams(options, edge=False),
    "regexCaptureGroup": _regex_capture_group,
    "regexSplit": _regex_split,
    "standard": _with_length_option(_WORD),
    "uaxUrlEmail": _with_length_option(f"{_ADDRESS}|{_WORD}"),
    "whitespace": _with_length_option(_NOT_WHITESPACE),
}
