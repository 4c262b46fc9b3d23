"""The return of dropped collections and views.

A collection is rebuilt under a staging name that follows from its old UUID, and then renamed. It
therefore appears at once with its documents and indexes, and an application that has taken its name
is not disturbed. A repeated undo needs no state of its own: it continues a staging collection that
exists, and the journal shows whether one has been renamed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import OperationFailure, WriteError

from psdb.recovery.undo import targets, writer
from psdb.recovery.undo.changes import Change
from psdb.recovery.undo.definitions import (
    Completion,
    run_command,
    sharding_command,
    with_search_indexes,
    without_expiry,
)
from psdb.recovery.undo.drops import Dropped
from psdb.recovery.undo.lineage import CatalogEffect, Lineage, is_staging, staging_namespace
from psdb.recovery.undo.report import Report
from psdb.recovery.undo.reversal import Reversal
from psdb.recovery.undo.selection import REBUILDING
from psdb.recovery.undo.targets import Target
from psdb_base import collection_definitions as definitions
from psdb_base.collection_definitions import STORED_FUNCTIONS
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_store.records.collection import split_options

_BUCKET_PARTS: Final = {".files": ".chunks", ".chunks": ".files"}


def rebuildings(
    client: MongoClient[Any], lineage: Lineage, dropped: Sequence[Dropped]
) -> list[Rebuilding]:
    """Return one for each collection, with the two of each GridFS bucket linked."""
    found = {one.ns: Rebuilding(client, lineage, one) for one in dropped}
    for ns, one in found.items():
        for own, other in _BUCKET_PARTS.items():
            if ns.partition(".")[2].endswith(own):
                one.partner = found.get(ns.removesuffix(own) + other)
    return list(found.values())


class Rebuilding:
    """The return of one collection or view.

    Attributes:
        returned_as: Its present name if an undo has published it, and otherwise empty.
        partner: The other collection of its GridFS bucket, which must get a matching name.
    """

    def __init__(self, client: MongoClient[Any], lineage: Lineage, dropped: Dropped) -> None:
        self._client, self._lineage, self.dropped = client, lineage, dropped
        self._db, _, self._name = dropped.ns.partition(".")
        self.partner: Rebuilding | None = None
        options, search = split_options(dropped.options or {})
        options = {name: value for name, value in options.items() if name != "temp"}
        row = {"name": self._name, "options": options}
        self._definition = definitions.with_search_indexes(
            definitions.from_listing(row, dropped.indexes.values()),
            [
                one | {"latestDefinition": one["definition"]}
                for one in (search or {}).get("indexes", ())
            ],
        )
        staging = staging_namespace(dropped.ns, dropped.uuid)
        skips_validation = targets.may_skip_validation(client, staging)
        self._staging = Target(staging, skips_validation, is_staging=True)
        created = lineage.last_creation(staging)
        # Without the backup, an earlier undo did not know the options. Few can be added later.
        has_options = bool(without_expiry(self._definition).options)
        self._starts_anew = bool(has_options and created and not created.change["options"])
        is_pending = dropped.collection == staging or self._starts_anew
        self.returned_as = "" if is_pending else dropped.collection
        if self._definition.is_view:
            self.returned_as = self._returned_view()

    def _returned_view(self) -> str:
        """A view has no staging name, so an equal one since the drop counts as its return."""
        if self._is_taken(ns := self.free_name()):
            return ns
        created = self._lineage.last_creation(self.dropped.ns)
        if created is None or created.at < self.dropped.at:
            return ""
        is_equal = created.change["options"] == self.dropped.options
        return self._lineage.present_name(self.dropped.ns, created.at) if is_equal else ""

    @property
    def target(self) -> Target | None:
        """The published collection, if its documents have an `_id` to compare them by."""
        if self._name == STORED_FUNCTIONS:  # no rename may have that target, so they are merged
            return Target(self.dropped.ns)
        if not (self.returned_as and self._definition.has_change_events):
            return None
        if self._definition.is_capped and not is_staging(self.returned_as):
            return Target(self.returned_as, is_capped=True)
        return targets.existing(self._client, self.returned_as)

    def completion(self) -> Completion:
        """Return what the published collection lacks of its definition."""
        later = self._lineage.changes_of(self.returned_as, self.dropped.at)
        return self._completion(later)

    def _completion(self, later: list[CatalogEffect]) -> Completion:
        ns, own = self.returned_as, self.dropped.ns
        completion = Completion(self._client, ns, later)
        if is_staging(ns):
            completion.shortfalls.append(f"{own} has returned, but was dropped again; undo that")
        elif self._name != STORED_FUNCTIONS:
            completion.want_definition(
                self._definition, has_options=self.dropped.options is not None
            )
            if self.dropped.sharding is not None:
                completion.want_sharding(self.dropped.sharding)
        if ns != own and not is_staging(ns):
            completion.shortfalls.append(f"{own} has returned as {ns}, and not under its own name")
        return completion

    def free_name(self) -> str:
        """Return the collection's own name, or else the first unused one that extends it."""
        partner = self.partner
        if partner is not None and partner.returned_as:
            suffix = partner.dropped.ns[partner.dropped.ns.rindex(".") :]
            ns = partner.returned_as.removesuffix(suffix) + _BUCKET_PARTS[suffix]
            if partner.returned_as.endswith(suffix) and self._is_free(ns):
                return ns
        together = [self] if partner is None or partner.returned_as else [self, partner]
        numbers = (n for n in count() if all(one._is_free(one._numbered(n)) for one in together))  # noqa: SLF001
        return self._numbered(next(numbers))

    def _numbered(self, number: int) -> str:
        ns = self.dropped.ns
        end = ns.rindex(".") if self.partner else len(ns)
        return f"{ns[:end]}_restored{number if number > 1 else ''}{ns[end:]}" if number else ns

    def _is_free(self, ns: str) -> bool:
        """The name of an equal view counts as free, because that view is all that there was."""
        found = targets.look_up(self._client, ns)
        return found is None or (found.is_view and found.options == self._definition.options)

    def _is_taken(self, ns: str) -> bool:
        return targets.look_up(self._client, ns) is not None

    def describe(self) -> str:
        """Say how a collection that is not published yet would return."""
        if self.dropped.options is None:
            extent = "without its options and older indexes, which have no history"
        elif self._definition.is_view:
            extent = "as a view"
        else:
            extent = "with its options and indexes"
            extent += ", but without expiry" * self._definition.has_expiry
        ns, other = self.dropped.ns, self.free_name()
        return f"{ns}: returns {extent}" + f"; its name is in use, so it becomes {other}" * (
            other != ns
        )

    def run(self, changes: Iterable[Change], report: Report) -> None:
        if self._definition.is_view:
            self.returned_as = self.free_name()
            self._run({"create": self.returned_as.partition(".")[2], **self._definition.options})
        else:
            for db, command in self._build(changes, report):
                with suppress(OperationFailure):  # the completion repeats it, and reports it
                    run_command(self._client, db, command)
            self.returned_as = self._publish()
        if self.returned_as == self.dropped.ns:
            report.note(f"{self.dropped.ns} has returned")
        self._completion([]).run(report)

    def _build(self, changes: Iterable[Change], report: Report) -> list[tuple[str, Document]]:
        """Create and fill the staging collection. Return the commands that remain, by database."""
        wanted = replace(without_expiry(self._definition), name=self._staging.name)
        # A capped collection exceeds its limits after they were lowered, until the next insert.
        loading = definitions.without_eviction(wanted) if wanted.is_capped else wanted
        if self._starts_anew or wanted.is_time_series:  # measurements have no key to continue by
            self._run({"drop": wanted.name})
        present = targets.look_up(self._client, self._staging.ns)
        if present is None:
            self._run(definitions.create_command(loading))
            present = replace(loading, indexes={}, search_indexes={})
        if wanted.is_time_series:
            self._append(changes, report)
        else:
            filling = writer.Writer(
                self._client, {self.dropped.collection: self._staging}, REBUILDING
            )
            filling.undo(changes, report.add, may_cycle=False)
        present = with_search_indexes(self._client, self._db, present, loading)
        commands = [(self._db, one) for one in definitions.alter_commands(wanted, present)]
        if (sharding := self.dropped.sharding) is not None:
            commands.append(("admin", sharding_command(self._staging.ns, sharding, wanted)))
        return commands

    def _append(self, changes: Iterable[Change], report: Report) -> None:
        skips_validation = self._staging.skips_validation
        options = writer.write_options(REBUILDING, "insert", skips_validation=skips_validation)
        for batch in writer.batches(changes):
            raws = [one.before for one in batch if one.before]
            reply = writer.write(self._client, self._staging, "insert", raws, options)
            for row in reply.get("writeErrors", ()):
                raise WriteError(row["errmsg"], row["code"], row)
            report.add([Reversal(change, None, change.before) for change in batch])

    def _publish(self) -> str:
        while True:
            ns = self.free_name()
            try:
                run_command(self._client, "admin", {"renameCollection": self._staging.ns, "to": ns})
            except OperationFailure as error:
                if error.code != Code.NAMESPACE_EXISTS or not self._is_taken(ns):
                    raise
            else:
                return ns

    def _run(self, command: Document) -> None:
        run_command(self._client, self._db, command)
