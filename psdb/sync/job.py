"""The persistent state of a sync: its settings and progress, kept in the `--state` directory.

| File | Content |
|---|---|
| `job.json` | `{psdb: "sync", format: 4, …}` and the fields of `Job`, as Extended JSON |
| `wanted` | The user's latest request: `run`, `pause`, or one of `COMMITS` |
| `lock` | Locked by the process that runs the sync |

`job.json` is readable only by its owner, because connection strings can contain passwords.
"""

from __future__ import annotations

import os
import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Final, Self

from bson import DatetimeConversion, json_util

from psdb.sync.errors import SyncError
from psdb_world.platforms import system

FORMAT: Final = 4

RUN: Final = "run"
PAUSE: Final = "pause"
COMMIT: Final = "commit"
COMMIT_STOPPED: Final = "commit stopped"
"""Commit without blocking writes, because the user has stopped them."""
COMMIT_BYPASSED: Final = "commit bypassed"
"""Commit and block writes, although some users can bypass the block."""
COMMIT_OPEN: Final = "commit open"
"""Commit while the source continues to receive writes."""
BLOCKING_COMMITS: Final = (COMMIT, COMMIT_BYPASSED)
COMMITS: Final = (*BLOCKING_COMMITS, COMMIT_OPEN, COMMIT_STOPPED)

PREPARING: Final = "preparing"
"""None of the selected namespaces existed on the target, and they are being created."""
COPYING: Final = "copying"
FOLLOWING: Final = "following"
COMMITTED: Final = "committed"

_JSON_OPTIONS: Final = json_util.CANONICAL_JSON_OPTIONS.with_options(
    datetime_conversion=DatetimeConversion.DATETIME_AUTO
)
_WRITE_LOCK: Final = threading.Lock()


@dataclass
class CollectionProgress:
    """The progress of one collection's copy.

    Attributes:
        total: The source's estimate of the number of documents when the copy began.
        copied, size: The number of documents and bytes copied.
        last: A list holding the last copied `_id`, or an empty list at the start.
        done: Whether the copy is complete.
        waiting: The `_id`s of documents that a unique index of the target rejects for now.
    """

    total: int = 0
    copied: int = 0
    size: int = 0
    last: list[Any] = field(default_factory=list)
    done: bool = False
    waiting: list[Any] = field(default_factory=list)


