"""The token filter `wordDelimiterGraph`, which splits words such as `Wi-Fi` and `PowerShot500`."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from typing import Final

import regex
from msgspec import Struct

from psdb_query.search.fulltext.analysis.tokenizers import TERM_LENGTH_MAX
from psdb_query.search.fulltext.analysis.tokens import Batches, Token, TokenFilter
from psdb_query.search.options import Options
from psdb_query.search.slices import batched

_LETTER: Final = r"[\p{L}\p{M}]"
_UPPERCASE_THEN_OTHERS: Final = rf"(?={_LETTER})\p{{Lu}}*+[[\p{{L}}\p{{M}}]--\p{{Lu}}]*+"
_POSSESSIVE: Final = rf"(?<={_LETTER})'[sS](?![\p{{L}}\p{{M}}\p{{N}}])(*SKIP)(*FAIL)|"
_PROTECTED_WORDS_MAX: Final = 100_000


class _Output(Struct, frozen=True, rename="camel"):
    """The kinds of tokens to produce. The encoded names are those of the options."""

    generate_word_parts: bool = True
    generate_number_parts: bool = True
    concatenate_words: bool = False
    concatenate_numbers: bool = False
    concatenate_all: bool = False
    preserve_original: bool = False

    def groups(self, parts: list[str]) -> Iterator[tuple[int, int]]:
        """Yield the ranges of parts that form a token."""
        if self.concatenate_all:
            yield 0, len(parts)
        start = 0
        for is_number, run in groupby(parts, lambda part: part[0].isnumeric()):
            end = start + len(list(run))
            if self.concatenate_numbers if is_number else self.concatenate_words:
                yield start, end
            if len(parts) == 1 or (
                self.generate_number_parts if is_number else self.generate_word_parts
            ):
                yield from ((at, at + 1) for at in range(start, end))
            start = end


def _part_pattern(options: Options) -> str:
    letters = (
        _UPPERCASE_THEN_OTHERS if options.boolean("splitOnCaseChange", True) else f"{_LETTER}++"
    )
    part = rf"\p{{N}}++|{letters}"
    if not options.boolean("splitOnNumerics", True):
        part = rf"(?:{part})(?:(?:(?<=\p{{N}})|(?=\p{{N}}))(?:{part}))*+"
    return (_POSSESSIVE if options.boolean("stemEnglishPossessive", True) else "") + part


def parse_word_delimiter(options: Options) -> TokenFilter:
    with options.child("delimiterOptions", {}) as flags:
        names = zip(_Output.__struct_encode_fields__, _Output.__struct_defaults__, strict=True)
        output = _Output(*(flags.boolean(name, default) for name, default in names))
        find_parts = regex.compile(_part_pattern(flags), regex.V1).finditer
        skips_keywords = flags.boolean("ignoreKeywords", False)
    with options.child("protectedWords", {}) as protection:
        fold = str.lower if protection.boolean("ignoreCase", True) else str
        words = protection.strings("words", limit=_PROTECTED_WORDS_MAX) if protection.raw else []
        protected = frozenset(map(fold, words))

    def split(token: Token) -> list[Token]:
        """Return the tokens for one word, with positions that count from 0."""
        term = token.term
        whole = Token(term, 0, token.start, token.end, token.keyword)
        if (
            len(term) > TERM_LENGTH_MAX
            or fold(term) in protected
            or (skips_keywords and token.keyword)
        ):
            return [whole]
        found = list(find_parts(term))
        parts = [part[0] for part in found]
        if parts == [term]:
            return [whole]
        groups = list(dict.fromkeys(output.groups(parts))) if parts else []
        positions = {start: at for at, start in enumerate(sorted({start for start, _ in groups}))}
        # Offsets within a term that an earlier filter has changed do not apply to the text.
        is_verbatim = token.end - token.start == len(term)
        tokens = [whole] if output.preserve_original else []
        for start, end in groups:
            first, last = token.start + found[start].start(), token.start + found[end - 1].end()
            span = (first, last) if is_verbatim else (token.start, token.end)
            tokens.append(Token("".join(parts[start:end]), positions[start], *span))
        return tokens

    def apply(batches: Batches) -> Batches:
        source = last = -1
        for batch in batches:
            for some in batched(batch, 128):
                produced = []
                for token in some:
                    origin = last = last + token.position - source
                    source = token.position
                    for new in split(token):
                        new.position = last = origin + new.position
                        produced.append(new)
                yield produced
            yield []

    return TokenFilter(apply)
