"""The `serverStatus` command, built from a table of sections that each server role extends.

Monitoring tools such as `mongostat` and Prometheus exporters poll it every second, so a section
only reads counters. Metrics that have no meaning in PSDB are omitted, and counters of events that
cannot occur are 0.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.certificates import name_of
from psdb_query.filters.operands import is_true
from psdb_server.commands.hello import STREAMED
from psdb_server.declarations.table import declared
from psdb_server.diagnostics import findings, process_info
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.command import Reply, Request, bind

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_server.node import Node

BY_REQUEST: Final = frozenset({"mirroredReads"})
"""Sections that are omitted unless requested by name."""


async def server_status(request: Request[Node]) -> Reply:
    """Report counters and state. `{section: 0}` omits a section."""
    return _status(request.node, request.body)


async def diagnostic_data(request: Request[Node]) -> Reply:
    """Return the data that Prometheus exporters poll. It is current, not a stored FTDC sample."""
    node = request.node
    start = DatetimeMS(node.world.clock.now_ms())
    data: Document = {"start": start}
    replication = node.table.get("replSetGetStatus")
    if replication is not None and replication.run is not None:
        with contextlib.suppress(MongoError):  # a standalone, or a router
            if type(members := await replication.run(request)) is dict:
                data["replSetGetStatus"] = {"start": start, **members}
    data["serverStatus"] = {"start": start, **_status(node, {})}
    return {"data": {**data, "end": DatetimeMS(node.world.clock.now_ms())}}


def _status(node: Node, wanted: Document) -> Document:
    uptime_ms = int((node.world.clock.monotonic() - node.started) * 1000)
    document: Document = {
        "host": node.host,
        "version": node.parameters.version.release,
        "process": node.role,
        "service": ["router" if node.role == "mongos" else "shard"],
        "pid": Int64(process_info.process_id()),
        "uptime": float(uptime_ms // 1000),
        "uptimeMillis": Int64(uptime_ms),
        "uptimeEstimate": Int64(uptime_ms // 1000),
        "localTime": DatetimeMS(node.world.clock.now_ms()),
    }
    everything = is_true(wanted.get("all"))
    role_sections = node.status_sections()
    for name in sorted({*_SECTIONS, *role_sections}):
        if is_true(wanted[name]) if name in wanted else everything or name not in BY_REQUEST:
            common = _SECTIONS[name](node) if name in _SECTIONS else {}
            document[name] = common | role_sections.get(name, {})
    return document


# -- sections common to all roles ------------------------------------------------------------------


def _connections(node: Node) -> Document:
    hello = sum(declared(op.name).is_hello for op in node.operations.running.values())
    counts = node.connection_counts()
    connections = () if node.server is None else node.server.connections
    streams = [one.state[STREAMED] for one in connections if STREAMED in one.state]
    return counts | {
        "threaded": counts["current"],
        "exhaustIsMaster": Int64(len(streams) - streams.count("hello")),
        "exhaustHello": Int64(streams.count("hello")),
        "awaitingTopologyChanges": Int64(max(0, hello)),
        "loadBalanced": Int64(sum(connection.is_balanced for connection in connections)),
    }


def _load(node: Node) -> Document:
    """Report CPU use since the last sample, and whether this single-core process is saturated."""
    counters, used = node.operations.counters, process_info.resources()
    now = node.world.clock.monotonic() - node.started
    seconds = (used["user_time_us"] + used["system_time_us"]) / 1_000_000
    then, before, share = counters.cpu_sample
    if now - then >= 1:
        share = min(1.0, (seconds - before) / (now - then))
        counters.cpu_sample = now, seconds, share
    load: Document = {
        "coreShare": round(share, 2),
        "processIsTheLimit": share >= _BUSY_SHARE,
        "expressRequests": node.optimizations.uses()["fastPath"],
        "optimizations": node.optimizations.uses(),
    }
    stalls = node.world.stalls
    if stalls is not None:
        load |= {"stalls": Int64(stalls.count), "longestStallMillis": Int64(stalls.longest_ms)}
    return load


_BUSY_SHARE = 0.9


def _global_lock(node: Node) -> Document:
    """Report the numbers of active and lock-waiting operations, which `mongostat` displays."""
    uptime = node.world.clock.monotonic() - node.started
    running = [op for op in node.operations.running.values() if op.connection is not None]
    return {
        "totalTime": Int64(int(uptime * 1_000_000)),
        "currentQueue": _readers_and_writers([op for op in running if op.waiting]),
        "activeClients": _readers_and_writers([op for op in running if not op.waiting]),
    }


def _readers_and_writers(operations: list[Operation]) -> Document:
    rows = [declared(op.name) for op in operations]
    writers = sum(row.writes for row in rows)
    readers = sum(row.read_concern and not row.writes for row in rows)
    return {"total": readers + writers, "readers": readers, "writers": writers}


def _sessions(node: Node) -> Document:
    return {"activeSessionsCount": len(node.sessions.last_use)}


def _network(node: Node) -> Document:
    """Report socket traffic. In-process connections are not counted."""
    traffic = None if node.server is None else node.server.traffic
    if traffic is None:
        names = ("bytesIn", "bytesOut", "physicalBytesIn", "physicalBytesOut", "numRequests")
        return dict.fromkeys(names, Int64(0))
    saved_in = sum(after - before for before, after in traffic.inflated.values())
    saved_out = sum(before - after for before, after in traffic.deflated.values())
    return {
        "bytesIn": Int64(traffic.bytes_in + saved_in),
        "bytesOut": Int64(traffic.bytes_out + saved_out),
        "physicalBytesIn": Int64(traffic.bytes_in),
        "physicalBytesOut": Int64(traffic.bytes_out),
        "numSlowDNSOperations": Int64(0),
        "numSlowSSLOperations": Int64(0),
        "numRequests": Int64(traffic.requests),
        "compression": {
            name: {
                "compressor": _in_and_out(traffic.deflated[name]),
                "decompressor": _in_and_out(inflated),
            }
            for name, inflated in traffic.inflated.items()
        },
    }


def _in_and_out(row: list[int]) -> Document:
    return {"bytesIn": Int64(row[0]), "bytesOut": Int64(row[1])}


def _commands(node: Node) -> Document:
    counters = node.operations.counters
    rows: Document = {"<UNKNOWN>": Int64(counters.errors[Code.COMMAND_NOT_FOUND])}
    for name, count in sorted(counters.begun.items()):
        rows[name] = {"failed": Int64(counters.failed[name]), "total": Int64(count)}
        if declared(name).counts_updates and node.role == "mongod":
            for feature in ("arrayFilters", "pipeline"):
                rows[name][feature] = Int64(counters.features[name, feature])
    return rows


def _metrics(node: Node) -> Document:
    counters, cursors = node.operations.counters, node.cursors
    return {
        "commands": _commands(node),
        "cursor": {
            "open": {
                "noTimeout": Int64(sum(c.no_timeout for c in cursors.open.values())),
                "pinned": Int64(sum(c.in_use for c in cursors.open.values())),
            }
            | node.open_cursors(),
            "timedOut": Int64(cursors.timed_out),
            "totalOpened": Int64(node.cursors_opened()),
        },
        **query_metrics(node, counters),
    }


def query_metrics(node: Node, counters: Counters) -> Document:
    """Return a node's metrics of queries, given the counters of the node that executes them."""
    errors = node.operations.counters.errors
    return {
        "document": {
            name: Int64(counters.documents[name])
            for name in ("deleted", "inserted", "returned", "updated")
        },
        "operation": {
            "killedDueToClientDisconnect": Int64(errors[Code.CLIENT_DISCONNECT]),
            "killedDueToMaxTimeMSExpired": Int64(errors[Code.MAX_TIME_MS_EXPIRED]),
            "scanAndOrder": Int64(counters.sorts),
            "writeConflicts": Int64(counters.errors[Code.WRITE_CONFLICT]),
        },
        "queryExecutor": {
            "scanned": Int64(counters.keys),
            "scannedObjects": Int64(counters.docs),
            "collectionScans": {"total": Int64(counters.collection_scans)},
        },
    }


def _security(node: Node) -> Document:
    if (tls := node.world.tls) is None:
        return {}
    return {
        "SSLServerSubjectName": name_of(tls.certificate.subject),
        "SSLServerCertificateExpirationDate": DatetimeMS(tls.certificate.expires),
    }


_SECTIONS: Final[dict[str, Callable[[Node], Any]]] = {
    "admission": lambda node: {} if node.server is None else node.server.admission.statistics(),
    "asserts": lambda node: node.operations.counters.asserts(),
    "backgroundTasks": lambda node: node.world.task_statistics.document(),
    "connections": _connections,
    "extra_info": lambda _node: process_info.resources(),
    "globalLock": _global_lock,
    "health": lambda node: findings.summary(node.findings()),
    "load": _load,
    "locks": lambda _node: {},
    "logicalSessionRecordCache": _sessions,
    "mem": lambda _node: process_info.memory(),
    "metrics": _metrics,
    "network": _network,
    "opLatencies": lambda node: node.operations.counters.latencies(),
    "opcounters": lambda node: node.operations.counters.operations(),
    "security": _security,
}

COMMANDS = (bind("getDiagnosticData", diagnostic_data), bind("serverStatus", server_status))
