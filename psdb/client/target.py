"""The server that a tool reaches, and how: its addresses or its directory, the login and TLS."""

from __future__ import annotations

import re
import ssl
import warnings
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from psdb.terminal.errors import UsageError
from psdb_base import libraries
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import join_address, split_address

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient

DEFAULT_ADDRESS: Final = "127.0.0.1:27017"
EXTERNAL_MECHANISMS: Final = ("GSSAPI", "MONGODB-AWS", "MONGODB-OIDC", "MONGODB-X509")
"""Their users belong to no database, and need no password."""
_LOGIN_OPTIONS: Final = (
    "authMechanism",
    "authSource",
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


class Target(NamedTuple):
    """One server or deployment.

    Attributes:
        hosts: Its addresses, as `host:port`. There are none if the user has given none.
        uri: The connection string, without its credentials and its database.
        options: The options of that string, by their names in lower case.
        login: The `MongoClient` arguments for credentials and TLS.
        directory: A data directory, which `psdb.embedded.serving` turns into an address.
    """

    hosts: tuple[str, ...] = ()
    uri: str = ""
    database: str = ""
    options: Mapping[str, Any] = {}
    login: Mapping[str, Any] = {}
    directory: str | None = None

    @classmethod
    def parse(cls, text: str, *, is_strict: bool = True) -> Target:
        """Parse a seed list, or a connection string that may lack its scheme.

        Without `is_strict`, an unknown option is no UsageError, and the driver warns of it.
        """
        try:
            if not set(text) & set("/?@"):  # so that `psdb ping` need not import the driver
                hosts = tuple(join_address(*split_address(one)) for one in text.split(","))
                return cls(hosts, f"mongodb://{','.join(hosts)}/")
            return _from_uri(text if "://" in text else f"mongodb://{text}", is_strict)
        except MongoError:
            message = f"bad address '{text}', expected HOST:PORT or a mongodb:// string"
            raise UsageError(message) from None
        except (libraries.pymongo.errors.PyMongoError, OSError, TypeError, ValueError) as error:
            raise UsageError(f"invalid connection string: {error}") from None

    @property
    def set_name(self) -> str:
        return str(self.options.get("replicaset", ""))

    @property
    def tls(self) -> Document:
        """The part of `login` that names no user."""
        return {name: value for name, value in self.login.items() if name.startswith("tls")}

    def at(self, address: str) -> Target:
        """Return another address, with this login."""
        return Target.parse(address)._replace(login=self.login)

    def client(self, select_ms: int = 10_000, **settings: Any) -> MongoClient[Document]:
        """Return a client, which first connects on use. The URI can override `select_ms`."""
        return self._open(libraries.pymongo.MongoClient, select_ms, settings)

    def async_client(self, select_ms: int = 10_000) -> AsyncMongoClient[Document]:
        return self._open(libraries.pymongo.AsyncMongoClient, select_ms, {})

    def _open[T](self, make: Callable[..., T], select_ms: int, settings: Document) -> T:
        if "serverselectiontimeoutms" not in self.options:
            settings["serverSelectionTimeoutMS"] = select_ms
        try:
            return make(self.uri, **settings | dict(self.login))
        except (libraries.pymongo.errors.ConfigurationError, TypeError, ValueError) as error:
            raise UsageError(f"invalid connection settings: {error}") from error

    def direct_client(
        self, address: str, select_ms: int, *, logs_in: bool = True, **settings: Any
    ) -> MongoClient[Document]:
        """Return a client of one server of the deployment, without topology discovery."""
        server = Target(uri=f"mongodb://{address}/", login=self.login if logs_in else self.tls)
        return server.client(select_ms, directConnection=True, **settings)

    def tls_context(self) -> ssl.SSLContext | None:
        """Return the TLS context for a raw socket, or None if TLS is not requested."""
        settings = self.login
        if not settings.get("tls"):
            return None
        tls = ssl.create_default_context(cafile=settings.get("tlsCAFile"))
        if settings.get("tlsCertificateKeyFile"):
            tls.load_cert_chain(
                settings["tlsCertificateKeyFile"],
                password=lambda: settings.get("tlsCertificateKeyFilePassword") or "",
            )
        insecure = settings.get("tlsAllowInvalidCertificates") or settings.get("tlsInsecure")
        tls.check_hostname = not (insecure or settings.get("tlsAllowInvalidHostnames"))
        tls.verify_mode = ssl.CERT_NONE if insecure else ssl.CERT_REQUIRED
        return tls


def _from_uri(uri: str, is_strict: bool) -> Target:
    uri = _WITHOUT_EFFECT.sub("", uri).removesuffix("&")
    with warnings.catch_warnings(action="ignore"):
        parts = libraries.uri_parser.parse_uri(uri, normalize=False, warn=not is_strict)
    scheme, _, rest = uri.partition("?")[0].partition("://")
    seeds = rest.partition("/")[0].rpartition("@")[2]
    options = {name.lower(): value for name, value in parts["options"].items()}
    login = {name: options[name.lower()] for name in _LOGIN_OPTIONS if name.lower() in options}
    if "ssl" in options or any(name.startswith("tls") for name in login):
        login.setdefault("tls", options.get("ssl", True))
    login |= {name: parts[name] for name in ("username", "password") if parts[name]}
    database = parts["database"] or ""
    if database and "username" in login and login.get("authMechanism") not in EXTERNAL_MECHANISMS:
        login.setdefault("authSource", database)
    hosts = tuple(join_address(*host) for host in parts["nodelist"])
    return Target(hosts, f"{scheme}://{seeds}/?{uri.partition('?')[2]}", database, options, login)
