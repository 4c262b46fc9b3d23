"""The files that the embedded server adds to a data directory, and the messages of a lease."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

LOCK: Final = "embedded.lock"
"""Locked from the start of the server process until it has released the data files."""
ENDPOINT: Final = "embedded.json"
"""The `Endpoint`. Only the owner can read it, and it exists only while leases are granted."""
LOG: Final = "embedded.log"
PREVIOUS_LOG: Final = "embedded.previous.log"

HOST: Final = "127.0.0.1"
USER: Final = "__psdb_owner"
READER: Final = "__psdb_reader"
USER_DATABASE: Final = "admin"

TEMPORARY: Final = "--temporary"
"""A flag of the server: it removes its directory when it stops."""
TOOL: Final = "--tool"
"""The lease itself changes nothing: no documents expire for it, and no file is recovered."""
READ_ONLY: Final = "--read-only"
"""Beside `TOOL`: the client cannot write."""
EXISTING: Final = "--existing"
"""Beside `TOOL`: the directory must hold data already."""
RUNTIME: Final = "--runtime"
"""Precedes the path of the server's `psdb.embedded.runtime_directory`."""

ALREADY_SERVED: Final = b"already served\n"
"""The output of a server that lost the race for `LOCK`. A parent may not see its exit code."""
READY: Final = b"ready\n"
"""The last output of a server that has started. Any other output is an error message."""
REFUSED: Final = b"refused: "
"""Replaces the reply to a request for a lease. The reason follows."""
RELEASE: Final = b"r"
STOPPING: Final = b"s"
"""The reply to the last `RELEASE`. The connection then stays open until the server exits."""


class Endpoint(NamedTuple):
    """How to reach a running server. All secrets are random, and valid only for that process.

    Attributes:
        lease_request: What a client sends to `lease_port`.
        lease_reply: What the server answers. Another program on that port cannot know it.
        tool_request: What a tool sends instead of `lease_request`.
        reader_password: The password of a user whose writes are refused.
        is_writable: Whether the server accepts the writes of other users.
        is_outdated: Whether the first write will upgrade the format of the files.
        warnings: The reasons why the directory may lack data.
    """

    pid: int
    port: int
    password: str
    lease_port: int
    lease_request: str
    lease_reply: str
    mongodb_version: str
    tool_request: str
    reader_password: str
    is_writable: bool = True
    is_outdated: bool = False
    warnings: Sequence[str] = ()

    @property
    def uri(self) -> str:
        return self._uri_of(USER, self.password)

    @property
    def reader_uri(self) -> str:
        return self._uri_of(READER, self.reader_password)

    def _uri_of(self, user: str, password: str) -> str:
        return (
            f"mongodb://{user}:{password}@{HOST}:{self.port}/"
            f"?authSource={USER_DATABASE}&authMechanism=SCRAM-SHA-256"
        )

    def encode(self) -> bytes:
        return f"{json.dumps({**self._asdict(), 'uri': self.uri}, indent=1)}\n".encode()

    @classmethod
    def read(cls, directory: Path) -> Endpoint | None:
        """Return the published endpoint, or None if there is no complete one."""
        try:
            fields = json.loads((directory / ENDPOINT).read_bytes())
            return cls(*(fields[name] for name in cls._fields))
        except OSError, ValueError, KeyError, TypeError:
            return None
