"""The contents of a full-text index."""

from __future__ import annotations

from collections.abc import Mapping

from psdb_base.documents.values import Document
from psdb_query.search.fulltext.analysis.tokens import Analyzer
from psdb_query.search.fulltext.index.indexer import Indexer
from psdb_query.search.fulltext.index.levels import Level
from psdb_query.search.fulltext.index.mappings import DocumentType, FieldTypes, TextType
from psdb_query.search.fulltext.index.synonyms import Synonyms
from psdb_query.search.projection import Projection, Rule, keep, omit
from psdb_query.search.segments.builders import SegmentBuilder
from psdb_query.search.segments.contents import SegmentedContents


class FullTextContents(SegmentedContents):
    def __init__(
        self, root: DocumentType, default_text: TextType, synonyms: Mapping[str, Analyzer]
    ) -> None:
        super().__init__(_projection(root))
        self.root = Level(root)
        self.default_text = default_text
        self.synonyms = {name: Synonyms(name, analyzer) for name, analyzer in synonyms.items()}

    def load_synonyms(self, name: str, documents: list[Document]) -> None:
        self.synonyms[name] = Synonyms(name, self.synonyms[name].analyzer, documents)

    def _add(self, builder: SegmentBuilder, doc: int, document: Document) -> int:
        indexer = Indexer(builder)
        indexer.add(self.root, doc, document)
        return indexer.token_bytes


def _projection(mapping: DocumentType) -> Projection:
    rules = {name: _rule(types) for name, types in mapping.fields.items()}
    return Projection(rules, keeps_others=bool(mapping.dynamic))


def _rule(types: FieldTypes) -> Rule:
    if not types:
        return omit
    inner = [types[kind] for kind in ("document", "embeddedDocuments") if kind in types]
    return _projection(inner[0]) if len(inner) == 1 and "geo" not in types else keep
