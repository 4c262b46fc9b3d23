"""The web server: the page's files, and what the page asks for.

Another page in the same browser reaches loopback too, so nothing is answered unless the request
names this server as its `Host`, and what the page asks for also needs this server as its `Origin`.
A name that someone else's DNS points here is thus refused, and so is another site's form.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from functools import cached_property
from http import HTTPStatus
from http.cookies import CookieError, SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

from bson.errors import BSONError
from pymongo.errors import ConnectionFailure, PyMongoError

from psdb.dashboard.api import CALLS
from psdb.dashboard.visits import LoginNeededError, RefusedError, Visits
from psdb_base.values import Document

BODY_BYTES_MAX: Final = 1_000_000
LOCAL_NAMES: Final = ("127.0.0.1", "localhost", "[::1]")
_PAGE: Final = Path(__file__).parent / "page"
_KINDS: Final = {
    ".css": "text/css",
    ".html": "text/html",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}
_HEADERS: Final = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class WebServer(ThreadingHTTPServer):
    """Serves one dashboard.

    Args:
        address: Where to listen.
        visits: Who looks on.
        names: Further names by which browsers may reach it, as `host` or `host:port`.

    """

    daemon_threads = True

    def __init__(self, address: tuple[str, int], visits: Visits, names: list[str]) -> None:
        self.visits = visits
        self.files = {
            f"/{path.name}": (_KINDS[path.suffix], path.read_bytes())
            for path in _PAGE.iterdir()
            if path.suffix in _KINDS
        }
        super().__init__(address, _Handler)
        port = self.server_port
        self.hosts = frozenset(
            name if name.rpartition(":")[2].isdigit() else f"{name}:{port}"
            for name in (*LOCAL_NAMES, *names)
        )

    @property
    def cookie(self) -> str:
        """The name of the key of a login: cookies are for all ports of a host."""
        return f"psdb-dashboard-{self.server_port}"

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Tell of what is wrong here; a browser that went away is not."""
        if not isinstance(sys.exception(), ConnectionError | TimeoutError):
            super().handle_error(request, client_address)


class _Handler(BaseHTTPRequestHandler):
    server: WebServer
    protocol_version = "HTTP/1.1"
    timeout = 60

    def version_string(self) -> str:
        """Return what the header `Server` says."""
        return "PSDB"

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 -- the base's name
        """Say nothing: a request comes every second."""

    def do_GET(self) -> None:
        """Send a file of the page."""
        if not self._is_for_us():
            return
        path = self.path.partition("?")[0]
        found = self.server.files.get("/index.html" if path == "/" else path)
        if found is None:
            self._send(HTTPStatus.NOT_FOUND, "text/plain", b"not found\n")
        else:
            self._send(HTTPStatus.OK, f"{found[0]}; charset=utf-8", found[1])

    def do_POST(self) -> None:
        """Answer the page."""
        size = self.headers.get("Content-Length", "")
        if not size.isdecimal() or int(size) > BODY_BYTES_MAX:
            self.close_connection = True
            self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "the request is too large")
            return
        body = self.rfile.read(int(size))
        if not self._is_for_us():
            return
        if self.headers.get("Origin") != f"http://{self.headers['Host']}":
            self._refuse(HTTPStatus.FORBIDDEN, "only the dashboard's own page may ask this")
            return
        try:
            asked = json.loads(body or b"{}")
        except ValueError:
            asked = None
        if not isinstance(asked, dict):
            self._refuse(HTTPStatus.BAD_REQUEST, "the request is no JSON object")
            return
        self._answer(self.path.removeprefix("/api/"), asked)

    def _is_for_us(self) -> bool:
        """Check by which name the browser reaches this server."""
        if self.headers.get("Host", "").lower() in self.server.hosts:
            return True
        self._refuse(HTTPStatus.MISDIRECTED_REQUEST, "this name is not the dashboard's")
        return False

    @cached_property
    def _own(self) -> dict[str, Callable[[Document], None]]:
        return {"login": self._log_in, "logout": self._log_out}

    def _answer(self, name: str, asked: Document) -> None:
        try:
            if name in self._own:
                self._own[name](asked)
            elif name in CALLS:
                self._send_json(CALLS[name](self.server.visits.find(self._key()), asked))
            else:
                self._refuse(HTTPStatus.NOT_FOUND, "there is no such call")
        except LoginNeededError:
            self._refuse(HTTPStatus.UNAUTHORIZED, "log in first")
        except RefusedError as error:
            self._refuse(HTTPStatus.BAD_REQUEST, str(error))
        except PyMongoError as error:
            away = isinstance(error, ConnectionFailure)
            status = HTTPStatus.BAD_GATEWAY if away else HTTPStatus.BAD_REQUEST
            self._refuse(status, str(error).split(", full error:", 1)[0])
        except (BSONError, KeyError, OverflowError, TypeError, ValueError) as error:
            self._refuse(HTTPStatus.BAD_REQUEST, f"{type(error).__name__}: {error}")

    def _key(self) -> str:
        try:
            found = SimpleCookie(self.headers.get("Cookie", "")).get(self.server.cookie)
        except CookieError:
            return ""
        return found.value if found is not None else ""

    def _log_in(self, asked: Document) -> None:
        self._send_json({}, cookie=self.server.visits.log_in(asked))

    def _log_out(self, _asked: Document) -> None:
        self.server.visits.log_out(self._key())
        self._send_json({}, cookie="")

    def _refuse(self, status: HTTPStatus, why: str) -> None:
        self._send(status, "application/json", json.dumps({"error": why}).encode())

    def _send_json(self, document: Document, cookie: str | None = None) -> None:
        more = {}
        if cookie is not None:
            age = "" if cookie else "; Max-Age=0"
            more["Set-Cookie"] = (
                f"{self.server.cookie}={cookie}; Path=/; HttpOnly; SameSite=Strict{age}"
            )
        body = json.dumps(document, default=str).encode()
        self._send(HTTPStatus.OK, "application/json", body, more)

    def _send(
        self, status: HTTPStatus, kind: str, body: bytes, more: dict[str, str] | None = None
    ) -> None:
        self.send_response(status)
        for name, value in {**_HEADERS, **(more or {}), "Content-Type": kind}.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
