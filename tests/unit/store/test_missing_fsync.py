"""Every fsync is necessary: skipping any one of them must make the power failure test fail.

Running the workload discovers the sync sites: each call of `fdatasync` or `fsync_dir` in
`psdb_store`, per kind of file. A skipped sync does nothing and reports success.
"""

from __future__ import annotations

import os
import random
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.simdisk import SimDisk
from support.store_workload import recover, workload
from support.thresholds import draw_page_thresholds, shrunk

pytestmark = pytest.mark.long

RUNS_MAX = int(os.environ.get("PSDB_FSYNC_RUNS", "3000"))
POINTS_PER_RUN = 60

# RARE needs a kill between two operations and a power cut some operations later.
OFTEN = (
    "file_writer._sync fdatasync data",
    "file_writer._sync fdatasync sessions",
    "file_writer._sync fsync_dir /1",
    "file_writer._sync fsync_dir data/2",
    "file_writer._sync fsync_dir data/3",
    "file_writer._sync fsync_dir data/4",
    "file_writer._sync fsync_dir sessions/2",
    "durable.make_durable_dirs fsync_dir /1",
    "durable.replace_file fdatasync manifest.json.tmp",
    "durable.replace_file fdatasync member.json.tmp",
    "durable.replace_file fsync_dir /1",
    "journal._append_synced fdatasync journal",
    "journal.work fdatasync journal",
    "journal.work fsync_dir journal/2",
    "recovery.sync fsync_dir journal/2",
)
RARE = (
    "recovery.refresh fdatasync journal",
    "recovery.sync fdatasync journal",
    "recovery.sync fsync_dir /1",
)
DERIVED = (
    "block_file._append fdatasync derived",
    "roots.write_root fdatasync derived",
    "roots.write_root fsync_dir derived/3",
)
"""These only spare a rebuild, so leaving one out must do no harm."""
CLAIMS = (
    "claims.save fsync_dir /1",
    "data_file.truncate_excess fdatasync data",
    "durable.replace_file fdatasync claims.json.tmp",
    "leftovers._finish_removal fsync_dir data/4",
    "leftovers._finish_removal fsync_dir sessions/2",
)
"""These only decide whether startup removes an unlisted file or sets it aside."""


def site(operation: str, path: str) -> str:
    """Identify the call by its file and function in the store, and by the synced object."""
    frame = sys._getframe(1)
    while "psdb_store" not in frame.f_code.co_filename:
        assert frame.f_back is not None
        frame = frame.f_back
    name = Path(frame.f_code.co_filename).stem
    parts = path.strip("/").split("/")
    depth = parts[1] if len(parts) > 1 else ""
    what = f"{depth}/{len(parts)}" if operation == "fsync_dir" else depth
    return f"{name}.{frame.f_code.co_name} {operation} {what}"


def all_sites() -> list[str]:
    """Run some workloads and collect every place that syncs."""
    found: dict[str, None] = {}

    def note(operation: str, path: str) -> bool:
        found[site(operation, path)] = None
        return False

    for seed in range(12):
        disk = SimDisk(seed)
        disk.lies = note
        workload(seed, disk, 0)
    return sorted(found)


def failures(left_out: str) -> Iterator[int]:
    """Yield the seeds whose power cuts fail while one sync is left out."""
    for seed in range(RUNS_MAX):
        disk = SimDisk(seed)
        disk.lies = lambda operation, path: site(operation, path) == left_out
        try:
            points = workload(seed, disk, POINTS_PER_RUN)
            for number, point in enumerate(points):
                recover(point, number)
        except Exception:
            yield seed


def test_the_sites_are_the_known_ones() -> None:
    assert all_sites() == sorted([*OFTEN, *RARE, *DERIVED, *CLAIMS])


@pytest.mark.parametrize("seed", range(3))
def test_derived_files_need_no_sync(seed: int) -> None:
    disk = SimDisk(seed)
    disk.lies = lambda _operation, path: "/derived" in path
    with shrunk(draw_page_thresholds(random.Random(seed))):
        for number, point in enumerate(workload(seed, disk, POINTS_PER_RUN)[-20:]):
            recover(point, number)


@pytest.mark.parametrize("left_out", OFTEN)
@pytest.mark.long
def test_a_missing_sync_is_found(left_out: str) -> None:
    assert next(failures(left_out), None) is not None, f"{RUNS_MAX} runs did not miss {left_out}"


@pytest.mark.soak
@pytest.mark.skipif("PSDB_SOAK" not in os.environ, reason="soak")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("left_out", RARE)
def test_a_rarely_missed_sync_is_found(left_out: str) -> None:
    assert next(failures(left_out), None) is not None, f"{RUNS_MAX} runs did not miss {left_out}"
