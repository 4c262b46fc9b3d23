"""Formats explain output as mongos does: the shards' plans under a SINGLE_SHARD or merge stage."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_base.limits import MONGODB_VERSION
from psdb_server.arguments.numbers import sum_of, with_whole
from psdb_server.peers.messages import STATEMENT_FIELDS

_TIMES = ("$clusterTime", "operationTime", "ok")


def single_shard_explain(document: Document, shard: str, host: str) -> Document:
    """Wrap one shard's explain reply; `host` is the router's `host:port`."""
    document = {name: value for name, value in document.items() if name not in _TIMES}
    planner = document.get("queryPlanner")
    if planner is None or _is_of_view(document):
        return {"shards": {shard: document}} | {
            name: document[name] for name in ("serverInfo", "command") if name in document
        }
    server = document.get("serverInfo", {})
    stage = (
        "SHARD_WRITE"
        if next(iter(document.get("command", ())), "") in STATEMENT_FIELDS
        else "SINGLE_SHARD"
    )
    result: Document = {
        "explainVersion": document.get("explainVersion", "1"),
        "queryPlanner": {
            "winningPlan": {
                "stage": stage,
                "shards": [
                    {
                        "explainVersion": document.get("explainVersion", "1"),
                        "shardName": shard,
                        "connectionString": shard,
                        "serverInfo": server,
                        **planner,
                    }
                ],
            }
        },
    }
    statistics = document.get("executionStats")
    if statistics is not None:
        totals = {
            name: statistics.get(name, 0)
            for name in (
                "nReturned",
                "executionTimeMillis",
                "totalKeysExamined",
                "totalDocsExamined",
            )
        }
        result["executionStats"] = {
            **totals,
            "executionStages": {
                "stage": stage,
                **totals,
                "totalChildMillis": Int64(totals["executionTimeMillis"]),
                "shards": [{"shardName": shard, **statistics}],
            },
            **_all_plans({shard: statistics}),
        }
    result["serverInfo"] = server_info(host)
    for name in ("queryShapeHash", "serverParameters", "command"):
        if name in document:
            result[name] = document[name]
    return result


def router_only_explain(stages: list[Document], host: str, command: Document) -> Document:
    """Explain a pipeline whose stages all run on the router at `host:port`."""
    return {
        "serverInfo": server_info(host),
        "splitPipeline": None,
        "mongos": {"host": host, "stages": stages},
        "command": command,
    }


def _is_of_view(document: Document) -> bool:
    """Return whether another namespace was planned. mongos explains that like a pipeline."""
    target = next(iter(document.get("command", {}).values()), None)
    planned = document["queryPlanner"].get("namespace", "").partition(".")[2]
    return type(target) is str and planned not in ("", target)


def server_info(host: str) -> Document:
    """Return the `serverInfo` of the router at `host:port`."""
    name, port = split_address(host)
    return {"host": name, "port": port, "version": MONGODB_VERSION, "gitVersion": "psdb"}


def _all_plans(statistics: dict[str, Document]) -> Document:
    """Return the shards' `allPlansExecution`, if the verbosity includes it."""
    rows = [
        {"shardName": shard, "allPlans": part["allPlansExecution"]}
        for shard, part in statistics.items()
        if "allPlansExecution" in part
    ]
    return {"allPlansExecution": rows} if rows else {}


def merged(
    parts: dict[str, Document], hosts: dict[str, str], host: str, command: Document
) -> Document:
    """Combine the explain replies of several shards.

    Args:
        parts: The replies by shard.
        hosts: The connection strings by shard.
        host: The router's `host:port`.
        command: The explained command.
    """
    if "mapReduce" in command:
        shards = {shard: {"stages": part["stages"]} for shard, part in parts.items()}
        return {"shards": shards, "serverInfo": server_info(host), "command": command}
    many = len(parts) > 1
    stage = "SINGLE_SHARD"
    if next(iter(command)) in STATEMENT_FIELDS:
        stage = "SHARD_WRITE"
    elif many:
        stage = "SHARD_MERGE_SORT" if command.get("sort") else "SHARD_MERGE"
    planners = []
    for shard, part in parts.items():
        planners.append(
            {
                "explainVersion": part.get("explainVersion", "1"),
                "shardName": shard,
                "connectionString": hosts[shard],
                "serverInfo": part.get("serverInfo", {}),
                **part.get("queryPlanner", {}),
            }
        )
    result: Document = {
        "explainVersion": "1",
        "queryPlanner": {"winningPlan": {"stage": stage, "shards": planners}},
    }
    if all("executionStats" in part for part in parts.values()):
        names = ("nReturned", "executionTimeMillis", "totalKeysExamined", "totalDocsExamined")
        totals = {
            name: sum(part["executionStats"].get(name, 0) for part in parts.values())
            for name in names
        }
        amounts = _amounts(command) if many else {}
        left = max(0, totals["nReturned"] - amounts.get("skipAmount", 0))
        totals["nReturned"] = min(left, amounts.get("limitAmount", left))
        result["executionStats"] = {
            **totals,
            "executionStages": {
                "stage": stage,
                **totals,
                **amounts,
                "totalChildMillis": Int64(totals["executionTimeMillis"]),
                "shards": [
                    {"shardName": shard, **part["executionStats"]} for shard, part in parts.items()
                ],
            },
            **_all_plans({shard: part["executionStats"] for shard, part in parts.items()}),
        }
    result["serverInfo"] = server_info(host)
    return result | shared_fields(parts) | {"command": command}


def shared_fields(parts: dict[str, Document]) -> Document:
    """Return the fields that a router repeats from the reply of its first shard."""
    first = next(iter(parts.values()))
    return {name: first[name] for name in ("queryShapeHash", "serverParameters") if name in first}


def for_shards(command: Document) -> Document:
    """Return the command that each of several shards explains. The router applies a `skip`."""
    amounts = _amounts(command)
    if "skipAmount" not in amounts:
        return command
    limit = amounts.get("limitAmount")
    return (
        command | {"skip": 0} | ({"limit": sum_of(limit, amounts["skipAmount"])} if limit else {})
    )


def _amounts(command: Document) -> Document:
    """Return the `limitAmount` and the `skipAmount` of a `find`, if it has valid ones."""
    given = with_whole(command, "limit", "skip") if "find" in command else {}
    return {
        f"{name}Amount": given[name]
        for name in ("limit", "skip")
        if type(given.get(name)) is int and given[name] > 0
    }
