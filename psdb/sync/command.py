"""The actions of `psdb sync`: start, status, pause, resume, commit, verify and reverse."""

from __future__ import annotations

import argparse
import json
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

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


def _status(job: Job, directory: Path, options: argparse.Namespace) -> int:
    with locked(directory) as free:
        pass
    if options.json:
        report = {
            key: value
            for key, value in asdict(job).items()
            if key in ("behind_seconds", "left_out", "phase", "updated")
        }
        report["running"] = not free
        report["collections"] = {
            ns: {
                "copied": progress.copied,
                "done": progress.done,
                "size": progress.size,
                "total": progress.total,
            }
            for ns, progress in job.collections.items()
        }
        sys.stdout.write(json.dumps(report) + "\n")
    else:
        sys.stdout.write(status(job, running=not free, asked=wanted(directory)) + "\n")
    return 0


def _pause(_job: Job, directory: Path, _options: argparse.Namespace) -> int:
    want(directory, PAUSE)
    return 0


def _resume(job: Job, directory: Path, _options: argparse.Namespace) -> int:
    want(directory, RUN)
    return _run_job(job, directory, quietly=True)


def _commit(job: Job, directory: Path, options: argparse.Namespace) -> int:
    if job.phase == COMMITTED:
        return 0
    want(directory, COMMIT_STOPPED if options.writesStopped else COMMIT)
    return _run_job(job, directory, quietly=True)


def _verify(job: Job, directory: Path, _options: argparse.Namespace) -> int:
    with locked(directory) as free:
        pass
    return verify(job, following=not free)


def _reverse(job: Job, directory: Path, _options: argparse.Namespace) -> int:
    """Sync from the target back to the source, starting at the cutover."""
    if job.phase != COMMITTED:
        raise SyncError("a sync can be reversed only after it is committed")
    if job.way_back is None:
        raise SyncError("cannot reverse: the target does not support change streams")
    if job.omit or job.mask:
        raise SyncError("cannot reverse: omitted or masked fields would overwrite the originals")
    back = Job(
        job.target,
        job.source,
        include=job.include,
        exclude=job.exclude,
        phase=FOLLOWING,
        token=job.way_back,
        collections={ns: Progress(done=True) for ns in job.collections},
    )
    want(directory, RUN)
    with connect(back.target) as released:
        hold_writes(released, hold=False)
    return _run_job(back, directory)


_ACTIONS: Final[dict[str, Any]] = {
    "commit": _commit,
    "pause": _pause,
    "resume": _resume,
    "reverse": _reverse,
    "status": _status,
    "verify": _verify,
}


def run(options: argparse.Namespace) -> int:
    """Run the requested action and return the exit code."""
    directory = Path(options.state)
    try:
        if options.reverse and options.action not in (None, "reverse"):
            raise SyncError(f"--reverse and {options.action} cannot be combined")
        if action := "reverse" if options.reverse else options.action:
            code: int = _ACTIONS[action](Job.read(directory), directory, options)
            return code
        return _run_job(_load_or_create(options, directory), directory)
    except SyncError as error:
        say(str(error))
        return 1
    except KeyboardInterrupt:
        say("interrupted; continue with `psdb sync resume`")
        return 130


def _load_or_create(options: argparse.Namespace, directory: Path) -> Job:
    """Return a new job, or the stored one if it has the same source and target."""
    if not options.source or not options.target:
        raise SyncError("a new sync requires --from URI and --to URI")
    if options.source == options.target:
        raise SyncError("--from and --to are the same")
    if (directory / "job.json").exists():
        job = Job.read(directory)
        if (job.source, job.target) != (options.source, options.target):
            raise SyncError(f"{directory} contains another sync; use a different --state directory")
        return job
    directory.mkdir(parents=True, exist_ok=True)
    want(directory, RUN)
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


def _run_job(job: Job, directory: Path, *, quietly: bool = False) -> int:
    """Run a job, unless another process is running it."""
    with locked(directory) as free:
        if not free:
            if quietly:
                return _wait_for_commit(directory) if wanted(directory) in _COMMITS else 0
            raise SyncError("another process is running this sync: see `psdb sync status`")
        if job.phase == COMMITTED:
            say("this sync is already committed")
            return 0
        runner = Runner(job, directory)
        try:
            return runner.run()
        finally:
            runner.close()


def _wait_for_commit(directory: Path) -> int:
    """Wait until the process that runs the job has committed it."""
    while wanted(directory) in _COMMITS:
        if Job.read(directory).phase == COMMITTED:
            return 0
        with locked(directory) as free:
            if free and Job.read(directory).phase != COMMITTED:
                raise SyncError("the sync process has exited; run `psdb sync resume`")
        time.sleep(0.2)
    raise SyncError("the commit failed; see the output of the sync process")
