"""What a sync tells of itself."""

from __future__ import annotations

import time
from collections.abc import Sequence

from psdb.sync.job import COPYING, Job


def table(rows: Sequence[tuple[str, ...]]) -> str:
    """Return rows with their columns under each other."""
    widths = [max(len(row[place]) for row in rows) for place in range(len(rows[0]))]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    )


def one_line(job: Job) -> str:
    """Return the progress in a line."""
    copied = sum(one.copied for one in job.collections.values())
    total = max(copied, sum(one.total for one in job.collections.values()))
    size = sum(one.size for one in job.collections.values())
    text = f"{job.phase}: {copied:,} of {total:,} documents, {size / 1e6:,.1f} MB"
    return text if job.phase == COPYING else f"{text}, {job.behind_seconds:.0f} s behind"


def status(job: Job, *, running: bool, asked: str) -> str:
    """Return everything that a user may want to know."""
    left = sum(max(0, one.total - one.copied) for one in job.collections.values() if not one.done)
    lines = [one_line(job), f"process: {asked if running else 'none'}"]
    if (
        job.phase == COPYING
        and job.began
        and (done := sum(one.copied for one in job.collections.values()))
    ):
        seconds = left * (job.updated - job.began) / done
        lines.append(f"left: {left:,} documents, about {seconds:,.0f} s")
    if running and job.updated < time.time() - 10:
        lines.append(f"no progress for {time.time() - job.updated:.0f} s")
    rows = [
        ("namespace", "copied", "of", "MB"),
        *(
            (ns, f"{one.copied:,}", f"{max(one.total, one.copied):,}", f"{one.size / 1e6:,.1f}")
            for ns, one in sorted(job.collections.items())
        ),
    ]
    lines += ["", table(rows)]
    if job.left_out:
        lines += ["", table([("left out", "reason"), *job.left_out.items()])]
    return "\n".join(lines)
