"""Process administration commands: `shutdown`, `logRotate`, `connPoolStats`, `dropConnections`."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_server.arguments.fields import is_number, type_name
from psdb_server.diagnostics import process_info
from psdb_server.dispatch.command import Reply, Request, bind

_LOOPBACK: Final = ("127.", "::1", "localhost")


async def shutdown(request: Request) -> Reply:
    """Stop the process cleanly. As in MongoDB, the connection closes without a reply.

    Raises Unauthorized (13) if the client is not on the loopback interface.
    """
    node, connection = request.node, request.connection
    host = connection.peer[0]
    if host and not host.startswith(_LOOPBACK):
        raise MongoError(
            Code.UNAUTHORIZED, "shutdown must run from localhost when running db without auth"
        )
    if request.args.get("timeoutSecs", 0) < 0:
        raise MongoError(Code.BAD_VALUE, "timeoutSecs must be non-negative")
    if node.request_stop is None:
        raise MongoError(
            Code.ILLEGAL_OPERATION, "an embedded node can only be stopped by its host process"
        )
    await node.before_shutdown(
        force=request.args.get("force", False), timeout_seconds=request.args.get("timeoutSecs", 15)
    )
    node.request_stop()
    connection.close()
    return {}


def _log_process_details(request: Request) -> None:
    """Identify the server in a new log file, which lacks the lines of its startup."""
    node = request.node
    log = node.world.log.bind(component="CONTROL", ctx=request.connection.context)
    host, port = split_address(node.host)
    log.info(20721, "Process Details", pid=str(process_info.process_id()), port=port, host=host)
    options = {name: value for name, value in node.options.items() if name != "argv"}
    log.info(21951, "Options set by command line", options=options)


async def log_rotate(request: Request) -> Reply:
    """Start a new log file. Has no effect if the log is not written to a file."""
    target = request.target
    if type(target) is str and target != "server":
        raise MongoError(Code.NO_SUCH_KEY, f"Unknown log type '{target}' for rotation")
    if type(target) not in (bool, str) and not is_number(target):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field 'logRotate.logRotate' is the wrong type '{type_name(target)}', expected "
            "types '[string, bool, int, long, double, decimal]'",
        )
    if request.node.rotate_log is None:
        raise MongoError(Code.ILLEGAL_OPERATION, "an embedded node cannot rotate its host's log")
    request.node.rotate_log()
    _log_process_details(request)
    return {}


async def conn_pool_stats(request: Request) -> Reply:
    """Report this node's outgoing connections."""
    hosts = request.node.pool_rows()
    total: Document = {
        name: sum(row[name] for row in hosts.values())
        for name in ("inUse", "available", "created", "refreshing")
    }
    return {
        "numClientConnections": 0,
        "numAScopedConnections": 0,
        "totalInUse": total["inUse"],
        "totalAvailable": total["available"],
        "totalLeased": 0,
        "totalCreated": total["created"],
        "totalRefreshing": total["refreshing"],
        "pools": {"global": {**_pool(total), **hosts}} if hosts else {},
        "hosts": hosts,
        "replicaSets": request.node.replica_set_rows(),
    }


def _pool(total: Document) -> Document:
    return {
        "poolInUse": total["inUse"],
        "poolAvailable": total["available"],
        "poolLeased": 0,
        "poolCreated": total["created"],
        "poolRefreshing": total["refreshing"],
    }


async def drop_connections(request: Request) -> Reply:
    """Close outgoing connections to the given hosts: idle ones now, busy ones when released."""
    hosts = [host for host in request.args["hostAndPort"] if host is not None]
    for at, host in enumerate(hosts):
        if type(host) is not str:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"BSON field 'dropConnections.hostAndPort.{at}' is the wrong type "
                f"'{type_name(host)}', expected type 'string'",
            )
        _check_address(host)
    request.node.drop_pooled(hosts)
    return {}


def _check_address(address: str) -> None:
    """Raise FailedToParse (9) unless the address has the form `host` or `host:port`."""
    host, colon, port = address.rpartition(":")
    if address.startswith("["):
        host, _, port = address.partition("]")
        colon, port = port[:1], port[1:]
    elif not colon:
        host = address
    elif ":" in host:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "More than one ':' detected. If this is an ipv6 address, it needs to be surrounded "
            f"by '[' and ']'; {address}",
        )
    if not host:
        raise MongoError(
            Code.FAILED_TO_PARSE, f'Empty host component parsing HostAndPort from "{address}"'
        )
    if colon and not port.isdecimal():
        raise MongoError(Code.FAILED_TO_PARSE, "Did not consume whole string.")
    if colon and not 0 < int(port) < 2**16:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f'Port number {port} out of range parsing HostAndPort from "{address}"',
        )


COMMANDS = (
    bind("connPoolStats", conn_pool_stats),
    bind("dropConnections", drop_connections),
    bind("logRotate", log_rotate),
    bind("shutdown", shutdown),
)
