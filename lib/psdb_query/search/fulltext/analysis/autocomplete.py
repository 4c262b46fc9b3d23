"""The analyzers of `autocomplete` fields, which index fragments of up to three adjacent words.

The fragments that begin at one place are the prefixes of the longest. The index stores only that
one, and finds the others as ranges of its sorted terms. `rightEdgeGram` has no such structure.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from psdb_query.search.fulltext.analysis.token_filters import fold_diacritics, mapping, windows
from psdb_query.search.fulltext.analysis.tokenizers import gram_spans
from psdb_query.search.fulltext.analysis.tokens import Analyzer, Token, TokenFilter

TOKENIZATIONS: Final = ("edgeGram", "rightEdgeGram", "nGram")
SHINGLE_WORDS: Final = 3


def _extended(analyzer: Analyzer, last: TokenFilter) -> Analyzer:
    return replace(analyzer, token_filters=(*analyzer.token_filters, last), shortcut=None)


def with_folding(analyzer: Analyzer) -> Analyzer:
    # A shortcut applies only to ASCII, which folding does not change.
    return replace(_extended(analyzer, mapping(fold_diacritics)), shortcut=analyzer.shortcut)


def with_longest_grams(analyzer: Analyzer, tokenization: str, sizes: range) -> Analyzer:
    """Like `with_grams`, but with only the longest fragment that begins at each place."""
    shortest, longest = sizes[0], sizes[-1]

    def fragments(words: list[Token]) -> Iterator[Token]:
        first = words[0]
        text = " ".join([word.term for word in words])
        for start in range(1 if tokenization == "edgeGram" else len(first.term) + 1):
            if len(text) - start >= shortest:
                yield Token(text[start : start + longest], first.position, first.start, first.end)

    def shortcut(text: str) -> list[str] | None:
        if analyzer.shortcut is None or (words := analyzer.shortcut(text)) is None:
            return None
        joined = [" ".join(words[at : at + SHINGLE_WORDS]) for at in range(len(words))]
        return [window[:longest] for window in joined if len(window) >= shortest]

    extended = _extended(analyzer, windows(SHINGLE_WORDS, fragments))
    return replace(extended, shortcut=shortcut) if tokenization == "edgeGram" else extended


def with_grams(analyzer: Analyzer, tokenization: str, sizes: range) -> Analyzer:
    """Return an analyzer that replaces each word with the fragments that begin in it."""

    def fragments(words: list[Token]) -> Iterator[Token]:
        first = words[0]
        text = " ".join(word.term for word in words)
        word_end = 0
        ends: list[tuple[int, int]] = []
        for word in words:
            word_end += len(word.term) + bool(ends)
            ends.append((word_end, word.end))
        for start, end in _spans(tokenization, sizes, [offset for offset, _ in ends]):
            source_end = next(source for offset, source in ends if end <= offset + 1)
            yield Token(text[start:end], first.position, first.start, source_end)

    return _extended(analyzer, windows(SHINGLE_WORDS, fragments))


def _spans(tokenization: str, sizes: range, word_ends: list[int]) -> Iterator[tuple[int, int]]:
    """Yield the fragments that begin in the first word or in the space after it."""
    if tokenization == "rightEdgeGram":
        for end in word_ends:
            yield from ((end - size, end) for size in sizes if 0 <= end - size <= word_ends[0])
        return
    for start, end in gram_spans(word_ends[-1], sizes, edge=tokenization == "edgeGram"):
        if start > word_ends[0]:
            return
        yield start, end
