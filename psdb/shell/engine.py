"""The JavaScript engine: a worker process, and the protocol with it.

The binding of QuickJS cannot interrupt code that may call Python. Scripts therefore run in a child
process, while this one, the host, keeps the connections and the terminal. The two take turns, and
each message is a line with a BSON document in base64:

1. The host sends a request, such as a program.
2. The worker sends any number of `call`s, and receives a `value` or an `error` for each.
3. The worker sends a `failure` if an error was not caught, and finally its `result`.

After a failure or Ctrl-C, every call is refused, so a `catch` block cannot continue the work. If
the worker does not then finish in time, it is killed, and its variables are lost.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import bson
import quickjs
from bson.raw_bson import RawBSONDocument

from psdb.shell.driver import RAW
from psdb.shell.script import Program, ScriptError
from psdb_base.documents.values import Document

type Display = Literal["none", "mongosh", "lines", "relaxed", "canonical"]
"""How values are shown: not at all, as in mongosh, as JSON lines, or as indented Extended JSON."""

_GRACE_SECONDS: Final = 1.0
_REFUSAL: Final = {"error": {"name": "InterruptedError", "message": "the script has ended"}}


class EngineLostError(Exception):
    """The worker has ended. The next request starts another."""


class Engine:
    """Runs programs. `answer` takes the name and parameters of a call, and returns the reply."""

    def __init__(self, answer: Callable[[str, Mapping[str, Any]], Document]) -> None:
        self._answer = answer
        self._worker: subprocess.Popen[bytes] | None = None
        self._failure: BaseException | None = None
        self._killer: threading.Timer | None = None
        self._is_answering = False

    def run(self, program: Program, display: Display, *, shows_each: bool) -> None:
        """Run a program, and show the value of each statement, or of the last.

        Raises ScriptError for an uncaught error, and KeyboardInterrupt after Ctrl-C.
        """
        self._request({"program": program._asdict(), "display": display, "showsEach": shows_each})

    def run_timers(self) -> float | None:
        """Run the timers that are due, and return the seconds until the next one, if any."""
        return self._request({"timers": True}) if self._worker else None

    def names(self, receiver: str) -> list[str]:
        """Return the properties of an object; see `api/completion.js`."""
        return list(self._request({"receiver": receiver}))

    def close(self) -> None:
        worker, self._worker = self._worker, None
        if worker is not None:
            with suppress(OSError), worker:
                worker.kill()

    def _request(self, request: Document) -> Any:
        previous = signal.signal(signal.SIGINT, self._interrupt)
        try:
            if self._worker is None:
                self._worker = _start_worker()
                self._converse(None)
            result = self._converse(request)
        except EngineLostError:
            self.close()
            raise EngineLostError from self._failure
        finally:
            signal.signal(signal.SIGINT, previous)
            if self._killer is not None:
                self._killer.cancel()
            failure, self._failure, self._killer = self._failure, None, None
        if failure is not None:
            raise failure
        return result

    def _converse(self, request: Document | None) -> Any:
        message = self._exchange(request)
        while "result" not in message:
            if "failure" in message:
                self._fail(ScriptError(**message["failure"]))
            message = self._exchange(self._reply_to(message))
        return message["result"]

    def _reply_to(self, message: RawBSONDocument) -> Document:
        with suppress(KeyboardInterrupt):
            try:
                self._is_answering = True
                if self._failure is None:
                    return self._answer(message["call"], message["parameters"])
            finally:
                self._is_answering = False
        return _REFUSAL

    def _exchange(self, message: Document | None) -> RawBSONDocument:
        assert self._worker is not None
        requests, replies = self._worker.stdin, self._worker.stdout
        assert requests is not None
        assert replies is not None
        if message is not None:
            with suppress(OSError):  # the missing reply reports it
                requests.write(b64encode(bson.encode(message)) + b"\n")
                requests.flush()
        if not (line := replies.readline()).endswith(b"\n"):
            raise EngineLostError
        return RawBSONDocument(b64decode(line), RAW)

    def _interrupt(self, _signal: int, _frame: object) -> None:
        """Raise only within a call, because an exception elsewhere could split a message."""
        self._fail(KeyboardInterrupt())
        if self._is_answering:
            self._is_answering = False
            raise KeyboardInterrupt

    def _fail(self, failure: BaseException) -> None:
        self._failure = self._failure or failure
        if self._killer is None and self._worker is not None:
            self._killer = threading.Timer(_GRACE_SECONDS, self._worker.kill)
            self._killer.start()


def _start_worker() -> subprocess.Popen[bytes]:
    program, packages = Path(__file__).with_name("worker.py"), Path(quickjs.__file__).parents[1]
    command = [sys.executable, "-I", "-S", str(program), str(packages)]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: S603
