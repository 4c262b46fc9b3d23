"""Synonym mappings, read from the documents of a source collection."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace, raise_if_interrupted
from psdb_query.search.fulltext.analysis.tokens import Analyzer, Token
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

type Words = tuple[str, ...]


class Synonyms:
    """One mapping. Its documents are analyzed by the first search that uses it."""

    def __init__(self, name: str, analyzer: Analyzer, documents: Sequence[Document] = ()) -> None:
        self.analyzer = analyzer
        self._name = name
        self._documents = documents
        self._groups: dict[Words, list[list[Words]]] = {}
        self._longest = 0

    def prepare(self) -> None:
        """Analyze the documents. Raises UnknownError (8) if one is invalid.

        Searches share the mapping, and one may be interrupted, so it changes only at the end.
        """
        groups: dict[Words, list[list[Words]]] = {}
        for document in self._documents:
            inputs, outputs = self._parse(document)
            for words in inputs:
                groups.setdefault(words, []).append(outputs)
        if groups:
            self._groups, self._longest, self._documents = groups, max(map(len, groups)), ()

    def _parse(self, document: Document) -> tuple[list[Words], list[Words]]:
        # A document may have other fields, such as `_id`.
        options = Options(document)
        try:
            explicit = options.choice("mappingType", ("equivalent", "explicit")) == "explicit"
            outputs = self._analyze(options, "synonyms")
            inputs = self._analyze(options, "input") if explicit else outputs
        except MongoError as error:
            raise_if_interrupted()
            raise search_error(
                f'Synonym mapping "{self._name}" has an invalid document: {error.message}'
            ) from None
        return inputs, outputs

    def _analyze(self, options: Options, name: str) -> list[Words]:
        options.array(name)
        phrases = []
        for text in options.strings(name):
            words: list[str] = []
            for batch in self.analyzer.batches(text):
                words += [token.term for token in batch]
                pace(10 + 3 * len(batch))
            if not words:
                raise options.error(f'contains "{text:.200}", which has no tokens', name)
            phrases.append(tuple(words))
        return phrases

    def segments(self, tokens: list[Token]) -> Iterator[tuple[list[Token], list[Words]]]:
        """Split a query at its longest mapped phrases; yield each part with its alternatives."""
        terms = tuple(token.term for token in tokens)
        start = 0
        while start < len(terms):
            ends = range(min(start + self._longest, len(terms)), start, -1)
            end = next((end for end in ends if terms[start:end] in self._groups), start + 1)
            groups = self._groups.get(terms[start:end], [[terms[start:end]]])
            yield tokens[start:end], list(dict.fromkeys(words for one in groups for words in one))
            start = end
