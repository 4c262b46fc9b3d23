"""The return of indexes, options and the shard key to a collection that exists.

As with a document, a part that someone has dropped or changed since is left alone. A TTL index
returns without its expiry, which would at once delete the documents that have aged meanwhile.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.recovery.undo import targets
from psdb.recovery.undo.lineage import CatalogEffect, is_staging
from psdb.recovery.undo.report import Report, shell_command
from psdb.terminal.messages import error_summary
from psdb_base import collection_definitions as definitions
from psdb_base.collection_definitions import Definition
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_EXPIRY: Final = "expireAfterSeconds"


class Repair(NamedTuple):
    """A command that returns a part of a definition."""

    part: str
    db: str
    command: Document


class Completion:
    """What a collection lacks of its former definition.

    Args:
        later: The collection's catalog changes since it lost that definition.

    Attributes:
        repairs: The commands that return what can return.
        shortfalls: What will then still not be as before.
    """

    def __init__(self, client: MongoClient[Any], ns: str, later: list[CatalogEffect]) -> None:
        self._client, self.ns, self._later = client, ns, later
        self._db, _, self._name = ns.partition(".")
        self._present = None if is_staging(ns) else targets.look_up(client, ns)
        self.repairs: list[Repair] = []
        self.shortfalls: list[str] = []

    def want_index(self, spec: Document) -> None:
        name, present = spec["name"], self._present
        if present is None:  # `createIndexes` would create the collection
            self.shortfalls.append(
                f"the collection of the index {name} was dropped since; undo that first"
            )
            return
        wanted = definitions.from_listing({"name": self._name, "options": present.options}, [spec])
        spec, now = wanted.indexes[name], present.indexes.get(name)
        if now is None and any(
            one.change.get("index") == name for one in self._asked("dropIndexes")
        ):
            self.shortfalls.append(f"the index {name} of {self.ns} was dropped again since")
            return
        if now is None:
            now = _without_expiry(spec)
            lasting = replace(wanted, indexes={name: now})
            (command,) = definitions.alter_commands(lasting, replace(wanted, indexes={}))
            self.repairs.append(Repair(f"the index {name}", self._db, command))
        if definitions.changed_fields(spec, now) == [_EXPIRY] and _EXPIRY not in now:
            self._add_expiry({"index": {"name": name, _EXPIRY: spec[_EXPIRY]}})
        elif definitions.changed_fields(spec, now):
            self.shortfalls.append(f"the index {name} of {self.ns} has another definition now")

    def want_definition(self, wanted: Definition, *, has_options: bool) -> None:
        if (present := self._present) is None:
            self.shortfalls.append(f"{self.ns} no longer exists")
            return
        for spec in wanted.indexes.values():
            self.want_index(spec)
        options = wanted.options if has_options else present.options
        if _EXPIRY in options and _EXPIRY not in present.options:
            self._add_expiry({_EXPIRY: options[_EXPIRY]})
            options = _without_expiry(options)
        present = with_search_indexes(self._client, self._db, present, wanted)
        found = present.search_indexes or {}
        search = None if not wanted.search_indexes else found | wanted.search_indexes
        wanted = replace(present, options=options, search_indexes=search)
        if not definitions.differences(wanted, present):
            return
        if self._asked("collMod") or not definitions.can_alter(wanted, present):
            self.shortfalls.append(f"the options or search indexes of {self.ns} have changed since")
        else:
            commands = definitions.alter_commands(wanted, present)
            self.repairs += [Repair("an option or search index", self._db, one) for one in commands]

    def want_sharding(self, arguments: Document) -> None:
        if self._present is None:
            return
        if self._client[self._db].command("collStats", self._name).get("sharded"):
            return
        if any(one.verb == "renameCollection" and one.is_automatic for one in self._later):
            self.shortfalls.append(f"{self.ns} was unsharded or moved since")
        else:
            command = sharding_command(self.ns, arguments, self._present)
            self.repairs.append(Repair("the shard key", "admin", command))

    def _asked(self, verb: str) -> list[CatalogEffect]:
        return [one for one in self._later if one.verb == verb and not one.is_automatic]

    def _add_expiry(self, change: Document) -> None:
        resume = shell_command(self._db, {"collMod": self._name, **change})
        self.shortfalls.append(f"expiry stays off, since it deletes documents; to resume: {resume}")

    def describe(self) -> list[str]:
        return [f"{self.ns}: {one.part} returns" for one in self.repairs]

    def run(self, report: Report) -> None:
        for part, db, command in self.repairs:
            try:
                run_command(self._client, db, command)
            except OperationFailure as error:
                report.fail(
                    f"{part} of {self.ns} cannot return: {error_summary(error)}; this has failed: "
                    f"{shell_command(db, command)}"
                )
            else:
                report.note(f"{part} of {self.ns} has returned")
        for text in self.shortfalls:
            report.fail(text)


def is_redefined(present: Definition, index: str, since: CatalogEffect) -> bool:
    """Return whether an index, or with an empty name the options, differ from before a change.

    An index that is missing now does not count; only a drop can have removed it.
    """
    before = since.change["spec"] if since.verb == "dropIndexes" else since.change.get("before")
    if not index:
        earlier = definitions.from_listing({"name": present.name, "options": before}, [])
        return bool(definitions.differences(earlier, replace(present, indexes={})))
    if index not in present.indexes or before is None:
        return index in present.indexes
    earlier = definitions.from_listing({"name": present.name}, [before])
    return bool(definitions.changed_fields(earlier.indexes[index], present.indexes[index]))


def without_expiry(definition: Definition) -> Definition:
    indexes = {name: _without_expiry(spec) for name, spec in definition.indexes.items()}
    return replace(definition, options=_without_expiry(definition.options), indexes=indexes)


def _without_expiry(options: Document) -> Document:
    return {name: value for name, value in options.items() if name != _EXPIRY}


def with_search_indexes(
    client: MongoClient[Any], db: str, present: Definition, wanted: Definition
) -> Definition:
    """Add the search indexes that a collection has, if any are wanted."""
    if not wanted.search_indexes:
        return present
    rows = map(dict, client[db][present.name].list_search_indexes())
    return definitions.with_search_indexes(present, rows)


def sharding_command(ns: str, arguments: Document, definition: Definition) -> Document:
    simple = {"collation": {"locale": "simple"}} if "collation" in definition.options else {}
    return {"shardCollection": ns, **arguments, **simple}


def run_command(client: MongoClient[Any], db: str, command: Document) -> None:
    client[db].command(definitions.durable(command), codec_options=bson_codec.OPTIONS)
