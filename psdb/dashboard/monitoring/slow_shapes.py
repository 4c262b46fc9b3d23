"""Slow operations grouped by query shape, which is a query without its constants.

One request can leave an entry on the router and several on each shard. The router's entry has the
time that the client waited, and the shards' entries have the plans and the work. The entries share
no identifier, so a shard's entry is assigned to a router's by its time and its query.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from psdb.dashboard.data import index_advice
from psdb.dashboard.data.index_advice import Advice, Reason
from psdb.dashboard.monitoring.operation_rows import end_ms, logged_query, slow_row
from psdb_base.documents.values import Document
from psdb_query.stages.namespaces import foreign_names
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declared

_CLOCK_SKEW_MS: Final = 20
_JOIN_NAMES: Final = frozenset({"from", "coll", "localField", "foreignField", "connectToField"})
"""The arguments of a join that are names, not constants."""
_INDEX_FIELD: Final = re.compile(r"[{,] ([^{,:]+): (-?1)\b")


@dataclass(frozen=True, eq=False)
class Entry:
    """A slow operation on one server.

    Attributes:
        fields: The fields that the query's filter restricts.
        joins: The indexes that its joins need.
        foreign: The namespaces that the stages of its pipeline read or write.
        cursor: The id of the cursor that it left open or continued, if the server logged one.
    """

    row: Document
    query: Document
    shape: str
    end: float
    fields: frozenset[str]
    joins: list[Advice]
    foreign: frozenset[str]
    is_routed: bool
    cursor: int | None

    @classmethod
    def of(cls, line: Document, address: str, *, is_router: bool) -> Entry:
        row, query = slow_row(line, address), logged_query(line)
        shape = shape_of(query.get("pipeline", query.get("filter"))) if row["filter"] else ""
        joins = list(index_advice.for_joins(query.get("pipeline")))
        fields = index_advice.filtered_fields(query)
        names = foreign_names(query.get("pipeline", []), row["ns"].partition(".")[0])
        foreign = frozenset(map(".".join, names))
        # A router also lists the entries of a shard in its process. Only a shard has plans.
        is_routed = is_router and not row["plan"]
        cursor = line["attr"].get("cursorid")
        return cls(row, query, shape, end_ms(row), fields, joins, foreign, is_routed, cursor)

    @property
    def command(self) -> str:
        """The command, or for a `getMore` the one that opened the cursor."""
        if self.row["command"] == "getMore" and self.query:
            return "aggregate" if "pipeline" in self.query else "find"
        return str(self.row["command"])

    def includes(self, part: Entry) -> bool:
        """Return whether a shard's entry can be a part of this entry of a router."""
        # The parts of a request that was interrupted or has failed can end after it.
        moment = part.end - part.row["ms"] if part.end > self.end else part.end
        if not -_CLOCK_SKEW_MS <= self.end - moment <= self.row["ms"] + _CLOCK_SKEW_MS:
            return False
        database = self.row["ns"].partition(".")[0]
        for name, pattern, _ in self.joins:
            if part.row["ns"] == f"{database}.{name}" and part.fields <= pattern.key.keys():
                return True
        # A stage sends a pipeline of its own, or writes. Only the joins above send a `find`.
        if part.row["ns"] in self.foreign and part.command != "find":
            return True
        # The log omits the namespaces of a `bulkWrite`.
        if self.command == "bulkWrite" and declared(part.command).kind is Kind.WRITE:
            return True
        if self.row["ns"] != part.row["ns"]:
            return False
        # A router does not decode every command, and each shard's batch has its own first write.
        if not self.shape or "q" in self.query:
            return bool(self.row["command"] == part.row["command"])
        return self.command == part.command and self.fields <= part.fields


def shape_of(value: Any) -> str:
    """Return a filter or pipeline with `?` for each constant and each list of constants."""
    if isinstance(value, dict):
        fields = [f"{name}: {_field_shape(name, value[name])}" for name in sorted(value)]
        return f"{{ {', '.join(fields)} }}" if fields else "{}"
    if isinstance(value, list):
        items = [shape_of(item) for item in value]
        return f"[{', '.join(items)}]" if set(items) - {"?"} else "?"
    return value if isinstance(value, str) and value.startswith("$") else "?"


