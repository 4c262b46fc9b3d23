"""The dashboard's JSON API: maps each `/api/NAME` route to its handler."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from psdb.dashboard import browse, charting, collection_info, editing, schema
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb_base.values import Document

LONG_POLL_SECONDS: Final = 10.0

Call: TypeAlias = Callable[[Session, Document], Document]


def poll_state(session: Session, request: Document) -> Document:
    """Wait for a cluster state newer than the tick in `after`, and return it."""
    state = session.monitor.wait_for_update(int(request.get("after") or 0), LONG_POLL_SECONDS)
    return state | describe_session(session, request)


def describe_session(session: Session, _request: Document) -> Document:
    return {"mayWrite": session.may_write, "mayEdit": session.may_edit, "user": session.user}


def stop_operation(session: Session, request: Document) -> Document:
    """Kill a running operation with `killOp`."""
    if not session.may_write:
        raise BadRequestError("this dashboard is read-only: start it with --allowWrites")
    opid = request.get("opid")
    if not isinstance(opid, int | str) or isinstance(opid, bool):
        raise BadRequestError("an operation id is required")
    session.monitor.command_on(str(request.get("server")), {"killOp": 1, "op": opid})
    return {}


CALLS: Final[dict[str, Call]] = {
    "chart": charting.chart,
    "collection": collection_info.describe,
    "count": browse.count,
    "databases": browse.databases,
    "document": editing.load,
    "documents": browse.documents,
    "explain": browse.explain,
    "fields": charting.fields,
    "indexes": collection_info.indexes,
    "news": poll_state,
    "schema": schema.infer,
    "session": describe_session,
    "stop": stop_operation,
}
EDIT_CALLS: Final[dict[str, Call]] = {
    "createIndex": collection_info.create_index,
    "delete": editing.delete,
    "dropIndex": collection_info.drop_index,
    "insert": editing.insert,
    "replace": editing.replace,
}
"""The calls that need a login or the edit token, as `/api/import` does."""