@dataclass
class Job:
    """The settings and progress of a sync. The attribute names are part of the file format.

    Attributes:
        source, target: Connection strings.
        include, exclude: Namespace patterns.
        omit, mask: Fields, as `namespace:path`.
        once: Whether the source is copied once, without a change stream.
        without_refused: Whether namespaces that the target rejects are skipped.
        users: Whether users and roles are copied.
        patterns_accepted: Whether each pattern has matched, or need not.
        secret: The key for masking.
        outdated_masks: Whether the target holds values masked by the algorithm of format 1.
        last_rename: The resume token's data of the last event that the next four reflect. It
        precedes them, so that a concurrent `write` never stores it without its effects.
        former_names: For each renamed collection, the names whose `omit` and `mask` it inherits.
        known_fields: The paths in the first documents of each collection with an `omit` or a
        `mask`, or None before they are read.
        with_moves: Those of them in which a document has moved to another shard.
        exposures: For each collection, the renames that may have exposed protected values in it.
        accepted_exposures: Those despite which the user has continued.
        uuids: The source's UUID of each namespace, at a time up to which all renames are known.
        phase: `preparing`, `copying`, `following` or `committed`.
        token: The resume token of the source's change stream. After the commit, it marks the
        switch.
        collections: The collections that this sync has created on the target, by namespace.
        views: The views that it has created, or None if unknown because format 1 did not list them.
        left_out: The skipped namespaces, each with the target's reason.
        behind_seconds: The age of the last applied event, or 0 if no event is pending.
        way_back: The target's resume token at the switch, where `reverse` starts.
        has_blocked_source: Whether the commit has left the source's writes blocked.
        outcome: The report of the last commit, whether it succeeded or failed.
        began, updated: When the sync was created, and when this state was written.
    """

    source: str
    target: str
    include: list[str] = field(default_factory=list)
    exclude: list[str] = field(default_factory=list)
    omit: list[str] = field(default_factory=list)
    mask: list[str] = field(default_factory=list)
    once: bool = False
    without_refused: bool = False
    users: bool = False
    patterns_accepted: bool = False
    secret: str = field(default_factory=lambda: secrets.token_hex(16))
    outdated_masks: bool = False
    last_rename: str = ""
    former_names: dict[str, list[str]] = field(default_factory=dict)
    known_fields: dict[str, list[str]] | None = None
    with_moves: list[str] = field(default_factory=list)
    exposures: dict[str, list[str]] = field(default_factory=dict)
    accepted_exposures: list[str] = field(default_factory=list)
    uuids: dict[str, Any] | None = None
    phase: str = COPYING
    token: Any = None
    collections: dict[str, CollectionProgress] = field(default_factory=dict)
    views: list[str] | None = field(default_factory=list)
    left_out: dict[str, str] = field(default_factory=dict)
    behind_seconds: float = 0.0
    way_back: Any = None
    has_blocked_source: bool = False
    outcome: list[str] = field(default_factory=list)
    began: float = field(default_factory=time.time)
    updated: float = 0.0

    @classmethod
    def read(cls, directory: Path) -> Self:
        path = directory / "job.json"
        try:
            fields = json_util.loads(path.read_text(encoding="utf-8"), json_options=_JSON_OPTIONS)
            version = fields.pop("format", 0)
            if fields.pop("psdb", None) != "sync" or version > FORMAT:
                raise SyncError(f"{path} is not a sync that this version can read")
            if version == 1:
                fields |= {"views": None, "outdated_masks": bool(fields["mask"])}
            if version < 3:  # only the report of the commit records a write block
                report = " ".join(fields.get("outcome", ()))
                fields["has_blocked_source"] = "the switch took" in report
            fields["collections"] = {
                ns: CollectionProgress(**progress) for ns, progress in fields["collections"].items()
            }
            return cls(**fields)
        except FileNotFoundError:
            raise SyncError(
                f"there is no sync in {directory}: start one with --from and --to"
            ) from None
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise SyncError(f"{path} is damaged: {error}") from None

    def write(self, directory: Path) -> None:
        """Replace `job.json` atomically. Any thread may call this."""
        with _WRITE_LOCK:
            self.updated = time.time()
            snapshot = replace(self, collections=dict(self.collections))
            document = {"psdb": "sync", "format": FORMAT, **asdict(snapshot)}
            temporary = directory / "job.json.new"
            descriptor = system.open_file(
                str(temporary), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600
            )
            with os.fdopen(descriptor, "w") as file:
                file.write(json_util.dumps(document, json_options=_JSON_OPTIONS, indent=1) + "\n")
                file.flush()
                os.fsync(file.fileno())
            system.replace(temporary, directory / "job.json")

    @property
    def rewrites_fields(self) -> bool:
        return bool(self.omit or self.mask)

    @property
    def withholds_values(self) -> bool:
        return self.rewrites_fields or bool(self.exclude)

    def namespaces(self) -> list[str]:
        """Return the namespaces that this sync owns on the target, views last."""
        return [*self.collections, *(self.views or [])]


def read_request(directory: Path) -> str:
    """Return the user's latest request."""
    try:
        return (directory / "wanted").read_text(encoding="utf-8").strip() or RUN
    except FileNotFoundError:
        return RUN


def write_request(directory: Path, request: str) -> None:
    """Send a request to the process that runs the sync, now or in the future."""
    temporary = directory / "wanted.new"
    temporary.write_text(request + "\n", encoding="utf-8")
    system.replace(temporary, directory / "wanted")


def is_running(directory: Path) -> bool:
    """Return whether a process is running the sync."""
    with (directory / "lock").open("w") as file:
        return not _try_lock(file.fileno(), shared=True)


@contextmanager
def run_lock(directory: Path) -> Iterator[bool]:
    """Hold the lock for running the sync. Yields False if another process runs it."""
    with (directory / "lock").open("w") as file:
        while not _try_lock(file.fileno(), shared=False):
            if is_running(directory):
                yield False
                return
            time.sleep(0.01)  # another process holds the shared lock briefly, in `is_running`
        yield True


def _try_lock(descriptor: int, *, shared: bool) -> bool:
    try:
        system.lock_file(descriptor, shared=shared)
    except BlockingIOError:
        return False
    return True
