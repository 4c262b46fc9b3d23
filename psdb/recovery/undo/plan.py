"""The preview and the writes of one undo, given its losses and the server's present catalog."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient

from psdb.recovery.times import cluster_text
from psdb.recovery.undo import paths, targets
from psdb.recovery.undo.definitions import Completion, is_redefined
from psdb.recovery.undo.lineage import CatalogEffect, is_staging, is_temporary
from psdb.recovery.undo.losses import Losses
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.rebuilding import rebuildings
from psdb.recovery.undo.report import TITLE, Report, Tally, counted, say
from psdb.recovery.undo.reversal import Reversal
from psdb.recovery.undo.selection import REBUILDING
from psdb.recovery.undo.writer import Writer, batches
from psdb.terminal.errors import CommandError
from psdb.terminal.progress import Progress

_SERVER_VERSION_MIN: Final = (0, 11)
"""The first version that implements `psdb_base.undo_marks`."""


class Plan:
    """Raises CommandError if the undo is refused as a whole.

    Attributes:
        lacks_history: The journals do not have all that the undo needs.
        total: The number of documents, once the preview has counted them.
    """

    def __init__(
        self,
        client: MongoClient[Any],
        mistake: Mistake,
        losses: Losses,
        ignored: Collection[paths.Path],
    ) -> None:
        _check_version(client)
        self._client, self._mistake, self._losses = client, mistake, losses
        # An empty collection in their place would only take the name from an undo with a backup.
        self._lost = [one for one in losses.dropped if one.is_lost]
        rebuilt = rebuildings(
            client, mistake.lineage, [one for one in losses.dropped if not one.is_lost]
        )
        self._pending = [one for one in rebuilt if not one.returned_as]
        self._completions = [one.completion() for one in rebuilt if one.returned_as]
        self._completions += self._index_completions()
        self._targets = {name: targets.existing(client, name) for name in mistake.written}
        self._targets |= {one.dropped.collection: found for one in rebuilt if (found := one.target)}
        mark = REBUILDING if losses.dropped else mistake.selection.mark
        self._writer = Writer(client, self._targets, mark, ignored)
        self._names = mistake.written | {one.collection: one.ns for one in losses.dropped}
        self._names |= {name: name for name in self._targets if not is_staging(name)}
        self._names |= {one.dropped.collection: one.free_name() for one in self._pending}
        self._unreversed = [
            f"the {one.verb} of {one.effect.ns} at {cluster_text(one.at)} is not a write that a "
            "range reverses; undo it by its name in the list"
            for one in mistake.drops_in_range()
            if not self._has_returned(one)
        ]
        self._unreversed += _unreversed_renames(mistake) + self._unreversed_definitions()
        self.total = 0
        self.lacks_history = losses.is_partial or bool(losses.unknown)
        self.lacks_history |= any(one.options is None for one in losses.dropped)

    def _index_completions(self) -> list[Completion]:
        lineage, found = self._mistake.lineage, []
        for one in self._mistake.dropped_indexes.values():
            ns = lineage.present_name(one.effect.ns, one.at)
            found.append(Completion(self._client, ns, lineage.changes_of(ns, one.at)))
            found[-1].want_index(one.change["spec"])
        return found

    def _has_returned(self, drop: CatalogEffect) -> bool:
        ns = self._mistake.lineage.present_name(drop.effect.ns, drop.at)
        present = None if is_staging(ns) else targets.look_up(self._client, ns)
        return present is not None and (
            drop.verb == "drop" or drop.change["index"] in present.indexes
        )

    def _unreversed_definitions(self) -> list[str]:
        found = []
        for (ns, index), one in self._mistake.redefinitions_in_range().items():
            present = None if is_staging(ns) else targets.look_up(self._client, ns)
            if present is not None and is_redefined(present, index, one):
                part = f"the index {index}" if index else "the options"
                found.append(
                    f"the {one.verb} at {cluster_text(one.at)} has changed {part} of {ns}, which a "
                    "range does not reverse"
                )
        return found

    @property
    def shortfalls(self) -> list[str]:
        """What is not as before, apart from documents, and cannot return."""
        return [text for one in self._completions for text in one.shortfalls] + self._unreversed

    def preview(self) -> bool:
        """Print what an undo would do now, and return whether that is anything."""
        losses = self._losses
        with Progress(TITLE, 0, "documents compared") as progress:
            tally = Tally(self._names, progress)
            for reversals in self._writer.preview(losses.changes(self._targets)):
                tally.add(reversals)
            for batch in batches(losses.changes(one.dropped.collection for one in self._pending)):
                tally.add([Reversal(change, None, change.before) for change in batch])
        self.total = tally.total
        for one in self._pending:
            say(one.describe())
        for dropped in self._lost:
            say(f"{dropped.ns}: cannot return, because its definition has no history")
        tally.print(with_examples=True)
        repairs = [text for one in self._completions for text in one.describe()]
        for text in (*repairs, *self.shortfalls, *self._missing_history()):
            say(text)
        return bool(tally.writes or tally.obstacles or self._pending or repairs)

    def _missing_history(self) -> list[str]:
        found = [
            f"{self._names[name]}: {counted(number)} without a history, which cannot return"
            for name, number in self._losses.unknown.items()
        ]
        if self._losses.is_partial:
            found.append("The journal may no longer have the first of the selected writes.")
        return found

    def apply(self, prefix: Path, total: int) -> Report:
        losses = self._losses
        with (
            Progress(f"{TITLE}: writing", total, "documents") as progress,
            closing(Report(self._names, progress, prefix)) as report,
        ):
            may_cycle = losses.has_intermediate_versions
            self._writer.undo(losses.changes(self._targets), report.add, may_cycle=may_cycle)
            for one in self._pending:
                one.run(losses.changes([one.dropped.collection]), report)
            for completion in self._completions:
                completion.run(report)
            for text in (*self._unreversed, *self._missing_history()):
                report.fail(text)
            if losses.has_continued():
                report.fail("The command was still running. Repeat the undo when it has ended.")
        return report


def _check_version(client: MongoClient[Any]) -> None:
    """Refuse an older server. A router represents its shards, since routers are upgraded last."""
    # Without the required login the reply may omit the version, and the next request fails.
    version = client.admin.command("buildInfo").get("psdb", {}).get("version")
    if version and tuple(map(int, version.split(".")[:2])) < _SERVER_VERSION_MIN:
        raise CommandError(
            f"the server runs PSDB {version}, which cannot check or mark the writes of an undo, so "
            "nothing was changed; upgrade it, and repeat the command"
        )


def _unreversed_renames(mistake: Mistake) -> list[str]:
    """Describe the collections that a range has left under another name, unless they are gone."""
    found = []
    for name, one in mistake.renames_in_range().items():
        former, at = one.effect.ns, cluster_text(one.at)
        if name != former and not is_staging(name):
            found.append(
                f"{name} is the result of a $out at {at}, which a range does not reverse"
                if is_temporary(former)
                else f"{name} was {former} until {at}, and a range does not reverse a rename"
            )
    return found
