"""From where a user may log in: `authenticationRestrictions` of users and roles."""

from __future__ import annotations

from ipaddress import ip_address, ip_network
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments.fields import Field, FieldSet

_FIELDS: Final = FieldSet(
    "authenticationRestrictions", (Field("clientSource", "array"), Field("serverAddress", "array"))
)


def check_restrictions(rows: list[Any] | None) -> list[Document]:
    """Return a command's restrictions when they can be kept to."""
    for row in rows or ():
        if type(row) is not dict:
            raise MongoError(Code.TYPE_MISMATCH, "an authentication restriction must be an object")
        fields = _FIELDS.parse(row)
        if not fields:
            raise MongoError(
                Code.UNSUPPORTED_FORMAT,
                "At least one of 'clientSource' or 'serverAddress' must be set",
            )
        for ranges in fields.values():
            for one in ranges:
                _network(one)
    return list(rows or ())


def _network(text: Any) -> Any:
    try:
        return ip_network(text, strict=False)
    except (TypeError, ValueError):
        raise MongoError(Code.BAD_VALUE, "Invalid IP address in CIDR string") from None


def admits(restrictions: list[Any], client: str, server: str) -> bool:
    """Tell whether one of a user's or role's restrictions fits, if there are any.

    Args:
        restrictions: Of one user or role.
        client: The client's address.
        server: The address that it has connected to.

    """
    return not restrictions or any(
        _holds(row.get("clientSource"), client) and _holds(row.get("serverAddress"), server)
        for row in restrictions
    )


def _holds(ranges: list[str] | None, address: str) -> bool:
    if ranges is None:
        return True
    try:
        own = ip_address(address.partition("%")[0])
    except ValueError:
        return False  # within the process: an address of neither kind
    mapped = getattr(own, "ipv4_mapped", None)
    return any((mapped or own) in _network(one) for one in ranges)
