"""Tokens, and the analyzer that produces them.

Tokens flow in batches. A batch stands for a bounded amount of work and may be empty, so that the
consumer can pause even if a long text produces no tokens.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice

from msgspec import Struct


class Token(Struct, gc=False):
    """A term and its place in the text.

    Attributes:
        position: The ordinal of the word. Variants share it, and removed words leave gaps.
        start: The offset of its first character in the original text.
        keyword: Whether stemmers must leave it unchanged.
    """

    term: str
    position: int
    start: int
    end: int
    keyword: bool = False


class OffsetMap(Struct, frozen=True):
    """Corresponding offsets in a filtered text and in its source, at the ends of replacements."""

    filtered: list[int]
    source: list[int]

    def to_source(self, offset: int) -> int:
        at = bisect_right(self.filtered, offset) - 1
        return self.source[at] + offset - self.filtered[at]


type Batches = Iterator[list[Token]]
type CharFilter = Callable[[str], Generator[list[Token], None, tuple[str, OffsetMap]]]
type Tokenizer = Callable[[str], Batches]


class TokenFilter(Struct, frozen=True):
    """A transformation of the token stream.

    Attributes:
        normalize: The transformation of one term, if it also applies to wildcard patterns.
    """

    apply: Callable[[Batches], Batches]
    normalize: Callable[[str], str] | None = None


class Analyzer(Struct, frozen=True):
    """A chain of character filters, a tokenizer and token filters.

    Attributes:
        whole_value: Whether the tokenizer produces a single token.
        shortcut: A fast path for indexing. It returns the terms at consecutive positions, or None
            if it does not apply to the text.
    """

    name: str
    tokenizer: Tokenizer
    token_filters: tuple[TokenFilter, ...] = ()
    char_filters: tuple[CharFilter, ...] = ()
    whole_value: bool = False
    shortcut: Callable[[str], list[str] | None] | None = None

    def batches(self, text: str) -> Batches:
        """Yield the tokens of a text in order of position."""
        batches = self._tokenize_filtered(text) if self.char_filters else self.tokenizer(text)
        for token_filter in self.token_filters:
            batches = token_filter.apply(batches)
        # Chained n-gram filters could otherwise take time that is exponential in their number.
        return islice(batches, 1000 + 2 * len(text))

    def normalize(self, pattern: str) -> str:
        """Apply case folding and similar filters to a string without tokenizing it."""
        for token_filter in self.token_filters:
            if token_filter.normalize is not None:
                pattern = token_filter.normalize(pattern)
        return pattern

    def _tokenize_filtered(self, text: str) -> Batches:
        maps = []
        for char_filter in self.char_filters:
            text, offsets = yield from char_filter(text)
            maps.append(offsets)
        for batch in self.tokenizer(text):
            for offsets in reversed(maps):
                _restore_offsets(batch, offsets)
            yield batch


def _restore_offsets(tokens: Iterable[Token], offsets: OffsetMap) -> None:
    for token in tokens:
        token.start = offsets.to_source(token.start)
        # The end follows the last character, so that markup after the token is not part of it.
        token.end = max(token.start, offsets.to_source(max(token.end - 1, 0)) + 1)
