"""A follower's start and end within a process: that of `psdb backup`, or of `psdb up`."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from psdb.archive.follower import Follower
from psdb.archive.pinned import RunCommand
from psdb.archive.stores import Store, open_store
from psdb.archive.upkeep import FAILURES, describe
from psdb.terminal.errors import CommandError, UsageError
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import print_error, print_line
from psdb_base.documents.values import Document
from psdb_world.futures import first_done
from psdb_world.platforms import system
from psdb_world.real import real_world

_TITLE: Final = "psdb backup"
_START_SECONDS: Final = 20.0
_STOP_SECONDS: Final = 5.0
_REPLY_SECONDS: Final = 60.0
to_stderr: Final = partial(print_error, program=_TITLE)


@asynccontextmanager
async def following(
    run: RunCommand, store: Store, keep_seconds: int | None, report: Callable[[str], None]
) -> AsyncIterator[asyncio.Task[bool]]:
    """Back up a deployment meanwhile. Raises UsageError if the destination has never worked.

    The task ends early only through a fault of PSDB.
    """

    async def run_in_time(command: Document) -> Document:
        return await asyncio.wait_for(run(command), _REPLY_SECONDS)

    follower = Follower(real_world(), run_in_time, store, keep_seconds, report)
    try:
        if not await follower.has_reached():
            await asyncio.wait_for(follower.attach(), _START_SECONDS)
    except FileExistsError, BlockingIOError:
        pass  # another follower was faster
    except FAILURES as error:
        raise UsageError(f"cannot back up to {store.name}: {describe(error)}") from None
    stopping = asyncio.Event()
    task = asyncio.ensure_future(follower.follow(stopping))
    try:
        yield task
    finally:
        stopping.set()
        with suppress(TimeoutError):
            await asyncio.wait_for(first_done(task), _STOP_SECONDS)
        if task.cancel() or task.exception() or not task.result():
            report(f"WARNING: {follower.shortfall}")


async def until_stopped(run: RunCommand, store: Store, keep_seconds: int | None) -> int:
    """Back up until a stop signal. The exit code is 0 only if everything has been stored."""
    stopped = asyncio.Event()
    system.on_stop_signal(stopped.set)
    async with following(run, store, keep_seconds, to_stderr) as task:
        print_line(f"backing up to {store.name}; stop with Ctrl-C")
        task.add_done_callback(lambda _: stopped.set())
        await stopped.wait()
    return 0 if task.done() and task.result() else EXIT_FAILED


async def forget(run: RunCommand, destination: str) -> None:
    """End the warnings about a destination."""
    names = [row["name"] for row in (await run({"_psdbBackupReport": destination}))["backups"]]
    if destination not in names:
        known = f"it knows {', '.join(names)}" if names else ""
        raise CommandError(f"the server has no backup to {destination}", known)
    await run({"_psdbBackupReport": destination, "forget": True})


@asynccontextmanager
async def of_server(
    run: RunCommand, options: argparse.Namespace, report: Callable[[str], None]
) -> AsyncIterator[None]:
    """Carry out the `--backupTo` of `psdb up`."""
    if options.backupTo == "none":
        with suppress(*FAILURES):  # the warning then remains, and names this flag
            await run({"_psdbBackupReport": "", "forget": True})
        yield
        return
    store = open_store(options.backupTo)
    if "://" not in store.name and _is_inside(Path(store.name), Path(options.dbpath)):
        raise UsageError(f"{store.name} is inside --dbpath, and would be lost with it")
    async with following(run, store, options.keep, report) as task:
        task.add_done_callback(partial(_report_fault, report))
        yield


def _is_inside(path: Path, directory: Path) -> bool:
    """Return whether a path, or a link on the way to it, lies in a directory."""
    return any(one.resolve().is_relative_to(directory.resolve()) for one in (path, *path.parents))


def _report_fault(report: Callable[[str], None], task: asyncio.Task[bool]) -> None:
    """The server keeps running, and its finding shows that the backup has stopped."""
    if not task.cancelled() and task.exception() is not None:
        report(f"stopped: {task.exception()!r}")
