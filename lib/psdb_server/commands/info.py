"""What a server tells about itself: build, host, status, logs, the list of its commands."""

from __future__ import annotations

from typing import Final

from bson.datetime_ms import DatetimeMS

from psdb_base import limits
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_base.version import PSDB_VERSION
from psdb_server.arguments.fields import Field
from psdb_server.auth.accounts import role_documents
from psdb_server.auth.authorization import current_account
from psdb_server.auth.role_documents import describe
from psdb_server.diagnostics import host_info as machine
from psdb_server.diagnostics import process_info
from psdb_server.dispatch.command import Command, RawReply, Reply, Request

_PONG: Final = RawReply(b"")


async def ping(_request: Request) -> Reply:
    """Answer."""
    return _PONG


async def build_info(_request: Request) -> Reply:
    """Tell the MongoDB version PSDB presents and its own."""
    return {
        "version": limits.MONGODB_VERSION,
        "gitVersion": "psdb",
        "modules": [],
        "allocator": "python",
        "javascriptEngine": "quickjs",
        "sysInfo": "deprecated",
        "versionArray": list(limits.MONGODB_VERSION_ARRAY),
        "openssl": {"running": "disabled", "compiled": "disabled"},
        "buildEnvironment": process_info.build_environment(),
        "bits": 64,
        "debug": False,
        "maxBsonObjectSize": limits.DOCUMENT_BYTES_MAX,
        "storageEngines": ["psdb"],
        "psdb": {"version": PSDB_VERSION},
    }


async def host_info(request: Request) -> Reply:
    """Describe the machine."""
    now = DatetimeMS(request.node.world.clock.now_ms())
    return machine.host_info(now, request.node.host)


async def get_cmd_line_opts(request: Request) -> Reply:
    """Return the command line, as given and as parsed."""
    options = dict(request.node.options)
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
        lines = request.node.slow_queries.lines()
    else:
        raise MongoError(Code.OPERATION_FAILED, f"No log named '{request.target}'")
    return {"totalLinesWritten": len(lines), "log": lines}


async def whats_my_uri(request: Request) -> Reply:
    """Tell the client its own address."""
    return {"you": request.connection.peer_name}


async def connection_status(request: Request) -> Reply:
    """Tell who has logged in, and what that allows."""
    account = await current_account(request.node, request.connection)
    info: Document = {"authenticatedUsers": [], "authenticatedUserRoles": []}
    if account is not None:
        info["authenticatedUsers"] = [{"user": account.name.name, "db": account.name.db}]
        info["authenticatedUserRoles"] = role_documents(account.effective.roles)
    if request.args.get("showPrivileges"):
        own = {} if account is None else account.effective.privileges
        info["authenticatedUserPrivileges"] = describe(own)
    state = request.connection.state
    if "uuid" not in state:
        state["uuid"] = request.node.world.random.uuid()
    return {"authInfo": info, "uuid": state["uuid"]}


async def list_commands(request: Request) -> Reply:
    """List the commands this role answers."""
    commands: Document = {}
    tests = request.node.parameters["enableTestCommands"]
    for name, row in request.node.table.items():
        if row.run is not None and (tests or not row.test_only):
            commands[name] = {
                "help": row.help,
                "requiresAuth": name not in ("hello", "isMaster", "ismaster"),
                "secondaryOk": row.secondary_ok,
                "adminOnly": row.admin_only,
                "apiVersions": ["1"] if row.api_v1 else [],
                "deprecatedApiVersions": [],
            }
    return {"commands": commands}


async def features(_request: Request) -> Reply:
    """Answer the shell's legacy probe."""
    return {"js": {}, "oidMachine": 0}


COMMANDS = (
    Command("buildInfo", build_info, help="Tell version and build."),
    Command(
        "connectionStatus",
        connection_status,
        (Field("showPrivileges", "safe bool"),),
        api_v1=False,
        help="Tell which users are authenticated on this connection.",
    ),
    Command("features", features, (Field("oidReset", "safe bool"),), help="Legacy probe."),
    Command("getCmdLineOpts", get_cmd_line_opts, admin_only=True, help="Return the command line."),
    Command("getLog", get_log, target="text", admin_only=True, help="Return recent log lines."),
    Command("hostInfo", host_info, help="Describe the machine."),
    Command("listCommands", list_commands, strict=False, help="List the commands."),
    Command("ping", ping, api_v1=True, help="Answer."),
    Command("whatsmyuri", whats_my_uri, strict=False, help="Tell the client its address."),
)
