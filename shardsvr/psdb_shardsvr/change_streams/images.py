"""Pre-images and post-images of change events (`fullDocumentBeforeChange`, `fullDocument`)."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.event_pipeline import with_full_document
from psdb_query.stages.events.change_stream import ChangeStreamOptions
from psdb_shardsvr.change_streams.events import Change


def added(event: Document, change: Change, wanted: ChangeStreamOptions, since_ms: int) -> Document:
    """Add the images that a stream requests to an update, replace or delete event.

    Images older than the wall time `since_ms` have expired. Raises NoMatchingDocument (47) if a
    required image is not available.
    """
    before, after = change.images() if change.wall_ms >= since_ms else (None, None)
    shows_after = change.kind == "update" and wanted.full_document in ("required", "whenAvailable")
    if shows_after and after is None and wanted.full_document == "required":
        raise _missing(change, "post-image for all update events", "post-image")
    if wanted.before_change != "off":
        if before is None and wanted.before_change == "required":
            raise _missing(
                change, "pre-image for all update, delete and replace events", "pre-image"
            )
        event["fullDocumentBeforeChange"] = before
    return with_full_document(event, after, wanted.version) if shows_after else event


def _missing(change: Change, what: str, kind: str) -> MongoError:
    return MongoError(
        Code.NO_MATCHING_DOCUMENT,
        f"Change stream was configured to require a {what}, but the {kind} was not found for "
        f'event: {{operationType: "{change.kind}", ns: {{db: "{change.db}", coll: '
        f'"{change.collection}"}}, clusterTime: Timestamp({change.time >> 32}, '
        f"{change.time & 0xFFFFFFFF})}}",
    )
