"""What a request needs, derived from its text, the data and their placement.

A request must neither fail nor wait because of anything else. This model knows nothing of how the
servers work. Where MongoDB needs more than the data explains, `exceptions` has a row.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import pairwise

from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.filters import compile_filter
from sim.explorer.dataset import (
    KEYS,
    MAIN,
    MISSING,
    OTHER,
    SECOND_DB,
    A,
    B,
    document,
    initial_steps,
)
from sim.explorer.outages.site import FAR, PLACEMENTS
from sim.explorer.steps import DB, Transaction

PREPARED = document(25)
"""The document that an undecided transaction inserts into `MAIN`."""
VIEWS = {
    step.command["create"]: step.command for step in initial_steps("none") if step.name == "create"
}
CACHED = {(DB, name) for name in (MAIN, OTHER, MISSING, *VIEWS)} | {(SECOND_DB, "audit")}
"""The collections that each router has used."""


@dataclass
class Needs:
    """The needs of one request.

    Attributes:
        shards: Those that have documents or definitions which it could use.
        read, written: The collections whose documents it uses, as (database, name).
        redefined: Those whose definition it changes.
        meets_prepared: Whether its result could depend on `PREPARED`.
    """

    layout: str
    shards: set = field(default_factory=set)
    read: set = field(default_factory=set)
    written: set = field(default_factory=set)
    redefined: set = field(default_factory=set)
    meets_prepared: bool = False

    @property
    def used(self):
        return self.read | self.written | self.redefined

    def is_sharded(self, collection):
        return collection[0] == DB and collection[1] in PLACEMENTS[self.layout]

    def add_step(self, step):
        if isinstance(step, Transaction):
            for each in step.steps:
                self.add_step(each)
            return
        command, name = step.command, step.command[step.name]
        if "pipeline" in command:
            self._add_pipeline(name, command["pipeline"])
        elif step.name == "bulkWrite":
            for row in command["ops"]:
                name = command["nsInfo"][next(iter(row.values()))]["ns"].partition(".")[2]
                change = row.get("updateMods")
                self._add_write(DB, name, row.get("filter", row.get("document")), change)
        elif step.writes and not step.is_ddl:
            for row in command.get(step.declaration.statements, [command]):
                query = row if step.name == "insert" else row.get("q", row.get("query"))
                self._add_write(step.db, name, query, row.get("u", row.get("update")))
        elif step.declaration.read_concern:
            self._add_pipeline(name, [{"$match": command.get("filter", command.get("query", {}))}])
            if step.name == "mapReduce":  # its scripts may call stored functions
                self._add_pipeline("system.js", [])
        elif step.name != "getMore":
            self._add_definitions(step)

    def _add_definitions(self, step):
        """Add a command that describes or changes collections, wherever they are."""
        command = step.command.get("explain", step.command)
        name = next(iter(command.values()))
        names = [name, *filter(None, [command.get("to")])] if type(name) is str else [MAIN, OTHER]
        if step.name == "filemd5":
            names = ["fs.chunks"]
        for each in names:
            collection = DB, each.removeprefix(f"{DB}.")
            (self.redefined if step.writes else self.read).add(collection)
            self.shards |= {A, *self._owners(*collection, {} if type(name) is str else None)}
        self.meets_prepared |= step.writes

    def _add_write(self, db, name, query, change):
        self.written.add((db, name))
        self._add_documents(db, name, query)
        if change and "k" in (new := change.get("$set", change)):
            self._add_documents(db, name, {"k": new["k"]})

    def _add_pipeline(self, name, stages, query=None):
        if name in VIEWS:
            self.shards.add(A)  # the primary shard has the definition
            self.read.add((DB, name))
            name, stages = VIEWS[name]["viewOn"], [*VIEWS[name]["pipeline"], *stages]
        if type(name) is str:
            self.read.add((DB, name))
            self._add_documents(DB, name, query or next(iter(stages), {}).get("$match", {}))
        for stage in stages:
            ((kind, spec),) = stage.items()
            if kind == "$unionWith":
                self._add_pipeline(spec["coll"], spec["pipeline"])
            elif kind in ("$lookup", "$graphLookup"):  # each joins `j` to `k`
                self._add_pipeline(spec["from"], [], {"k": {"$in": [30 - key for key in KEYS]}})
            elif kind in ("$merge", "$out"):
                into = spec["into"] if kind == "$merge" else spec
                into = (DB, into) if type(into) is str else (into["db"], into["coll"])
                (self.written if kind == "$merge" else self.redefined).add(into)
                self._add_documents(*into, {})
                self.shards.add(B if into[0] == SECOND_DB else A)

    def _add_documents(self, db, name, query):
        self.shards |= self._owners(db, name, query)
        self.meets_prepared |= (db, name) == (DB, MAIN) and _matches(query, PREPARED)

    def _owners(self, db, name, query):
        """Return the shards that could have a match, by the condition on the shard key."""
        if not self.is_sharded((db, name)):
            return {B if db == SECOND_DB else A}
        if query is None:
            return set()
        chunks = PLACEMENTS[self.layout][name]
        is_key = "k" in query and type(query["k"]) is not list
        condition = {"k": query["k"]} if is_key else {}
        return {
            chunks[low]
            for low, high in pairwise([*chunks, FAR + 1])
            if any(_matches(condition, {"k": k}) for k in (low, *range(-1, 100)) if low <= k < high)
        }


def _matches(query, candidate):
    return compile_filter(query, DEFAULT_CONTEXT).matches(candidate, {})


def needs_of(steps, layout):
    needs = Needs(layout)
    for step in steps:
        needs.add_step(step)
    return needs
