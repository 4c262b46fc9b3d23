"""Jacques Savoy's light stemmers, which remove little more than inflections.

Lucene's analyzers for these languages use them, where `$text` uses Snowball's.
"""

from __future__ import annotations

import re
from typing import Final

type _Rule = tuple[int, str, str]


def _rules(text: str) -> list[_Rule]:
    """Parse rules of the form `minimum word length:suffix:replacement`."""
    parts = [rule.split(":") for rule in text.split()]
    return [(int(length), suffix, replacement) for length, suffix, replacement in parts]


_UNACCENTED: Final = str.maketrans("àáâäòóôöèéêëùúûüìíîï", "aaaaooooeeeeuuuuiiii")
_GERMAN_UNACCENTED: Final = str.maketrans("àáâäòóôöùúûüìíîï", "aaaaoooouuuuiiii")
_GERMAN_DIGRAPH: Final = re.compile(r"([ao]|(?<![aeiouyqäöü])u)e")
_BEFORE_ST: Final = "bdfghklmnt"
_FRENCH_PLURALS: Final = (_rules("6:eaux:eau 6:aux:al 6:x:"), _rules("4:x:"), _rules("4:s:"))
_FRENCH_SUFFIXES: Final = (
    _rules(
        "10:issement:ir 9:issant:ir 8:ivement:if 7:ement:e 12:ficatrice:fier 11:ficateur:fier "
        "10:catrice:quer 9:cateur:quer 9:atrice:er 8:ateur:er 8:trice:ter 7:trice:teur 6:ième: "
        "8:teuse:ter 7:teur:ter 6:euse:eu 9:ère:er 8:ive:if 5:folle:fou 5:molle:mou 10:nnelle:n "
        "10:nnel:n 5:ète:et"
    ),
    _rules("9:esse:e 8:inage:in 13:ualisation:uel 10:isation: 10:isateur: 9:ation: 9:ition:"),
)
_FRENCH_UNACCENTED: Final = str.maketrans("àáâôèéêùûîç", "aaaoeeeuuic")
_REPEATED_LETTER: Final = re.compile(r"([^\W\d_])\1+")
_PORTUGUESE_STEPS: Final = (
    _rules(
        "5:res:r 5:ses:s 5:les:l 5:zes:z 5:eis:el 5:éis:el 4:ns:m 5:ais:al 5:óis:ol 5:is:il "
        "4:ões:ão 4:ães:ão 7:mente: 4:s:"
    ),
    _rules("8:inha:inho 8:iaca:iaco 8:eira:eiro 7:ona:ão 7:ora:or 7:esa:ês"),
    _rules("5:a: 5:e: 5:o:"),
)
_PORTUGUESE_UNACCENTED: Final = {**_UNACCENTED, **str.maketrans("ãõç", "aoc")}


def _replaced(word: str, rules: list[_Rule]) -> str:
    """Apply the first rule that matches."""
    for length, suffix, replacement in rules:
        if len(word) >= length and word.endswith(suffix):
            return word[: -len(suffix)] + replacement
    return word


def light_french(word: str) -> str:
    for rules in _FRENCH_PLURALS:
        word = _replaced(word, rules)
    stem = _replaced(word, _FRENCH_SUFFIXES[0])
    if stem == word:
        stem = _replaced(word.removesuffix("ique") if len(word) > 8 else word, _FRENCH_SUFFIXES[1])
    if len(stem) > 4:
        stem = _REPEATED_LETTER.sub(r"\1", stem.translate(_FRENCH_UNACCENTED))
    if len(stem) > 4:
        stem = stem.removesuffix("ie")
    return stem.removesuffix("r").removesuffix("e") if len(stem) > 4 else stem


def light_portuguese(word: str) -> str:
    if len(word) < 4:
        return word
    for rules in _PORTUGUESE_STEPS:
        word = _replaced(word, rules)
    return word.translate(_PORTUGUESE_UNACCENTED)


def light_german(word: str) -> str:
    word = _GERMAN_DIGRAPH.sub(r"\1", word).replace("ß", "ss").translate(_GERMAN_UNACCENTED)
    if len(word) > 5 and word.endswith("ern"):
        word = word[:-3]
    elif len(word) > 4 and word.endswith(("em", "en", "er", "es")):
        word = word[:-2]
    elif len(word) > 3 and (word[-1] == "e" or (word[-1] == "s" and word[-2] in _BEFORE_ST)):
        word = word[:-1]
    if len(word) > 5 and word.endswith("est"):
        return word[:-3]
    if len(word) > 4 and (
        word[-2:] in ("er", "en") or (word[-2:] == "st" and word[-3] in _BEFORE_ST)
    ):
        return word[:-2]
    return word


def light_italian(word: str) -> str:
    if len(word) < 6:
        return word
    word = word.translate(_UNACCENTED)
    if word.endswith(("ie", "he", "hi", "ii", "ia", "io")):
        return word[:-2]
    return word[:-1] if word[-1] in "aeio" else word


def light_spanish(word: str) -> str:
    if len(word) < 5:
        return word
    word = word.translate(_UNACCENTED)
    if word.endswith("ces"):
        return word[:-3] + "z"
    if word.endswith(("os", "as", "es")):
        return word[:-2]
    return word[:-1] if word[-1] in "aeo" else word
