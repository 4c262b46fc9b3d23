"""Write concern handling in replies: `writeConcernError` and unacknowledged writes."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, code_name
from psdb_server.arguments.fields import is_number
from psdb_server.dispatch.command import RawReply, Reply, Request
from psdb_server.dispatch.replies import document_elements


def with_failure(reply: Reply, failure: Document | None) -> Reply:
    """Return the reply with `failure`, if any, as its `writeConcernError`."""
    return reply if failure is None else with_fields(reply, {"writeConcernError": failure})


def with_fields(reply: Reply, fields: Document) -> Reply:
    if isinstance(reply, RawReply):
        return RawReply(reply.elements + document_elements(fields))
    assert isinstance(reply, dict)
    return reply | fields


def answer(request: Request, reply: Reply, concern: Document) -> Reply:
    """Return a write's reply, omitting the counts and errors for `w: 0`."""
    command = request.command
    if concern.get("w") != 0 or not command.statements or command.empty_reply is None:
        return reply
    if request.routed is not None:
        return reply  # the router needs the real result
    return dict(command.empty_reply)


def failure(code: int, message: str, concern: Document) -> Document:
    """Return a `writeConcernError`."""
    shown = {
        "w": concern.get("w", 1),
        "wtimeout": int(concern.get("wtimeout", 0)),
        "provenance": "clientSupplied",
    }
    return {
        "code": int(code),
        "codeName": code_name(code),
        "errmsg": message,
        "errInfo": {"writeConcern": shown},
    }


def unknown(w: str | Document, concern: Document) -> Document:
    """Return the `writeConcernError` for an undefined mode or a tag that no member has."""
    if type(w) is dict:
        tag = next(iter(w))
        return failure(Code.NO_SUCH_KEY, f"No replica set tag key {tag} in config", concern)
    message = f"No write concern mode named '{w}' found in replica set configuration"
    return failure(Code.UNKNOWN_REPL_WRITE_CONCERN, message, concern)


def on_one_member(concern: Document) -> Document | None:
    """Return the `writeConcernError` if a single member cannot meet the concern, or else None."""
    w = concern.get("w", 1)
    if is_number(w):
        if int(w) <= 1:
            return None
        return failure(Code.UNSATISFIABLE_WRITE_CONCERN, "Not enough data-bearing nodes", concern)
    return None if w == "majority" else unknown(w, concern)
