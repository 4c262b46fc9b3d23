"""A preflight check for patterns that match nothing.

A misspelled `--include` would copy nothing, and a misspelled `--mask` or `--exclude` the real
values. The source is scanned only until each field has been found once.
"""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Final

from psdb.sync import catalog
from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError
from psdb.sync.job import Job
from psdb.sync.masking import is_maskable
from psdb.sync.selection import Rule, Selection
from psdb_base.encoding import bson_codec

_FORM: Final = "a namespace is written as DATABASE.COLLECTION, as in 'shop.*'"
_UNCHANGED: Final = (
    "matches only booleans, null or other values that masking does not change; use --omit"
)


def require_matches(source: Deployment, job: Job) -> None:
    """Raise SyncError if a pattern has no effect on the copy, unless the job is exempt."""
    if problems := list(unmatched(source, job)):
        remedy = "Nothing was copied. Correct the pattern"
        if job.namespaces():
            remedy = "The target keeps what was copied. Correct the pattern in a new sync"
        raise SyncError(
            "\n".join(problems) + f"\n{remedy}, or add --allowUnmatched if it names data that does "
            "not exist yet"
        )


def unmatched(source: Deployment, job: Job) -> Iterator[str]:
    """Describe each pattern that has no effect on the copy, unless the job is exempt."""
    if job.patterns_accepted:
        return
    selection, is_view = Selection(job), catalog.namespaces(source)
    selected = list(filter(selection.includes, is_view))
    for pattern in job.include:
        if not any(fnmatchcase(ns, pattern) for ns in selected):
            yield f"--include '{pattern}' matches no collection that is copied; {_FORM}"
    for pattern in job.exclude:
        if not set(".*?[").intersection(pattern):
            yield f"--exclude '{pattern}' cannot match any collection; {_FORM}"
        elif not set("*?[").intersection(pattern) and pattern not in is_view:
            yield f"--exclude '{pattern}' matches no collection; names are case-sensitive"
    for rule in selection.rules:
        collections = [ns for ns in selected if not is_view[ns] and rule in selection.rules_for(ns)]
        if not collections:
            yield f"{rule} matches no collection that is copied; {_FORM}"
        elif problem := _field_problem(source, rule, collections):
            yield f"{rule} {problem}"


def _field_problem(source: Deployment, rule: Rule, collections: list[str]) -> str | None:
    problem = "matches no field of any document; names are case-sensitive"
    for ns in collections:
        for document in source.find(ns):
            for value in rule.values(bson_codec.decode(bytes(document.raw))):
                if rule.flag == "--omit" or is_maskable(value):
                    return None
                problem = _UNCHANGED
    return problem
