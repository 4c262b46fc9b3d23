"""The dashboard's JSON API: maps each `/api/NAME` route to its handler."""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO, Final

from psdb.dashboard.admin import (
    accounts,
    bulk,
    consequences,
    definitions,
    gridfs_files,
    namespaces,
    pipeline_output,
    search_indexes,
    undo_advice,
)
from psdb.dashboard.data import (
    browse,
    charting,
    collection_info,
    editing,
    files,
    query_help,
    schema,
    slow_operations,
)
from psdb.dashboard.data.queries import QUERY_MS
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document

LONG_POLL_SECONDS: Final = 10.0

type Call = Callable[[Session, Document], Document]


def poll_state(session: Session, request: Document) -> Document:
    """Wait for a cluster state newer than the tick in `after`, and return it."""
    state = session.monitor.wait_for_update(int(request.get("after") or 0), LONG_POLL_SECONDS)
    return state | describe_session(session, request)


def describe_session(session: Session, _request: Document) -> Document:
    return {
        "mayWrite": not session.write_refusal,
        "writeRefusal": session.write_refusal,
        "mayEdit": session.may_edit,
        "user": session.user,
        "source": session.source,
    }


def stop_operation(session: Session, request: Document) -> Document:
    """End the running work that has one of the request's `parts`, unless it has ended."""
    if session.write_refusal:
        raise BadRequestError(session.write_refusal)
    parts = set(map(str, request["parts"]))
    work = next((one for one in session.monitor.work if parts.intersection(one.parts)), None)
    if work is None:
        raise BadRequestError("the operation had already ended")
    if isinstance(way := work.way_to_stop(), str):
        raise BadRequestError(way)
    for step in way:
        session.monitor.command_on(step.server, step.command)
    return {"remark": work.remark}


def apply_change(name: str, session: Session, request: Document) -> Document:
    """Run one of `EDIT_CALLS`, if its consequences are still those that the user has confirmed."""
    consequences.check(name, session, request)
    return EDIT_CALLS[name](session, request)


def seconds_for(name: str) -> float:
    """Return the time limit of one of `CALLS`. Without it, an outage could hold a page forever."""
    # A plan is read again if its execution has reached the limit.
    return QUERY_MS / 1000 * (2 if name == "explain" else 1)


CALLS: Final[dict[str, Call]] = {
    "accounts": accounts.list_accounts,
    "chart": charting.chart,
    "collection": collection_info.describe,
    "completions": query_help.completions,
    "consequences": consequences.describe,
    "count": browse.count,
    "database": namespaces.describe_database,
    "databases": browse.databases,
    "definition": definitions.definition,
    "document": editing.load,
    "documents": browse.documents,
    "explain": browse.explain,
    "slowShapes": slow_operations.shapes,
    "fields": charting.fields,
    "files": gridfs_files.list_files,
    "indexes": collection_info.indexes,
    "news": poll_state,
    "schema": schema.infer,
    "searchIndexes": search_indexes.list_indexes,
    "session": describe_session,
    "stages": query_help.stages,
    "stop": stop_operation,
    "storedDocument": editing.load_for_display,
    "undoAdvice": undo_advice.advise,
    "value": editing.load_value,
}
EDIT_CALLS: Final[dict[str, Call]] = {
    "createCollection": namespaces.create_collection,
    "createIndex": collection_info.create_index,
    "createRole": accounts.create_role,
    "createSearchIndex": search_indexes.create,
    "createUser": accounts.create_user,
    "createView": definitions.create_view,
    "delete": editing.delete,
    "deleteFile": gridfs_files.delete,
    "deleteMany": bulk.delete_many,
    "dropBucket": gridfs_files.drop_bucket,
    "dropCollection": namespaces.drop_collection,
    "dropDatabase": namespaces.drop_database,
    "dropIndex": collection_info.drop_index,
    "dropRole": accounts.drop_role,
    "dropSearchIndex": search_indexes.drop,
    "dropUser": accounts.drop_user,
    "hideIndex": collection_info.hide_index,
    "insert": editing.insert,
    "previewDelete": bulk.preview_delete,
    "previewUpdate": bulk.preview_update,
    "renameCollection": namespaces.rename_collection,
    "replace": editing.replace,
    "runPipeline": pipeline_output.run,
    "setValidator": definitions.set_validator,
    "setValue": editing.set_value,
    "setView": definitions.set_view,
    "updateMany": bulk.update_many,
    "updateRole": accounts.update_role,
    "updateSearchIndex": search_indexes.update,
    "updateUser": accounts.update_user,
}
"""The calls that need a login or the edit token."""
UPLOADS: Final[dict[str, Callable[[Session, Document, BinaryIO], Document]]] = {
    "import": files.import_file,
    "uploadFile": gridfs_files.upload,
}
"""The calls whose body is a file, with their parameters in the URL. They are edit calls too."""
DOWNLOADS: Final[dict[str, Callable[[Session, Document, BinaryIO], None]]] = {
    "download": files.download,
    "downloadFile": gridfs_files.download,
}
"""The calls whose response is a file."""
