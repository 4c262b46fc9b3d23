"""The actions of `psdb sync`: start, status, pause, resume, commit, verify and reverse."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Final

from pymongo.errors import PyMongoError

from psdb.sync import accounts, pattern_check, renames, reports, write_block
from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError, is_transient
from psdb.sync.job import (
    BLOCKING_COMMITS,
    COMMIT,
    COMMIT_BYPASSED,
    COMMIT_OPEN,
    COMMIT_STOPPED,
    COMMITS,
    COMMITTED,
    FOLLOWING,
    PAUSE,
    RUN,
    CollectionProgress,
    Job,
    is_running,
    read_request,
    run_lock,
    write_request,
)
from psdb.sync.reports import print_message
from psdb.sync.runner import Runner
from psdb.sync.selection import Selection
from psdb.sync.transfer import Transfer
from psdb.sync.verification import Verifier
from psdb.terminal.messages import error_summary


def _status(job: Job, directory: Path, options: argparse.Namespace) -> int:
    running = is_running(directory)
    if options.json:
        report = {
            key: value
            for key, value in asdict(job).items()
            if key in ("behind_seconds", "left_out", "phase", "updated")
        }
        report["running"] = running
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
        text = reports.status(job, running=running, request=read_request(directory))
        sys.stdout.write(text + "\n")
    return 0


def _pause(_job: Job, directory: Path, _options: argparse.Namespace) -> int:
    write_request(directory, PAUSE)
    return 0


def _resume(job: Job, directory: Path, options: argparse.Namespace) -> int:
    write_request(directory, RUN)
    return _run_job(job, directory, options)


def _commit(job: Job, directory: Path, options: argparse.Namespace) -> int:
    request = _commit_request(options)
    demands_block = options.blockSource or options.allowLateWrites
    if job.phase == COMMITTED:
        if demands_block and not job.has_blocked_source:
            raise SyncError("this sync is already committed, and did not block the source")
        if options.keepSourceOpen and job.has_blocked_source:
            raise SyncError("this sync is already committed, and has blocked the source")
        with Deployment(job.source) as source:
            problems = _late_writes(source, job)
        for problem in problems:
            print_message(problem)
        return 1 if problems else 0
    if job.once:
        if demands_block or options.keepSourceOpen:
            raise SyncError("this sync began with --writesStopped, so it commits only that way")
    elif request in BLOCKING_COMMITS and job.rewrites_fields and not options.blockSource:
        raise SyncError(
            "a copy with --mask or --omit cannot be reversed, and a commit blocks all writes on "
            "the source. Add --keepSourceOpen to leave it writable, or --blockSource to block it"
        )
    elif request == COMMIT:
        _check_bypass(job)
    write_request(directory, request)
    return _run_job(job, directory, options)


def _commit_request(options: argparse.Namespace) -> str:
    blocking = [name for name in ("allowLateWrites", "blockSource") if getattr(options, name)]
    others = [name for name in ("keepSourceOpen", "writesStopped") if getattr(options, name)]
    if len(chosen := [*blocking[:1], *others]) > 1:
        raise SyncError(f"--{chosen[0]} and --{chosen[1]} cannot be combined")
    if others:
        return COMMIT_OPEN if options.keepSourceOpen else COMMIT_STOPPED
    return COMMIT_BYPASSED if options.allowLateWrites else COMMIT


def _check_bypass(job: Job) -> None:
    """Refuse now what the cutover would refuse, because a failed cutover ends a running sync."""
    try:
        with Deployment(job.source) as source:
            write_block.require_no_bypass(source)
    except PyMongoError as error:
        if not is_transient(error):  # the cutover waits for the source, and checks again
            raise


def _verify(job: Job, directory: Path, options: argparse.Namespace) -> int:
    with Deployment(job.source) as source, Deployment(job.target) as target:
        problems = [] if options.allowUnmatched else list(pattern_check.unmatched(source, job))
        transfer = Transfer(source, target, job, save=lambda: None)
        verifier = Verifier(transfer, following=is_running(directory))
        namespaces = sorted({*job.namespaces(), *transfer.source_namespaces()})
        comparisons = {ns: verifier.compare(ns) for ns in namespaces}
        if job.phase == COMMITTED:
            problems += _late_writes(source, job, must_know=False)
            if job.users:
                absent = accounts.missing(source, target)
                problems += [f"{account} is missing on the target" for account in absent]
    differs = problems or any(c.different_keys or c.problems for c in comparisons.values())
    lines = [*reports.verification(comparisons), *problems, "different" if differs else "equal"]
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if differs else 0


def _late_writes(source: Deployment, job: Job, *, must_know: bool = True) -> list[str]:
    """Describe the writes that the source has received since the commit, if there are any.

    With `must_know`, it is also a problem if the source's change stream is inconclusive.
    """
    try:
        writes = write_block.writes_since_commit(source, job)
    except (PyMongoError, SyncError) as error:  # the source may have been retired since
        problem = f"cannot check the source for writes after the commit: {error_summary(error)}"
        return [problem] if must_know else []
    if not writes:
        return []
    return [
        "the source received writes after the commit, which the target does not have: "
        + write_block.describe_writes(writes)
    ]


def _reverse(job: Job, directory: Path, options: argparse.Namespace) -> int:
    """Sync from the target back to the source, starting at the cutover."""
    if job.phase != COMMITTED:
        raise SyncError("a sync can be reversed only after it is committed")
    if job.way_back is None:
        raise SyncError("cannot reverse: the target does not support change streams")
    if job.rewrites_fields:
        raise SyncError("cannot reverse: omitted or masked fields would overwrite the originals")
    reverse = Job(
        job.target,
        job.source,
        include=job.include,
        exclude=job.exclude,
        phase=FOLLOWING,
        token=job.way_back,
        users=job.users,
        patterns_accepted=True,
        collections={ns: CollectionProgress(done=True) for ns in job.collections},
        views=job.views,
    )
    with Deployment(job.source) as source:
        if not options.allowLateWrites and (problems := _late_writes(source, job)):
            raise SyncError(
                f"{problems[0]}. Reversing can overwrite such writes, so nothing was changed; "
                "--allowLateWrites accepts that"
            )
        write_request(directory, RUN)
        write_block.set_write_block(source, blocked=False)
    return _run_job(reverse, directory)


ACTIONS: Final[dict[str, Callable[[Job, Path, argparse.Namespace], int]]] = {
    "commit": _commit,
    "pause": _pause,
    "resume": _resume,
    "reverse": _reverse,
    "status": _status,
    "verify": _verify,
}


def start(options: argparse.Namespace, directory: Path) -> int:
    """Begin a sync, or continue the stored one."""
    return _run_job(_load_or_create(options, directory), directory)


def _load_or_create(options: argparse.Namespace, directory: Path) -> Job:
    """Return a new job, or the stored one if it has the same source and target."""
    if not options.source or not options.target:
        raise SyncError("a new sync requires --from URI and --to URI")
    if options.source == options.target:
        raise SyncError("--from and --to are the same")
    if options.users and options.mask:
        raise SyncError(
            "--users and --mask cannot be combined: a masked copy must not hold real credentials"
        )
    job = Job(
        options.source,
        options.target,
        include=options.include,
        exclude=options.exclude,
        omit=options.omit,
        mask=options.mask,
        once=options.writesStopped,
        without_refused=options.withoutRefused,
        users=options.users,
        patterns_accepted=options.allowUnmatched,
    )
    Selection(job)  # validates the fields
    if not (directory / "job.json").exists():
        # A running sync waits out an outage, but here the likely cause is a wrong address.
        for uri in (job.source, job.target):
            with Deployment(uri) as deployment:
                deployment.admin("ping")
        directory.mkdir(parents=True, exist_ok=True)
        write_request(directory, RUN)
        return job
    stored = Job.read(directory)
    settings = ("source", "target", "include", "exclude", "omit", "mask", "users")
    for setting in (*settings, "once", "without_refused"):
        if (value := getattr(job, setting)) and value != getattr(stored, setting):
            raise SyncError(f"{directory} contains another sync; use a different --state directory")
    if stored.phase == COMMITTED:
        raise SyncError(
            f"the sync in {directory} is already committed, so nothing was copied; a new one needs "
            "another --state directory"
        )
    stored.patterns_accepted |= job.patterns_accepted
    return stored


def _run_job(job: Job, directory: Path, resumption: argparse.Namespace | None = None) -> int:
    """Run a job. If another process runs it, fail, or leave a `resumption` to that process."""
    with run_lock(directory) as acquired:
        if not acquired:
            if resumption:
                return _wait_for_commit(directory) if read_request(directory) in COMMITS else 0
            raise SyncError("another process is running this sync: see `psdb sync status`")
        if resumption:
            job = Job.read(directory)  # the previous process may have saved it since
            job.patterns_accepted |= resumption.allowUnmatched
            if resumption.allowRenames:
                job.accepted_exposures += renames.open_exposures(job, Selection(job))
        if job.phase == COMMITTED:
            print_message("this sync is already committed")
            return 0
        with Deployment(job.source) as source, Deployment(job.target) as target:
            Runner(source, target, job, directory).run()
        return 0


def _wait_for_commit(directory: Path) -> int:
    """Wait until the process that runs the job has committed it, and print its report."""
    while True:
        # These are read before the job, which the other process saves before changing them.
        running, request = is_running(directory), read_request(directory)
        job = Job.read(directory)
        if job.phase == COMMITTED:
            for line in job.outcome:
                print_message(line)
            return 0
        if request not in COMMITS:
            raise SyncError("the commit failed: " + ("; ".join(job.outcome) or "it was canceled"))
        if not running:
            raise SyncError("the sync process has exited; run `psdb sync resume`")
        time.sleep(0.1)
