"""Login sessions of the dashboard.

Each session queries the cluster with its user's credentials, so the cluster enforces that user's
roles. If the cluster requires no authentication, all browsers share one anonymous session, and a
login proves nothing. Only requests with the token may then change anything. They alone may read,
too, if the dashboard connects with a credential of its own: a certificate, or a directory's owner.
"""

from __future__ import annotations

import hmac
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Final

from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from psdb.cli.messages import error_summary
from psdb.dashboard.errors import BadRequestError, LoginRequiredError, TokenRequiredError
from psdb.dashboard.monitoring.cluster_monitor import ClusterMonitor
from psdb.dashboard.monitoring.operation_rows import APP_NAME
from psdb_base.documents.values import Document
from psdb_base.errors import Code

SESSIONS_MAX: Final = 16
IDLE_SECONDS: Final = 30 * 60
"""The timeout since the last request. An open page polls, so only its lifetime limits it."""
LIFETIME_SECONDS: Final = 12 * 3600
_CHECK_SECONDS: Final = 10.0
_LOGIN_TIMEOUT_MS: Final = 5000


@dataclass(frozen=True, slots=True)
class Session:
    """One user's view of the cluster.

    Attributes:
        may_write: Whether it may kill operations and run `$out` and `$merge`.
        user: The user's name, or "" for the anonymous session.
        may_edit: Whether it may change data, definitions and accounts.
    """

    monitor: ClusterMonitor
    may_write: bool
    user: str = ""
    may_edit: bool = False


@dataclass(slots=True)
class _Login:
    session: Session
    client_options: Document = field(repr=False)
    created: float
    last_used: float

    def is_expired(self, now: float) -> bool:
        return now - self.last_used > IDLE_SECONDS or now - self.created > LIFETIME_SECONDS


class Sessions:
    """The open sessions by token.

    Args:
        seeds: The cluster's seed addresses.
        options: The `MongoClient` arguments of the anonymous session. A login adds its own.
        secrets: Returns the given number of cryptographically secure random bytes.
        may_write: Whether the anonymous session may write in requests with the token.
        clock: Returns monotonic seconds.

    Attributes:
        edit_token: The secret in the URL that is printed at startup.
    """

    def __init__(
        self,
        seeds: list[str],
        options: Document,
        secrets: Callable[[int], bytes],
        *,
        may_write: bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._seeds = seeds
        self._secrets = secrets
        self.edit_token = secrets(24).hex()
        self._options = options
        self._has_credential = "username" in options or "tlsCertificateKeyFile" in options
        self._clock = clock
        self._anonymous = Session(ClusterMonitor(seeds, options), may_write)
        self._logins: dict[str, _Login] = {}
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        threading.Thread(target=self._run, name="sessions", daemon=True).start()

    def find(self, token: str, edit_token: str = "") -> Session:
        """Return a request's session. Raises LoginRequiredError or TokenRequiredError."""
        if self._anonymous.monitor.requires_login:
            return self._find_login(token)
        if hmac.compare_digest(self.edit_token.encode(), edit_token.encode()):
            return replace(self._anonymous, may_edit=True)
        if self._has_credential:
            raise TokenRequiredError
        return replace(self._anonymous, may_write=False)

    def _find_login(self, token: str) -> Session:
        now = self._clock()
        with self._lock:
            for known, login in self._logins.items():
                if hmac.compare_digest(known.encode(), token.encode()) and not login.is_expired(
                    now
                ):
                    login.last_used = now
                    return login.session
        raise LoginRequiredError

    def log_in(self, request: Document) -> str:
        """Open a session and return its token. Raises BadRequestError if authentication fails."""
        options = {
            **self._options,
            "username": str(request.get("user") or ""),
            "password": str(request.get("password") or ""),
            "authSource": str(request.get("source") or "admin"),
        }
        if not options["username"]:
            raise BadRequestError("a user name is required")
        try:
            self._authenticate(options)
        except PyMongoError as error:
            raise BadRequestError(error_summary(error)) from None
        token, now = self._secrets(32).hex(), self._clock()
        monitor = ClusterMonitor(self._seeds, options)
        session = Session(monitor, may_write=True, user=options["username"], may_edit=True)
        with self._lock:
            self._logins[token] = _Login(session, options, now, now)
            oldest = next(iter(self._logins)) if len(self._logins) > SESSIONS_MAX else None
        if oldest is not None:
            self.log_out(oldest)
        return token

    def log_out(self, token: str) -> None:
        with self._lock:
            login = self._logins.pop(token, None)
        if login is not None:
            login.session.monitor.stop()

    def close_invalid(self) -> None:
        """Close sessions that expired, or whose user was dropped or has a new password."""
        with self._lock:
            logins = dict(self._logins)
        for token, login in logins.items():
            if login.is_expired(self._clock()) or self._is_revoked(login):
                self.log_out(token)

    def stop(self) -> None:
        self._stopping.set()
        for token in list(self._logins):
            self.log_out(token)
        self._anonymous.monitor.stop()

    def _run(self) -> None:
        while not self._stopping.wait(_CHECK_SECONDS):
            self.close_invalid()

    def _is_revoked(self, login: _Login) -> bool:
        try:
            self._authenticate(login.client_options)
        except PyMongoError as error:
            # An outage must not end the session: that is when the dashboard is needed most.
            return isinstance(error, OperationFailure) and error.code == Code.AUTHENTICATION_FAILED
        return False

    def _authenticate(self, options: Document) -> None:
        """Check credentials on a new connection; existing ones do not authenticate again."""
        client: MongoClient[Document] = MongoClient(
            self._seeds,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_LOGIN_TIMEOUT_MS,
            socketTimeoutMS=_LOGIN_TIMEOUT_MS,
            **options,
        )
        with client:
            client.admin.command("connectionStatus")
