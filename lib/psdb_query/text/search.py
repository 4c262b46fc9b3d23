"""The parser for `$text` search strings: terms, phrases and negations.

A document must contain at least one of the terms. Words in quotation marks form a phrase, which
must occur verbatim; its words also count as terms. A hyphen negates the following word or phrase if
it is at the start of the string or follows whitespace. The negation lasts until the next
whitespace, so it covers every part of a hyphenated word.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct, field

from psdb_base.scheduling.pausing import pace, paced
from psdb_query.text.languages import Language
from psdb_query.text.words import fold, is_delimiter, searchable, strip_diacritics, terms


class Search(Struct):
    """A parsed search string.

    Attributes:
        bounds: The distinct terms to look up, normalized as the index stores them.
        positive: The terms of which one must occur, preserving case and diacritics if they matter.
        negated: The terms that must not occur.
        phrases: The substrings that must occur.
        negated_phrases: The substrings that must not occur.
    """

    language: Language
    case_sensitive: bool = False
    diacritic_sensitive: bool = False
    bounds: list[str] = field(default_factory=list)
    positive: set[str] = field(default_factory=set)
    negated: set[str] = field(default_factory=set)
    phrases: list[str] = field(default_factory=list)
    negated_phrases: list[str] = field(default_factory=list)

    @property
    def is_plain(self) -> bool:
        """Whether every document that is indexed under a term of `bounds` matches."""
        return not (
            self.negated or self.phrases or self.negated_phrases
            or self.case_sensitive or self.diacritic_sensitive
        )  # fmt: skip

    def exact_terms(self, text: str, language: Language) -> Iterator[str]:
        """Yield the terms of a string, preserving case and diacritics if they matter."""
        return terms(
            text,
            language,
            case_sensitive=self.case_sensitive,
            diacritic_sensitive=self.diacritic_sensitive,
        )

    def normalized(self, text: str) -> str:
        """Normalize a string for phrase comparison."""
        if not self.case_sensitive:
            text = fold(text, self.language)
        return text if self.diacritic_sensitive else strip_diacritics(text, self.language)


def parse_search(
    text: str,
    language: Language,
    *,
    case_sensitive: bool = False,
    diacritic_sensitive: bool = False,
) -> Search:
    """Parse a `$search` string."""
    search = Search(language, case_sensitive, diacritic_sensitive)
    for part, is_phrase, is_negated in paced(
        _parts(searchable(text, language), language.version), 40
    ):
        if is_phrase:
            (search.negated_phrases if is_negated else search.phrases).append(part)
            if not is_negated:
                _add(search, part)
        elif is_negated:
            search.negated.update(search.exact_terms(part, language))
        else:
            _add(search, part)
    search.bounds[:] = dict.fromkeys(paced(search.bounds))
    return search


def _add(search: Search, part: str) -> None:
    indexed = list(terms(part, search.language))
    search.bounds += indexed
    is_sensitive = search.case_sensitive or search.diacritic_sensitive
    search.positive.update(search.exact_terms(part, search.language) if is_sensitive else indexed)


def _parts(text: str, version: int) -> list[tuple[str, bool, bool]]:
    """Split a search string into `(text, is phrase, is negated)` tokens."""
    found: list[tuple[str, bool, bool]] = []
    at, count = 0, len(text)
    negated, before = False, " "
    while at < count:
        pace(1)
        character = text[at]
        if character == '"':
            end = text.find('"', at + 1)
            end = count if end < 0 else end
            if text[at + 1 : end]:
                found.append((text[at + 1 : end], True, negated))
            at, negated, before = end + 1, False, '"'
        elif character == "-" and before.isspace():
            negated, before = True, character
            at += 1
        elif is_delimiter(character, version):
            if character.isspace():
                negated = False
            before = character
            at += 1
        else:
            start = at
            while at < count and not is_delimiter(text[at], version):
                at += 1
            found.append((text[start:at], False, negated))
            before = text[at - 1]
    return found
