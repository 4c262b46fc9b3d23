"""The return of dropped collections, views and indexes.

A collection is rebuilt under a staging name that follows from its old UUID, and then renamed. It
therefore appears at once with its documents and indexes, and an application that has taken its name
is not disturbed. A repeated undo needs no state of its own: it continues a staging collection that
exists, and the journal shows whether one has been renamed.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count
from typing import Any, Final

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import OperationFailure, WriteError

from psdb.cli.messages import error_summary
from psdb.recovery.undo import targets, writer
from psdb.recovery.undo.losses import Change, Dropped
from psdb.recovery.undo.mistake import Mistake, is_staging, staging_namespace
from psdb.recovery.undo.report import Report, shell_command
from psdb.recovery.undo.reversal import Reversal
from psdb.recovery.undo.targets import Target
from psdb_base import collection_definitions as definitions
from psdb_base.collection_definitions import STORED_FUNCTIONS, Definition
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code
from psdb_store.records.collection import split_options

_EXPIRY: Final = "expireAfterSeconds"


class Rebuilding:
    """The return of one collection or view.

    Attributes:
        returned_as: Its present name if an earlier undo has completed it, and otherwise empty.
    """

    def __init__(self, client: MongoClient[Any], mistake: Mistake, dropped: Dropped) -> None:
        self._client, self.dropped = client, dropped
        self._db, _, self._name = dropped.ns.partition(".")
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
        self._staging = Target(staging, targets.may_skip_validation(client, staging))
        created = mistake.last_creation(staging)
        present = mistake.present_name(staging, created.at if created else dropped.at)
        # Without the backup, an earlier undo did not know the options. Few can be added later.
        has_options = bool(_without_expiry(self._definition).options)
        self._starts_anew = bool(has_options and created and not created.change["options"])
        self.returned_as = "" if present == staging or self._starts_anew else present
        if self._definition.is_view:
            self.returned_as = self.free_name() if self._is_taken(self.free_name()) else ""

    @property
    def indexes(self) -> list[Document]:
        return list(self._definition.indexes.values())

    @property
    def can_be_completed(self) -> bool:
        """Whether it has returned, and can still receive what only a backup has."""
        is_keyed = self._definition.has_change_events and not self._definition.is_capped
        return is_keyed and bool(self.returned_as) and not is_staging(self.returned_as)

    def free_name(self) -> str:
        """Return the collection's own name, or else the first unused one that extends it.

        The name of an equal view counts as unused, because that view is all that there was.
        """
        if self._name == STORED_FUNCTIONS:  # they work under no other name, and are merged
            return self.dropped.ns
        for number in count():
            ns = (
                f"{self.dropped.ns}_restored{number if number > 1 else ''}"
                if number
                else self.dropped.ns
            )
            found = targets.look_up(self._client, ns)
            if found is None or (found.is_view and found.options == self._definition.options):
                break
        return ns

    def _is_taken(self, ns: str) -> bool:
        return targets.look_up(self._client, ns) is not None

    def describe(self) -> str:
        ns = self.dropped.ns
        if is_staging(self.returned_as):
            return f"{ns}: has already returned, and was dropped again"
        if self.returned_as:
            return f"{ns}: has already returned as {self.returned_as}"
        if self.dropped.options is None:
            extent = "without its options and older indexes, which have no history"
        elif self._definition.is_view:
            extent = "as a view"
        else:
            extent = (
                "with its options and indexes"
                + ", but without expiry" * self._definition.has_expiry
            )
        other = self.free_name()
        return f"{ns}: returns {extent}" + f"; its name is in use, so it becomes {other}" * (
            other != ns
        )

    def run(self, changes: Iterable[Change], report: Report) -> None:
        if self._definition.is_view:
            ns = self.free_name()
            self._run({"create": ns.partition(".")[2], **self._definition.options})
        elif self._name == STORED_FUNCTIONS:  # no rename may have that target
            ns = self.dropped.ns
            self._fill(Target(ns), changes, report)
        else:
            failures = self._complete(self._build(changes, report))
            ns = self._publish()
            for db, command, reason in failures:
                name = ns if db == "admin" else ns.partition(".")[2]
                final = command | {next(iter(command)): name}
                report.fail(f"{reason}; this has failed: {shell_command(db, final)}")
        report.note(f"{self.dropped.ns} has returned" + f" as {ns}" * (ns != self.dropped.ns))
        expiring = _expiry_commands(replace(self._definition, name=ns.partition(".")[2]))
        for command in expiring:
            report.note(_expiry_note(self._db, command))

    def _build(self, changes: Iterable[Change], report: Report) -> list[tuple[str, Document]]:
        """Create and fill the staging collection. Return the commands that remain, by database."""
        wanted = replace(_without_expiry(self._definition), name=self._staging.name)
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
            self._fill(self._staging, changes, report)
        altering = definitions.alter_commands(wanted, self._with_search(present, loading))
        commands = [(self._db, command) for command in altering]
        if self.dropped.sharding is not None:
            command = {"shardCollection": self._staging.ns, **self.dropped.sharding}
            simple = {"collation": {"locale": "simple"}} if "collation" in wanted.options else {}
            commands.append(("admin", command | simple))
        return commands

    def _complete(self, commands: list[tuple[str, Document]]) -> list[tuple[str, Document, str]]:
        """Run commands that the documents can do without. Return those that fail, and why."""
        failures = []
        for db, command in commands:
            try:
                _run(self._client, db, command)
            except OperationFailure as error:
                failures.append((db, command, error_summary(error)))
        return failures

    def _with_search(self, present: Definition, wanted: Definition) -> Definition:
        """Add the search indexes that an interrupted undo may have created."""
        if not wanted.search_indexes:
            return present
        collection = self._client[self._db][present.name]
        return definitions.with_search_indexes(present, map(dict, collection.list_search_indexes()))

    def _fill(self, target: Target, changes: Iterable[Change], report: Report) -> None:
        filling = writer.Writer(self._client, {self.dropped.uuid: target})
        filling.undo_each(changes, report.add, may_cycle=False)

    def _append(self, changes: Iterable[Change], report: Report) -> None:
        for batch in writer.batches(changes):
            raws = [one.before for one in batch if one.before]
            reply = writer.write(self._client, self._staging, "insert", raws)
            for row in reply.get("writeErrors", ()):
                raise WriteError(row["errmsg"], row["code"], row)
            for change in batch:
                report.add(Reversal(change, None, change.before))

    def _publish(self) -> str:
        while True:
            ns = self.free_name()
            try:
                _run(self._client, "admin", {"renameCollection": self._staging.ns, "to": ns})
            except OperationFailure as error:
                if error.code != Code.NAMESPACE_EXISTS or not self._is_taken(ns):
                    raise
            else:
                return ns

    def _run(self, command: Document) -> None:
        _run(self._client, self._db, command)


def describe_index(ns: str, spec: Document) -> str:
    result = "is only printed, because it expires documents" if _EXPIRY in spec else "returns"
    return f"{ns}: the index {spec['name']} {result}"


def restore_index(client: MongoClient[Any], ns: str, spec: Document, report: Report) -> None:
    """Create a dropped index again, unless it exists or would expire documents."""
    db, _, name = ns.partition(".")
    present = None if is_staging(ns) else targets.look_up(client, ns)
    if present is None:  # `createIndexes` would create the collection
        report.fail(
            f"the collection of the index {spec['name']} was dropped since; undo that first"
        )
        return
    wanted = definitions.from_listing({"name": name, "options": present.options}, [spec])
    (command,) = definitions.alter_commands(wanted, replace(wanted, indexes={}))
    if _EXPIRY in spec:
        report.note(_expiry_note(db, command))
        return
    try:
        _run(client, db, command)
    except OperationFailure as error:
        report.fail(f"the index {spec['name']} of {ns} cannot return: {error_summary(error)}")
    else:
        report.note(f"the index {spec['name']} of {ns} has returned")


def _without_expiry(definition: Definition) -> Definition:
    options = {name: value for name, value in definition.options.items() if name != _EXPIRY}
    indexes = {name: spec for name, spec in definition.indexes.items() if _EXPIRY not in spec}
    return replace(definition, options=options, indexes=indexes)


def _expiry_commands(definition: Definition) -> list[Document]:
    return definitions.alter_commands(definition, _without_expiry(definition))


def _expiry_note(db: str, command: Document) -> str:
    return f"expiry stays off, since it deletes documents; to resume: {shell_command(db, command)}"


def _run(client: MongoClient[Any], db: str, command: Document) -> None:
    client[db].command(definitions.durable(command), codec_options=bson_codec.OPTIONS)
