"""The comparison of the members' indexes, which can differ after maintenance on a standalone.

Each member reports one digest of all its indexes, so the usual comparison costs nothing. Only if
the digests differ does the survey request the lists, from which a finding names the indexes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final

from psdb_base.documents.values import Document
from psdb_server.diagnostics.findings import Finding, Kind
from psdb_server.diagnostics.survey import Answer

_NAMES_MAX: Final = 5
_REMEDY: Final = (
    "Finish the rolling change on the other members. Or repeat it on the primary, after undoing it "
    "there if necessary: createIndex and dropIndex reach all members if they change the primary"
)


def _pairs(answers: list[Answer]) -> Iterator[tuple[Answer, Answer]]:
    """Yield each member whose indexes differ from those of the primary, or else of the first."""
    members = [one for one in answers if one.report and one.report.indexes]
    if members:
        reference = max(members, key=lambda one: one.is_primary)
        yield from ((one, reference) for one in members if _differ(one, reference))


def _differ(first: Answer, second: Answer) -> bool:
    """Return False also if a member has yet to apply a catalog change that the other has."""
    one, other = first.report, second.report
    if not (one and other and (ours := one.indexes) and (theirs := other.indexes)):
        return False
    return (
        (one.set_id, one.lineage) == (other.set_id, other.lineage)
        and max(ours.since, theirs.since) <= min(ours.until, theirs.until)
        and ours.digest != theirs.digest
    )


async def add_lists(
    answers: list[Answer],
    run: Callable[[str, Document], Awaitable[Document]],
    failure: type[Exception],
) -> None:
    """Request the indexes of the members that differ in them. `run` may raise `failure`."""

    async def add(answer: Answer) -> None:
        with suppress(failure):
            reply = await run(answer.address, {"psdbHealth": 1, "indexes": True})
            answer.indexes = dict(reply["indexes"])

    differing = {one.address: one for pair in _pairs(answers) for one in pair}
    if differing:
        await asyncio.gather(*map(add, differing.values()))


def findings(members: list[Answer]) -> Iterator[Finding]:
    for one, reference in _pairs(members):
        cause = f"its indexes differ from those of {reference.host}"
        if (own := one.indexes) is not None and (others := reference.indexes) is not None:
            groups = {
                "lacks": others.keys() - own.keys(),
                "also has": own.keys() - others.keys(),
                "has other options for": {n for n in own if others.get(n, own[n]) != own[n]},
            }
            cause += "".join(
                f"; it {verb} {_list(names)}" for verb, names in groups.items() if names
            )
        yield Finding(Kind.DIFFERING_INDEXES, one.host, cause, _REMEDY)


def _list(names: set[str]) -> str:
    rest = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
    return ", ".join(sorted(names)[:_NAMES_MAX]) + rest
