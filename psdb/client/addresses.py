"""The servers that a tool connects to: `HOST:PORT[,…]`, or a connection string."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from psdb_base import libraries
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import join_address, split_address

_LOGIN_OPTIONS: Final = (
    "authMechanism",
    "tls",
    "tlsAllowInvalidCertificates",
    "tlsAllowInvalidHostnames",
    "tlsCAFile",
    "tlsCertificateKeyFile",
    "tlsCertificateKeyFilePassword",
    "tlsCRLFile",
    "tlsInsecure",
)
_WITHOUT_EFFECT: Final = re.compile(
    r"(?<=[?&])(?:(?:maxIdleTimeMS|waitQueueTimeoutMS)=0|serverSelectionTryOnce=false)(?:&|$)",
    re.IGNORECASE,
)
"""Valid options that PyMongo rejects, with values that state what it does by default."""


class Addresses(list[str]):
    """A list of `host:port`.

    Attributes:
        uri: The connection string, without its credentials and its database.
        options: Its options, by their names in lower case.
        login: Its `MongoClient` arguments for credentials and TLS.
    """

    def __init__(self, hosts: Iterable[tuple[str, int]]) -> None:
        super().__init__(join_address(*host) for host in hosts)
        self.uri, self.database = f"mongodb://{','.join(self)}/", ""
        self.options: dict[str, Any] = {}
        self.login: dict[str, Any] = {}


def addresses_of(text: str) -> Addresses:
    """Parse a seed list, or a connection string that may lack its scheme. Raises ValueError."""
    try:
        if not set(text) & set("/?@"):  # so that `psdb ping` need not import the driver
            return Addresses(map(split_address, text.split(",")))
        return _from_uri(text if "://" in text else f"mongodb://{text}")
    except MongoError:
        raise ValueError(
            f"bad address '{text}', expected HOST:PORT or a mongodb:// string"
        ) from None
    except (libraries.pymongo.errors.PyMongoError, OSError, TypeError, ValueError) as error:
        raise ValueError(f"invalid connection string: {error}") from None


def _from_uri(uri: str) -> Addresses:
    uri = _WITHOUT_EFFECT.sub("", uri).removesuffix("&")
    parts = libraries.uri_parser.parse_uri(uri, normalize=False)
    found = Addresses(parts["nodelist"])
    if parts["fqdn"]:
        found.uri = f"mongodb+srv://{parts['fqdn']}/"
    found.uri += f"?{uri.partition('?')[2]}"
    found.database = parts["database"] or ""
    found.options = options = {name.lower(): value for name, value in parts["options"].items()}
    found.login = {
        name: options[name.lower()] for name in _LOGIN_OPTIONS if name.lower() in options
    }
    if "ssl" in options or any(name.startswith("tls") for name in found.login):
        found.login.setdefault("tls", options.get("ssl", True))
    if parts["username"]:
        found.login["username"] = parts["username"]
        found.login["authSource"] = options.get("authsource", found.database or "admin")
    if parts["password"]:
        found.login["password"] = parts["password"]
    return found
