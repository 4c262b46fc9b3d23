"""The work of a sync: prepare, copy and follow at once, switch over on request."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from psdb.cli.messages import print_error
from psdb.sync import definitions, probing
from psdb.sync.comparing import compare, is_equal
from psdb.sync.failures import is_transient
from psdb.sync.following import Follower, open_stream
from psdb.sync.job import (
    COMMIT,
    COMMIT_STOPPED,
    COMMITTED,
    COPYING,
    FOLLOWING,
    PAUSE,
    PREPARING,
    RUN,
    Job,
    Progress,
    SyncError,
    want,
    wanted,
)
from psdb.sync.showing import one_line, table
from psdb.sync.transfer import Client, Transfer

COPIERS: Final = 4
"""Collections that are copied at once."""
SAVE_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 1.0
QUIET_STEPS: Final = 8
"""Waits without an event after which a stream whose tokens tell no time has told everything."""


def connect(uri: str) -> Client:
    """Return a client of one side."""
    return MongoClient(uri, serverSelectionTimeoutMS=10_000, datetime_conversion="DATETIME_AUTO")


def say(text: str) -> None:
    print_error(text, "psdb sync")


def hold_writes(client: Client, *, hold: bool) -> None:
    """Have a deployment refuse its users' writes, or take them again."""
    try:
        client.admin.command({"setUserWriteBlockMode": 1, "global": hold})
    except OperationFailure as error:
        if is_transient(error):
            raise
        raise SyncError(
            "the source does not hold writes back "
            f"({error.details and error.details.get('errmsg')}): stop them, and commit with "
            "--writesStopped"
        ) from None


