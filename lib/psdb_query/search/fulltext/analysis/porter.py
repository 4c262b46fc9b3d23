"""The stemmer of `lucene.english`: Martin Porter's final version of his 1980 algorithm."""

from __future__ import annotations

from typing import Final


def _rules(text: str) -> list[tuple[str, str]]:
    return [(rule.partition(">")[0], rule.partition(">")[2]) for rule in text.split()]


_PLURALS: Final = _rules("sses>ss ies>i ss>ss s")
_DOUBLE_SUFFIXES: Final = _rules(
    "ational>ate tional>tion enci>ence anci>ance izer>ize bli>ble alli>al entli>ent eli>e "
    "ousli>ous ization>ize ation>ate ator>ate alism>al iveness>ive fulness>ful ousness>ous "
    "aliti>al iviti>ive biliti>ble logi>log"
)
_DERIVATIONS: Final = _rules("icate>ic ative alize>al iciti>ic ical>ic ful ness")
_RESIDUES: Final = _rules(
    "al ance ence er ic able ible ant ement ment ent ion ou ism ate iti ous ive ize"
)


def _shape(word: str) -> str:
    """Return a `v` for each vowel and a `c` for each consonant."""
    shape = ""
    for letter in word:
        shape += "v" if letter in "aeiou" or (letter == "y" and shape[-1:] == "c") else "c"
    return shape


def _measure(stem: str) -> int:
    return _shape(stem).count("vc")


def _ends_in_short_syllable(stem: str) -> bool:
    return _shape(stem).endswith("cvc") and stem[-1] not in "wxy"


def _replace_suffix(word: str, rules: list[tuple[str, str]], measure_min: int) -> str:
    for suffix, replacement in rules:
        if word.endswith(suffix):
            stem = word[: -len(suffix)]
            if suffix == "ion" and not stem.endswith(("s", "t")):
                return word
            return stem + replacement if _measure(stem) >= measure_min else word
    return word


def _without_participle(word: str) -> str:
    if word.endswith("eed"):
        return word[:-1] if _measure(word[:-3]) else word
    stem = word.removesuffix("ed" if word.endswith("ed") else "ing")
    if stem == word or "v" not in _shape(stem):
        return word
    if stem.endswith(("at", "bl", "iz")):
        return stem + "e"
    if stem[-2:-1] == stem[-1] and _shape(stem).endswith("c"):
        return stem if stem[-1] in "lsz" else stem[:-1]
    return stem + "e" if _measure(stem) == 1 and _ends_in_short_syllable(stem) else stem


def stem_english(word: str) -> str:
    if len(word) <= 2:
        return word
    word = _without_participle(_replace_suffix(word, _PLURALS, 0))
    if word.endswith("y") and "v" in _shape(word[:-1]):
        word = word[:-1] + "i"
    word = _replace_suffix(word, _DOUBLE_SUFFIXES, 1)
    word = _replace_suffix(word, _DERIVATIONS, 1)
    word = _replace_suffix(word, _RESIDUES, 2)
    if word.endswith("e"):
        measure = _measure(word)
        if measure > 1 or (measure == 1 and not _ends_in_short_syllable(word[:-1])):
            word = word[:-1]
    return word[:-1] if word.endswith("ll") and _measure(word) > 1 else word
