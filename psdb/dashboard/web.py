"""The dashboard's HTTP server: static files for GET, and the API for POST."""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Callable, Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import SEEK_END
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

import pymongo
from bson.errors import BSONError
from pymongo.errors import ConnectionFailure, PyMongoError

from psdb.dashboard import changes
from psdb.dashboard.api import CALLS, DOWNLOADS, EDIT_CALLS, UPLOADS, apply_change, seconds_for
from psdb.dashboard.data import files
from psdb.dashboard.errors import (
    BadRequestError,
    IncompleteChangeError,
    LoginRequiredError,
    OutdatedError,
    ReadOnlyError,
    TokenRequiredError,
    WritingQueryError,
    describe_failure,
    is_refusal,
)
from psdb.dashboard.origins import OriginPolicy
from psdb.dashboard.request_body import BLOCK_BYTES, TooLargeError, read_blocks
from psdb.dashboard.sessions import Session, Sessions
from psdb.transfer.errors import TransferError
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError

BODY_BYTES_MAX: Final = 1_000_000
_READ_ONLY: Final = "this dashboard is read-only: open the editing URL that PSDB printed at startup"
_PRIVATE: Final = "this dashboard is private: open the editing URL that PSDB printed at startup"
_ALLOW_HOST_HINT: Final = "use psdb dashboard --allowHost to add it"
_PAGE: Final = Path(__file__).parent / "page"
_CONTENT_TYPES: Final = {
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
    """Serves one dashboard. `names` are the values of `--allowHost`."""

    daemon_threads = True

    def __init__(self, address: tuple[str, int], sessions: Sessions, names: list[str]) -> None:
        self.sessions = sessions
        self.files = {
            f"/{path.relative_to(_PAGE).as_posix()}": (
                _CONTENT_TYPES[path.suffix],
                path.read_bytes(),
            )
            for path in _PAGE.rglob("*")
            if path.suffix in _CONTENT_TYPES
        }
        if ":" in address[0]:
            self.address_family = socket.AF_INET6
        super().__init__(address, _Handler)
        self.origins = OriginPolicy(self.server_port, names)

    @property
    def cookie(self) -> str:
        """The session cookie's name. It includes the port, because cookies apply to all ports."""
        return f"psdb-dashboard-{self.server_port}"

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Report an exception, unless it only means that the browser disconnected."""
        if not isinstance(sys.exception(), ConnectionError | TimeoutError):
            super().handle_error(request, client_address)


class _Handler(BaseHTTPRequestHandler):
    server: WebServer
    protocol_version = "HTTP/1.1"
    timeout = 60

    def version_string(self) -> str:
        return "PSDB"

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 -- the base class's name
        """Disable the access log, because every open page polls once per second."""

    def do_GET(self) -> None:
        if not self._check_host():
            return
        path = self.path.partition("?")[0]
        file = self.server.files.get("/index.html" if path == "/" else path)
        if file is None:
            self._send(HTTPStatus.NOT_FOUND, "text/plain", b"not found\n")
        else:
            self._send(HTTPStatus.OK, f"{file[0]}; charset=utf-8", file[1])

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        name = url.path.removeprefix("/api/")
        if name not in UPLOADS:
            self._respond(lambda: self._read_and_call(name))
            return
        # A rejected upload is not read, so the connection cannot carry another request.
        self.close_connection = True
        if self._check_host() and self._check_origin():
            self._respond(lambda: self._upload(name, dict(parse_qsl(url.query))))

    def _body(self, limit: int) -> Iterator[bytes]:
        try:
            yield from read_blocks(self.rfile, self.headers, limit)
        except BadRequestError, TooLargeError:
            self.close_connection = True  # the rest of the body would be read as a request
            raise

    def _read_and_call(self, name: str) -> None:
        body = b"".join(self._body(BODY_BYTES_MAX))
        if self._check_host() and self._check_origin():
            self._call(name, _parse_body(body))

    def _check_origin(self) -> bool:
        """Return whether the Origin header is allowed. If it is not, send an error."""
        if self.server.origins.allows_origin(self.headers["Host"], self.headers.get("Origin", "")):
            return True
        self._send_error(HTTPStatus.FORBIDDEN, f"this origin is not allowed; {_ALLOW_HOST_HINT}")
        return False

    def _check_host(self) -> bool:
        """Return whether the Host header is allowed. If it is not, send an error."""
        if self.server.origins.allows_host(self.headers.get("Host", "")):
            return True
        self._send_error(HTTPStatus.MISDIRECTED_REQUEST, f"unknown host name; {_ALLOW_HOST_HINT}")
        return False

    def _call(self, name: str, request: Document) -> None:
        sessions = self.server.sessions
        if name == "login":
            self._send_json({}, token=sessions.log_in(request))
        elif name == "logout":
            sessions.log_out(self._token())
            self._send_json({}, token="")
        elif name in DOWNLOADS:
            self._download(name, request)
        elif name in CALLS:
            session = self._session()
            with pymongo.timeout(seconds_for(name)):
                self._send_json(CALLS[name](session, request))
        elif name in EDIT_CALLS:
            with changes.reporting():
                self._send_json(apply_change(name, self._editing_session(), request))
        else:
            self._send_error(HTTPStatus.NOT_FOUND, "unknown API call")

    def _download(self, name: str, request: Document) -> None:
        """Send a file. It is spooled first, so that a failure cannot truncate it."""
        session = self._session()
        with TemporaryFile() as file:
            DOWNLOADS[name](session, request, file)
            size = file.seek(0, SEEK_END)
            # Whatever type a stored file claims to have, a browser must not render it.
            headers = {"Content-Disposition": "attachment"}
            self._send_head(HTTPStatus.OK, "application/octet-stream", size, headers)
            file.seek(0)
            while block := file.read(BLOCK_BYTES):
                self.wfile.write(block)

    def _upload(self, name: str, request: Document) -> None:
        session = self._editing_session()
        with TemporaryFile() as file, changes.reporting():
            file.writelines(self._body(files.UPLOAD_BYTES_MAX))
            file.seek(0)
            self._send_json(UPLOADS[name](session, request, file))

    def _session(self) -> Session:
        return self.server.sessions.find(self._token(), self.headers.get("X-Edit-Token", ""))

    def _editing_session(self) -> Session:
        session = self._session()
        if not session.may_edit:
            raise ReadOnlyError
        return session

    def _respond(self, handle: Callable[[], None]) -> None:
        """Run a handler, and send its failure as an error response."""
        try:
            handle()
        except ReadOnlyError:
            self._send_error(HTTPStatus.FORBIDDEN, _READ_ONLY)
        except TokenRequiredError:
            self._send_error(HTTPStatus.FORBIDDEN, _PRIVATE, needsToken=True)
        except MongoError as error:
            self._send_error(HTTPStatus.BAD_REQUEST, error.message)
        except LoginRequiredError as error:
            self._send_login_required(str(error))
        except TooLargeError as error:
            self._send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, str(error))
        except IncompleteChangeError as error:
            self._send_error(HTTPStatus.CONFLICT, str(error), mayHaveChanged=True, **error.fields)
        except OutdatedError as error:
            self._send_error(
                HTTPStatus.CONFLICT, str(error), isStale=True, asksAgain=error.asks_again
            )
        except WritingQueryError as error:
            self._send_error(HTTPStatus.BAD_REQUEST, str(error), writes=True)
        except (BadRequestError, TransferError) as error:
            self._send_error(HTTPStatus.BAD_REQUEST, str(error))
        except ConnectionFailure as error:
            self._send_error(HTTPStatus.BAD_GATEWAY, describe_failure(error))
        except PyMongoError as error:
            if is_refusal(error) and (reason := self.server.sessions.check(self._token())):
                self._send_login_required(reason)
            else:
                self._send_error(HTTPStatus.BAD_REQUEST, describe_failure(error))
        except KeyError as error:
            self._send_error(HTTPStatus.BAD_REQUEST, f"the request lacks {error}")
        except UnicodeError:
            self._send_error(HTTPStatus.BAD_REQUEST, "a string contains half of a surrogate pair")
        except (BSONError, OverflowError, RecursionError, TypeError, ValueError) as error:
            self._send_error(HTTPStatus.BAD_REQUEST, f"the request is invalid: {error}")

    def _send_login_required(self, reason: str) -> None:
        fields = {"reason": reason, "outage": self.server.sessions.outage}
        self._send_error(HTTPStatus.UNAUTHORIZED, reason or "log in first", **fields)

    def _token(self) -> str:
        # SimpleCookie would discard the whole header if another application's cookie is malformed.
        for cookie in ";".join(self.headers.get_all("Cookie", [])).split(";"):
            name, _, value = cookie.strip().partition("=")
            if name == self.server.cookie:
                return value
        return ""

    def _send_error(self, status: HTTPStatus, message: str, **fields: Any) -> None:
        self._send(status, "application/json", json.dumps({"error": message, **fields}).encode())

    def _send_json(self, document: Document, token: str | None = None) -> None:
        """Send a reply. A token sets the session cookie, and an empty token deletes it."""
        headers = {}
        if token is not None:
            cookie = f"{self.server.cookie}={token}; Path=/; HttpOnly; SameSite=Strict"
            if self.headers["Origin"].lower().startswith("https:"):
                cookie += "; Secure"
            headers["Set-Cookie"] = cookie if token else f"{cookie}; Max-Age=0"
        body = json.dumps(document, default=str).encode()
        self._send(HTTPStatus.OK, "application/json", body, headers)

    def _send(
        self,
        status: HTTPStatus,
        content_type: str,
        body: bytes,
        headers: dict[str, str] | None = None,
    ) -> None:
        self._send_head(status, content_type, len(body), headers)
        if self.command != "HEAD":
            self.wfile.write(body)

    def _send_head(
        self,
        status: HTTPStatus,
        content_type: str,
        size: int,
        headers: dict[str, str] | None = None,
    ) -> None:
        self.send_response(status)
        for name, value in {**_HEADERS, **(headers or {}), "Content-Type": content_type}.items():
            self.send_header(name, value)
        if self.close_connection:
            self.send_header("Connection", "close")
        self.send_header("Content-Length", str(size))
        self.end_headers()


def _parse_body(body: bytes) -> Document:
    try:
        request = json.loads(body or b"{}")
    except RecursionError, ValueError:
        request = None
    if not isinstance(request, dict):
        raise BadRequestError("the request body must be a JSON object")
    return request
