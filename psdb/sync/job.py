"""What a sync is to do and how far it is, in a folder of its own.

| file | what |
|---|---|
| `job.json` | `{psdb: "sync", format: 1, …}`: the fields of `Job`, as Extended JSON |
| `wanted` | what the user last asked for: `run`, `pause`, `commit` or `commit stopped` |
| `lock` | locked by the process that does the work |

Connection strings may have passwords: only its owner can read the first.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, Self

from bson import DatetimeConversion, json_util

FORMAT: Final = 1
RUN: Final = "run"
PAUSE: Final = "pause"
COMMIT: Final = "commit"
COMMIT_STOPPED: Final = "commit stopped"
"""The same; the user holds the writes back."""

PREPARING: Final = "preparing"
"""The target had none of the collections; those that it has now are this job's."""
COPYING: Final = "copying"
FOLLOWING: Final = "following"
COMMITTED: Final = "committed"

_OPTIONS: Final = json_util.CANONICAL_JSON_OPTIONS.with_options(
    datetime_conversion=DatetimeConversion.DATETIME_AUTO
)


class SyncError(Exception):
    """A sync that cannot go on; the message says why."""


@dataclass
class Progress:
    """How far the copy of a collection is.

    Attributes:
        total: Documents at the beginning, by the source's estimate.
        copied: Documents copied.
        size: Their bytes.
        last: `_id` of the last one, in a list of one; empty at the beginning.
        done: Whether all are there.
        waiting: `_id`s of those whose unique value another document still holds in the target.

    """

    total: int = 0
    copied: int = 0
    size: int = 0
    last: list[Any] = field(default_factory=list)
    done: bool = False
    waiting: list[Any] = field(default_factory=list)


@dataclass
class Job:
    """A sync.

    Attributes:
        source, target: Connection strings.
        include, exclude: Patterns of namespaces.
        omit, mask: Fields, as `namespace:path`.
        once: The source is not written to; there is no change stream to follow.
        without_refused: Whether what the target cannot hold is left out.
        secret: Makes masked values this job's own.
        phase: `preparing`, `copying`, `following` or `committed`.
        token: Where the change stream goes on; None for a source without.
        collections: How far each is, by namespace.
        left_out: What the target refused, by namespace, with its reason.
        behind_seconds: Age of the last event that was followed, 0 with nothing left.
        way_back: The target's own token when the writes were switched over.
        began, updated: When the first document was copied, and when this was written.

    """

    source: str
    target: str
    include: list[str] = field(default_factory=list)
    exclude: list[str] = field(default_factory=list)
    omit: list[str] = field(default_factory=list)
    mask: list[str] = field(default_factory=list)
    once: bool = False
    without_refused: bool = False
    secret: str = field(default_factory=lambda: secrets.token_hex(16))
    phase: str = COPYING
    token: Any = None
    collections: dict[str, Progress] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    behind_seconds: float = 0.0
    way_back: Any = None
    began: float = field(default_factory=time.time)
    updated: float = 0.0

    @classmethod
    def read(cls, folder: Path) -> Self:
        """Read the job of a folder."""
        try:
            text = (folder / "job.json").read_text(encoding="utf-8")
        except FileNotFoundError:
            raise SyncError(f"there is no sync in {folder}: begin one by --from and --to") from None
        found = json_util.loads(text, json_options=_OPTIONS)
        if found.pop("psdb", None) != "sync" or found.pop("format", 0) > FORMAT:
            raise SyncError(f"{folder}/job.json is not a sync that this version can read")
        found["collections"] = {
            ns: Progress(**progress) for ns, progress in found["collections"].items()
        }
        return cls(**found)

    def write(self, folder: Path) -> None:
        """Keep it, whole or not at all."""
        self.updated = time.time()
        document = {"psdb": "sync", "format": FORMAT, **asdict(self)}
        fresh = folder / "job.json.new"
        with os.fdopen(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            file.write(json_util.dumps(document, json_options=_OPTIONS, indent=1) + "\n")
            file.flush()
            os.fsync(file.fileno())
        fresh.replace(folder / "job.json")


def wanted(folder: Path) -> str:
    """Return what the user last asked for."""
    try:
        return (folder / "wanted").read_text(encoding="utf-8").strip() or RUN
    except FileNotFoundError:
        return RUN


def want(folder: Path, what: str) -> None:
    """Ask the process that works in a folder for something."""
    fresh = folder / "wanted.new"
    fresh.write_text(what + "\n", encoding="utf-8")
    fresh.replace(folder / "wanted")


@contextmanager
def locked(folder: Path) -> Iterator[bool]:
    """Hold a folder's lock; tells whether nobody else has it."""
    with (folder / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
            return
        yield True
