"""Execution of the statements on `db`. A chain is checked whole before anything is sent."""

from __future__ import annotations

import difflib
import inspect
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, TypeVar

from pymongo.database import Database

from psdb.shell.bulk_writes import bulk_write
from psdb.shell.calls import NO_JAVASCRIPT, Step
from psdb.shell.commands import Session, format_value, it
from psdb.shell.methods import (
    CURSOR_METHODS,
    DATABASE_METHODS,
    METHODS,
    Call,
    UsageError,
    explained,
    rename_collection,
)
from psdb_base.documents.values import Document

T = TypeVar("T")
NAMING_METHODS = ("getCollection", "getCollectionNames", "getName", "getSiblingDB")
_ADMIN_METHODS = ("adminCommand", "renameCollection")


def execute(session: Session, chain: list[Step]) -> Iterator[str]:
    """Run one statement, and yield its output."""
    db, name, steps = _target(session.script_db, chain)
    if not steps or steps == [Step("getName", [])]:
        yield (name or db) if steps else ".".join(filter(None, (db, name)))
        return
    if not name and steps == [Step("getCollectionNames", [])]:
        yield format_value(session.collection_names(db))
        return
    used = [step.name for step in steps]
    database = session.client["admin" if used[0] in _ADMIN_METHODS else db]
    if name and used == ["bulkWrite"]:
        run = partial(_result, database)
        yield format_value(_invoke({"bulkWrite": bulk_write}, steps[0], run, name))
        return
    if (call := _call(db, name, steps)).result is not None:
        yield format_value(_result(database, call), indent=2 if "explain" in used else None)
        return
    indent = 2 if "pretty" in used else None
    rows = database.cursor_command(call.command, codec_options=database.codec_options)
    lines = (format_value(row, indent) for row in rows)
    session.pending = None if "toArray" in used else lines
    yield from lines if session.pending is None else it(session, "")


def _result(database: Database[Document], call: Call) -> Any:
    reply = database.command(call.command, codec_options=database.codec_options)
    return (call.result or dict)(_checked(reply))


def _target(db: str, chain: list[Step]) -> tuple[str, str, list[Step]]:
    """Return the database and the collection that a chain begins with, and its remaining steps."""
    parts: list[str] = []
    for at, step in enumerate(chain):
        match step:
            case Step(name, None):
                parts.append(name)
            case Step("getSiblingDB", [str(name)]) if not parts:
                db = name
            case Step("getCollection", [str(name)]) if name and not parts:
                parts.append(name)
            case _:
                return db, ".".join(parts), chain[at:]
    return db, ".".join(parts), []


def _call(db: str, name: str, steps: list[Step]) -> Call:
    first, *rest = steps
    if first.name == "explain" and rest:
        return _invoke({"explain": explained}, first, _call(db, name, rest))
    methods = METHODS | {"renameCollection": partial(rename_collection, db)}
    call = _invoke(methods, first, name) if name else _invoke(DATABASE_METHODS, first)
    for step in rest:
        if step.arguments is None and step.name not in CURSOR_METHODS:
            raise UsageError(f"cannot read the property {step.name}: {NO_JAVASCRIPT}")
        if call.result is not None:
            raise UsageError(
                f"{step.name} must follow a cursor, such as that of find(); nothing was run"
            )
        call = _invoke(CURSOR_METHODS, step, call)
    return call


def _invoke(methods: Mapping[str, Callable[..., T]], step: Step, *receiver: Any) -> T:
    if (method := methods.get(step.name)) is None:
        others = difflib.get_close_matches(step.name, methods) or sorted(methods)
        raise UsageError(f"unknown method {step.name}; try {', '.join(others)}")
    if step.arguments is None:
        raise UsageError(f"expected ( after {step.name}")
    try:
        inspect.signature(method).bind(*receiver, *step.arguments)
    except TypeError as error:
        raise UsageError(f"{step.name}: {error}") from None
    return method(*receiver, *step.arguments)


def _checked(reply: Document) -> Document:
    """Return a reply without its cluster times. Raises if it reports a failed write."""
    if errors := [*reply.get("writeErrors", ()), *filter(None, [reply.get("writeConcernError")])]:
        more = f" (and {len(errors) - 1} more errors)" if errors[1:] else ""
        done = f"; documents written or matched: {reply['n']}" if reply.get("n") else ""
        raise UsageError(f"{errors[0]['errmsg']}{more}{done}")
    return {
        name: value
        for name, value in reply.items()
        if name not in ("$clusterTime", "operationTime")
    }
