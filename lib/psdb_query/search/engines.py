"""The table of search index types. An engine is imported on first use, because it needs NumPy."""

from __future__ import annotations

import importlib
from typing import Final

from psdb_base.documents.values import Document
from psdb_query.search.model import Definition, Query, search_error

ENGINES: Final = {"search": "fulltext", "vectorSearch": "vector"}
"""The package that implements each index type."""

INDEX_TYPES: Final = {"$search": "search", "$searchMeta": "search", "$vectorSearch": "vectorSearch"}
"""The type of index that each search stage reads."""


def parse_definition(index_type: str, definition: Document) -> Definition:
    """Validate an index definition. Raises UnknownError (8) if it or its type is invalid."""
    if index_type not in ENGINES:
        raise search_error(f'"type" must be one of [{", ".join(ENGINES)}]')
    module = importlib.import_module(f"psdb_query.search.{ENGINES[index_type]}.definition")
    parsed: Definition = module.parse_definition(definition)
    return parsed


def import_queries(index_type: str) -> None:
    """Import the code that searches a type of index, so that the first search need not."""
    importlib.import_module(f"psdb_query.search.{ENGINES[index_type]}.query")


def parse_query(stage: str, spec: Document) -> Query:
    """Validate the specification of a search stage. Raises UnknownError (8) if it is invalid."""
    module = importlib.import_module(f"psdb_query.search.{ENGINES[INDEX_TYPES[stage]]}.query")
    parsed: Query = module.parse_query(spec, stage)
    return parsed
