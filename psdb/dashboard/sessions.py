"""Login sessions of the dashboard.

Each session queries the cluster with its user's credentials, so the cluster enforces that user's
roles. If the cluster requires no authentication, all browsers share one anonymous session, and a
login proves nothing. Only requests with the token may then change anything. They alone may read,
too, if the dashboard connects with a credential of its own: a certificate, or a directory's owner.
"""

from __future__ import annotations

import hmac
import itertools
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import pymongo
from pymongo import MongoClient, ReadPreference
from pymongo.errors import OperationFailure, PyMongoError

from psdb.client.target import Target
from psdb.dashboard.errors import (
    BadRequestError,
    LoginRequiredError,
    TokenRequiredError,
    describe_failure,
)
from psdb.dashboard.monitoring.cluster_monitor import ClusterMonitor
from psdb.dashboard.monitoring.operation_rows import APP_NAME
from psdb.dashboard.monitoring.own_reads import OwnReadCounter
from psdb_base.documents.values import Document
from psdb_base.errors import Code

SESSIONS_MAX: Final = 16
IDLE_SECONDS: Final = 30 * 60
"""The timeout since the last request. An open page polls, so only its lifetime limits it."""
LIFETIME_SECONDS: Final = 12 * 3600
_CHECK_SECONDS: Final = 1.0
_AUTHENTICATE_EVERY: Final = 10
"""Only a new connection shows a changed password, and it costs too much for every check."""
_LOGIN_TIMEOUT_MS: Final = 5000
_REASONS_KEPT: Final = 100
_EXPIRED: Final = "Your session has expired."
_DISPLACED: Final = f"Your session was closed, because {SESSIONS_MAX} newer ones were opened."
_DROPPED: Final = "Your session has ended, because your user was dropped."
_REJECTED: Final = "Your session has ended, because your password was changed or your user dropped."
_FORGOTTEN: Final = "Your session has ended. The dashboard may have been restarted."


@dataclass(frozen=True, slots=True)
class Session:
    """One user's view of the cluster.

    Attributes:
        write_refusal: Why it may not kill operations or run `$out` and `$merge`; "" if it may.
        user: The user's name, or "" for the anonymous session.
        source: The database that defines the user.
        may_edit: Whether it may change data, definitions and accounts.
    """

    monitor: ClusterMonitor
    write_refusal: str = ""
    user: str = ""
    source: str = ""
    may_edit: bool = False


@dataclass(slots=True)
class _Login:
    session: Session
    target: Target = field(repr=False)
    created: float
    last_used: float

    def is_expired(self, now: float) -> bool:
        return now - self.last_used > IDLE_SECONDS or now - self.created > LIFETIME_SECONDS


