"""Declarations of the commands that report the state of a server."""

from __future__ import annotations

from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import AUTHENTICATED, PUBLIC, derived, on_cluster
from psdb_server.declarations.model import InTransaction, Role, control

COMMANDS: Final = (
    control(
        "buildInfo",
        "Report version and build information.",
        rule=AUTHENTICATED,
        lowercase=True,
        in_transaction=InTransaction.SESSIONLESS,
        op_query=True,
    ),
    control(
        "connPoolStats",
        "Report outgoing connections.",
        rule=on_cluster("connPoolStats"),
        strict=False,
        urgent=True,
    ),
    control(
        "currentOp",
        "List running operations.",
        (Field("$ownOps"),),
        rule=derived("server_rules", "require_current_op"),
        admin_only=True,
        strict=False,
        has_expressions=True,
        urgent=True,
    ),
    control(
        "features",
        "Legacy feature probe.",
        (Field("oidReset", "safe bool"),),
        rule=derived("server_rules", "require_features"),
    ),
    control(
        "getCmdLineOpts",
        "Return the command line.",
        rule=on_cluster("getCmdLineOpts"),
        admin_only=True,
    ),
    control(
        "getDiagnosticData",
        "Return current diagnostic data for monitoring.",
        rule=on_cluster("replSetGetStatus", "serverStatus"),
        admin_only=True,
        strict=False,
    ),
    control(
        "getLog",
        "Return recent log lines.",
        rule=on_cluster("getLog"),
        admin_only=True,
        target="text",
        urgent=True,
    ),
    control(
        "hostInfo",
        "Describe the machine.",
        rule=on_cluster("hostInfo"),
        lowercase=True,
        urgent=True,
    ),
    control(
        "listCommands",
        "List the commands.",
        rule=PUBLIC,
        strict=False,
        in_transaction=InTransaction.SESSIONLESS,
    ),
    control(
        "lockInfo",
        "Report held locks and waiting operations.",
        rule=on_cluster("serverStatus"),
        admin_only=True,
        urgent=True,
    ),
    control(
        "psdbHealth",
        "Report problems, with their remedies.",
        (Field("check", "safe bool"), Field("indexes", "safe bool")),
        rule=on_cluster("serverStatus"),
        admin_only=True,
        urgent=True,
        quiet=True,
    ),
    control(
        "serverStatus",
        "Report counters and state.",
        rule=on_cluster("serverStatus"),
        strict=False,
        urgent=True,
    ),
    control(
        "top",
        "Report usage statistics for each collection.",
        rule=on_cluster("top"),
        roles=Role.MEMBER,
        admin_only=True,
        strict=False,
        urgent=True,
    ),
)
