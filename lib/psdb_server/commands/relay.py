"""`psdbRelay`: run the command of a remedy on a server to which the operator cannot log in.

An arbiter has no users, and a shard does not have those of its cluster. A data member or a router
checks the privilege that the command requires, and sends it over its own authenticated connection.
It relays only the commands of `RELAYED`, and only to members of its own set or cluster.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field
from psdb_server.auth.rule_table import RULES
from psdb_server.auth.rules import Check, Rule
from psdb_server.diagnostics.findings import Finding, literal
from psdb_server.dispatch.command import Command, Reply, Request

RELAYED: Final = {
    "fsyncUnlock": (),
    "replSetFreeze": (),
    "replSetGetConfig": (),
    "replSetMaintenance": (),
    "replSetReconfig": ("force",),
    "replSetResizeOplog": ("size", "minRetentionHours"),
    "rotateCertificates": (),
}
"""The commands and their options. The receiver would trust any other field as a server's."""
SECONDS: Final = 120.0
_HELPERS: Final = {
    r"db\.fsyncUnlock\(\)": "db.adminCommand({fsyncUnlock: 1})",
    r"rs\.freeze\(0\)": "db.adminCommand({replSetFreeze: 0})",
    r"rs\.reconfig\(rs\.conf\(\)": "cfg = rs.conf(); rs.reconfig(cfg",
    r"rs\.conf\(\)": "db.adminCommand({replSetGetConfig: 1}).config",
    r"rs\.reconfig\(cfg\)": "cfg.version++; db.adminCommand({replSetReconfig: cfg})",
    r"rs\.reconfig\(cfg, .*": "db.adminCommand({replSetReconfig: cfg, force: true})",
}
"""The shell helpers that findings use, and the commands that they stand for."""


def through(host: str, finding: Finding) -> Finding:
    """Return a finding whose command `host` relays, or without one if it cannot be relayed."""
    text = finding.command
    for helper, command in _HELPERS.items():
        text = re.sub(helper, command, text)
    text = re.sub(
        rf"adminCommand\((\{{(?:{'|'.join(RELAYED)}):.*?\}})\)",
        lambda call: f"adminCommand({{psdbRelay: {literal(finding.run_on)}, command: {call[1]}}})",
        text,
    )
    if "psdbRelay" not in text:
        return finding.without_command()
    return replace(finding, command=text, run_on=host)


def not_a_member(host: str) -> MongoError:
    return MongoError(Code.NODE_NOT_FOUND, f"{host} is not a member of this deployment")


def _checked_name(request: Request) -> str:
    name, *options = request.args["command"] or [""]
    if name not in RELAYED:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay relays only {', '.join(RELAYED)}")
    if unknown := [option for option in options if option not in RELAYED[name]]:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay does not relay '{name}.{unknown[0]}'")
    return str(name)


def _requires(request: Request, check: Check) -> None:
    # The localhost exception of a server without users must not extend to servers that have some.
    if request.connection.account is None:
        check.deny()
    RULES[_checked_name(request)].requires(request, check)


def command(send: Callable[[Any, str, Document], Awaitable[Document]]) -> Command:
    """Return the command for a role, given how that role sends a command to an address."""

    async def run(request: Request) -> Reply:
        _checked_name(request)
        reply = await request.op.wait(send(request.node, request.target, request.args["command"]))
        own = "ok", "operationTime", "$clusterTime"
        return {name: value for name, value in reply.items() if name not in own}

    return Command(
        "psdbRelay",
        run,
        (Field("command", "object", required=True),),
        target="string",
        admin_only=True,
        rule=Rule(_requires),
        help="Run a maintenance command on a member that does not have the client's user.",
    )
