"""What a mistake has destroyed and what has happened since, as far as the journals show it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from psdb.directory import backup_files
from psdb.directory.data_directory import DirectoryError
from psdb.recovery import restore_origin
from psdb.recovery.journal_listing import MemberLog
from psdb.recovery.journals import Source
from psdb.recovery.times import wall_text
from psdb.recovery.undo.changes import Change, Changes
from psdb.recovery.undo.collated_ids import REUSED, CollatedIds
from psdb.recovery.undo.drops import Drops
from psdb.recovery.undo.history import History
from psdb.recovery.undo.lineage import CATALOG_EFFECT, Lineage, catalog_effects
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.selection import TimeRange
from psdb.terminal.errors import CommandError
from psdb.terminal.progress import Progress
from psdb_base.documents.order import Collation
from psdb_base.documents.values import Document
from psdb_store.errors import StorageDamagedError
from psdb_store.files.document_json import read_document
from psdb_store.files.inventory import Inventory
from psdb_store.files.manifest import read_manifest
from psdb_store.indexes.collations import compile_collation
from psdb_store.log import history
from psdb_store.log.segments import START, Position
from psdb_store.repair.salvage import Salvage
from psdb_world.real import real_world

_TRIMMED: Final = "a shard's journal no longer has the writes that followed"


class Losses:
    """Replays the history of all that a mistake has changed.

    Args:
        backup: The members of a backup, if one is given.

    Attributes:
        dropped: The collections and views that it has dropped.
        unknown: The number of documents without a history, by collection.
        concerned: The logs that may have its entries, or later writes to its documents.
        is_partial: A log has been trimmed since it began, and may lack some of it.
    """

    def __init__(
        self,
        logs: Sequence[MemberLog],
        mistake: Mistake,
        backup: Sequence[Inventory],
        progress: Progress,
    ) -> None:
        self._logs, self._mistake = logs, mistake
        bases = _bases(mistake, backup)
        self._horizons = _horizons(logs, backup)
        with ExitStack() as stack:
            self._changes = changes = stack.enter_context(closing(Changes()))
            self.dropped = list(Drops(mistake, bases, changes, progress).dropped.values())
            # A measurement need not have an `_id`, and a time series returns at once or not at all.
            identities = mistake.identities | {
                one.collection: one.identities
                for one in self.dropped
                if "timeseries" not in (one.options or {})
            }
            self._collated = CollatedIds(_collations(logs, mistake.lineage))
            self._history = stack.enter_context(
                closing(History(mistake, identities, bases, changes, self._collated))
            )
            for log in logs if identities else ():
                self._history.read(log, log.lines())
            self._history.replay(progress)
            changes.sort(self._history.partly_selected | self._trimmed_transactions())
            self._resources = stack.pop_all()
        self.unknown = Counter(collection for collection, _ in changes.unknown)
        self.unknown += {one.collection: one.unknown for one in self.dropped}
        self._holders = self._find_holders()
        shards = [
            log for log in logs if mistake.may_span_shards and not log.source.is_config_server
        ]
        self.concerned = {*self._holders, *shards, *mistake.first_indexes}
        if mistake.drops or mistake.dropped_indexes:  # the config server says which belong together
            self.concerned.update(logs)
        self.is_partial = any(map(self._lacks_beginning, self.concerned))

    def close(self) -> None:
        self._resources.close()

    @property
    def has_intermediate_versions(self) -> bool:
        return self._changes.has_intermediate_versions

    def changes(self, collections: Iterable[str]) -> Iterator[Change]:
        """Yield the changes of some collections in the order in which to reverse them."""
        horizons = [
            (log.name, self._horizons[log][0]) for log in self._holders & self._horizons.keys()
        ]
        for change in self._changes.of(collections):
            first = change.steps[0]
            if any(name != first.log and first.write.at < at for name, at in horizons):
                change.obstacle = _TRIMMED
            elif self._collated.is_reused(change):
                change.obstacle = REUSED
            yield change

    def catch_up(self, sources: Mapping[str, Source], progress: Progress) -> bool:
        """Add the entries that were logged meanwhile. Return False if all must be read again.

        Raises DirectoryError if they continue the mistake.
        """
        for log in self._logs:
            for line in _later_lines(log, sources[log.name]):
                if self._mistake.is_continued_by(log, line):
                    raise DirectoryError(
                        "more of the selected writes were logged after the preview, so nothing "
                        "was changed. Repeat the undo when they have ended"
                    )
                # That can change which collection a name or a record id means.
                effects = catalog_effects(log, line) if CATALOG_EFFECT in line else ()
                if any(one.verb in ("drop", "dropIndexes", "renameCollection") for one in effects):
                    return False
                self._history.read(log, [line])
        self._history.replay(progress)
        return True

    def has_continued(self) -> bool:
        """Return whether the mistake has logged more, as it can if it outlives its client."""
        is_continued_by = self._mistake.is_continued_by
        return any(is_continued_by(log, line) for log in self._logs for line in log.later_lines())

    def has_namespace(self, name: str) -> bool:
        """Return whether a database or collection exists, or has existed within the journals."""
        known = {one.effect.ns for one in self._mistake.lineage.effects}
        known.update(one.new_name for one in self._mistake.lineage.effects if one.is_rename)
        known.update(row["ns"] for log in self._logs for row in _stored(log.source))
        return any(name in (ns, ns.partition(".")[0]) for ns in known)

    def _trimmed_transactions(self) -> set[str]:
        """Return the transactions of which some shard may have trimmed a part."""
        shards = (at for log, (at, _) in self._horizons.items() if not log.source.is_config_server)
        horizon, mistake = max(shards, default=0), self._mistake
        return {one for one in mistake.prepared if mistake.transactions[one] < horizon}

    def _find_holders(self) -> set[MemberLog]:
        """Return the logs of the servers that may have had the collections since the mistake."""
        mistake, chosen = self._mistake, self._mistake.selection
        names = {*mistake.written, *mistake.written.values()}
        names.update(name for one in self.dropped for name in (one.ns, one.collection))

        def is_affected(ns: str) -> bool:
            return ns in names or (isinstance(chosen, TimeRange) and chosen.has_namespace(ns))

        changes = [one for one in mistake.lineage.effects if is_affected(one.effect.ns)]
        has_moved = self._history.has_moves or any(
            one.is_automatic and one.at > mistake.start for one in changes
        )
        return {one.log for one in changes} | {
            log
            for log in self._logs
            if (has_moved and not log.source.is_config_server)
            or any(is_affected(row["ns"]) for row in _stored(log.source))
        }

    def _lacks_beginning(self, log: MemberLog) -> bool:
        if log not in self._horizons:
            return False
        at, wall_ms = self._horizons[log]
        if isinstance(chosen := self._mistake.selection, TimeRange):
            return chosen.since.excludes(at - 1, wall_ms)
        is_own = self._mistake.may_span_shards or log in self._mistake.first_indexes
        return is_own and self._mistake.began < at


def read_backup(directory: str | None) -> list[Inventory]:
    if directory is None:
        return []
    index = backup_files.read_index(directory)
    return [backup_files.read_member(Path(directory), index, one) for one in index.members]


def _stored(source: Source) -> list[Document]:
    """Return the collections of a member's last checkpoint."""
    return list(read_manifest(source.disk, source.path)["collections"])


