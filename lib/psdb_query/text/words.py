"""Text analysis: tokenization, case folding, stop word removal, stemming and diacritic removal."""

from __future__ import annotations

import string
import unicodedata
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

import regex

from psdb_query.text.languages import Language

_LETTERS = r"[^\p{C}\p{P}\p{S}\p{Z}]"
_WORD: Callable[[str], list[str]] = regex.compile(rf"(?:{_LETTERS}|_)+").findall
_ENGLISH_WORD: Callable[[str], list[str]] = regex.compile(rf"(?:{_LETTERS}|[_'])+").findall
"""Punctuation, symbols and whitespace separate words, but English words may have apostrophes."""


_ASCII_DELIMITERS: Final = r" \f\v\t\r\n~`!@#$%^&*()\-=+\[\]{}|\\;:\"<>,./?"
_ASCII_WORD: Callable[[str], list[str]] = regex.compile(f"[^{_ASCII_DELIMITERS}']+").findall
_ASCII_ENGLISH_WORD: Callable[[str], list[str]] = regex.compile(f"[^{_ASCII_DELIMITERS}]+").findall
_ASCII_LOWER: Final = {ord(letter): letter.lower() for letter in string.ascii_uppercase}


@lru_cache(maxsize=4096)
def is_delimiter(character: str, version: int) -> bool:
    """Return whether a character separates words in every language."""
    return not (_ASCII_ENGLISH_WORD if is_ascii_only(version) else _ENGLISH_WORD)(character)


def words(text: str, language: Language) -> list[str]:
    """Split a string into words, without normalizing them."""
    if is_ascii_only(language.version):
        return (_ASCII_ENGLISH_WORD if language.name == "english" else _ASCII_WORD)(text)
    return (_ENGLISH_WORD if language.name == "english" else _WORD)(text)


def is_ascii_only(version: int) -> bool:
    """Return whether a text index version uses the ASCII-only rules that preceded version 3."""
    return version < 3


def fold(text: str, language: Language) -> str:
    """Convert a string to lowercase by the rules of the index version."""
    if text.isascii():
        return text.lower()
    if is_ascii_only(language.version):
        return text.translate(_ASCII_LOWER)
    return text.replace("İ", "i").lower()


def strip_diacritics(text: str, language: Language) -> str:
    """Remove diacritics, unless the index version treats them as significant."""
    if text.isascii() or is_ascii_only(language.version):
        return text
    parts = unicodedata.normalize("NFD", text)
    kept = "".join(character for character in parts if unicodedata.category(character) != "Mn")
    return unicodedata.normalize("NFC", kept)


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
    stops, stem = language.stops, language.stem
    for word in words(text, language):
        lower = fold(word, language)
        if lower in stops:
            continue
        term = stem(word if case_sensitive else lower)
        yield term if diacritic_sensitive else strip_diacritics(term, language)
