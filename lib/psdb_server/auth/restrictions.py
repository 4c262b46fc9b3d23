"""`authenticationRestrictions`: the network addresses from which and to which a user may log in."""

from __future__ import annotations

from ipaddress import ip_address, ip_network
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field, FieldSet

_FIELDS: Final = FieldSet(
    "authenticationRestrictions", (Field("clientSource", "array"), Field("serverAddress", "array"))
)


def check_restrictions(rows: list[Any] | None) -> list[Document]:
    """Validate and return the restrictions given in a command."""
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
            for cidr in ranges:
                _network(cidr)
    return list(rows or ())


def _network(text: Any) -> Any:
    try:
        return ip_network(text, strict=False)
    except TypeError, ValueError:
        raise MongoError(Code.BAD_VALUE, "Invalid IP address in CIDR string") from None


def admits(restrictions: list[Any], client: str, server: str) -> bool:
    """Return whether a connection satisfies the restrictions of one user or role.

    One matching entry is enough, and an empty list allows every connection. `client` and `server`
    are the IP addresses of the two ends.
    """
    return not restrictions or any(
        _in_ranges(row.get("clientSource"), client) and _in_ranges(row.get("serverAddress"), server)
        for row in restrictions
    )


def _in_ranges(ranges: list[str] | None, address: str) -> bool:
    if ranges is None:
        return True
    try:
        parsed = ip_address(address.partition("%")[0])
    except ValueError:
        return False  # an in-process connection has no IP address
    mapped = getattr(parsed, "ipv4_mapped", None)
    return any((mapped or parsed) in _network(cidr) for cidr in ranges)
