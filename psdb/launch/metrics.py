"""The Prometheus HTTP endpoint of a server (`--metricsPort`)."""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.prometheus import exposition
from psdb_server.node import Node
from psdb_wire.channel import LocalChannel

_HEAD_BYTES_MAX: Final = 16 * 1024
_REQUEST_SECONDS: Final = 10.0
_CLUSTER_SECONDS: Final = 5.0


async def listen(node: Node, addresses: list[str], port: int) -> asyncio.Server:
    """Serve a node's metrics at `/metrics`."""
    channel = LocalChannel(node.handle, lambda: 0)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(_REQUEST_SECONDS):
                head = await reader.readuntil(b"\r\n\r\n")
                writer.write(await _reply(channel, head))
                await writer.drain()
        except asyncio.IncompleteReadError, asyncio.LimitOverrunError, OSError, TimeoutError:
            pass  # the client disconnected or sent no complete request
        finally:
            writer.close()

    return await asyncio.start_server(serve, addresses, port, limit=_HEAD_BYTES_MAX)


async def _reply(channel: LocalChannel, head: bytes) -> bytes:
    method, _, rest = head.partition(b" ")
    path = rest.partition(b" ")[0].partition(b"?")[0]
    if method not in (b"GET", b"HEAD") or path not in (b"/", b"/metrics"):
        return _response("404 Not Found", "Metrics are served at /metrics\n")
    try:
        data = (await channel.command("admin", {"getDiagnosticData": 1}))["data"]
    except MongoError as error:
        return _response("503 Service Unavailable", f"{error.message}\n")
    await asyncio.gather(_add_backups(channel, data), _add_cluster_findings(channel, data))
    return _response("200 OK", exposition(data, labels_of(data)), head=method == b"HEAD")


async def _ask(channel: LocalChannel, command: str) -> Document:
    """Return {} if the other servers do not answer, so that this one still has its metrics."""
    try:
        return await channel.command("admin", {command: 1}, timeout_seconds=_CLUSTER_SECONDS)
    except MongoError:
        return {}


async def _add_backups(channel: LocalChannel, data: Document) -> None:
    rows = (await _ask(channel, "psdbBackupStatus")).get("backups", ())
    data["backups"] = [{"name": row["name"], "lagSeconds": row["lagSeconds"]} for row in rows]


async def _add_cluster_findings(channel: LocalChannel, data: Document) -> None:
    """Give a router the findings of all its sets, as in `psdb status`."""
    status = data["serverStatus"]
    if status["process"] == "mongos" and (reply := await _ask(channel, "psdbHealth")):
        status["health"] = findings.summary(
            findings.parse(status["health"]) + findings.parse(reply)
        )


def labels_of(data: Document) -> dict[str, str]:
    """Return the role, replica set and member state labels, named as in mongodb_exporter."""
    status, members = data["serverStatus"], data.get("replSetGetStatus")
    labels = {"cl_role": str(status["process"])}
    if members:
        labels |= {"rs_nm": str(members["set"]), "rs_state": str(members["myState"])}
    return labels


def _response(status: str, text: str, *, head: bool = False) -> bytes:
    body = text.encode()
    start = (
        f"HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    )
    return start.encode() + (b"" if head else body)
