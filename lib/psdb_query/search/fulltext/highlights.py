"""Highlights: the sentences of a result that contain the terms of the query."""

from __future__ import annotations

import heapq
import math
import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_base.values import Document
from psdb_query.search.fulltext import phrases
from psdb_query.search.fulltext.analysis.tokens import Token
from psdb_query.search.fulltext.mappings import TextType, values_at
from psdb_query.search.fulltext.paths import Path, expand, parse_paths, text_field
from psdb_query.search.fulltext.searcher import Phrase, Searcher, Sought
from psdb_query.search.fulltext.text_fields import K1, B
from psdb_query.search.model import Steps, search_error
from psdb_query.search.options import Options
from psdb_query.steps import spend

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
            passages = self._passages([value for value in values if type(value) is str], text_type)
            found += [{"score": score, "path": shown, "texts": texts} for score, texts in passages]
        return found

    def _passages(
        self, values: list[str], text_type: TextType
    ) -> list[tuple[float, list[Document]]]:
        """Return the best passages of a field in the order of the text."""
        passages = []
        offset = 0
        for value in values:
            if offset >= self.options.characters_max:
                break
            text = value[: self.options.characters_max - offset]
            ends = [*(found.end() for found in _SENTENCE_END.finditer(text)), len(text)]
            by_sentence: dict[int, list[Token]] = {}
            for hit in self._hits(value, len(text), text_type):
                by_sentence.setdefault(bisect_right(ends, hit.start), []).append(hit)
            for index, hits in sorted(by_sentence.items()):
                start = ends[index - 1] if index else 0
                passages.append(_Passage(text, start, ends[index], offset + start, hits))
            offset += len(text) + 1
        totals = Counter(hit.term for passage in passages for hit in passage.hits)
        scores = [passage.score(totals, offset - 1) for passage in passages]
        best = heapq.nlargest(self.options.passages_max, range(len(scores)), scores.__getitem__)
        return [(scores[index], list(passages[index].texts())) for index in sorted(best)]

    def _hits(self, text: str, length: int, text_type: TextType) -> list[Token]:
        """Return the tokens that match the query and lie within the first `length` characters."""
        in_phrases = {
            term for one in self.sought.phrases for _, terms in one.slots for term in terms
        }
        hits, candidates = [], []
        for batch in text_type.analyzer.batches(text):
            spend(20 * len(batch) + 100)
            if batch and batch[0].start >= length:
                break
            for token in batch:
                if token.end <= length and token.start < token.end:
                    if token.term in self.sought.terms:
                        hits.append(token)
                    elif token.term in in_phrases:
                        candidates.append(token)
        matched = {
            position
            for phrase in self.sought.phrases
            for position in _phrase_positions(phrase, [*hits, *candidates])
        }
        hits += [token for token in candidates if token.position in matched]
        return sorted(hits, key=lambda token: (token.start, token.end))


def _phrase_positions(phrase: Phrase, tokens: list[Token]) -> Iterator[int]:
    spend(len(phrase.slots) * len(tokens))
    positions = [
        sorted({token.position for token in tokens if token.term in terms})
        for _, terms in phrase.slots
    ]
    if all(positions):
        for moves, window in phrases.windows(positions, [offset for offset, _ in phrase.slots]):
            if moves <= phrase.slop:
                yield from window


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


def prepare_highlighter(searcher: Searcher, options: HighlightOptions) -> Steps[Highlighter]:
    """Resolve the fields. Raises UnknownError (8) if a named one cannot be highlighted."""
    fields = []
    for path in dict.fromkeys(
        (yield from expand(searcher, options.paths, ("string", "autocomplete")))
    ):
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
