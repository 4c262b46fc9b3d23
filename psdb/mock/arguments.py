"""The arguments of a client, divided into the servers that they name and the options that apply."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from pymongo.uri_parser import parse_uri, split_hosts

from psdb.testserver.mock_host import ADDRESS

type Address = tuple[str, int | None]
"""A host and its port, or the path of a Unix socket and None."""
type Hosts = str | Sequence[str]

DEFAULT_HOST: Final = "localhost"
DEFAULT_PORT: Final = 27017
_ABOUT_THE_SERVERS: Final = re.compile(
    r"(auth(source|mechanism)|ssl|tls|srv).*|username|password|replicaset|directconnection"
    r"|loadbalanced|compressors|connect|connecttimeoutms|server_selector|m..poolsize|maxidletimems",
    re.IGNORECASE,
)
"""The options that describe how to reach the named servers, which are never contacted."""


class Arguments(NamedTuple):
    """What a client was given.

    Attributes:
        path: The default database and the options of its connection string.
        options: Its keyword arguments.
    """

    addresses: list[Address]
    path: str
    options: dict[str, Any]

    @classmethod
    def parse(cls, host: Hosts | None, port: int | None, options: dict[str, Any]) -> Arguments:
        if port is not None and not isinstance(port, int):
            raise TypeError(f"port must be an instance of int, not {type(port)}")
        hosts = [host] if isinstance(host, str) and host else host or [DEFAULT_HOST]
        addresses = [one for text in hosts for one in addresses_in(text, port or DEFAULT_PORT)]
        base, _, query = next((text for text in hosts if "://" in text), "").partition("?")
        pairs = [pair for pair in re.split("[&;]", query) if pair and _applies(pair.split("=")[0])]
        path = f"{base.partition('://')[2].partition('/')[2]}?{'&'.join(pairs)}".removesuffix("?")
        return cls(addresses, path, {name: options[name] for name in filter(_applies, options)})

    def for_port(self, port: int) -> dict[str, Any]:
        """Return PyMongo's arguments for the host at a port."""
        # In load-balanced mode each open cursor has its own connection, so the pool has no limit.
        own = {"loadBalanced": True, "maxPoolSize": None}
        uri = f"mongodb://{ADDRESS}:{port}/{self.path}"
        return {"host": uri, "connect": False, **self.options, **own}


def _applies(option: str) -> bool:
    return not _ABOUT_THE_SERVERS.fullmatch(option)


def addresses_in(text: str, port: int = DEFAULT_PORT) -> list[Address]:
    """Return the servers in `HOST[:PORT],…` or a connection string, without any lookup in DNS."""
    if "://" not in text:
        return split_hosts(text, port)
    uri = text.partition("?")[0].replace("mongodb+srv://", "mongodb://", 1)
    return list(parse_uri(uri, port)["nodelist"])
