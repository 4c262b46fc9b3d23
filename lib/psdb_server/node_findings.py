"""The findings that routers and members share: certificates, limits, waits and fail points."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb_server.diagnostics.findings import ERROR, Finding, Kind, admin_command, session_limit
from psdb_server.diagnostics.queues import QueueReport
from psdb_server.failpoints.registry import NAMES
from psdb_server.node_base import NodeBase

_EXPIRY_WARNING_SECONDS: Final = 30 * 86_400
_CONNECTIONS_SHARE: Final = 0.9
_LASTING_SECONDS: Final = 5


def of_server(node: NodeBase, host: str) -> Iterator[Finding]:
    tls = node.world.tls
    for path, certificate in () if tls is None else tls.loaded.items():
        expires = certificate.expires
        seconds = expires.timestamp() - node.world.clock.now_ms() / 1000
        if seconds < _EXPIRY_WARNING_SECONDS:
            kind = Kind.EXPIRING_CERTIFICATE if seconds > 0 else Kind.INVALID_CERTIFICATE
            cause = f"its certificate is valid only until {expires:%Y-%m-%d %H:%M:%S} UTC"
            remedy = f"Put a new certificate in {path}, and load it"
            command = admin_command(rotateCertificates=1)
            finding = Finding(kind, host, cause, remedy, ERROR, command, host)
            yield finding.with_severity(stops_writes=seconds <= 0)
    server = node.server
    if server is not None and server.current >= _CONNECTIONS_SHARE * server.connections_max:
        cause = f"{server.current} of its {server.connections_max} connections are in use"
        remedy = "Lower the clients' maxPoolSize, or raise --maxConns and the limit on open files"
        yield Finding(Kind.CONNECTION_LIMIT, host, cause, remedy)
    if len(node.sessions.last_use) >= node.parameters["maxSessions"]:
        yield session_limit(host)
    if names := [name for name in NAMES if node.fail_points.point(name).mode != "off"]:
        cause = f"a fail point injects faults: {', '.join(names)}"
        command = "; ".join(admin_command(configureFailPoint=name, mode="off") for name in names)
        yield Finding(Kind.FAIL_POINT, host, cause, "Turn it off", command=command, run_on=host)
    if node.failed_import:
        cause = f"requests fail, because its installation has changed: {node.failed_import}"
        yield Finding(Kind.NEEDS_RESTART, host, cause, "Restart the server")
    yield from of_temporary_space(node, host)
    yield from _of_waits(node, host)


def of_temporary_space(node: NodeBase, host: str) -> Iterator[Finding]:
    if not node.world.disk.temporary_space():
        cause = "it cannot write temporary files, so large requests and results stay in memory"
        remedy = "Make its TMPDIR, or else /tmp, a writable directory with free space"
        yield Finding(Kind.NO_TEMPORARY_SPACE, host, cause, remedy)


def _of_waits(node: NodeBase, host: str) -> Iterator[Finding]:
    """Report lasting waits. They are warnings, because they delay only the requests concerned."""
    running, limit = node.operations.running.values(), f"more than {_LASTING_SECONDS} s"
    lasting = [op for op in running if op.elapsed_seconds() > _LASTING_SECONDS]
    if tickets := [op.queued_with for op in lasting if op.queued_with is not None]:
        reason = QueueReport(running, is_router=node.role == "mongos").explain(tickets[0])["reason"]
        cause = f"requests have been queued for {limit} ({len(tickets)} at present): {reason}"
        remedy = "End what those wait for, which currentOp shows, or send fewer of them at once"
        yield Finding(Kind.QUEUED_REQUESTS, host, cause, remedy)
    if writes := [op for op in lasting if op.awaited_concern not in (0, 1, "majority")]:
        cause = (
            f"writes have taken {limit} ({len(writes)} at present): the oldest, on {writes[0].ns}, "
            f"waits for the write concern w: {writes[0].awaited_concern}"
        )
        remedy = "Restore the members that it needs, or give such writes a wtimeout"
        yield Finding(Kind.WAITING_WRITES, host, cause, remedy)
    connections = () if node.server is None else node.server.connections
    if slow := [one for one in connections if one.transfer_seconds > _LASTING_SECONDS]:
        cause = (
            f"large messages have been in transit for {limit} ({len(slow)} at present), "
            f"for example on the connection from {slow[0].peer_name}"
        )
        remedy = "Check those clients and their network, or let them use smaller batches"
        yield Finding(Kind.SLOW_CLIENTS, host, cause, remedy)
