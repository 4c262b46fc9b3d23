"""Informational commands: `ping`, `buildInfo`, `hostInfo`, `getLog`, `listCommands` and others."""

from __future__ import annotations

from typing import Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_server.auth.accounts import role_documents
from psdb_server.auth.authorization import current_account
from psdb_server.auth.role_documents import describe
from psdb_server.diagnostics import host_info as machine
from psdb_server.diagnostics.startup import build_fields
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.node import Node

_PONG: Final = RawReply(b"")


async def ping(_request: Request) -> Reply:
    return _PONG


async def build_info(request: Request) -> Reply:
    """Report the MongoDB version that PSDB emulates, and PSDB's own version."""
    version = request.node.parameters.version
    is_anonymous = request.node.enforces_auth and request.connection.account is None
    if is_anonymous and request.node.parameters["buildInfoAuthMode"] == "versionOnlyIfPreAuth":
        return {"version": version.release, "versionArray": version.array}
    return build_fields(version)


async def host_info(request: Request) -> Reply:
    now = DatetimeMS(request.node.world.clock.now_ms())
    return machine.host_info(now, request.node.host)


async def get_cmd_line_opts(request: Request) -> Reply:
    """Return the command line, as given and as parsed."""
    options = request.node.reported_options()
    argv = options.pop("argv", [])
    return {"argv": list(argv), "parsed": options}


async def get_log(request: Request) -> Reply:
    """Return recent log lines, the startup warnings, or PSDB's own `slowQueries`."""
    if request.target == "*":
        return {"names": ["global", "startupWarnings"]}
    if request.target == "global":
        lines = request.node.world.log.recent()
    elif request.target == "startupWarnings":
        lines = request.node.world.log.warnings()
    elif request.target == "slowQueries":
        lines = request.node.slow_log.queries.lines()
    else:
        raise MongoError(Code.OPERATION_FAILED, f"No log named '{request.target}'")
    return {"totalLinesWritten": len(lines), "log": lines}


async def whats_my_uri(request: Request) -> Reply:
    return {"you": request.connection.peer_name}


async def connection_status(request: Request) -> Reply:
    """Report the connection's authenticated user, roles and privileges."""
    account = await current_account(request.node.accounts, request.connection)
    info: Document = {"authenticatedUsers": [], "authenticatedUserRoles": []}
    if account is not None:
        info["authenticatedUsers"] = [{"user": account.name.name, "db": account.name.db}]
        info["authenticatedUserRoles"] = role_documents(account.effective.roles)
    if request.args.get("showPrivileges"):
        privileges = {} if account is None else account.effective.privileges
        info["authenticatedUserPrivileges"] = describe(privileges)
    state = request.connection.state
    if Former.NO_CONNECTION_UUID.applies(request.node.parameters.version):
        return {"authInfo": info}
    if "uuid" not in state:
        state["uuid"] = Binary(request.node.world.random.uuid(), 4)
    return {"authInfo": info, "uuid": state["uuid"]}


async def list_commands(request: Request[Node]) -> Reply:
    commands: Document = {}
    tests = request.node.parameters["enableTestCommands"]
    for name, row in request.node.table.items():
        if row.run is not None and (tests or not row.test_only):
            commands[name] = {
                "help": row.help,
                "requiresAuth": not row.is_hello,
                "secondaryOk": row.secondary_ok or request.node.role == "mongos",
                "adminOnly": row.admin_only,
                "apiVersions": ["1"] if row.api_v1 else [],
                "deprecatedApiVersions": [],
            }
    return {"commands": commands}


async def features(request: Request) -> Reply:
    """Report the part of new ObjectIds that identifies this process. `oidReset` replaces it."""
    random = request.node.world.random
    reply: Document = {"js": {"utf8": True}}
    if request.args.get("oidReset"):
        reply["oidMachineOld"] = Int64(random.machine_id)
        random.renew_machine_id()
    return reply | {"oidMachine": Int64(random.machine_id)}


COMMANDS = (
    bind("buildInfo", build_info),
    bind("connectionStatus", connection_status),
    bind("features", features),
    bind("getCmdLineOpts", get_cmd_line_opts),
    bind("getLog", get_log),
    bind("hostInfo", host_info),
    bind("listCommands", list_commands),
    bind("ping", ping),
    bind("whatsmyuri", whats_my_uri),
)