class Sessions:
    """The open sessions by token.

    Args:
        target: The cluster, with the login of the anonymous session. A user's login extends it.
        secrets: Returns the given number of cryptographically secure random bytes.
        may_write: Whether the anonymous session may write in requests with the token.
        write_flag: The flag that would set `may_write`, in the command that the user ran.
        clock: Returns monotonic seconds.

    Attributes:
        edit_token: The secret in the URL that is printed at startup.
    """

    def __init__(
        self,
        target: Target,
        secrets: Callable[[int], bytes],
        *,
        may_write: bool,
        write_flag: str = "--allowWrites",
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._target = target
        self._secrets = secrets
        self.edit_token = secrets(24).hex()
        self._has_credential = "username" in target.login or "tlsCertificateKeyFile" in target.login
        self._clock = clock
        self._own_reads = OwnReadCounter()  # shared, because a server counts those of all sessions
        monitor = ClusterMonitor(target, self._own_reads)
        restart = "" if may_write else f"restart it with {write_flag}, and "
        self._visitor = Session(
            monitor, f"this dashboard is read-only; {restart}open the editing URL"
        )
        refusal = f"without a login, the dashboard must be started with {write_flag} for that"
        self._editor = Session(monitor, "" if may_write else refusal, may_edit=True)
        self._logins: dict[str, _Login] = {}
        self._reasons: dict[str, str] = {}
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        threading.Thread(target=self._run, name="sessions", daemon=True).start()

    @property
    def outage(self) -> str:
        """See `ClusterMonitor.outage`. A visitor learns it before logging in."""
        return self._visitor.monitor.outage

    def find(self, token: str, edit_token: str = "") -> Session:
        """Return a request's session. Raises LoginRequiredError or TokenRequiredError."""
        if self._visitor.monitor.requires_login:
            return self._find_login(token)
        if hmac.compare_digest(self.edit_token.encode(), edit_token.encode()):
            return self._editor
        if self._has_credential:
            raise TokenRequiredError
        return self._visitor

    def _find_login(self, token: str) -> Session:
        now = self._clock()
        with self._lock:
            for known, login in self._logins.items():
                if hmac.compare_digest(known.encode(), token.encode()):
                    if login.is_expired(now):
                        raise LoginRequiredError(_EXPIRED)
                    login.last_used = now
                    return login.session
            raise LoginRequiredError(self._reasons.get(token, _FORGOTTEN if token else ""))

    def log_in(self, request: Document) -> str:
        """Open a session and return its token. Raises BadRequestError if authentication fails."""
        options = {
            **self._target.login,
            "username": str(request.get("user") or ""),
            "password": str(request.get("password") or ""),
            "authSource": str(request.get("source") or "admin"),
        }
        if not options["username"]:
            raise BadRequestError("a user name is required")
        target = self._target._replace(login=options)
        try:
            _authenticate(target)
        except PyMongoError as error:
            raise BadRequestError(self.outage or describe_failure(error)) from None
        token, now = self._secrets(32).hex(), self._clock()
        monitor = ClusterMonitor(target, self._own_reads)
        session = Session(monitor, "", options["username"], options["authSource"], may_edit=True)
        with self._lock:
            self._logins[token] = _Login(session, target, now, now)
            oldest = next(iter(self._logins)) if len(self._logins) > SESSIONS_MAX else None
        if oldest is not None:
            self.log_out(oldest, _DISPLACED)
        return token

    def log_out(self, token: str, reason: str = "") -> None:
        """Close a session. Its later requests are told the reason."""
        with self._lock:
            if (login := self._logins.pop(token, None)) is None:
                return
            self._reasons[token] = reason
            if len(self._reasons) > _REASONS_KEPT:
                del self._reasons[next(iter(self._reasons))]
        login.session.monitor.stop()

    def check(self, token: str, *, authenticate: bool = True) -> str:
        """Close a session if it has expired or lost its credentials, and then return the reason."""
        if (login := self._logins.get(token)) is None:
            return self._reasons.get(token, "")
        is_expired = login.is_expired(self._clock())
        if reason := _EXPIRED if is_expired else self._revocation(login, authenticate=authenticate):
            self.log_out(token, reason)
        return reason

    def close_invalid(self, *, authenticate: bool = True) -> None:
        for token in list(self._logins):
            self.check(token, authenticate=authenticate)

    def stop(self) -> None:
        self._stopping.set()
        for token in list(self._logins):
            self.log_out(token)
        self._visitor.monitor.stop()

    def _run(self) -> None:
        for turn in itertools.count(1):
            if self._stopping.wait(_CHECK_SECONDS):
                return
            self.close_invalid(authenticate=turn % _AUTHENTICATE_EVERY == 0)

    def _revocation(self, login: _Login, *, authenticate: bool) -> str:
        """Return why a login is no longer valid, or "" if it is or if no server can tell."""
        try:
            with pymongo.timeout(_LOGIN_TIMEOUT_MS / 1000):
                if not connection_status(login.session.monitor.client)["authenticatedUsers"]:
                    return _DROPPED
            if authenticate:
                _authenticate(login.target)
        except PyMongoError as error:
            # An outage must not end the session: that is when the dashboard is needed most.
            if isinstance(error, OperationFailure) and error.code == Code.AUTHENTICATION_FAILED:
                return _REJECTED
        return ""


def _authenticate(target: Target) -> None:
    """Check credentials on a new connection; existing ones do not authenticate again."""
    client = target.client(_LOGIN_TIMEOUT_MS, appname=APP_NAME, socketTimeoutMS=_LOGIN_TIMEOUT_MS)
    with client:
        connection_status(client)


def connection_status(client: MongoClient[Document], *, privileges: bool = False) -> Document:
    """Return the client's users and roles. A set without a primary can report them too."""
    command = {"connectionStatus": 1, "showPrivileges": privileges}
    reply = client.admin.command(command, read_preference=ReadPreference.PRIMARY_PREFERRED)
    return dict(reply["authInfo"])
