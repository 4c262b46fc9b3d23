"""The languages of text search, with their stemmers and stop words.

The names are those of MongoDB's text index version 3, and their two-letter ISO 639-1 codes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from importlib import import_module
from typing import Any, Final

from msgspec import Struct

from psdb_query.text.mongodb_stop_words import text_index_stop_words

NAMES: Final[dict[str, str]] = {
    "da": "danish",
    "danish": "danish",
    "de": "german",
    "dutch": "dutch",
    "en": "english",
    "english": "english",
    "es": "spanish",
    "fi": "finnish",
    "finnish": "finnish",
    "fr": "french",
    "french": "french",
    "german": "german",
    "hu": "hungarian",
    "hungarian": "hungarian",
    "it": "italian",
    "italian": "italian",
    "nb": "norwegian",
    "nl": "dutch",
    "none": "none",
    "norwegian": "norwegian",
    "portuguese": "portuguese",
    "pt": "portuguese",
    "ro": "romanian",
    "romanian": "romanian",
    "ru": "russian",
    "russian": "russian",
    "spanish": "spanish",
    "sv": "swedish",
    "swedish": "swedish",
    "tr": "turkish",
    "turkish": "turkish",
}
"""Maps each accepted name, in lowercase, to the canonical one. `none` disables stemming."""

_STEMMER_CODES: Final = {
    "dan": "danish", "deu": "german", "dut": "dutch", "eng": "english", "esl": "spanish",
    "fin": "finnish", "fra": "french", "fre": "french", "ger": "german", "hun": "hungarian",
    "ita": "italian", "nld": "dutch", "no": "norwegian", "nor": "norwegian", "por": "portuguese",
    "porter": "porter", "ron": "romanian", "rum": "romanian", "rus": "russian", "spa": "spanish",
    "swe": "swedish", "tur": "turkish",
}  # fmt: skip
"""Further names in index version 1, which select a stemmer but no stop words."""

_SWAPPED_LETTERS: Final = {
    "hungarian": str.maketrans("őűõû", "õûőű"),
    "russian": str.maketrans("ё\uffff", "\uffffё"),
}
"""MongoDB's stemmers spell the Hungarian ő and ű as õ and û, and do not know the Russian ё."""


class Language(Struct, frozen=True, eq=False):
    """A language for text search.

    Attributes:
        name: Its English name, or `none` for no stemming and no stop words.
        stops: Its stop words.
        stem: Returns the stem of a lowercase word.
        version: The text index version. Before version 3, only ASCII characters separate words or
            are case-folded, and diacritics are significant.
    """

    name: str
    stops: frozenset[str]
    stem: Callable[[str], str]
    version: int = 3


def find_language(name: Any, version: int = 3) -> Language | None:
    """Return the language with the given name, or None if it is unknown."""
    if type(name) is not str:
        return None
    if version == 1 and name in _STEMMER_CODES:
        return _language(_STEMMER_CODES[name], version, has_stops=False)
    # Index version 1 accepts any name and treats an unknown language as `none`.
    known = NAMES.get(name.lower(), "none" if version == 1 else None)
    return None if known is None else _language(known, version)


@cache
def _language(name: str, version: int, *, has_stops: bool = True) -> Language:
    if name == "none":
        return Language(name, frozenset(), lambda word: word, version)
    stops = text_index_stop_words(name) if has_stops else frozenset()
    return Language(name, stops, _stemmer(name), version)


def snowball_stemmer(name: str) -> Callable[[str], str]:
    """Return the Snowball 2 stemmer of a language. Snowball 3 produces other stems than MongoDB."""
    # `snowballstemmer.stemmer` would use PyStemmer, of any version, if that is installed.
    module = import_module(f"snowballstemmer.{name}_stemmer")
    stem: Callable[[str], str] = getattr(module, f"{name.title()}Stemmer")().stemWord
    return stem


def _stemmer(name: str) -> Callable[[str], str]:
    stem = snowball_stemmer(name)
    if name not in _SWAPPED_LETTERS:
        return stem
    swap = _SWAPPED_LETTERS[name]
    return lambda word: stem(word.translate(swap)).translate(swap)
