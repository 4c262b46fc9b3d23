"""Highlights: the sentences of a result that contain the terms of the query."""

from __future__ import annotations

import heapq
import math
import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.analysis.tokens import Token
from psdb_query.search.fulltext.index.mappings import TextType, values_at
from psdb_query.search.fulltext.matching import phrases
from psdb_query.search.fulltext.matching.paths import Path, expand, parse_paths, text_field
from psdb_query.search.fulltext.matching.searcher import Phrase, Searcher, Sought
from psdb_query.search.fulltext.matching.text_fields import K1, B
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

_TYPICAL_PASSAGE_LENGTH: Final = 87
_SENTENCE_END: Final = re.compile(
    r"""[!?。！？][.!?"')\]”’]*+\s*+|\.["')\]”’]*+\s++(?![a-z0-9])|\u2029"""
)


class HighlightOptions(Struct, frozen=True):
    paths: list[Path]
    characters_max: int
    passages_max: int


def parse_highlight(options: Options) -> HighlightOptions:
    with options:
        return HighlightOptions(
            parse_paths(options),
            options.integer("maxCharsToExamine", 500_000, low=1),
            options.integer("maxNumPassages", 5, low=1),
        )


class Highlighter(Struct, frozen=True):
    """Finds the highlights of one search by analyzing each result again.

    Attributes:
        prefix: The part of each path that leads to the returned document.
    """

    options: HighlightOptions
    fields: list[tuple[Path, TextType]]
    sought: Sought
    prefix: str

    def highlights(self, document: Document) -> list[Document]:
        found = []
        for path, text_type in self.fields:
            shown = path.text if path.multi is None else {"value": path.text, "multi": path.multi}
            values = values_at(document, path.text.removeprefix(self.prefix))
            passages = self._passages(values, text_type)
            found += [{"score": score, "path": shown, "texts": texts} for score, texts in passages]
        return found

    def _passages(
        self, values: Iterable[Any], text_type: TextType
    ) -> list[tuple[float, list[Document]]]:
        """Return the best passages of a field in the order of the text."""
        passages = []
        offset = 0
        for value in values:
            if offset >= self.options.characters_max:
                break
            if type(value) is not str:
                continue
            text = value[: self.options.characters_max - offset]
            hits = self._hits(value, len(text), text_type)
            passages += self._sentences(text, offset, hits)
            offset += len(text) + 1
        totals = Counter(hit.term for passage in passages for hit in passage.hits)
        scores = []
        for passage in passages:
            scores.append(passage.score(totals, offset - 1))
            pace(5 + len(passage.hits) // 8)
        best = heapq.nlargest(self.options.passages_max, range(len(scores)), scores.__getitem__)
        return [(scores[index], list(passages[index].texts())) for index in sorted(best)]

    def _sentences(self, text: str, offset: int, hits: list[Token]) -> list[_Passage]:
        """Return the sentences in which a hit begins."""
        passages = []
        start = taken = 0
        for end in chain((found.end() for found in _SENTENCE_END.finditer(text)), [len(text)]):
            if taken == len(hits):
                break
            stop = bisect_left(hits, end, taken, key=attrgetter("start"))
            if stop > taken:
                passages.append(_Passage(text, start, end, offset + start, hits[taken:stop]))
            start, taken = end, stop
            pace(3)
        return passages

    def _hits(self, text: str, length: int, text_type: TextType) -> list[Token]:
        """Return the tokens that match the query and lie within the first `length` characters."""
        sought = self.sought
        in_phrases = {term for one in sought.phrases for term in one.terms()}
        hits = []
        candidates: dict[str, list[Token]] = {}
        for batch in text_type.analyzer.batches(text):
            if batch and batch[0].start >= length:
                break
            for token in batch:
                if token.start < token.end <= length:
                    if token.term in sought.terms or any(test(token.term) for test in sought.tests):
                        hits.append(token)
                    if token.term in in_phrases:
                        candidates.setdefault(token.term, []).append(token)
                if sought.tests:
                    pace(len(sought.tests))
            pace(3 * len(batch) + min(len(text), 1000) + len(in_phrases))
        matched: set[tuple[str, int]] = set()
        for phrase in self.sought.phrases:
            self._match_phrase(phrase, candidates, matched)
        for term in candidates.keys() - {hit.term for hit in hits}:
            hits += [token for token in candidates[term] if (term, token.position) in matched]
        return sorted(hits, key=attrgetter("start", "end"))

    def _match_phrase(
        self, phrase: Phrase, tokens: dict[str, list[Token]], matched: set[tuple[str, int]]
    ) -> None:
        """Add the terms and positions of a phrase's occurrences to `matched`."""
        positions = []
        for _, terms in phrase.slots:
            positions.append(
                sorted({one.position for term in terms for one in tokens.get(term, ())})
            )
            if not positions[-1]:
                return
            pace(len(positions[-1]) // 4)
        for moves, found in phrases.windows(positions, [offset for offset, _ in phrase.slots]):
            if moves <= phrase.slop:
                for (_, terms), position in zip(phrase.slots, found, strict=True):
                    matched.update((term, position) for term in terms)


class _Passage(Struct, frozen=True):
    """A sentence of a value. `offset` is its start in the concatenation of the field's values."""

    text: str
    start: int
    end: int
    offset: int
    hits: list[Token]

    def score(self, totals: Counter[str], field_length: int) -> float:
        """Apply BM25 with the passages of the field as the documents, and favor early passages."""
        passage_count = 1 + field_length / _TYPICAL_PASSAGE_LENGTH
        norm = K1 * (1 - B + B * (self.end - self.start) / _TYPICAL_PASSAGE_LENGTH)
        score = 0.0
        for term, count in Counter(hit.term for hit in self.hits).items():
            weight = (K1 + 1) * math.log(1 + (passage_count + 0.5) / (totals[term] + 0.5))
            score += weight * count / (count + norm)
        return float(np.float32(score * (1 + 1 / math.log(_TYPICAL_PASSAGE_LENGTH + self.offset))))

    def texts(self) -> Iterator[Document]:
        spans: list[list[int]] = []
        for hit in self.hits:
            if spans and hit.start < spans[-1][1]:
                spans[-1][1] = max(spans[-1][1], hit.end)
            else:
                spans.append([hit.start, hit.end])
        at = self.start
        for start, end in spans:
            if at < start:
                yield {"value": self.text[at:start], "type": "text"}
            yield {"value": self.text[start:end], "type": "hit"}
            at = end
        if at < self.end:
            yield {"value": self.text[at : self.end], "type": "text"}


def prepare_highlighter(searcher: Searcher, options: HighlightOptions) -> Highlighter:
    """Resolve the fields. Raises UnknownError (8) if a named one cannot be highlighted."""
    fields = []
    for path in dict.fromkeys(expand(searcher, options.paths, ("string", "autocomplete"))):
        types = searcher.level.types_at(path.text)
        usable = [text_field(searcher, path).type] if "string" in types else []
        usable = [one for one in usable if one.store and one.records("offsets")]
        completed = path.text in searcher.sought.completed_paths
        if "autocomplete" in types and path.multi is None and (completed or not usable):
            usable = [types["autocomplete"]]
        if not usable and path in options.paths:
            raise search_error(
                f"Highlights cannot be generated. Path '{path.text}' needs to be indexed as string "
                'with store: true and indexOptions: "offsets"'
            )
        fields += [(path, text_type) for text_type in usable]
    return Highlighter(options, fields, searcher.sought, searcher.level.prefix)
