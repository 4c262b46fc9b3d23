"""Parsing of the definition of a full-text index."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.analysis import autocomplete
from psdb_query.search.fulltext.analysis.analyzers import STANDARD, Analyzers
from psdb_query.search.fulltext.analysis.tokenizers import gram_sizes
from psdb_query.search.fulltext.analysis.tokens import Analyzer
from psdb_query.search.fulltext.analysis.version import analysis_version
from psdb_query.search.fulltext.index.contents import FullTextContents
from psdb_query.search.fulltext.index.mappings import (
    INDEX_OPTIONS,
    DocumentType,
    FieldTypes,
    GeoType,
    NumberType,
    PlainType,
    TextType,
    TokenType,
    dynamic_types,
)
from psdb_query.search.fulltext.index.stored_source import parse_stored_source
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

_FIELDS_MAX: Final = 10_000
_NUMBER_DEFAULTS: Final = {"representation": "double", "indexDoubles": True, "indexIntegers": True}
_DEFAULTS: Final[dict[str, Document]] = {
    "autocomplete": {
        "minGrams": 2,
        "maxGrams": 15,
        "foldDiacritics": True,
        "tokenization": "edgeGram",
    },
    "document": {"dynamic": False, "fields": {}},
    "embeddedDocuments": {"dynamic": False, "fields": {}},
    "geo": {"indexShapes": False},
    "number": _NUMBER_DEFAULTS,
    "numberFacet": _NUMBER_DEFAULTS,
    "string": {"indexOptions": "offsets", "store": True, "norms": "include"},
}
"""The options that `$listSearchIndexes` shows even if the definition omits them."""


class FullTextDefinition(Struct, frozen=True):
    """A validated definition. It implements `psdb_query.search.model.Definition`.

    Attributes:
        default_text: The type of a string under a dynamic mapping.
    """

    normalized: Document
    root: DocumentType
    default_text: TextType
    synonym_sources: Mapping[str, str]
    synonym_analyzers: Mapping[str, Analyzer]

    @property
    def version(self) -> str:
        return analysis_version()

    def create_contents(self) -> FullTextContents:
        return FullTextContents(self.root, self.default_text, self.synonym_analyzers)


def parse_definition(definition: Document) -> FullTextDefinition:
    """Validate a definition. Raises UnknownError (8) if it is invalid."""
    if definition.get("mappings") is None:
        raise search_error("Attribute mappings missing.")
    with Options(definition) as options:
        analyzers = Analyzers(options)
        parser = _MappingParser(options, analyzers)
        with options.child("mappings") as mappings:
            root, shown = parser.document(mappings)
        # Partitions only distribute the work of MongoDB's search process.
        if options.integer("numPartitions", 1) not in (1, 2, 4):
            raise options.error("must be 1, 2 or 4", "numPartitions")
        sources, synonym_analyzers = {}, {}
        for synonyms in options.children("synonyms", options.array("synonyms", empty=True)):
            with synonyms, synonyms.child("source") as source:
                name = synonyms.string("name")
                if name in sources:
                    raise synonyms.error(f'repeats the name "{name}"')
                sources[name] = source.string("collection")
                synonym_analyzers[name] = analyzers.named(synonyms, "analyzer")
        return FullTextDefinition(
            {**definition, "mappings": {"dynamic": False, **shown}},
            replace(root, stored_source=parse_stored_source(options)),
            parser.default_text,
            sources,
            synonym_analyzers,
        )


class _MappingParser:
    """Parses mappings. Each method returns the result and the normalized form of its input."""

    def __init__(self, definition: Options, analyzers: Analyzers) -> None:
        self._analyzers = analyzers
        self._field_count = 0
        analyzer = analyzers.named(definition, "analyzer", STANDARD)
        self.default_text = TextType(
            analyzer, analyzers.named(definition, "searchAnalyzer", analyzer)
        )
        plain = dict.fromkeys(("boolean", "date", "objectId", "uuid"), PlainType())
        self._default_types = dynamic_types(
            {"string": self.default_text, "number": NumberType(), **plain}
        )
        self._type_sets: dict[str, FieldTypes] = {}
        for options in definition.children("typeSets", definition.array("typeSets", empty=True)):
            with options:
                name = options.string("name")
                options.array("types")
                types, _ = self._field(options, "types")
            if name in self._type_sets:
                raise options.error(f'repeats the name "{name}"')
            if "document" in types or "embeddedDocuments" in types:
                raise options.error("cannot contain document or embeddedDocuments", "types")
            self._type_sets[name] = dynamic_types(types)

    def document(self, options: Options) -> tuple[DocumentType, Document]:
        shown = _without_nulls(options.raw)
        listed = options.child("fields", {})
        fields, shown_fields = {}, {}
        for name in listed.raw:
            fields[name], shown_fields[name] = self._field(listed, name)
        if options.has("fields"):
            shown["fields"] = shown_fields
        return DocumentType(fields, self._dynamic(options)), shown

    def _dynamic(self, options: Options) -> FieldTypes:
        if type(options.value("dynamic", False)) is not dict:
            return self._default_types if options.boolean("dynamic", False) else {}
        with options.child("dynamic") as dynamic:
            return self._type_sets[dynamic.choice("typeSet", self._type_sets)]

    def _field(self, parent: Options, name: str) -> tuple[FieldTypes, Any]:
        is_list = type(parent.value(name)) is list
        listed = (
            parent.children(name, parent.array(name, empty=True))
            if is_list
            else [parent.child(name)]
        )
        types: dict[str, Any] = {}
        shown = []
        for options in listed:
            kind, parsed, normalized = self._type(options)
            if kind in types:
                raise options.error(f'repeats the type "{kind}"')
            types[kind] = parsed
            shown.append(normalized)
        return types, shown if is_list else shown[0]

    def _type(self, given: Options, *, is_multi: bool = False) -> tuple[str, Any, Document]:
        self._field_count += 1
        pace(30)
        if self._field_count > _FIELDS_MAX:
            raise search_error(f"An index cannot have more than {_FIELDS_MAX} field mappings")
        kind = given.choice("type", ("string",) if is_multi else _TYPE_NAMES)
        shown = {"type": kind, **_DEFAULTS.get(kind, {}), **_without_nulls(given.raw)}
        parsed: Any
        with Options(shown, given.where) as options:
            options.has("type")
            if kind in ("document", "embeddedDocuments"):
                parsed, shown = self.document(options)
                if kind == "embeddedDocuments":
                    parsed = replace(parsed, stored_source=parse_stored_source(options))
            elif kind == "string":
                parsed = self._string(options)
                if not is_multi and options.has("multi"):
                    multi, shown["multi"] = self._multi(options.child("multi"))
                    parsed = replace(parsed, multi=multi)
            elif kind == "autocomplete":
                parsed = self._autocomplete(options)
            else:
                parsed = _SIMPLE_TYPES[kind](options)
        return kind, parsed, shown

    def _multi(self, options: Options) -> tuple[dict[str, TextType], Document]:
        types, shown = {}, {}
        for name in options.raw:
            _, types[name], shown[name] = self._type(options.child(name), is_multi=True)
        return types, shown

    def _string(self, options: Options) -> TextType:
        analyzer = self._analyzers.named(options, "analyzer", self.default_text.analyzer)
        inherited = analyzer if options.has("analyzer") else self.default_text.search_analyzer
        return TextType(
            analyzer,
            self._analyzers.named(options, "searchAnalyzer", inherited),
            index_options=options.choice("indexOptions", INDEX_OPTIONS),
            store=options.boolean("store", True),
            norms=options.choice("norms", ("include", "omit")) == "include",
            boolean_similarity=_has_boolean_similarity(options),
            ignore_above=options.integer("ignoreAbove") if options.has("ignoreAbove") else None,
        )

    def _autocomplete(self, options: Options) -> TextType:
        words = self._analyzers.named(options, "analyzer", STANDARD)
        if options.boolean("foldDiacritics", True):
            words = autocomplete.with_folding(words)
        sizes = gram_sizes(options, "minGrams", "maxGrams")
        tokenization = options.choice("tokenization", autocomplete.TOKENIZATIONS)
        text_type = TextType(
            autocomplete.with_grams(words, tokenization, sizes),
            words,
            index_options="freqs",
            boolean_similarity=_has_boolean_similarity(options),
            longest_gram=sizes[-1],
        )
        if tokenization == "rightEdgeGram":
            return text_type
        stored = autocomplete.with_longest_grams(words, tokenization, sizes)
        return replace(text_type, stored_analyzer=stored, prefix_lengths=sizes)


def _without_nulls(document: Document) -> Document:
    return {name: value for name, value in document.items() if value is not None}


def _has_boolean_similarity(options: Options) -> bool:
    with options.child("similarity", {"type": "bm25"}) as similarity:
        return similarity.choice("type", ("bm25", "boolean")) == "boolean"


def _number(options: Options) -> NumberType:
    parsed = NumberType(
        options.choice("representation", ("double", "int64")) == "int64",
        options.boolean("indexIntegers", True),
        options.boolean("indexDoubles", True),
    )
    if not parsed.index_integers and not parsed.index_doubles:
        raise options.error("cannot set both indexIntegers and indexDoubles to false")
    return parsed


_SIMPLE_TYPES: Final[dict[str, Callable[[Options], Any]]] = {
    "boolean": lambda _: PlainType(),
    "date": lambda _: PlainType(),
    "dateFacet": lambda _: PlainType(),
    "geo": lambda options: GeoType(options.boolean("indexShapes", False)),
    "number": _number,
    "numberFacet": _number,
    "objectId": lambda _: PlainType(),
    "stringFacet": lambda _: TokenType(),
    "token": lambda options: TokenType(
        options.choice("normalizer", ("lowercase", "none"), "none") == "lowercase"
    ),
    "uuid": lambda _: PlainType(),
}
_TYPE_NAMES: Final = sorted(
    [*_SIMPLE_TYPES, "autocomplete", "document", "embeddedDocuments", "string"]
)
