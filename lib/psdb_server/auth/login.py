"""The last step of every authentication mechanism: bind the user to the connection, and log it."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth import scram
from psdb_server.auth.accounts import Name
from psdb_server.auth.authorization import current_account
from psdb_server.auth.restrictions import admits
from psdb_server.dispatch.command import Request


async def log_in(request: Request, name: Name, stored: Document) -> None:
    """Bind a connection to a user whose credentials have been verified."""
    connection = request.connection
    account = await request.node.accounts.account(name)
    if account is None or account.user_id != stored.get("userId"):  # dropped during the exchange
        raise scram.failed()
    restrictions = stored.get("authenticationRestrictions") or []
    for rows in (restrictions, *account.effective.restrictions):
        if not admits(rows, connection.peer[0], connection.own_address):
            raise scram.failed()
    previous = await current_account(request.node.accounts, connection)
    if previous is not None and previous.name != name:
        raise MongoError(
            Code.PROTOCOL_ERROR,
            "Each client connection may only be authenticated once. "
            f"Previously authenticated as: {previous.name}",
        )
    connection.set_account(account)
    request.node.localhost_exception.has_users = True
    request.log.bind(component="ACCESS").info(
        5286306,
        "Successfully authenticated",
        user=name.name,
        db=name.db,
        remote=connection.peer_name,
    )


def log_failure(request: Request, name: Name, reason: str) -> None:
    """Log a failed authentication with its reason, which the client does not receive."""
    request.log.bind(component="ACCESS").info(
        5286307,
        "Failed to authenticate",
        user=name.name,
        db=name.db,
        error=reason,
        remote=request.connection.peer_name,
    )
