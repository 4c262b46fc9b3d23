"""Seed list parsing without the driver: `HOST:PORT[,…]` or a connection string."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qsl, unquote_plus

from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address

_SCHEME: Final = "mongodb://"
_OPTIONS_WITHOUT_SLASH: Final = re.compile(r"^([^/?]*)\?(?![^/]*@)")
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
"""Maps each supported connection string option, in lower case, to its PyMongo name."""


class Addresses(list[str]):
    """A list of `host:port`. `login` has the `MongoClient` arguments for credentials and TLS."""

    set_name = database = query = ""

    def __init__(self, addresses: Iterable[str], login: dict[str, str | bool]) -> None:
        super().__init__(addresses)
        self.login = login

    @property
    def options(self) -> dict[str, str]:
        """The options of the connection string, by their names in lower case."""
        return {name.lower(): value for name, value in parse_qsl(self.query)}


def addresses_of(text: str) -> Addresses:
    """Parse a seed list.

    The port defaults to 27017. Raises ValueError if an address is malformed.
    """
    with_slash = _OPTIONS_WITHOUT_SLASH.sub(r"\1/?", text.removeprefix(_SCHEME))
    authority, _, rest = with_slash.partition("/")
    user, _, hosts = authority.rpartition("@")
    found = Addresses((_with_port(host, text) for host in hosts.split(",")), _login(user, rest))
    found.query = rest.partition("?")[2]
    found.set_name = found.options.get("replicaset", "")
    found.database = unquote_plus(rest.partition("?")[0])
    return found


def _login(user: str, rest: str) -> dict[str, str | bool]:
    database, _, options = rest.partition("?")
    query = {name.lower(): value for name, value in parse_qsl(options)}
    login: dict[str, str | bool] = {
        _OPTIONS[name]: {"true": True, "false": False}.get(value, value)
        for name, value in query.items()
        if name in _OPTIONS
    }
    if not user:
        return login
    name, colon, password = user.partition(":")
    login["username"] = unquote_plus(name)
    login["authSource"] = query.get("authsource", unquote_plus(database) or "admin")
    return login | {"password": unquote_plus(password)} if colon else login


def _with_port(address: str, text: str) -> str:
    try:
        host, port = split_address(address)
    except MongoError:
        message = f"bad address '{text}', expected HOST:PORT or a mongodb:// string"
        raise ValueError(message) from None
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
