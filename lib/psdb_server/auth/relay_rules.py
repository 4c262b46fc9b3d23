"""The commands that `psdbRelay` accepts, and its privilege rule."""

from __future__ import annotations

from typing import Final, NamedTuple

from psdb_base.errors import Code, MongoError
from psdb_server.auth.rules import Check
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.command import Request


class Relayed(NamedTuple):
    """A command that may be relayed.

    Attributes:
        options: Its permitted fields. The receiver would trust any other as a server's.
        observes: It changes nothing, and `psdb status` or the dashboard polls it.
    """

    options: tuple[str, ...] = ()
    observes: bool = False


RELAYED: Final = {
    "fsyncUnlock": Relayed(),
    "getLog": Relayed(observes=True),
    "hello": Relayed(observes=True),
    "psdbHealth": Relayed(("indexes",), observes=True),
    "replSetFreeze": Relayed(),
    "replSetGetConfig": Relayed(),
    "replSetGetStatus": Relayed(observes=True),
    "replSetMaintenance": Relayed(),
    "replSetReconfig": Relayed(("force",)),
    "replSetResizeOplog": Relayed(("size", "minRetentionHours")),
    "rotateCertificates": Relayed(),
    "serverStatus": Relayed(observes=True),
}
MONITORING: Final = tuple(name for name, row in RELAYED.items() if row.observes)


def relayed_name(request: Request) -> str:
    name, *options = request.args["command"] or [""]
    if name not in RELAYED:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay relays only {', '.join(RELAYED)}")
    if unknown := [option for option in options if option not in RELAYED[name].options]:
        raise MongoError(Code.BAD_VALUE, f"psdbRelay does not relay '{name}.{unknown[0]}'")
    return str(name)


def require_relay(request: Request, check: Check) -> None:
    # The localhost exception of a server without users must not extend to servers that have some.
    if request.connection.account is None:
        check.deny()
    name = relayed_name(request)
    # Anyone who reaches a member may greet it, but the relay must not show it to every user.
    DECLARATIONS["serverStatus" if name == "hello" else name].rule.requires(request, check)