class Runner:
    """A job that is worked on."""

    def __init__(self, job: Job, folder: Path) -> None:
        self.job = job
        self.folder = folder
        self.transfer = Transfer(connect(job.source), connect(job.target), job)
        self._follower: Follower | None = None
        self._copies: dict[str, Future[None]] = {}
        self._saved = 0.0

    def run(self) -> int:
        """Work until the writes are switched over, or for good; return the exit code."""
        if not self.job.once:
            self._patiently(self._open)
        if not self.job.collections and self.job.phase == COPYING:
            self._patiently(self._claim)
        if self.job.phase == PREPARING:
            self._patiently(self._prepare)
        self._save()
        with ThreadPoolExecutor(COPIERS, thread_name_prefix="copy") as pool:
            try:
                for ns, progress in list(self.job.collections.items()):
                    if not progress.done:
                        self._copies[ns] = pool.submit(self._patiently, self.transfer.copy, ns)
                return self._work()
            finally:
                self.transfer.over = True
                self.transfer.going.set()
                self._save()

    def close(self) -> None:
        """Close the connections."""
        if self._follower is not None:
            self._follower.close()
        self.transfer.source.close()
        self.transfer.target.close()

    # -- steps -------------------------------------------------------------------------------------

    def _open(self) -> None:
        """Have the changes from here on, before anything is read."""
        if self._follower is not None:
            self._follower.close()
        self._follower = Follower(self.transfer, self.job.token)
        self.job.token = self._follower.token

    def _claim(self) -> None:
        """Raise SyncError unless the names are free in the target."""
        for ns in _chosen(self.transfer):
            if definitions.read(self.transfer.target, *ns.split(".", 1)) is not None:
                raise SyncError(f"the target has a {ns} already: drop it there, or --exclude it")
        self.job.phase = PREPARING
        self.job.write(self.folder)

    def _prepare(self) -> None:
        """Make the collections; raise SyncError, with nothing left, for what the target refuses."""
        transfer, chosen = self.transfer, _chosen(self.transfer)
        refused: dict[str, str] = {}
        kinds = probing.refused_kinds(transfer, chosen[0].partition(".")[0]) if chosen else None
        for ns in chosen:
            if kinds and (reason := probing.first_refused(transfer, ns, kinds)):
                refused[ns] = reason
                continue
            try:
                transfer.define(ns)
            except OperationFailure as error:
                if is_transient(error):
                    raise
                refused[ns] = f"{error.details and error.details.get('errmsg')}"
        ends = refused and not self.job.without_refused
        for ns in chosen if ends else refused:
            definitions.drop(transfer.target, *ns.split(".", 1))
        if ends:
            (self.folder / "job.json").unlink()
            raise SyncError(
                "the target refuses this; nothing was copied (--withoutRefused leaves it out):\n"
                + table([("namespace", "reason"), *refused.items()])
            )
        self.job.left_out.update(refused)
        for ns in self.job.collections:
            db, _, name = ns.partition(".")
            total = transfer.source[db][name].estimated_document_count()
            self.job.collections[ns] = Progress(total=total)
        self.job.phase = COPYING

    def _work(self) -> int:
        """Follow and copy until the end."""
        while True:
            asked = wanted(self.folder)
            if asked == PAUSE:
                self.transfer.going.clear()
                self._save()
                time.sleep(0.2)
                continue
            self.transfer.going.set()
            self._check_copies()
            if self._follower is not None:
                self._patiently(self._step)
            elif self.job.phase == COPYING:
                time.sleep(0.1)
            self._save(often=False)
            commit = asked in (COMMIT, COMMIT_STOPPED) or self._follower is None
            if self.job.phase == FOLLOWING and commit:
                self._commit(hold=asked == COMMIT and self._follower is not None)
                return 0

    def _check_copies(self) -> None:
        for ns, copy in list(self._copies.items()):
            if copy.done():
                copy.result()
                del self._copies[ns]
        if self.job.phase == COPYING and not self._copies:
            self.job.phase = FOLLOWING
            if self._follower is not None:
                say("all documents are copied; following the source until `psdb sync commit`")

    def _step(self) -> int:
        assert self._follower is not None
        count = self._follower.step()
        self.job.behind_seconds = self._follower.behind_seconds
        return count

    def _commit(self, *, hold: bool) -> None:
        """Hold the source's writes back, bring the rest, and leave the target to its users."""
        began = time.monotonic()
        try:
            if hold:
                self._patiently(lambda: hold_writes(self.transfer.source, hold=True))
            if self._follower is not None:
                self._drain()
                self._patiently(self._bring_time_series)
            self._patiently(self._check_counts)
        except (PyMongoError, SyncError):
            want(self.folder, RUN)
            if hold:
                hold_writes(self.transfer.source, hold=False)
            raise
        self.job.way_back = self._patiently(self._way_back)
        self.job.phase = COMMITTED
        self._save()
        say(
            "the target has everything"
            + (
                f"; writes were held back for {time.monotonic() - began:.1f} s, and the source "
                "takes none until `psdb sync reverse`"
                if hold
                else ""
            )
        )

    def _drain(self) -> None:
        """Apply all that was written. Silence does not prove that: a shard may be away."""
        moment, quiet = self._patiently(self._mark), 0
        while True:
            quiet = 0 if self._patiently(self._step) else quiet + 1
            passed = self._follower.has_passed(moment) if self._follower and moment else None
            if (quiet and passed) or (passed is None and quiet >= QUIET_STEPS):
                return

    def _mark(self) -> Any:
        """Return the source's cluster time, and have the logs of its shards go beyond it."""
        admin = self.transfer.source.admin
        moment = admin.command("ping").get("$clusterTime", {}).get("clusterTime")
        with suppress(OperationFailure):  # without the right to, periodic no-ops do the same
            admin.command("appendOplogNote", data={"psdb sync": "commit"})
        return moment

    def _bring_time_series(self) -> None:
        """Copy those again that have changed: no event tells of their measurements."""
        for ns, definition in _stored(self.transfer).items():
            if definition.kind == "timeseries" and not is_equal(self.transfer, ns):
                self.transfer.replaced(ns)
                self.transfer.copy_again(ns)

    def _check_counts(self) -> None:
        """Look at what is cheap to look at; `psdb sync verify` compares the rest."""
        for ns in list(self.job.collections):
            db, _, name = ns.partition(".")
            ours, theirs = (
                client[db][name].count_documents({})
                for client in (self.transfer.source, self.transfer.target)
            )
            if ours != theirs:
                raise SyncError(f"{ns} has {ours} documents, and {theirs} in the target")

    def _way_back(self) -> Any:
        try:
            with open_stream(self.transfer.target, None) as stream:
                stream.try_next()
                return stream.resume_token
        except SyncError:
            return None

    # -- helpers -----------------------------------------------------------------------------------

    def _patiently(self, do: Callable[..., Any], *arguments: Any) -> Any:
        """Do something again until both sides have let it happen."""
        while True:
            try:
                return do(*arguments)
            except PyMongoError as error:
                if self.transfer.over or not is_transient(error):
                    raise
                say(f"waiting: {error}"[:300])
                time.sleep(RETRY_SECONDS)
                if do == self._step:
                    do, arguments = self._open_and_step, ()

    def _open_and_step(self) -> int:
        self._open()
        return self._step()

    def _save(self, *, often: bool = True) -> None:
        """Keep the progress; while collections are copied, the token stays where they began."""
        if not often and time.monotonic() < self._saved + SAVE_SECONDS:
            return
        self._saved = time.monotonic()
        if self._follower is not None and not self._copies and self.job.phase != COPYING:
            self.job.token = self._follower.token
        self.job.write(self.folder)
        if sys.stderr.isatty():
            sys.stderr.write(f"\r\x1b[K{one_line(self.job)}")


def _chosen(transfer: Transfer) -> list[str]:
    """Return the source's namespaces that are to be copied, views last."""
    names = map(".".join, definitions.namespaces(transfer.source))
    return list(filter(transfer.choice.takes, names))


def _stored(transfer: Transfer) -> dict[str, definitions.Definition]:
    """Return those of them that have documents of their own."""
    found = (definitions.read(transfer.source, *ns.split(".", 1)) for ns in _chosen(transfer))
    return {one.ns: one for one in found if one and one.kind != "view"}


def verify(job: Job, *, following: bool) -> int:
    """Compare both sides; return the exit code."""
    transfer = Transfer(connect(job.source), connect(job.target), job)
    rows: list[tuple[str, ...]] = [("namespace", "documents", "ranges", "different", "digest")]
    code = 0
    for ns in sorted({*job.collections, *_stored(transfer)}):
        found = compare(transfer, ns, patient=following)
        code = code or int(bool(found.different))
        digests = "".join(one.digest[:8] for one in found.ranges[:2])
        counts = (found.count, len(found.ranges), len(found.different))
        rows.append((ns, *map(str, counts), digests))
        rows += [("", "", "", f"_id {key!r}", "") for key in found.different[:10]]
    sys.stdout.write(table(rows) + "\n")
    sys.stdout.write("equal\n" if code == 0 else "different\n")
    return code
