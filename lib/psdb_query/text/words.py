"""Text analysis: tokenization, case folding, stop word removal, stemming and diacritic removal."""

from __future__ import annotations

import re
import string
import unicodedata
from collections.abc import Callable, Iterator
from functools import cache, lru_cache, partial
from operator import is_not
from typing import Any, Final

from psdb_base import libraries
from psdb_base.scheduling.pausing import PAUSE_STEPS, pace, paced
from psdb_query.text.languages import Language

_DELIMITERS: Final = (
    r"[\p{Dash}\p{Hyphen}\p{Pattern_Syntax}\p{Quotation_Mark}\p{Terminal_Punctuation}"
    r"\p{White_Space}\u0836\u166d]"
)
_NEWER_DELIMITERS: Final = (
    r"[\u061d\u061e\u1b4e\u1b4f\u1b7d-\u1b7f\u2cf9-\u2cfb\ufe12\ufe15\ufe16\U00010d6e"
    r"\U00010ead\U00010f55-\U00010f89\U000113d4-\U0001145b\U00011944-\U00011f44"
    r"\U00016d6e-\U00016e98]"
)
"""Ranges that gained one of those properties after Unicode 8, the version that MongoDB uses."""
_LETTER: Final = f"[[^{_DELIMITERS}]{_NEWER_DELIMITERS}]"
_WORD: Final = f"(?V1){_LETTER}+"
_ENGLISH_WORD: Final = f"(?V1)[{_LETTER}']+"
"""English words may contain apostrophes."""

_NEWER_CASED: Final = r"[\u1c80-\u1cbf\u2c2f\ua7ae\ua7b8-\ua7f5]"
_NEWER_DIACRITICS: Final = (
    r"\u05a2\u05c5\u05c7\u0656\u06e2\u0898-\u089f\u08c9-\u08d3\u0afd-\u0aff\u0b55\u0c3c\u0d3b"
    r"\u0d3c\u0e3a\u0eba\u1063\u1064\u1069-\u106d\u135d-\u135f\u1714\u1715\u1734\u1a60"
    r"\u1abe-\u1aff\u1be6\u1bf2\u1bf3\u1cf7\u1d9b-\u1dbe\u1df6-\u1dfc\ua700-\ua716\ua789\ua78a"
    r"\ua7f1"
)
"""Ranges that gained a case folding, or the property `Diacritic`, after Unicode 8."""
_NOT_DIACRITIC: Final = rf"[\P{{Diacritic}}\p{{ASCII}}{_NEWER_DIACRITICS}]"

_ASCII_DELIMITERS: Final = r" \f\v\t\r\n~`!@#$%^&*()\-=+\[\]{}|\\;:\"<>,./?"
_ASCII_WORD: Final = f"[^{_ASCII_DELIMITERS}']+"
_ASCII_ENGLISH_WORD: Final = f"[^{_ASCII_DELIMITERS}]+"
_CHARACTERS_PER_STEP: Final = 4
_CACHED_WORDS: Final = 50_000
_is_term: Final = partial(is_not, None)
_ASCII_LOWER: Final = {ord(letter): letter.lower() for letter in string.ascii_uppercase}


@cache
def _finder(pattern: str) -> Callable[[str], list[str]]:
    """Compile a pattern on first use, which keeps `regex` out of a server's startup."""
    find: Callable[[str], list[str]] = libraries.regex.compile(pattern).findall
    return find


@cache
def _ascii_finder(pattern: str) -> Callable[[str], list[str]]:
    """Return the same for ASCII text, where `re` and a list of letters are much faster."""
    letters = "".join(_finder(pattern)("".join(map(chr, range(128)))))
    return re.compile(f"[{re.escape(letters)}]+").findall


@lru_cache(maxsize=4096)
def is_delimiter(character: str, version: int) -> bool:
    """Return whether a character separates words in every language."""
    return not _finder(_ASCII_ENGLISH_WORD if is_ascii_only(version) else _ENGLISH_WORD)(character)


def words(text: str, language: Language) -> list[str]:
    """Split a string into words, without normalizing them."""
    if is_ascii_only(language.version):
        pattern = _ASCII_ENGLISH_WORD if language.name == "english" else _ASCII_WORD
    else:
        pattern = _ENGLISH_WORD if language.name == "english" else _WORD
    find = (_ascii_finder if text.isascii() else _finder)(pattern)
    found: list[str] = []
    start = 0
    while (end := text.find(" ", start + PAUSE_STEPS)) >= 0:
        found += find(text[start:end])
        pace((end - start) // _CHARACTERS_PER_STEP)
        start = end
    return found + find(text[start:]) if found else find(text[start:])


def searchable(text: str, language: Language) -> str:
    """Return the part of a string that text search uses. In version 3, a NUL character ends it."""
    return text if is_ascii_only(language.version) else text.partition("\0")[0]


def is_ascii_only(version: int) -> bool:
    """Return whether a text index version uses the ASCII-only rules that preceded version 3."""
    return version < 3


def fold(text: str, language: Language) -> str:
    """Fold the case of a string, one character at a time, by the rules of the index version."""
    if language.name == "turkish" and not is_ascii_only(language.version):
        text = text.replace("I", "\N{LATIN SMALL LETTER DOTLESS I}").replace("İ", "i")
    if text.isascii():
        return text.lower()
    if is_ascii_only(language.version):
        return text.translate(_ASCII_LOWER)
    return "".join(map(_folded, paced(text)))


@lru_cache(maxsize=4096)
def _folded(character: str) -> str:
    """Apply Unicode's simple case folding, which never yields several characters."""
    if _finder(_NEWER_CASED)(character):
        return character
    return next(
        each for each in (character.casefold(), character.lower(), character) if not each[1:]
    )


def strip_diacritics(text: str, language: Language) -> str:
    """Remove diacritics, unless the index version treats them as significant."""
    if text.isascii() or is_ascii_only(language.version):
        return text
    return "".join(map(_without_diacritics, paced(text)))


@lru_cache(maxsize=4096)
def _without_diacritics(character: str) -> str:
    """Other combining marks, such as the vowel signs of Devanagari, are kept."""
    parts = unicodedata.normalize("NFD", character)
    kept = "".join(_finder(_NOT_DIACRITIC)(parts))
    return character if kept == parts else unicodedata.normalize("NFC", kept)


def terms(
    text: str,
    language: Language,
    *,
    case_sensitive: bool = False,
    diacritic_sensitive: bool = False,
) -> Iterator[str]:
    """Yield the stems of a string's words in order, omitting the language's stop words.

    Case and diacritics are removed unless the corresponding flag is set.
    """
    term_of = _analyzer(language, case_sensitive, diacritic_sensitive)
    return filter(_is_term, map(term_of, paced(words(text, language), 10)))


@cache
def _analyzer(
    language: Language, case_sensitive: bool, diacritic_sensitive: bool
) -> Callable[[str], Any]:
    """Return a function that gives the term of a word, or None for a stop word."""

    def term_of(word: str) -> str | None:
        if (lower := fold(word, language)) in language.stops:
            return None
        term = language.stem(word if case_sensitive else lower)
        return term if diacritic_sensitive else strip_diacritics(term, language)

    return lru_cache(_CACHED_WORDS)(term_of)
