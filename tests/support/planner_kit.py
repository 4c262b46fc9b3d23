"""An in-memory collection without a storage engine, for query planner tests."""

from __future__ import annotations

from typing import Any

from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.context import CompileContext, Env, make_env
from psdb_query.filters import compile_filter
from psdb_query.projection import compile_projection
from psdb_query.sorting import compile_sort
from psdb_shardsvr.planning import Plan, Query, plan_query
from psdb_store.indexes.kinds import make_index
from psdb_store.records.changes import Changes
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.rows import Rows, deletes, inserts, updates

ENV: Env = make_env(DatetimeMS(1_700_000_000_000))
SKIP_SCANS = CompileContext(skip_scans=True)
"""The default context of the planner tests, so that they cover every kind of plan."""


class Kit:
    """A collection whose documents and indexes the test modifies directly."""

    def __init__(self, documents: list[Document] = [], indexes: list[Document] = []) -> None:  # noqa: B006
        self.collection = Collection("test", "c", bytes(16), {})
        self.add_index({"key": {"_id": 1}, "name": "_id_"})
        for spec in indexes:
            self.add_index(spec)
        for document in documents:
            self.insert(document)

    def add_index(self, spec: Document) -> None:
        named = {"name": "_".join(f"{k}_{v}" for k, v in spec["key"].items()), **spec}
        index = make_index(self.collection, {"v": 2, **named}, 0)
        records = list(self.collection.records.values())
        self.collection.indexes[named["name"]] = index
        self.collection.index_list_changed()
        if named["name"] == "_id_":
            self.collection.id_index = index
            return
        for record in records:
            keys, paths = index.keys_and_paths(record.document())
            index.note_paths(paths)
            index.add(keys, record.rid)

    def _write(self, rows: Rows) -> list[Record]:
        changes = Changes(self.collection, by="")
        changes.compute(rows)
        return changes.publish(0, [])

    def insert(self, document: Document) -> Record:
        rid = self.collection.next_rid
        document = {"_id": rid, **document}
        rows = inserts(self.collection, [bson_codec.encode(document)], [document])
        rows.rids = [rid]
        return self._write(rows)[0]

    def update(self, record: Record, document: Document) -> Record:
        old = record.document()
        document = {"_id": old["_id"], **document}
        raws = [bson_codec.encode(document)]
        return self._write(updates(self.collection, [record], raws, [document], [old]))[0]

    def delete(self, record: Record) -> None:
        self._write(deletes(self.collection, [record]))

    def plan(
        self,
        query: Document,
        *,
        sort: Document | None = None,
        projection: Document | None = None,
        env: Env = ENV,
        context: CompileContext = SKIP_SCANS,
        **options: Any,
    ) -> Plan:
        chosen = compile_filter(query, context)
        return plan_query(
            Query(
                self.collection,
                chosen,
                env,
                sort=None if sort is None else compile_sort(sort, context),
                collation=context.collation,
                projection=(
                    None if projection is None else compile_projection(projection, context, chosen)
                ),
                **options,
            )
        )

    def find(self, query: Document, *, batch: int = 7, **options: Any) -> list[Document]:
        return run(self.plan(query, **options), batch)

    def ids(self, query: Document, **options: Any) -> list[Any]:
        return [document["_id"] for document in self.find(query, **options)]

    def explain(
        self, query: Document, verbosity: str = "executionStats", **options: Any
    ) -> Document:
        return self.plan(query, **options).explain(verbosity)

    def winning(self, query: Document, **options: Any) -> Document:
        plan: Document = self.explain(query, "queryPlanner", **options)["queryPlanner"][
            "winningPlan"
        ]
        return plan


def run(plan: Plan, batch: int = 7) -> list[Document]:
    """Execute a plan and return all documents."""
    execution = plan.open()
    found: list[Document] = []
    while not execution.done:
        found += [record.document() for record in execution.next_batch(batch)]
    return found


def stages_of(plan: Document) -> list[str]:
    """Return the stage names of a plan in depth-first preorder."""
    names = [plan["stage"]]
    for child in [plan["inputStage"]] if "inputStage" in plan else plan.get("inputStages", []):
        names += stages_of(child)
    return names
