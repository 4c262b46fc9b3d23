"""Where the small tools look for a server: `HOST:PORT`, several of them, or a connection string."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qsl, unquote_plus

from psdb_base.addresses import split_address
from psdb_base.errors import MongoError

_SCHEME: Final = "mongodb://"
_OPTIONS: Final = {
    name.lower(): name
    for name in (
        "authMechanism",
        "tls",
        "tlsAllowInvalidCertificates",
        "tlsAllowInvalidHostnames",
        "tlsCAFile",
        "tlsCertificateKeyFile",
        "tlsCertificateKeyFilePassword",
    )
} | {"ssl": "tls"}
"""Options of a connection string that count, in lower case, and as a client takes them."""


class Addresses(list[str]):
    """Each `host:port`, and as whom to log in there.

    Attributes:
        login: Arguments for a client: name, password, the database that knows the user, and how
            the connection is encrypted.

    """

    def __init__(self, addresses: Iterable[str], login: dict[str, str | bool]) -> None:
        super().__init__(addresses)
        self.login = login


def addresses_of(text: str) -> Addresses:
    """Return each `host:port` that a text names, which may be what `psdb up` prints.

    Of a connection string only the user and TLS count beside that; an address without a port gets
    MongoDB's.

    Raises:
        ValueError: It names none, or a port that is none.

    """
    front, _, rest = text.removeprefix(_SCHEME).partition("/")
    user, _, hosts = front.rpartition("@")
    return Addresses((_with_port(one, text) for one in hosts.split(",")), _login(user, rest))


def _login(user: str, rest: str) -> dict[str, str | bool]:
    database, _, options = rest.partition("?")
    given = dict(parse_qsl(options))
    found: dict[str, str | bool] = {
        _OPTIONS[name.lower()]: {"true": True, "false": False}.get(value, value)
        for name, value in given.items()
        if name.lower() in _OPTIONS
    }
    if not user:
        return found
    name, colon, secret = user.partition(":")
    found["username"] = unquote_plus(name)
    found["authSource"] = given.get("authSource", database or "admin")
    return found | {"password": unquote_plus(secret)} if colon else found


def _with_port(address: str, text: str) -> str:
    try:
        host, port = split_address(address)
    except MongoError:
        message = f"bad address '{text}', expected HOST:PORT or a mongodb:// string"
        raise ValueError(message) from None
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
