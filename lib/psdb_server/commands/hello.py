"""The `hello` handshake and its legacy name `isMaster`, including awaitable and streaming forms.

A request with a `topologyVersion` waits until the topology changes or `maxAwaitTimeMS` elapses.
With the exhaustAllowed flag, replies are streamed (the drivers' "Server Monitoring" specification).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base import limits
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_server.commands import authentication, cluster_login
from psdb_server.dispatch.command import Reply, Request, StreamReply, bind
from psdb_server.dispatch.operations import shutting_down
from psdb_server.node_base import NodeBase
from psdb_server.parameters import SESSION_MINUTES
from psdb_wire import identity
from psdb_wire.compression import DEFAULT_ENABLED, negotiate
from psdb_wire.frames import EXHAUST_ALLOWED

CLIENT_METADATA_BYTES_MAX: Final = 512
APP_NAME_BYTES_MAX: Final = 128
STREAMED: Final = "streamedHello"
"""The key of a monitoring connection's state that holds the name of its streaming command."""
_LOGIN: Final = frozenset({"saslSupportedMechs", "speculativeAuthenticate"})


async def hello(request: Request) -> Reply:
    """Describe this server to a driver."""
    node, connection = request.node, request.connection
    if connection.is_balanced:
        _check_balanced(request)
    greeting = cluster_login.greet_peer(request) if "internalClient" in request.args else {}
    if identity.FIELD in request.args.get("internalClient", ()):
        connection.state[identity.FIELD] = True
    if "client" in request.args:
        _store_client_metadata(request)
    login = await authentication.hello_fields(request) if _LOGIN & request.body.keys() else {}
    if "compression" in request.args:
        enabled = node.options.get("net", {}).get("compressors", DEFAULT_ENABLED)
        connection.compressors = negotiate(request.args["compression"], enabled)
    client_version = _client_topology_version(request)
    if client_version is None:
        return _describe(request) | greeting | login
    wait = request.args["maxAwaitTimeMS"] / 1000
    if request.message.flags & EXHAUST_ALLOWED:
        connection.state[STREAMED] = request.command.name
        return StreamReply(_stream(request, client_version, wait))
    await _wait_for_change(node, client_version, wait)
    return _describe(request)


def _check_balanced(request: Request) -> None:
    """Reject a driver outside load-balanced mode, which would not pin cursors to connections."""
    state = request.connection.state
    if not (request.args.get("loadBalanced") or "loadBalanced" in state):
        raise MongoError(
            Code.LOAD_BALANCER_SUPPORT_MISMATCH,
            "The server is being accessed through a load balancer, but this driver does not have "
            "load balancing enabled: add loadBalanced=true to the connection string",
        )
    state["loadBalanced"] = True


def _client_topology_version(request: Request) -> tuple[ObjectId, int] | None:
    """Return the client's `topologyVersion`, or None if the request is not awaitable."""
    version = request.args.get("topologyVersion")
    if version is None:
        if "maxAwaitTimeMS" in request.args:
            raise MongoError(
                31368, "A request with a 'maxAwaitTimeMS' must include a 'topologyVersion'"
            )
        return None
    if "maxAwaitTimeMS" not in request.args:
        raise MongoError(31368, "A request with a 'topologyVersion' must include 'maxAwaitTimeMS'")
    process, counter = version.get("processId"), version.get("counter")
    if type(process) is not ObjectId or type(counter) is not Int64:
        raise MongoError(Code.TYPE_MISMATCH, "topologyVersion must hold processId and counter")
    return process, counter


async def _wait_for_change(
    node: NodeBase, client_version: tuple[ObjectId, int], seconds: float
) -> None:
    """Wait until the topology version differs from the client's, for at most `seconds`."""
    if client_version[0] != node.process_id or client_version[1] != node.topology_counter:
        return
    event = node.topology_changed
    try:
        async with asyncio.timeout(seconds):
            await event.wait()
    except TimeoutError:
        pass


