"""The commands that `psdbRelay` accepts, and its privilege rule."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_server.auth.rules import Check
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.command import Request

MONITORING: Final = ("getLog", "hello", "psdbHealth", "replSetGetStatus", "serverStatus")
"""The commands with which `psdb status` and the dashboard observe a member."""
RELAYED: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(MONITORING, ()),
    "fsyncUnlock": (),
    "replSetFreeze": (),
    "replSetGetConfig": (),
    "replSetMaintenance": (),
    "replSetReconfig": ("force",),
    "replSetResizeOplog": ("size", "minRetentionHours"),
    "rotateCertificates": (),
}
"""The commands and their options. The receiver would trust any other field as a server's."""


def relayed_name(request: Request) -> str:
    name, *options = request.args["command"] or [""]
    if name not in RELAYED:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay relays only {', '.join(RELAYED)}")
    if unknown := [option for option in options if option not in RELAYED[name]]:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay does not relay '{name}.{unknown[0]}'")
    return str(name)


def require_relay(request: Request, check: Check) -> None:
    # The localhost exception of a server without users must not extend to servers that have some.
    if request.connection.account is None:
        check.deny()
    name = relayed_name(request)
    # Anyone who reaches a member may greet it, but the relay must not show it to every user.
    DECLARATIONS["serverStatus" if name == "hello" else name].rule.requires(request, check)
