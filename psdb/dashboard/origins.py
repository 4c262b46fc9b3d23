"""Host and Origin validation, which defends the dashboard against DNS rebinding and CSRF.

Any page in the user's browser can send requests to loopback. The `Host` header must therefore be a
known name of the dashboard, and an API call must also have the dashboard's own `Origin`.
"""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import urlsplit

from psdb.terminal.errors import UsageError

_LOCAL_NAMES: Final = ("127.0.0.1", "localhost", "::1")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class Origin(NamedTuple):
    scheme: str
    host: str
    port: int


def parse_origin(text: str) -> Origin | None:
    """Parse `scheme://host[:port]`, or return None. Browsers omit the scheme's default port."""
    try:
        url = urlsplit(text)
        port = url.port
    except ValueError:
        return None
    if url.scheme not in _DEFAULT_PORTS or not url.hostname or "@" in url.netloc:
        return None
    if url.path or url.query or url.fragment:
        return None
    return Origin(url.scheme, url.hostname, _DEFAULT_PORTS[url.scheme] if port is None else port)


class OriginPolicy:
    """The origins under which browsers may open the dashboard.

    Args:
        port: The dashboard's own port.
        names: The values of `--allowHost`. A URL allows exactly that origin. `host:port` allows
            HTTP and HTTPS on that port. A bare host allows both on `port` and on the default ports.

    Raises:
        ValueError: A name is malformed.
    """

    def __init__(self, port: int, names: list[str]) -> None:
        self._allowed = {Origin("http", name, port) for name in _LOCAL_NAMES}
        self._proxies: set[Origin] = set()
        for name in names:
            if "://" in name:
                self._proxies.add(_configured(name.removesuffix("/"), name))
                continue
            has_port = name.rpartition(":")[2].isdigit()
            for authority in (name,) if has_port else (name, f"{name}:{port}"):
                for scheme in _DEFAULT_PORTS:
                    self._allowed.add(_configured(f"{scheme}://{authority}", name))
        self._allowed |= self._proxies

    def allows_host(self, host: str) -> bool:
        return bool(self._origins_of(host))

    def allows_origin(self, host: str, origin: str) -> bool:
        """Return whether an API call with these headers comes from the dashboard's own page."""
        parsed = parse_origin(origin)
        # A proxy may replace the Host header, so an origin given as a URL need not match it.
        return parsed in self._origins_of(host) or parsed in self._proxies

    def _origins_of(self, host: str) -> set[Origin]:
        candidates = {parse_origin(f"{scheme}://{host}") for scheme in _DEFAULT_PORTS}
        return self._allowed & candidates


def _configured(url: str, name: str) -> Origin:
    origin = parse_origin(url)
    if origin is None:
        raise UsageError(f"bad --allowHost '{name}', expected [https://]HOST[:PORT]")
    return origin
