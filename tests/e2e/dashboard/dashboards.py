"""A running dashboard, and requests to it as a browser sends them."""

from __future__ import annotations

import http.client
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from support.forking import PSDB, start_psdb
from support.waiting import wait_until


class Dashboard:
    """`psdb dashboard` for one cluster, on a free port. `cold` starts a new interpreter."""

    def __init__(self, uri: str, *flags: str, cold: bool = False) -> None:
        self._arguments = ["dashboard", uri, "--port", "0", *flags]
        self._program = ("-u", *PSDB) if cold else PSDB

    def __enter__(self) -> Self:
        self._directory = tempfile.TemporaryDirectory()
        stdout, stderr = (Path(self._directory.name, name) for name in ("stdout", "stderr"))
        self._process = start_psdb(self._arguments, stdout, stderr, program=self._program)
        self.pid = self._process.pid

        def has_printed_its_addresses() -> bool:
            assert self._process.poll() is None, stderr.read_text()
            return stdout.read_text().count("\n") >= 2

        wait_until(has_printed_its_addresses)
        self.url, self.edit_url = (line.split()[-1] for line in stdout.read_text().splitlines()[:2])
        self.token = self.edit_url.removeprefix(f"{self.url}#token=")
        self.port = int(self.url.rpartition(":")[2].strip("/"))
        self.headers = {"Origin": self.url.rstrip("/"), "Content-Type": "application/json"}
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._process.terminate()
        assert self._process.wait(20) == 0
        self._directory.cleanup()

    def send(
        self, method: str, path: str, body: bytes = b"", **headers: str | None
    ) -> tuple[int, http.client.HTTPMessage, bytes]:
        """Send a request; a header set to None is omitted."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        sent = {name: value for name, value in {**self.headers, **headers}.items() if value}
        connection.request(method, path, body, sent)
        reply = connection.getresponse()
        found = reply.status, reply.headers, reply.read()
        connection.close()
        return found

    def ask(self, call: str, **body: Any) -> Any:
        """Call the API as the page does. An error is returned as its message."""
        return self._call(call, body, {})

    def edit(self, call: str, **body: Any) -> Any:
        """Call the API with the edit token."""
        return self._call(call, body, {"X-Edit-Token": self.token})

    def log_in(self, user: str) -> None:
        """Make the following calls as a user whose password is `secret`."""
        login = json.dumps({"user": user, "password": "secret"}).encode()
        cookie = self.send("POST", "/api/login", login)[1]["Set-Cookie"]
        self.headers["Cookie"] = cookie.partition(";")[0]

    def states(self, count: int) -> Iterator[Any]:
        """Yield the next states of the cluster, which are a second apart."""
        state = self.ask("news")
        for _ in range(count):
            state = self.ask("news", after=state["tick"])
            yield state

    def _call(self, call: str, body: dict[str, Any], headers: dict[str, str]) -> Any:
        status, _, text = self.send("POST", f"/api/{call}", json.dumps(body).encode(), **headers)
        reply = json.loads(text)
        return reply if status == 200 else reply["error"]
