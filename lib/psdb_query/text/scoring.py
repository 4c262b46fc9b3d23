"""Text index fields: extracting the indexed strings of a document, matching and scoring them.

A term's score in one string is `weight * frequency * (0.5 * count / total + 0.5)`. `count` is the
number of occurrences and `total` is the number of terms in the string. The first occurrence adds 1
to `frequency`, the second 1/2, the third 1/4, and so on. A string that consists of just the term
scores 10% more. A term's score in a document is the sum over the document's strings.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.text.languages import Language, find_language
from psdb_query.text.search import Search
from psdb_query.text.words import fold, searchable, terms

_SEARCHED_CHARACTERS_PER_STEP: Final = 500
WILDCARD: Final = "$**"
_UNKNOWN_OVERRIDE: Final = 17262
_OVERRIDE_TYPE: Final = 17261
_EXACT_MATCH_BONUS: Final = 0.1


class TextFields(Struct, frozen=True, dict=True):
    """The fields and language settings of a text index.

    Attributes:
        weights: The weight of each path. `$**` applies to every string in a document.
        language: The default language.
        override: The name of the field that specifies a document's language.
    """

    weights: dict[str, float]
    language: Language
    override: str

    def texts(self, document: Document) -> Iterator[tuple[str, Language, float]]:
        """Yield each indexed string of a document with its language and weight.

        Raises error 17261 or 17262 if a language override is not a string or is unknown.
        """
        yield from self._walk(document, "", self.language)

    def _walk(
        self, document: Document, prefix: str, language: Language
    ) -> Iterator[tuple[str, Language, float]]:
        if not prefix or language.version > 1:  # subdocuments can override since version 2
            language = self._language_of(document, language)
        weights, parents, wildcard = self.weights, self._parents, self.weights.get(WILDCARD, 0)
        names = document if wildcard or prefix else filter(self.names.__contains__, document)
        for name in names:
            if "." in name:  # no path leads to it, and MongoDB's wildcard skips it too
                continue
            path, value = prefix + name, document[name]
            if (wildcard or path in weights or path in parents) and name != self.override:
                has_indexed_children = bool(wildcard) or path in parents
                weight = weights.get(path, wildcard)
                yield from self._value(value, path, weight, has_indexed_children, language)

    def _value(
        self, value: Any, path: str, weight: float, has_indexed_children: bool, language: Language
    ) -> Iterator[tuple[str, Language, float]]:
        if type(value) is str:
            if weight:
                yield searchable(value, language), language, weight
        elif type(value) is dict:
            if has_indexed_children:
                yield from self._walk(value, f"{path}.", language)
        elif type(value) is list:
            for element in paced(value):
                if type(element) is not list:
                    yield from self._value(element, path, weight, has_indexed_children, language)

    @cached_property
    def names(self) -> frozenset[str]:
        """The top-level fields that it reads; `""` stands for all."""
        if WILDCARD in self.weights:
            return frozenset(("",))
        return frozenset((self.override, *self.weights, *self._parents))

    @cached_property
    def _parents(self) -> frozenset[str]:
        """The paths below which some path is indexed."""
        return frozenset(
            path[:at] for path in self.weights for at, each in enumerate(path) if each == "."
        )

    def _language_of(self, document: Document, language: Language) -> Language:
        if self.override not in document:
            return language
        name = document[self.override]
        if type(name) is not str:
            raise MongoError(
                _OVERRIDE_TYPE, "found language override field in document with non-string type"
            )
        found = find_language(name, language.version)
        if found is None:
            raise MongoError(_UNKNOWN_OVERRIDE, f"language override unsupported: {name}")
        return found

    def scores(self, document: Document) -> dict[str, float]:
        """Return each term of a document with its score."""
        found: dict[str, float] = {}
        for text, language, weight in self.texts(document):
            _score_text(text, language, weight, found)
        return found

    def matches(self, document: Document, search: Search) -> bool:
        """Return whether a document matches a search."""
        texts = list(self.texts(document))
        if search.phrases or search.negated_phrases:  # much cheaper than finding the terms
            normalized = [search.normalized(text) for text, _, _ in texts]
            if not all(_occurrences(search.phrases, normalized, search)):
                return False
            if search.negated_phrases and any(
                _occurrences(search.negated_phrases, normalized, search)
            ):
                return False
        has_term = False
        for text, language, _weight in texts:
            for term in search.exact_terms(text, language):
                if term in search.negated:
                    return False
                has_term = has_term or term in search.positive
                if has_term and not search.negated:
                    return True
        return has_term


def _occurrences(phrases: list[str], texts: list[str], search: Search) -> Iterator[bool]:
    """Yield for each phrase whether it occurs in one of the normalized texts."""
    steps = 2 + len(texts) + sum(map(len, texts)) // _SEARCHED_CHARACTERS_PER_STEP
    for phrase in map(search.normalized, paced(phrases, steps)):
        yield any(phrase in text for text in texts)


def _score_text(text: str, language: Language, weight: float, found: dict[str, float]) -> None:
    counts: dict[str, int] = {}
    for term in terms(text, language):
        counts[term] = counts.get(term, 0) + 1
    total = sum(counts.values())
    for term, count in paced(counts.items()):
        frequency = 1.0 if count == 1 else 2 - 0.5 ** (count - 1)
        score = weight * frequency * (0.5 * count / total + 0.5)
        if len(text) == len(term) and fold(text, language) == term:
            score *= 1 + _EXACT_MATCH_BONUS
        found[term] = found.get(term, 0.0) + score
