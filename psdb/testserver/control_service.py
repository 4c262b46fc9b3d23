"""The control protocol of a test process's helper: one JSON request and reply per connection.

A service stops when its parent process exits for any reason. It watches stdin, which is a pipe from
the parent, and it also polls its parent process id, because a fork of the parent can keep that pipe
open.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_world.platforms import system
from psdb_world.supervision import lifeline

_PARENT_SECONDS: Final = 0.5


class DeploymentError(Exception):
    """A request from a test failed. The message appears in the test's output."""


class ControlService:
    """Answers the requests of `psdb.testing.control`.

    Args:
        directory: Holds all data and logs.
        handlers: The methods by the names of their requests.
    """

    def __init__(
        self, directory: Path, handlers: Mapping[str, Callable[..., Awaitable[Any]]]
    ) -> None:
        self.directory = directory
        self.ended = asyncio.Event()
        self._handlers = handlers
        self._background: list[asyncio.Task[None]] = []

    async def begin(self) -> None:
        """Set `ended` on a signal, or when the parent exits."""
        system.on_stop_signal(self.ended.set)
        self._background.append(asyncio.create_task(self._until_orphaned()))

    def close(self) -> None:
        for task in self._background:
            task.cancel()

    async def _until_orphaned(self) -> None:
        parent = os.getppid()
        while os.getppid() == parent:  # noqa: ASYNC110 -- there is no event to wait for
            await asyncio.sleep(_PARENT_SECONDS)
        self.ended.set()

    async def serve_requests(self) -> int:
        """Print the path of the control socket, then serve requests until stdin is closed."""
        lifeline.watch(sys.stdin.fileno(), self.ended.set)
        server, path = await system.listen_privately(self._answer, str(self.directory / "control"))
        sys.stdout.write(f"{path}\n")
        sys.stdout.flush()
        await self.ended.wait()
        server.close()
        return 0

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            request = json.loads(await reader.readline())
            writer.write(json.dumps(await self.execute(request)).encode() + b"\n")
            await writer.drain()
        except OSError, ValueError:
            pass  # the client has disconnected
        finally:
            writer.close()

    async def execute(self, request: Document) -> Document:
        """Execute a request and return `{result}` or `{error}`."""
        try:
            return {"result": await self._handlers[request.pop("do")](self, **request)}
        except (DeploymentError, ValueError, OSError) as error:
            return {"error": str(error)}
        except MongoError as error:
            return {"error": f"{error.message} ({error.code} {error.code_name})"}