def _field_shape(name: str, value: Any) -> str:
    if name in ("$lookup", "$graphLookup", "$unionWith"):
        named = value.items() if isinstance(value, dict) else [("coll", value)]
        return shape_of({key: f"${one}" if key in _JOIN_NAMES else one for key, one in named})
    return str(value) if name in ("$sort", "$exists") else shape_of(value)


def group(entries: Iterable[Entry]) -> list[tuple[Document, list[Advice]]]:
    """Return a row and the index advice for each shape, in descending order of total time."""
    shapes: dict[tuple[str, ...], dict[Entry, list[Entry]]] = {}
    # The Plan tab runs `explain`, which would otherwise displace the application's queries.
    for request, parts in _requests([one for one in entries if one.command != "explain"]).items():
        named = _named(request, parts)
        key = named.row["ns"], named.command, named.shape, named.row["sort"]
        shapes.setdefault(key, {})[request] = parts
    return sorted(map(_summary, shapes.values()), key=lambda pair: -pair[0]["totalMs"])


def _requests(entries: list[Entry]) -> dict[Entry, list[Entry]]:
    """Map the entry of each client request to its entries on the shards."""
    routed = [entry for entry in entries if entry.is_routed]
    requests: dict[Entry, list[Entry]] = {entry: [] for entry in routed}
    for part in entries:
        if not part.is_routed:
            distances = {
                one: (one.row["filter"] != part.row["filter"], abs(one.end - part.end))
                for one in routed
                if one.includes(part)
            }
            request = min(distances, key=distances.__getitem__, default=part)
            requests.setdefault(request, []).append(part)
    return requests


def _named(request: Entry, parts: list[Entry]) -> Entry:
    return request if request.shape or not parts else parts[0]


def _summary(requests: dict[Entry, list[Entry]]) -> tuple[Document, list[Advice]]:
    slowest = max(requests, key=lambda entry: entry.row["ms"])
    example = _named(slowest, requests[slowest])
    parts = [part.row for parts in requests.values() for part in parts]
    row: Document = {name: example.row[name] for name in ("ns", "filter", "sort", "truncated")} | {
        "command": example.command,
        "count": _count_runs(requests),
        "totalMs": sum(entry.row["ms"] for entry in requests),
        "maxMs": slowest.row["ms"],
        "at": max(requests, key=lambda entry: entry.end).row["at"],
        "plans": sorted({part["plan"] for part in parts} - {""}),
        "errors": sorted({entry.row["error"] for entry in requests} - {""}),
        "servers": sorted({part["server"] for part in parts or [slowest.row]}),
        "docs": _sum(parts, "docs"),
        "returned": _sum(parts, "returned"),
    }
    problem = _problem(example.query, [part for part in parts if part["ns"] == row["ns"]])
    return row, index_advice.advise(row["ns"].partition(".")[2], example.query, problem)


def _count_runs(requests: dict[Entry, list[Entry]]) -> int:
    """Count the runs of a query. All batches of a cursor are one run, whichever were slow."""
    first = [entry.cursor for entry in requests if entry.row["command"] != "getMore"]
    routed = [entry for entry in requests if entry.is_routed]
    # A router also reads its shards' cursors between the requests of its client.
    inner = {part.cursor for entry in routed for part in requests[entry]}
    cursors = {entry.cursor for entry in requests if entry.is_routed or entry.cursor not in inner}
    return max(1, len(first) + len(cursors - {None, *first}))


def _sum(rows: list[Document], field: str) -> int | None:
    counts = [row[field] for row in rows if row[field] is not None]
    return sum(counts) if counts else None


def _problem(query: Document, rows: list[Document]) -> Reason | None:
    plans = {row["plan"] for row in rows}
    examined = max(_sum(rows, "docs") or 0, _sum(rows, "keys") or 0)
    returned = _sum(rows, "returned") or 0
    if any("COLLSCAN" in plan for plan in plans):
        only_filters = not (query.get("sort") or query.get("pipeline"))
        is_best = only_filters and index_advice.is_unselective(examined, returned)
        return None if is_best else Reason.SCAN
    if index_advice.is_wasteful(examined, returned):
        return Reason.WASTE
    # The log does not record sort stages, but it names the index.
    keys = [{path: int(order) for path, order in _INDEX_FIELD.findall(plan)} for plan in plans]
    patterns = index_advice.patterns_of(query)
    is_sorted = all(one.is_sorted_by(key) for one in patterns for key in keys if key)
    return None if is_sorted else Reason.SORT
