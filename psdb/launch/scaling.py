"""`psdb scale`: asks the supervisor of a running `psdb up` to add shards.

The two exchange files in the data directory, so the right to write there is the right to scale,
and no port or password is involved. The command writes `scale-ID.request` with the number of
shards. The supervisor does the work and writes `scale-ID.reply`. The command then removes both.
A request names a total, so repeating an interrupted command adds no further shard.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from psdb.directory import data_directory, roster
from psdb.launch.setup_steps import BootstrapError
from psdb.terminal.errors import CommandError
from psdb.terminal.messages import print_line
from psdb_base.errors import MongoError
from psdb_store.files.durable import replace_file
from psdb_world.files import ownership
from psdb_world.real import RealDisk, real_world

_POLL_SECONDS: Final = 0.25
_PICKUP_SECONDS_MAX: Final = 30.0


class _Reply(Struct):
    """The supervisor's answer. It has neither field while the work is in progress."""

    lines: list[str] = []
    error: str = ""


def scale(dbpath: Path, shards: int) -> int:
    """Ask for a number of shards, wait until they serve, and return 0. Raises CommandError."""
    dbpath = dbpath.absolute()
    if data_directory.kind_of(dbpath) != "processes":
        raise CommandError(
            f"{dbpath} is the directory of a single process, which cannot start further shards; "
            f"stop it, and start it with `psdb up --grow --shards {shards}` and its other flags"
        )
    ownership.preserve(str(dbpath))
    request = dbpath / f"scale-{real_world().random.uuid().hex()}.request"
    try:
        _write(request, shards)
        reply = _wait_for_reply(request)
    finally:
        request.unlink(missing_ok=True)
        request.with_suffix(".reply").unlink(missing_ok=True)
    if reply.error:
        raise CommandError(reply.error)
    for line in reply.lines:
        print_line(line)
    return 0


def _wait_for_reply(request: Path) -> _Reply:
    deadline = time.monotonic() + _PICKUP_SECONDS_MAX
    while roster.is_kept(request.parent):
        try:
            reply = msgspec.json.decode(request.with_suffix(".reply").read_bytes(), type=_Reply)
        except FileNotFoundError:
            if time.monotonic() > deadline:
                raise CommandError(
                    f"the `psdb up` of {request.parent} does not answer: it is busy with another "
                    "request"
                ) from None
        else:
            if reply.lines or reply.error:
                return reply
        time.sleep(_POLL_SECONDS)
    raise CommandError(
        f"no `psdb up` is ready on {request.parent}; to add shards to a stopped cluster, start it "
        "with a higher --shards"
    )


def discard_requests(dbpath: Path) -> None:
    """Remove the files of commands that were killed, so that a new supervisor ignores them."""
    for path in (*dbpath.glob("scale-*.request"), *dbpath.glob("scale-*.reply")):
        path.unlink(missing_ok=True)


async def answer_requests(dbpath: Path, grow: Callable[[int], Awaitable[list[str]]]) -> None:
    """Serve requests one at a time until cancelled. `grow` returns the lines to print."""
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        with suppress(OSError):  # the command was interrupted, or the disk is full
            for request, text in _accept(dbpath):
                try:
                    reply = _Reply(await grow(int(text)))
                except (BootstrapError, MongoError, OSError, ValueError) as error:
                    reply = _Reply(error=str(error))
                _answer(request, reply)


def _accept(dbpath: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield each new request with its content, after telling its command to keep waiting."""
    for request in sorted(dbpath.glob("scale-*.request")):
        if not request.with_suffix(".reply").exists():
            _answer(request, _Reply())
            yield request, request.read_bytes()


def _answer(request: Path, reply: _Reply) -> None:
    if request.exists():
        _write(request.with_suffix(".reply"), reply)


def _write(path: Path, value: int | _Reply) -> None:
    replace_file(RealDisk(durable=False), str(path), msgspec.json.encode(value))
