"""The findings that routers and members share: certificates, limits and fail points."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb_server.diagnostics.findings import ERROR, Finding, Kind, admin_command, session_limit
from psdb_server.failpoints.registry import NAMES
from psdb_server.node_base import NodeBase

_EXPIRY_WARNING_SECONDS: Final = 30 * 86_400
_CONNECTIONS_SHARE: Final = 0.9


def of_server(node: NodeBase, host: str) -> Iterator[Finding]:
    if (tls := node.world.tls) is not None:
        expires = tls.certificate.expires
        seconds = expires.timestamp() - node.world.clock.now_ms() / 1000
        if seconds < _EXPIRY_WARNING_SECONDS:
            kind = Kind.EXPIRING_CERTIFICATE if seconds > 0 else Kind.INVALID_CERTIFICATE
            cause = f"its certificate is valid only until {expires:%Y-%m-%d %H:%M:%S} UTC"
            remedy = f"Put a new certificate in {tls.options.certificate_key_file}, and load it"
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
