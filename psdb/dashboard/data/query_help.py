"""API calls that help to write a query: names for completion, and the output of each stage."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from pymongo.errors import PyMongoError

from psdb.dashboard.data.display import display_text
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import Query, collection_of, exact, parse_collation, parse_pipeline
from psdb.dashboard.errors import describe_failure
from psdb.dashboard.sessions import Session
from psdb.notation.constructors import CONSTRUCTORS
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.accumulators.table import ACCUMULATORS
from psdb_query.expressions.table import OPERATORS
from psdb_query.filters.parse import FIELD, PATHLESS
from psdb_query.stages.table import STAGES
from psdb_query.updates.table import MODIFIERS

_SAMPLE_DOCUMENTS: Final = 200
_SAMPLE_BYTES: Final = 4_000_000
_FIELDS_MAX: Final = 1000
_ELEMENTS_MAX: Final = 10
_STAGE_DOCUMENTS: Final = 5


def completions(session: Session, request: Document) -> Document:
    """Return the field paths of the first documents, and the names of the query language."""
    fields: dict[str, None] = {}
    size = 0
    for raw in Query(collection_of(session, request), {}, {}, {}, None).results(
        0, _SAMPLE_DOCUMENTS
    ):
        fields |= dict.fromkeys(_paths(bson_codec.decode(raw), ""))
        size += len(raw)
        if size > _SAMPLE_BYTES:
            break
    tables: dict[str, Any] = {
        "query": [*FIELD, *PATHLESS],
        "stage": STAGES,
        "update": MODIFIERS,
        "accumulator": ACCUMULATORS,
        "expression": OPERATORS,
    }
    operators = {
        kind: [f"${bare}" for name in names if not (bare := name.lstrip("$")).startswith("_")]
        for kind, names in tables.items()
    }
    return {"field": list(fields)[:_FIELDS_MAX], "type": list(CONSTRUCTORS), **operators}


def _paths(value: Any, prefix: str) -> Iterator[str]:
    if type(value) is list:
        for element in value[:_ELEMENTS_MAX]:
            yield from _paths(element, prefix)
    elif type(value) is dict:
        for name, item in value.items():
            yield prefix + name
            yield from _paths(item, f"{prefix}{name}.")


def stages(session: Session, request: Document) -> Document:
    """Return the first results of each stage, up to the first one that fails or would write."""
    pipeline = parse_pipeline(request) or []
    query = Query(collection_of(session, request), {}, {}, {}, [], parse_collation(request))
    rows: list[Document] = []
    for count, stage in enumerate(pipeline, 1):
        query = replace(query, pipeline=pipeline[:count])
        rows.append({"name": next(iter(stage), ""), "text": format_value(exact(stage))})
        if query.writes:
            rows[-1]["error"] = "A stage that writes is not previewed."
            break
        try:
            results = list(query.results(0, _STAGE_DOCUMENTS + 1))
        except PyMongoError as error:
            rows[-1]["error"] = describe_failure(error)
            break
        shown = map(bson_codec.decode, results[:_STAGE_DOCUMENTS])
        rows[-1] |= {
            "documents": list(map(display_text, shown)),
            "more": len(results) > _STAGE_DOCUMENTS,
        }
    return {"stages": rows}
