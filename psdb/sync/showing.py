"""Progress and status output of `psdb sync`."""

from __future__ import annotations

import time
from collections.abc import Sequence

from psdb.cli.columns import columns
from psdb.sync.job import COPYING, Job


def table(rows: Sequence[tuple[str, ...]]) -> str:
    return "\n".join(columns(rows[0], rows[1:], align="<", truncate=False))


def one_line(job: Job) -> str:
    """Return a one-line progress summary."""
    copied = sum(progress.copied for progress in job.collections.values())
    total = max(copied, sum(progress.total for progress in job.collections.values()))
    size = sum(progress.size for progress in job.collections.values())
    text = f"{job.phase}: {copied:,} of {total:,} documents, {size / 1e6:,.1f} MB"
    return text if job.phase == COPYING else f"{text}, {job.behind_seconds:.0f} s behind"


def status(job: Job, *, running: bool, asked: str) -> str:
    """Return the report of `psdb sync status`."""
    left = sum(
        max(0, progress.total - progress.copied)
        for progress in job.collections.values()
        if not progress.done
    )
    lines = [one_line(job), f"process: {asked if running else 'none'}"]
    if (
        job.phase == COPYING
        and job.began
        and (done := sum(progress.copied for progress in job.collections.values()))
    ):
        seconds = left * (job.updated - job.began) / done
        lines.append(f"left: {left:,} documents, about {seconds:,.0f} s")
    if running and job.updated < time.time() - 10:
        lines.append(f"no progress for {time.time() - job.updated:.0f} s")
    rows = [
        ("namespace", "copied", "of", "MB"),
        *(
            (
                ns,
                f"{progress.copied:,}",
                f"{max(progress.total, progress.copied):,}",
                f"{progress.size / 1e6:,.1f}",
            )
            for ns, progress in sorted(job.collections.items())
        ),
    ]
    lines += ["", table(rows)]
    if job.left_out:
        lines += ["", table([("left out", "reason"), *job.left_out.items()])]
    return "\n".join(lines)
