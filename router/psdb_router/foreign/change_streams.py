"""The end of a change stream whose database has moved between engines.

Resume tokens do not carry over from one engine to another. A stream therefore returns the events
that precede the switch and then fails with an error that drivers do not resume from. The later
events on the old engine, such as the drop of its copy, are never returned.
"""

from __future__ import annotations

from psdb_base.encoding import bson_codec
from psdb_base.encoding.document_arrays import joined
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.replies import cursor_elements


def moved_error(db: str) -> MongoError:
    return MongoError(
        Code.CHANGE_STREAM_FATAL_ERROR,
        f"database {db} has moved to another engine (movePrimary), so this change stream cannot "
        "continue or be resumed",
    )


def truncate_batch(reply_body: bytes, cursor_id: int, db: str, end: str) -> bytes:
    """Return the elements of a `getMore` reply without the events from the token `end` on.

    Raises ChangeStreamFatalError (280) if no event before `end` remains.
    """
    cursor = bson_codec.decode(reply_body).get("cursor")
    if cursor is None:
        raise moved_error(db)
    events = [event for event in cursor["nextBatch"] if event["_id"]["_data"] < end]
    token = events[-1]["_id"]["_data"] if events else cursor["postBatchResumeToken"]["_data"]
    if not events and (cursor["nextBatch"] or token >= end or not cursor["id"]):
        raise moved_error(db)
    # The cursor is reported as open even if the drop has closed it, so the next `getMore` fails.
    batch = [bson_codec.encode(event) for event in events]
    return joined(cursor_elements(cursor_id, cursor["ns"], batch, b"nextBatch", resume_token=token))
