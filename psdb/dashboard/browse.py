"""What users look at: databases, documents, plans, charts.

Results leave as canonical Extended JSON, so that the page shows each type for what it is.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from bson import json_util
from bson.codec_options import CodecOptions, DatetimeConversion
from pymongo.collection import Collection

from psdb.dashboard.charting import chart, fields_of
from psdb.dashboard.visits import RefusedError, Visit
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


def databases(visit: Visit, _asked: Document) -> Document:
    """List databases and their collections."""
    found = []
    for row in visit.watch.client.list_databases():
        names = visit.watch.client[row["name"]].list_collections(
            filter={"name": {"$not": {"$regex": r"^system\."}}}, nameOnly=True
        )
        found.append(
            {
                "name": row["name"],
                "bytes": int(row.get("sizeOnDisk", 0)),
                "collections": sorted((one["name"] for one in names), key=str.lower),
            }
        )
    return {"databases": found}


def collection_of(visit: Visit, asked: Document) -> Collection[Document]:
    """Return the collection that a page names."""
    return visit.watch.client[str(asked["db"])].get_collection(
        str(asked["collection"]), codec_options=_CODEC
    )


def typed(asked: Document, name: str, kind: type, empty: Any) -> Any:
    """Return what a user typed into a field, which must be of a kind."""
    text = str(asked.get(name) or "").strip()
    if not text:
        return empty
    try:
        value = parse(text)
    except NotationError as error:
        raise RefusedError(f"{name}: {error}") from None
    if not isinstance(value, kind):
        what = "a list of stages, [ … ]" if kind is list else "a document, { … }"
        raise RefusedError(f"{name}: expected {what}")
    return value


def pipeline_of(asked: Document, *, writes: bool) -> list[Document]:
    """Return the pipeline that a user typed; one that writes only where that is allowed."""
    stages: list[Document] = typed(asked, "pipeline", list, [])
    if not all(isinstance(stage, dict) for stage in stages):
        raise RefusedError("pipeline: each stage is a document, { … }")
    if not writes and any(WRITING_STAGES & stage.keys() for stage in stages):
        raise RefusedError("$out and $merge write, and this dashboard only reads")
    return stages


def documents(visit: Visit, asked: Document) -> Document:
    """Return a page of the documents that a filter, or a pipeline, gives."""
    collection = collection_of(visit, asked)
    skip = max(0, int(asked.get("skip") or 0))
    if str(asked.get("pipeline") or "").strip():
        stages = pipeline_of(asked, writes=visit.may_write)
        if not any(WRITING_STAGES & stage.keys() for stage in stages):
            stages = [*stages, {"$skip": skip}, {"$limit": PAGE_DOCUMENTS + 1}]
        rows: Iterator[Document] = collection.aggregate(stages, maxTimeMS=QUERY_MS)
        return _page(rows, skip)
    cursor = collection.find(
        typed(asked, "filter", dict, {}),
        typed(asked, "projection", dict, None),
        max_time_ms=QUERY_MS,
    )
    sort = typed(asked, "sort", dict, {})
    if sort:
        cursor = cursor.sort(list(sort.items()))
    page = _page(iter(cursor.skip(skip).limit(PAGE_DOCUMENTS + 1)), skip)
    if not typed(asked, "filter", dict, {}):
        page["count"] = collection.estimated_document_count()
    return page


def _page(rows: Iterator[Document], skip: int) -> Document:
    """Take as many documents as a page holds; say whether more follow."""
    found: list[str] = []
    total, more = 0, False
    for row in rows:
        if len(found) == PAGE_DOCUMENTS or total > PAGE_BYTES:
            more = True
            break
        text = json_util.dumps(row, json_options=_CANONICAL)
        if len(text) > DOCUMENT_BYTES:
            size = f"{len(text) / 1e6:.1f} MB, too large to be shown; give a projection"
            text = json_util.dumps({"_id": row.get("_id"), "…": size}, json_options=_CANONICAL)
        total += len(text)
        found.append(text)
    return {"documents": found, "skip": skip, "more": more}


def fields(visit: Visit, asked: Document) -> Document:
    """Say which fields the first documents have, and what a chart can be made of."""
    rows = collection_of(visit, asked).find({}, max_time_ms=QUERY_MS).limit(SAMPLE)
    return {"fields": fields_of(rows)}


def bars(visit: Visit, asked: Document) -> Document:
    """Return the bars of a chart."""
    return chart(collection_of(visit, asked), asked, typed(asked, "filter", dict, {}), QUERY_MS)


def explain(visit: Visit, asked: Document) -> Document:
    """Return the plan of a filter or a pipeline, and what it looked at."""
    collection = collection_of(visit, asked)
    if str(asked.get("pipeline") or "").strip():
        command: Document = {
            "aggregate": collection.name,
            "pipeline": pipeline_of(asked, writes=False),
            "cursor": {},
        }
    else:
        command = {"find": collection.name, "filter": typed(asked, "filter", dict, {})}
        for name in ("sort", "projection"):
            if typed(asked, name, dict, None):
                command[name] = typed(asked, name, dict, None)
    reply = collection.database.command(
        {"explain": command, "verbosity": "executionStats", "maxTimeMS": QUERY_MS}
    )
    for name in ("$clusterTime", "operationTime", "ok", "serverParameters", "serverInfo"):
        reply.pop(name, None)
    return {"plan": json_util.dumps(reply, json_options=json_util.RELAXED_JSON_OPTIONS)}
