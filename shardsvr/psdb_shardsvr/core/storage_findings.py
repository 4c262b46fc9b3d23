"""The findings about a member's own files and disk."""

from __future__ import annotations

from collections.abc import Iterator

from psdb_base.errors import Code
from psdb_server.diagnostics.findings import ERROR, Finding, Kind, outside_set
from psdb_store.engine import Engine
from psdb_store.errors import DiskFullError, StorageDamagedError


def of_storage(engine: Engine, host: str, obstacle: str) -> Iterator[Finding]:
    """Yield the findings. `obstacle` is why damaged files cannot be replaced by a copy, or ""."""
    failure = engine.writer.failure
    is_stopped = isinstance(failure, StorageDamagedError)
    damage = failure if is_stopped else next(iter(engine.damage.errors.values()), None)
    if damage is not None and obstacle:
        remedy = (
            "Start a member that has sound files. If there is none, restore a backup, or stop the "
            f"server and run psdb repair --dbpath {engine.dbpath}"
        )
        finding = Finding(Kind.DAMAGE_WITHOUT_SOURCE, host, f"{damage.message}; {obstacle}", remedy)
        yield finding.with_severity(stops_writes=is_stopped)
    elif damage is not None:
        remedy = "Wait while it copies another member's data, and check its disk"
        yield Finding(Kind.HEALING, host, damage.message, remedy).with_severity(
            stops_writes=is_stopped
        )
    if isinstance(failure, DiskFullError):
        remedy = f"Free space on the volume of {engine.dbpath}; writes then resume"
        yield Finding(Kind.FULL_DISK, host, failure.message, remedy, ERROR)
    elif failure is not None and failure.code == Code.ILLEGAL_OPERATION:  # a delayed standalone
        yield outside_set(host).with_severity(stops_writes=True)
    elif failure is not None and not is_stopped:
        yield Finding(
            Kind.FAILED_DISK, host, failure.message, "Check the disk, and restart the server", ERROR
        )
