"""Progress and status output of `psdb sync`."""

from __future__ import annotations

import time
from collections.abc import Sequence

from psdb.sync.job import COPYING, Job
from psdb.sync.verification import Comparison
from psdb.terminal.columns import columns
from psdb.terminal.messages import print_error


def print_message(text: str) -> None:
    print_error(text, "psdb sync")


def table(rows: Sequence[tuple[str, ...]]) -> str:
    return "\n".join(columns(rows[0], rows[1:], align="<", truncate=False))


def progress_line(job: Job) -> str:
    collections = list(job.collections.values())  # a copy thread can change the dictionary
    copied = sum(progress.copied for progress in collections)
    total = max(copied, sum(progress.total for progress in collections))
    size = sum(progress.size for progress in collections)
    text = f"{job.phase}: {copied:,} of {total:,} documents, {size / 1e6:,.1f} MB"
    return text if job.phase == COPYING else f"{text}, {job.behind_seconds:.0f} s behind"


def status(job: Job, *, running: bool, request: str) -> str:
    """Return the report of `psdb sync status`."""
    left = sum(
        max(0, progress.total - progress.copied)
        for progress in job.collections.values()
        if not progress.done
    )
    lines = [progress_line(job), f"process: {request if running else 'none'}"]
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
        lines += ["", table([("skipped", "reason"), *job.left_out.items()])]
    if job.outcome:
        lines += ["", "last commit:", *job.outcome]
    return "\n".join(lines)


def verification(comparisons: dict[str, Comparison]) -> list[str]:
    """Return the lines of the report of `psdb sync verify`."""
    rows: list[tuple[str, ...]] = [("namespace", "documents", "ranges", "different", "digest")]
    problems = []
    for ns, result in comparisons.items():
        counts = (result.count, len(result.digests), len(result.different_keys))
        rows.append((ns, *map(str, counts), "".join(digest[:8] for digest in result.digests[:2])))
        rows += [("", "", "", f"_id {key!r}", "") for key in result.different_keys[:10]]
        problems += [f"{ns}: {problem}" for problem in result.problems]
    return [table(rows), *problems]
