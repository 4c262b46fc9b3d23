"""Requests that a tool sends to the members of a cluster through a router, with `psdbRelay`.

The tool may run where the members' names do not resolve, or lead to other servers, and its user
does not exist on the shards. It therefore asks the router first, and connects to a member itself
only if the router cannot relay. A failure of that connection says nothing about the member.
"""

from __future__ import annotations

from typing import Final

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, NotPrimaryError, OperationFailure

from psdb_base.documents.values import Document
from psdb_base.errors import Code

_REFUSALS: Final[dict[int | None, str]] = {
    Code.COMMAND_NOT_FOUND: "the router must be PSDB to ask it",
    Code.NODE_NOT_FOUND: "the router does not know it",
    Code.UNAUTHORIZED: "the router asks it only for a user with the role clusterMonitor",
}
NO_ROUTER: Final = "no router answers"


class NoRelayError(Exception):
    """The router has not asked the member. The message says why."""


def run(router: MongoClient[Document], address: str, command: Document) -> Document:
    return router.admin.command({"psdbRelay": address, "command": command})


def greet(router: MongoClient[Document], address: str) -> Document:
    """Return a member's reply to `hello`.

    Raises NoRelayError, or ConnectionFailure if the router has asked the member in vain.
    """
    try:
        return run(router, address, {"hello": 1})
    except (NotPrimaryError, OperationFailure) as error:  # the first is ShutdownInProgress (91)
        reply = error.details if isinstance(error.details, dict) else {}
        if reason := _REFUSALS.get(reply.get("code")):
            raise NoRelayError(reason) from None
        raise ConnectionFailure(reply.get("errmsg", str(error))) from None
    except ConnectionFailure:
        raise NoRelayError(NO_ROUTER) from None


def has_unenforced_users(router: MongoClient[Document], address: str) -> bool:
    """Like `topology.has_unenforced_users`. A member that refuses to say has none."""
    try:
        return bool(run(router, address, {"psdbHealth": 1}).get("hasUnenforcedUsers"))
    except OperationFailure:
        return False


def unseen(obstacle: str) -> str:
    """Return the explanation for a server whose state is unknown."""
    return f"not reachable from here, and {obstacle}"
