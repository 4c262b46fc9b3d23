"""What the balancer has left to do and why, in sentences, for `psdb status` and the dashboard."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from bson import json_util
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.client.topology import ServerGroup
from psdb.terminal.messages import error_summary
from psdb_base.documents.values import Document
from psdb_base.errors import Code

COLLECTIONS_MAX: Final = 50
"""The limit for a server that reports one collection at a time, and asks every shard for each."""
_RANGES_MAX: Final = 5
"""The blocked ranges that are listed for one collection or shard."""
_VIOLATIONS: Final = {
    "chunksImbalance": "the shards hold unequal amounts of data",
    "draining": "a draining shard still has chunks",
    "zoneViolation": "some chunks are outside their zone",
}
_MOVES: Final = ["MoveChunk", "MovePrimaryCoordinator", "ReshardingCoordinator"]
"""The `desc` of the operations that move data between shards."""
_FOR_MONITORS: Final = {"balancerCollectionStatus": "psdbBalancerStatus"}
"""As in MongoDB, the role `clusterMonitor` may not run the former."""
_NOTHING_TO_REPORT: Final = (
    Code.ILLEGAL_OPERATION,
    Code.NAMESPACE_NOT_FOUND,
    Code.NAMESPACE_NOT_SHARDED,
    Code.SHARD_NOT_FOUND,
)
"""The collection was dropped, or the drain ended, after the catalog was read."""


def report(
    client: MongoClient[Document],
    namespaces: list[str],
    shards: Iterable[ServerGroup],
    *,
    with_moves: bool = True,
) -> Document:
    """Return the balancer's state.

    `enabled` is None if it is unknown. `pending` is running or remaining work, and `problems` is
    what needs an operator. A caller that already has the entries of `currentOp` passes them to
    `running_moves` instead of asking for `with_moves`. Raises ConnectionFailure if the router does
    not respond.
    """
    found: Document = {"enabled": None, "pending": [], "problems": []}
    if status := _ask(client, found, "balancerStatus", 1):
        found["enabled"] = status["mode"] != "off"
        found["problems"] += status.get("warnings", [])
    else:
        return found
    if with_moves:
        moves = _ask(client, found, "currentOp", 1, desc={"$in": _MOVES})
        found["pending"] += running_moves(moves.get("inprog", ()))
    for reply in _collection_statuses(client, found, namespaces):
        if violation := reply.get("firstComplianceViolation"):
            found["pending"].append(f"{reply['ns']}: {_VIOLATIONS.get(violation, violation)}")
        found["problems"] += _blocked(reply)
    for shard in shards:
        if shard.draining and (reply := _ask(client, found, "shardDrainingStatus", shard.name)):
            found["pending"].append(f"{shard.name}: {_drain(reply)}")
            found["problems"] += _blocked(reply)
            if databases := ", ".join(reply.get("dbsToMove", ())):
                found["problems"].append(f"{shard.name}: run movePrimary for, or drop: {databases}")
    found["problems"] = list(dict.fromkeys(found["problems"]))  # a drain repeats its collections'
    return found


def _collection_statuses(
    client: MongoClient[Document], found: Document, namespaces: list[str]
) -> list[Document]:
    """Ask for all collections at once. MongoDB and version 0.10.0 refuse that."""
    if not namespaces:
        return []
    try:
        return list(client.admin.command("psdbBalancerStatus", "")["collections"])
    except OperationFailure as error:
        if error.timeout:
            raise
    if (unchecked := len(namespaces) - COLLECTIONS_MAX) > 0:
        found["pending"].append(f"{unchecked} more collections were not checked")
    return [
        {"ns": ns} | _ask(client, found, "balancerCollectionStatus", ns)
        for ns in namespaces[:COLLECTIONS_MAX]
    ]


def _ask(
    client: MongoClient[Document], found: Document, command: str, target: Any, **fields: Any
) -> Document:
    """Run a status command. A refusal becomes one of the problems, and returns an empty reply."""
    try:
        return client.admin.command(command, target, **fields)  # type: ignore[no-any-return]
    except OperationFailure as error:
        if error.code == Code.UNAUTHORIZED and command in _FOR_MONITORS:
            return _ask(client, found, _FOR_MONITORS[command], target)
        if error.code == Code.UNAUTHORIZED:
            found["problems"].append(f"this user may not run {command}")
        elif error.code not in _NOTHING_TO_REPORT:
            found["problems"].append(f"{command} failed: {error_summary(error)}")
        return {}


def running_moves(entries: Iterable[Document]) -> list[str]:
    """Describe the entries of `currentOp` that move data, with their progress."""
    return [_move(row) for row in entries if row.get("desc") in _MOVES]


def _move(row: Document) -> str:
    command = row.get("command", {})
    if not ({"range", "to"} & command.keys() or "provenance" in row):  # it is truncated
        text = "data is moving to another shard"
    elif row["desc"] == "MoveChunk":
        low, high = (bound(command["range"][side]) for side in ("min", "max"))
        text = f"moving the range from {low} up to {high} to {command['toShard']}"
    elif row["desc"] == "MovePrimaryCoordinator":
        text = f"movePrimary to {command['to']} is running"
    else:
        text = f"{row['provenance']} is running"
    if "documentsCopied" in row:
        text += f"; documents copied: {row['documentsCopied']}"
    if "approxDocumentsToCopy" in row:
        text += f" of about {row['approxDocumentsToCopy']}"
    return f"{row['ns']}: {text}"


def _drain(reply: Document) -> str:
    if "remaining" not in reply:
        return "drained; removeShard completes its removal"
    left = reply["remaining"]
    return f"draining; chunks left: {left['chunks']}, databases left: {left['dbs']}"


def _blocked(reply: Document) -> list[str]:
    rows = reply.get("blocked", [])
    lines = [
        f"{row['ns']}: the range from {bound(row['min'])} up to {bound(row['max'])}"
        f"{' on ' + row['shard'] if row['shard'] else ''} cannot move. {row['reason']}"
        for row in rows[:_RANGES_MAX]
    ]
    if len(rows) > _RANGES_MAX:
        lines.append(f"At least {len(rows) - _RANGES_MAX} more ranges cannot move")
    return lines


def bound(key: Document) -> str:
    """Format the values of a range's bound."""
    text = json_util.dumps(list(key.values()), json_options=json_util.RELAXED_JSON_OPTIONS)
    return text.replace('{"$minKey": 1}', "−∞").replace('{"$maxKey": 1}', "∞")[1:-1]


def failed_tasks(server_status: Document) -> list[str]:
    """Return a sentence for each background task of a server that has failed."""
    return [
        f"the background task {task['name']} has failed: {task['lastError']} "
        f"(failures: {task['failures']})"
        for task in server_status.get("backgroundTasks", {}).get("failed", ())
    ]
