"""API calls of the data browser: databases, documents, query plans and charts.

Documents are returned as canonical Extended JSON, so that the page can show exact BSON types.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from bson import json_util
from bson.codec_options import CodecOptions, DatetimeConversion
from pymongo.collection import Collection

from psdb.dashboard.charting import chart, fields_of
from psdb.dashboard.sessions import BadRequestError, Session
from psdb.tools.notation import NotationError, parse
from psdb_base.values import Document

PAGE_DOCUMENTS: Final = 25
PAGE_BYTES: Final = 2_000_000
DOCUMENT_BYTES: Final = 200_000
QUERY_MS: Final = 10_000
SAMPLE: Final = 200
_CODEC: Final[CodecOptions[Document]] = CodecOptions(
    document_class=dict, datetime_conversion=DatetimeConversion.DATETIME_MS
)
_CANONICAL: Final = json_util.CANONICAL_JSON_OPTIONS.with_options(
    datetime_conversion=DatetimeConversion.DATETIME_MS
)
WRITING_STAGES: Final = frozenset({"$merge", "$out"})


def databases(session: Session, _request: Document) -> Document:
    """List databases and their collections."""
    results = []
    for row in session.monitor.client.list_databases():
        names = session.monitor.client[row["name"]].list_collections(
            filter={"name": {"$not": {"$regex": r"^system\."}}}, nameOnly=True
        )
        results.append(
            {
                "name": row["name"],
                "bytes": int(row.get("sizeOnDisk", 0)),
                "collections": sorted((entry["name"] for entry in names), key=str.lower),
            }
        )
    return {"databases": results}


def collection_of(session: Session, request: Document) -> Collection[Document]:
    return session.monitor.client[str(request["db"])].get_collection(
        str(request["collection"]), codec_options=_CODEC
    )


def parse_field(request: Document, name: str, kind: type, empty: Any) -> Any:
    """Parse a form field in shell notation and check its type. Returns `empty` if it is blank."""
    text = str(request.get(name) or "").strip()
    if not text:
        return empty
    try:
        value = parse(text)
    except NotationError as error:
        raise BadRequestError(f"{name}: {error}") from None
    if not isinstance(value, kind):
        expected = "a list of stages, [ … ]" if kind is list else "a document, { … }"
        raise BadRequestError(f"{name}: expected {expected}")
    return value


def pipeline_of(request: Document, *, writes: bool) -> list[Document]:
    """Parse the pipeline field. `$out` and `$merge` are rejected unless `writes` is set."""
    stages: list[Document] = parse_field(request, "pipeline", list, [])
    if not all(isinstance(stage, dict) for stage in stages):
        raise BadRequestError("pipeline: each stage must be a document, { … }")
    if not writes and any(WRITING_STAGES & stage.keys() for stage in stages):
        raise BadRequestError("$out and $merge are not allowed: this dashboard is read-only")
    return stages


def documents(session: Session, request: Document) -> Document:
    """Return one page of the results of a filter or pipeline."""
    collection = collection_of(session, request)
    skip = max(0, int(request.get("skip") or 0))
    if str(request.get("pipeline") or "").strip():
        stages = pipeline_of(request, writes=session.may_write)
        if not any(WRITING_STAGES & stage.keys() for stage in stages):
            stages = [*stages, {"$skip": skip}, {"$limit": PAGE_DOCUMENTS + 1}]
        rows: Iterator[Document] = collection.aggregate(stages, maxTimeMS=QUERY_MS)
        return _page(rows, skip)
    cursor = collection.find(
        parse_field(request, "filter", dict, {}),
        parse_field(request, "projection", dict, None),
        max_time_ms=QUERY_MS,
    )
    sort = parse_field(request, "sort", dict, {})
    if sort:
        cursor = cursor.sort(list(sort.items()))
    page = _page(iter(cursor.skip(skip).limit(PAGE_DOCUMENTS + 1)), skip)
    if not parse_field(request, "filter", dict, {}):
        page["count"] = collection.estimated_document_count()
    return page


def _page(rows: Iterator[Document], skip: int) -> Document:
    """Serialize one page of documents, and report whether more follow."""
    results: list[str] = []
    total, more = 0, False
    for row in rows:
        if len(results) == PAGE_DOCUMENTS or total > PAGE_BYTES:
            more = True
            break
        text = json_util.dumps(row, json_options=_CANONICAL)
        if len(text) > DOCUMENT_BYTES:
            size = f"{len(text) / 1e6:.1f} MB, too large to display; use a projection"
            text = json_util.dumps({"_id": row.get("_id"), "…": size}, json_options=_CANONICAL)
        total += len(text)
        results.append(text)
    return {"documents": results, "skip": skip, "more": more}


def fields(session: Session, request: Document) -> Document:
    """Return the fields that can be charted, sampled from the first documents."""
    rows = collection_of(session, request).find({}, max_time_ms=QUERY_MS).limit(SAMPLE)
    return {"fields": fields_of(rows)}


def chart_data(session: Session, request: Document) -> Document:
    """Return the bars of a chart."""
    return chart(
        collection_of(session, request), request, parse_field(request, "filter", dict, {}), QUERY_MS
    )


def explain(session: Session, request: Document) -> Document:
    """Return the query plan and execution statistics of a filter or pipeline."""
    collection = collection_of(session, request)
    if str(request.get("pipeline") or "").strip():
        command: Document = {
            "aggregate": collection.name,
            "pipeline": pipeline_of(request, writes=False),
            "cursor": {},
        }
    else:
        command = {"find": collection.name, "filter": parse_field(request, "filter", dict, {})}
        for name in ("sort", "projection"):
            if parse_field(request, name, dict, None):
                command[name] = parse_field(request, name, dict, None)
    reply = collection.database.command(
        {"explain": command, "verbosity": "executionStats", "maxTimeMS": QUERY_MS}
    )
    for name in ("$clusterTime", "operationTime", "ok", "serverParameters", "serverInfo"):
        reply.pop(name, None)
    return {"plan": json_util.dumps(reply, json_options=json_util.RELAXED_JSON_OPTIONS)}
