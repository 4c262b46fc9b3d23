"""API calls that read data: databases, documents, match counts and query plans.

Documents are returned as canonical Extended JSON, so that the page can show exact BSON types.
"""

from __future__ import annotations

from typing import Final

import pymongo
from bson import json_util
from pymongo.errors import PyMongoError

from psdb.dashboard.data.availability import known_databases, read_listing, read_part, read_parts
from psdb.dashboard.data.collection_info import user_collections
from psdb.dashboard.data.display import display_text
from psdb.dashboard.data.editing import document_key
from psdb.dashboard.data.index_advice import advise
from psdb.dashboard.data.index_review import buildable_keys, review
from psdb.dashboard.data.plans import problem_of, summarize
from psdb.dashboard.data.queries import QUERY_MS, Query, exact, query_of
from psdb.dashboard.data.searches import is_search, missing_search_indexes
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_world.real import RealClock

PAGE_DOCUMENTS: Final = 25
PAGE_DOCUMENTS_MAX: Final = 100
PAGE_BYTES: Final = 2_000_000


def databases(session: Session, _request: Document) -> Document:
    """List the databases and collections that the user may access. `gap` says if some may lack."""
    client = session.monitor.client

    def sizes() -> Document:
        rows, gap = read_listing(lambda own: client.list_databases(authorizedDatabases=own))
        return {"sizes": {row["name"]: row.get("sizeOnDisk") for row in rows}} | gap

    def collections(name: str) -> Document:
        entries, gap = user_collections(client[name])
        kinds = {entry["name"]: entry["type"] for entry in entries}
        return {"collections": list(kinds), "kinds": list(kinds.values())} | gap

    listing = read_part(sizes) if session.monitor.has_router else sizes()
    found = (
        listing["sizes"] if "sizes" in listing else dict.fromkeys(sorted(known_databases(client)))
    )
    rows: list[Document] = [
        {"name": name, "bytes": size, "collections": [], "kinds": []} | part
        for (name, size), part in zip(found.items(), read_parts(collections, found), strict=True)
    ]
    return {"databases": rows, "gap": listing.get("gap")}


def documents(session: Session, request: Document) -> Document:
    """Return one page of results, with `count` if the total is known without another scan."""
    query = query_of(session, request)
    skip = max(0, int(request.get("skip") or 0))
    size = min(max(1, int(request.get("limit") or PAGE_DOCUMENTS)), PAGE_DOCUMENTS_MAX)
    texts: list[str] = []
    keys: list[str | None] = []
    total, more = 0, False
    for raw in query.results(skip, size + 1):
        if len(texts) == size or total > PAGE_BYTES:
            more = True
            break
        document = bson_codec.decode(raw)
        texts.append(display_text(document))
        keys.append(document_key(document) if _preserves_id(query) else None)
        total += len(texts[-1])
    page = {"documents": texts, "keys": keys, "skip": skip, "more": more}
    page["warnings"] = missing_search_indexes(query)
    if not more and (texts or not skip):
        page["count"] = skip + len(texts)
    elif query.pipeline is None and not (query.filter or query.options):
        page["count"] = query.collection.estimated_document_count()
    return page


def _preserves_id(query: Query) -> bool:
    """Return whether a result's `_id` is that of a stored document."""
    return query.pipeline is None and all(
        name == "_id" and value == 1
        for name, value in query.projection.items()
        if name.partition(".")[0] == "_id"
    )


def count(session: Session, request: Document) -> Document:
    """Count the results. This is a separate call because it may be much slower than one page."""
    return {"count": query_of(session, request).count()}


def explain(session: Session, request: Document) -> Document:
    """Return the output of `explain`, its summary, and the indexes that would reduce the work.

    A query that exceeds the time limit has a plan without statistics, and `executed` is false.
    """
    query = query_of(session, request)
    name = query.collection.name
    if query.pipeline is not None:
        command: Document = {"aggregate": name, "pipeline": query.pipeline, "cursor": {}}
    else:
        parts = {"filter": query.filter, "sort": query.sort, "projection": query.projection}
        command = {"find": name} | {part: value for part, value in parts.items() if value}
    command |= query.options
    clock = RealClock()
    began = clock.monotonic()
    database, executed = query.collection.database, True
    try:
        with pymongo.timeout(QUERY_MS / 1000):
            reply = database.command({"explain": command, "verbosity": "executionStats"})
    except PyMongoError as error:
        if not error.timeout:
            raise
        reply, executed = database.command({"explain": command, "verbosity": "queryPlanner"}), False
    summary = summarize(reply, round((clock.monotonic() - began) * 1000))
    if executed and is_search(query):
        summary["total"], executed = _measure_search(query)
    for field in ("$clusterTime", "operationTime", "ok", "serverParameters", "serverInfo"):
        reply.pop(field, None)
    command = exact(command)
    advice = advise(name, command, problem_of(summary))
    return {
        **summary,
        "executed": executed,
        "isSearch": is_search(query),
        "warnings": missing_search_indexes(query),
        "advice": review(database, advice),
        "plan": json_util.dumps(reply, json_options=json_util.RELAXED_JSON_OPTIONS),
        "suggestedIndexes": buildable_keys(database, name, command),
    }


def _measure_search(query: Query) -> tuple[Document, bool]:
    """Run a search, which `explain` does not measure. Return its totals and whether it ended."""
    clock = RealClock()
    began = clock.monotonic()
    try:
        return {"returned": query.count(), "ms": round((clock.monotonic() - began) * 1000)}, True
    except PyMongoError as error:
        if not error.timeout:
            raise
        return {}, False