def _collations(logs: Sequence[MemberLog], lineage: Lineage) -> dict[bytes, Collation]:
    """Return the default collations, by the UUID of their collection."""
    rows = (row for log in logs for row in _stored(log.source))
    options = {bytes.fromhex(row["uuid"]): read_document(row["options"])[1] for row in rows}
    options |= {
        one.effect.uuid: one.change["options"] for one in lineage.effects if one.verb == "create"
    }
    return {
        uuid: collation
        for uuid, own in options.items()
        if (collation := compile_collation(own.get("collation"))) is not None
    }


def _later_lines(log: MemberLog, source: Source) -> Iterator[bytes]:
    try:
        yield from history.entries_after(source.disk, source.path, log.end if log.size else None)
    except StorageDamagedError as error:
        raise DirectoryError(
            f"the journal changed while it was read ({error.message}), so nothing was changed; "
            "repeat the command"
        ) from error


def _continued_member(log: MemberLog, backup: Sequence[Inventory]) -> Inventory | None:
    """Return the member of a backup that a log continues."""
    ends: list[Position | None] = [log.start, *log.reached]
    if (origin := restore_origin_of(log)) is not None:
        ends.append(origin.backup_end)
    fitting = [one for one in backup if one.journal.end in ends]
    return max(fitting, key=lambda one: one.recency, default=None)


def restore_origin_of(log: MemberLog) -> restore_origin.Origin | None:
    """Return the origin of a log that still begins where a restore has left it."""
    origin = restore_origin.read(log.first_source.disk, log.first_source.path)
    return origin if origin is not None and origin.log_start == log.start else None


def _horizons(
    logs: Sequence[MemberLog], backup: Sequence[Inventory]
) -> dict[MemberLog, tuple[int, int]]:
    """Return a cluster time and a wall time for each trimmed log, from which it is complete."""
    found = {}
    for log in (one for one in logs if one.start != START):
        origin = restore_origin_of(log)
        found[log] = origin.times if origin else (log.first_at, log.first_ms)
        member = _continued_member(log, backup)
        if member is not None and member.journal.end.index <= log.start.index:
            found[log] = min(found[log], member.last_times)
    return found


def _bases(mistake: Mistake, backup: Sequence[Inventory]) -> dict[MemberLog, Salvage]:
    """Return the members of a backup that the affected logs continue."""
    bases = {}
    for log, first_index in mistake.first_indexes.items() if backup else ():
        member = _continued_member(log, backup)
        if member is None and log.start.index:
            raise CommandError(
                f"the journal of {log.source.path} does not continue the backup: that is from "
                f"before {wall_text(log.first_ms)}, or of another deployment"
            )
        if member is not None and member.journal.end.index >= first_index:
            raise CommandError("the backup was made after that operation began; use an earlier one")
        if member is not None:
            bases[log] = Salvage(real_world(), member.dbpath)
    return bases
