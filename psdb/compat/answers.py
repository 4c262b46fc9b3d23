"""Reduces a reply to its answer: the part that must be the same on every server."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb.compat.cases import Scan, Step, Topology, View
from psdb_base.documents.values import Document

_DEPLOYMENT_FIELDS: Final = frozenset(
    {"$clusterTime", "$configTime", "$topologyTime", "electionId", "ok", "opTime", "operationTime"}
    | {"recoveryToken"}
)
_ROUTING_FIELDS: Final = {
    "bulkWrite": ("retriedStmtIds",),
    "count": ("shards",),
    "createIndexes": ("createdCollectionAutomatically",),
    "drop": ("nIndexesWas", "ns"),
}
"""Fields of a router's replies that describe how it divided the work, as `raw` does."""
_ERROR_FIELDS: Final = ("index", "idx", "code", "errorLabels", "keyPattern", "keyValue", "errInfo")
_GENERATED_FIELDS: Final = frozenset(
    {"clusterTime", "collectionUUID", "commitTimestamp", "dropTarget", "indexBuildUUID", "lsid"}
    | {"prevOpTime", "t", "ts", "txnNumber", "ui", "uuid", "wall", "wallTime"}
)
"""Fields of events, oplog entries and catalog entries whose values differ in every run."""
_USER_DATA_FIELDS: Final = frozenset(
    {"fullDocument", "fullDocumentBeforeChange", "options", "updateDescription"}
)
_INDEX_SCANS: Final = frozenset({"COUNT_SCAN", "DISTINCT_SCAN", "EXPRESS_IXSCAN", "IXSCAN"})
_EXECUTION_ERROR: Final = "xecutor error"
"""Part of MongoDB's message for an error that a document caused, rather than the command."""


def answer_of(step: Step, reply: Document, topology: Topology) -> Document:
    """Return the answer in a reply whose `cursor`, if any, has been replaced by `documents`."""
    if not reply.get("ok"):
        failure: Document = {"error": _error(reply)}
        if _EXECUTION_ERROR in reply.get("errmsg", ""):
            failure["duringExecution"] = True
        return failure
    if step.view is View.STATUS:
        return {}
    if step.view is View.PLAN:
        return _plan(reply)
    if step.view is View.TYPES:
        return {path: _type_name(value_at(reply, path)) for path in step.fields}
    if step.view is View.EVENTS:
        return {"documents": [_masked(event) | {"_id": "token"} for event in reply["documents"]]}
    if step.view is View.OPLOG:
        return {"documents": [_oplog_entry(entry) for entry in reply["documents"]]}
    if step.fields:
        return {path: value_at(reply, path) for path in step.fields}
    command = next(iter(step.command))
    if topology is Topology.SHARDED:
        omitted = _ROUTING_FIELDS.get(command, ())
        reply = {name: value for name, value in reply.items() if name not in ("raw", *omitted)}
    return _whole_reply(command, reply)


def value_at(value: Any, path: str) -> Any:
    """Return the value at a dotted path, or None."""
    for part in path.split("."):
        if isinstance(value, list) and part.isdigit() and int(part) < len(value):
            value = value[int(part)]
        elif isinstance(value, dict):
            value = value.get(part)
        else:
            return None
    return value


def _whole_reply(command: str, reply: Document) -> Document:
    # Drivers read the top-level fields by name, so their order is not compared.
    answer = {name: reply[name] for name in sorted(reply) if name not in _DEPLOYMENT_FIELDS}
    if "writeErrors" in answer:
        answer["writeErrors"] = [_error(error) for error in answer["writeErrors"]]
    if command == "bulkWrite":
        answer["documents"] = [
            dict(sorted(result.items())) if result["ok"] else _error(result)
            for result in answer["documents"]
        ]
    elif command == "listCollections":
        answer["documents"] = [_masked(entry) for entry in answer["documents"]]
    return answer


def _error(reply: Document) -> Document:
    return {name: reply[name] for name in _ERROR_FIELDS if name in reply}


def _type_name(value: Any) -> str:
    return "missing" if value is None else type(value).__name__


def _masked(document: Document) -> Document:
    """Replace each generated value with the name of its type."""
    masked = dict(document)
    for name, value in document.items():
        if name in _GENERATED_FIELDS:
            masked[name] = _type_name(value)
        elif isinstance(value, dict) and name not in _USER_DATA_FIELDS:
            masked[name] = _masked(value)
    return masked


def _oplog_entry(entry: Document) -> Document:
    """Return the fields that oplog readers use."""
    kept: Document = {name: entry[name] for name in ("op", "ns", "o", "o2") if name in entry}
    if entry["op"] != "c":
        return kept
    if "applyOps" in entry["o"]:
        return kept | {"o": {"applyOps": [_oplog_entry(inner) for inner in entry["o"]["applyOps"]]}}
    kept.pop("o2", None)  # storage identifiers and statistics
    return _masked(kept)


def _plan(reply: Document) -> Document:
    explained = reply["stages"][0]["$cursor"] if "stages" in reply else reply
    stages = list(_plan_stages(explained["queryPlanner"]["winningPlan"]))
    scans = [stage for stage in stages if stage["stage"] in _INDEX_SCANS]
    if any(stage["stage"] == "COLLSCAN" for stage in stages):
        scan = Scan.COLLECTION
    else:
        scan = Scan.WHOLE_INDEX if any(map(_is_unbounded, scans)) else Scan.RANGE
    return {"scan": scan.value, "nReturned": value_at(explained, "executionStats.nReturned")}


def _is_unbounded(scan: Document) -> bool:
    """Return whether an index scan has no bounds on its first field."""
    bounds = next(iter(scan.get("indexBounds", {}).values()), None)
    return bounds in (["[MinKey, MaxKey]"], ["[MaxKey, MinKey]"])


def _plan_stages(plan: Document) -> Iterator[Document]:
    if "stage" in plan:
        yield plan
    children = [plan[name] for name in ("queryPlan", "inputStage", "winningPlan") if name in plan]
    for child in (*children, *plan.get("inputStages", ()), *plan.get("shards", ())):
        yield from _plan_stages(child)
