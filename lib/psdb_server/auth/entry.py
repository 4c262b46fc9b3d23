"""What follows when a client has shown who it is, or has not."""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_server.auth import scram
from psdb_server.auth.accounts import Name
from psdb_server.auth.restrictions import admits
from psdb_server.dispatch.command import Request


async def log_in(request: Request, name: Name, restrictions: list[Any]) -> None:
    """Let a connection be a user's, who has shown to be that."""
    connection = request.connection
    account = await request.node.accounts.account(name)
    if account is None:
        raise scram.failed()
    for rows in (restrictions, *account.granted.restrictions):
        if not admits(rows, connection.peer[0], connection.own_address):
            raise scram.failed()
    if connection.account is not None and connection.account.name != name:
        raise MongoError(
            Code.PROTOCOL_ERROR,
            "Each client connection may only be authenticated once. "
            f"Previously authenticated as: {connection.account.name}",
        )
    connection.belongs_to(account)
    request.node.has_users = True
    request.log.bind(component="ACCESS").info(
        5286306,
        "Successfully authenticated",
        user=name.name,
        db=name.db,
        remote=connection.peer_name,
    )


def refused(request: Request, name: Name, reason: str) -> None:
    """Log that somebody could not log in; clients are told less."""
    request.log.bind(component="ACCESS").info(
        5286307,
        "Failed to authenticate",
        user=name.name,
        db=name.db,
        error=reason,
        remote=request.connection.peer_name,
    )
