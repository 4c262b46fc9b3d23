"""The users of a test deployment."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from psdb.testserver.deployment import Deployment
from psdb_base.documents.values import Document
from psdb_world.real import real_world

_ADMINISTRATOR: Final = "psdb-fixtures"


async def create(deployment: Deployment, users: list[Document]) -> Document | None:
    """Create the users, if any, and return a further one with which the fixtures clean up."""
    if not users:
        return None
    password = real_world().secrets(16).hex()
    administrator = {"db": "admin", "user": _ADMINISTRATOR, "pwd": password, "roles": ["root"]}
    address = await deployment.client_address()
    for user in (administrator, *users):
        command = {"createUser": user["user"], "pwd": user["pwd"], "roles": user["roles"]}
        await deployment.command(address, command, str(user["db"]))
    return administrator


def uri_of(deployment: Deployment, user: Document | None) -> str:
    """Return the connection string with which a user logs in."""
    if user is None:
        return deployment.uri
    name, password, db = (quote(user[field], safe="") for field in ("user", "pwd", "db"))
    uri = deployment.uri.replace("://", f"://{name}:{password}@")
    return f"{uri}{'&' if '?' in uri else '?'}authSource={db}"
