"""Commands inside other commands: the target of `explain` and the entries of `applyOps`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.aliases import canonical

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request


def nested_request[RequestT: "Request[Any]"](outer: RequestT, db: str, body: Document) -> RequestT:
    """Parse a command that runs within the operation of `outer`."""
    name = next(iter(body), "")
    command = outer.node.parser.find_command(name)
    body = canonical(body)
    args = command.field_set.parse(body, GENERIC_FIELDS)
    return replace(
        outer,
        command=command,
        name=name,
        db=db,
        target=args.get(command.name),
        args=args,
        body=body,
        parsed=None,
    )


def explained_request[RequestT: "Request[Any]"](request: RequestT) -> RequestT:
    """Parse the command wrapped by `explain`."""
    body = request.target
    if body.get("$db", request.db) != request.db:
        raise MongoError(Code.INVALID_NAMESPACE, "Mismatched $db in explain command.")
    return nested_request(request, request.db, body)
