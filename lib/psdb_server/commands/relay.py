"""`psdbRelay`: observe or repair a server that the operator cannot reach or log in to.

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
from psdb_server.auth.relay_rules import MONITORING, RELAYED, relayed_name
from psdb_server.diagnostics.findings import Finding, literal
from psdb_server.diagnostics.survey import HELLO_SECONDS
from psdb_server.dispatch.command import Command, Reply, Request, bind
from psdb_wire import identity

_SECONDS: Final = 120.0
_MONITORING_SECONDS: Final = 8.0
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


def only_observes(command: Document) -> bool:
    return next(iter(command)) in MONITORING


def seconds_for(command: Document) -> float:
    """Return the time limit of a relayed command."""
    if "hello" in command:
        return HELLO_SECONDS
    return _MONITORING_SECONDS if only_observes(command) else _SECONDS


def not_a_member(host: str) -> MongoError:
    return MongoError(Code.NODE_NOT_FOUND, f"{host} is not a member of this deployment")


def command(send: Callable[[Any, str, Document], Awaitable[Document]]) -> Command:
    """Return the command for a role, given how that role sends a command to an address."""

    async def run(request: Request) -> Reply:
        relayed_name(request)
        reply = await request.op.wait(send(request.node, request.target, request.args["command"]))
        own = "ok", "operationTime", "$clusterTime", identity.FIELD
        return {name: value for name, value in reply.items() if name not in own}

    return bind("psdbRelay", run)