async def _stream(
    request: Request, client_version: tuple[ObjectId, int], seconds: float
) -> AsyncIterator[Document]:
    while not request.connection.closed:
        # The command's own operation has ended, but `$currentOp` must list each wait.
        operations = request.node.operations
        op = operations.show(request.connection, request.command.name, request.db)
        op.ns, op.command = f"{request.db}.$cmd", request.body
        try:
            await _wait_for_change(request.node, client_version, seconds)
        finally:
            operations.end(op, micros=0)
        document = _describe(request)
        yield document
        version = document["topologyVersion"]
        client_version = version["processId"], version["counter"]


def _describe(request: Request) -> Document:
    """Build the reply in MongoDB's field order. Raises ShutdownInProgress (91) when stopping."""
    node, connection = request.node, request.connection
    if node.stopping:
        raise shutting_down({"remainingQuiesceTimeMillis": Int64(0)})
    document: Document = {}
    if request.args.get("helloOk"):
        document["helloOk"] = True
    primary = "isWritablePrimary" if request.command.name == "hello" else "ismaster"
    document |= node.describe_role(primary, connection.server_name)
    document |= {
        "topologyVersion": node.topology_version(),
        "maxBsonObjectSize": limits.DOCUMENT_BYTES_MAX,
        "maxMessageSizeBytes": limits.MESSAGE_BYTES_MAX,
        "maxWriteBatchSize": limits.WRITE_BATCH_COUNT_MAX,
        "localTime": DatetimeMS(node.world.clock.now_ms()),
        "logicalSessionTimeoutMinutes": node.parameters[SESSION_MINUTES],
        "connectionId": connection.id,
        "minWireVersion": limits.WIRE_VERSION_MIN,
        "maxWireVersion": node.parameters.version.value,
        "readOnly": False,
    }
    if connection.is_balanced:
        document["serviceId"] = node.process_id
    if identity.FIELD in connection.state:
        document[identity.FIELD] = node.server_identity().document()
    if connection.compressors:
        document["compression"] = list(connection.compressors)
    if node.parameters["automationServiceDescriptor"]:
        document["automationServiceDescriptor"] = node.parameters["automationServiceDescriptor"]
    return document


def _store_client_metadata(request: Request) -> None:
    """Validate and store the client metadata (the drivers' "Handshake" specification)."""
    client = request.args["client"]
    if request.connection.client:
        raise MongoError(
            Code.CLIENT_METADATA_CANNOT_BE_MUTATED,
            "The client metadata document may only be sent in the first hello",
        )
    if len(bson_codec.encode(client)) > CLIENT_METADATA_BYTES_MAX and "mongos" not in client:
        raise MongoError(
            Code.CLIENT_METADATA_DOCUMENT_TOO_LARGE,
            "The client metadata document must be less then or equal to "
            f"{CLIENT_METADATA_BYTES_MAX} bytes",
        )
    for section, names in (("driver", ("name", "version")), ("os", ("type",))):
        part = client.get(section)
        if type(part) is not dict:
            raise MongoError(
                Code.CLIENT_METADATA_MISSING_FIELD,
                f"Missing required sub-document '{section}' in the client metadata document",
            )
        for name in names:
            if type(part.get(name)) is not str:
                raise MongoError(
                    Code.CLIENT_METADATA_MISSING_FIELD,
                    f"Missing required field '{section}.{name}' in the client metadata document",
                )
    application: Any = client.get("application", {})
    name = application.get("name", "") if type(application) is dict else ""
    if type(name) is str and len(name.encode()) > APP_NAME_BYTES_MAX:
        raise MongoError(
            Code.CLIENT_METADATA_APP_NAME_TOO_LARGE,
            f"The 'application.name' field must be less then or equal to {APP_NAME_BYTES_MAX} "
            "bytes",
        )
    request.connection.client = client
    if request.node.server is not None and request.node.server.quiet:
        return
    request.log.bind(component="NETWORK").info(
        51800,
        "client metadata",
        remote=request.connection.peer_name,
        client=f"conn{request.connection.id}",
        doc={"driver": client["driver"], "os": {"type": client["os"]["type"]}},
    )


COMMANDS = (bind("hello", hello), bind("isMaster", hello), bind("ismaster", hello))
