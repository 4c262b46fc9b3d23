"""What `psdb sync` does for each of its actions."""

from __future__ import annotations

import argparse
import json
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from pymongo.errors import PyMongoError

from psdb.sync.job import (
    COMMIT,
    COMMIT_STOPPED,
    COMMITTED,
    FOLLOWING,
    PAUSE,
    RUN,
    Job,
    Progress,
    SyncError,
    locked,
    want,
    wanted,
)
from psdb.sync.running import Runner, connect, hold_writes, say, verify
from psdb.sync.showing import status

_COMMITS: Final = (COMMIT, COMMIT_STOPPED)


def _status(job: Job, folder: Path, options: argparse.Namespace) -> int:
    with locked(folder) as free:
        pass
    if options.json:
        shown = {
            key: value
            for key, value in asdict(job).items()
            if key in ("behind_seconds", "left_out", "phase", "updated")
        }
        shown["running"] = not free
        shown["collections"] = {
            ns: {"copied": one.copied, "done": one.done, "size": one.size, "total": one.total}
            for ns, one in job.collections.items()
        }
        sys.stdout.write(json.dumps(shown) + "\n")
    else:
        sys.stdout.write(status(job, running=not free, asked=wanted(folder)) + "\n")
    return 0


def _pause(_job: Job, folder: Path, _options: argparse.Namespace) -> int:
    want(folder, PAUSE)
    return 0


def _resume(job: Job, folder: Path, _options: argparse.Namespace) -> int:
    want(folder, RUN)
    return _work(job, folder, quietly=True)


def _commit(job: Job, folder: Path, options: argparse.Namespace) -> int:
    if job.phase == COMMITTED:
        return 0
    want(folder, COMMIT_STOPPED if options.writesStopped else COMMIT)
    return _work(job, folder, quietly=True)


def _verify(job: Job, folder: Path, _options: argparse.Namespace) -> int:
    with locked(folder) as free:
        pass
    return verify(job, following=not free)


def _reverse(job: Job, folder: Path, _options: argparse.Namespace) -> int:
    """Follow the other way, from the moment at which the writes were switched over."""
    if job.phase != COMMITTED:
        raise SyncError("there is a way back only after a commit")
    if job.way_back is None:
        raise SyncError("the target gives no change stream: there is no way back by following it")
    if job.omit or job.mask:
        raise SyncError("fields were left out or masked: the way back would destroy the originals")
    back = Job(
        job.target,
        job.source,
        include=job.include,
        exclude=job.exclude,
        phase=FOLLOWING,
        token=job.way_back,
        collections={ns: Progress(done=True) for ns in job.collections},
    )
    want(folder, RUN)
    with connect(back.target) as released:
        hold_writes(released, hold=False)
    return _work(back, folder)


_ACTIONS: Final[dict[str, Any]] = {
    "commit": _commit,
    "pause": _pause,
    "resume": _resume,
    "reverse": _reverse,
    "status": _status,
    "verify": _verify,
}


def run(options: argparse.Namespace) -> int:
    """Do what a command line says; return the exit code."""
    folder = Path(options.state)
    try:
        if options.reverse and options.action not in (None, "reverse"):
            raise SyncError(f"--reverse and {options.action} exclude each other")
        if action := "reverse" if options.reverse else options.action:
            code: int = _ACTIONS[action](Job.read(folder), folder, options)
            return code
        return _work(_begun(options, folder), folder)
    except (OSError, PyMongoError, SyncError) as error:
        say(str(error))
        return 1
    except KeyboardInterrupt:
        say("stopped; `psdb sync resume` goes on")
        return 130


def _begun(options: argparse.Namespace, folder: Path) -> Job:
    """Return a new job, or the one that is in the folder when it is the same."""
    if not options.source or not options.target:
        raise SyncError("say what is copied, --from URI, and where it goes, --to URI")
    if options.source == options.target:
        raise SyncError("--from and --to are the same")
    if (folder / "job.json").exists():
        job = Job.read(folder)
        if (job.source, job.target) != (options.source, options.target):
            raise SyncError(f"{folder} holds another sync: give this one its own --state folder")
        return job
    folder.mkdir(parents=True, exist_ok=True)
    want(folder, RUN)
    return Job(
        options.source,
        options.target,
        include=options.include,
        exclude=options.exclude,
        omit=options.omit,
        mask=options.mask,
        once=options.writesStopped,
        without_refused=options.withoutRefused,
    )


def _work(job: Job, folder: Path, *, quietly: bool = False) -> int:
    """Work on a job, unless another process does."""
    with locked(folder) as free:
        if not free:
            if quietly:
                return _await(folder) if wanted(folder) in _COMMITS else 0
            raise SyncError("another process works on this sync: see `psdb sync status`")
        if job.phase == COMMITTED:
            say("this sync is over: its target has everything")
            return 0
        runner = Runner(job, folder)
        try:
            return runner.run()
        finally:
            runner.close()


def _await(folder: Path) -> int:
    """Wait for the process that does the work to commit."""
    while wanted(folder) in _COMMITS:
        if Job.read(folder).phase == COMMITTED:
            return 0
        with locked(folder) as free:
            if free and Job.read(folder).phase != COMMITTED:
                raise SyncError("the process that did the work has ended: `psdb sync resume`")
        time.sleep(0.2)
    raise SyncError("the writes could not be switched over; the other process says why")
