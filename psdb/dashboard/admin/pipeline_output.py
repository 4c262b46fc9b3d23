"""The API call that runs a pipeline which ends with `$out` or `$merge`."""

from __future__ import annotations

from pymongo.errors import PyMongoError

from psdb.dashboard import changes
from psdb.dashboard.data.queries import Query, exact, query_of
from psdb.dashboard.errors import BadRequestError, describe_failure, is_refusal
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document
from psdb_query.stages.namespaces import foreign_names


def output_of(query: Query) -> tuple[Document, Document] | None:
    """Return the stage that writes, and its `db` and `collection`."""
    for stage in exact(query.pipeline or []):
        if "$out" in stage or "$merge" in stage:
            for db, name in foreign_names([stage], query.collection.database.name):
                return stage, {"db": db, "collection": name}
    return None


def run(session: Session, request: Document) -> Document:
    """Run it without a time limit: `$merge` is not atomic, so one would stop it partway."""
    query = query_of(session, request, writes=True)
    if not query.writes:
        raise BadRequestError("pipeline: expected one that ends with $out or $merge")
    stage, target = output_of(query) or ({}, {})
    try:
        query.collection.aggregate(query.pipeline or [], collation=query.collation).close()
    except PyMongoError as error:
        if is_refusal(error) or "$merge" not in stage:
            raise
        unknown = (
            "It is unknown how many documents $merge had written to {db}.{collection} by then. "
            "They remain, and another run writes them again."
        )
        reason = describe_failure(error)
        raise changes.incomplete(reason, unknown.format_map(target), **target) from None
    return target | {"isReplaced": "$out" in stage}
