"""The startup warnings of a server whose users and access control do not match.

A server with users but without authentication looks protected, because clients can log in, although
any client has full access. In the opposite case, it refuses every request.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from psdb.terminal.messages import print_error
from psdb_base.errors import MongoError

if TYPE_CHECKING:
    from psdb_server.node import Node

MESSAGE: Final = (
    "Users exist, but authentication is not enforced: any client has full access without a "
    "password. Restart with --auth"
)
NO_USER: Final = (
    "Authentication is enforced, but no user exists, so clients can do nothing but create the "
    "first one, from this machine. Any local program may do that. Run createUser now, or restart "
    "with MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD"
)
_RETRY_SECONDS: Final = 1.0


def print_warning(message: str = MESSAGE) -> None:
    print_error(f"WARNING: {message}")


async def warn_if_users_exist(node: Node, *, to_stderr: bool) -> bool:
    """Issue the warning if the node has users, and return whether it has."""
    if await node.accounts.is_empty():
        return False
    node.log.bind(component="ACCESS").warning(7100040, MESSAGE)
    if to_stderr:
        print_warning()
    return True


async def warn_when_users_are_known(node: Node, *, to_stderr: bool) -> None:
    """Issue the warning on a node that cannot read its users immediately at startup.

    A router retries until the config servers respond. A replica set member may apply or receive
    its users at any later time, and its check is local, so it keeps checking.
    """
    while True:
        with suppress(MongoError):
            if await warn_if_users_exist(node, to_stderr=to_stderr) or node.role == "mongos":
                return
        await asyncio.sleep(_RETRY_SECONDS)
