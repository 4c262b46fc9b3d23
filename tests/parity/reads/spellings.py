"""Other spellings of a generated read, which have the same meaning."""

from __future__ import annotations

from copy import copy, deepcopy
from itertools import islice

from parity.reads.queries import RANGES, SCALAR_PATHS

_NUMERIC = ("_id", "k")
"""These are never missing, so an expression orders them as a filter does."""


class Speller:
    """Rewrites a copy of one query. Each method returns whether it has changed the command.

    Args:
        views: For the collections that have one under the query's collation, a view that equals it.
    """

    def __init__(self, source, query, views):
        self._source, self._views = source, views
        self.query = copy(query)
        self._command = self.query.command = deepcopy(query.command)
        self._kind = next(iter(self._command))
        self._stages = self._command.get("pipeline", [])
        places = [(self._command, "filter"), (self._command, "query")]
        places += [(stage, "$match") for stage in self._stages[:1]]
        self._filter = next((parent[name] for parent, name in places if name in parent), {})

    def respelled(self, *, is_single=False):
        """Return the query in one to three other ways at once, or None if none applies."""
        ways = (
            self.renamed,
            self.as_expression,
            self.joining_views,
            self.behind_join,
            self.on_view,
        )
        if is_single:  # a higher cost then has one cause
            applied = (way for way in self._source.random.sample(ways, len(ways)) if way())
            self.query.spellings = [way.__name__ for way in islice(applied, 1)]
            return self.query if self.query.spellings else None
        chosen = self._source.random.sample(ways, self._source.expand((1, 2, 3)))
        self.query.spellings = [way.__name__ for way in ways if way in chosen and way()]
        return self.query if self.query.spellings else None

    def renamed(self):
        path = next(iter(self._filter), None)
        if not self._stages or path not in SCALAR_PATHS or "." in path:
            return False
        self._filter[f"other{path}"] = self._filter.pop(path)
        rename, removal = {"$set": {f"other{path}": f"${path}"}}, {"$unset": f"other{path}"}
        self._stages[:1] = [rename, self._stages[0], removal]
        return True

    def as_expression(self):
        if (expression := self._expression(self._filter)) is None:
            return False
        self._filter.clear()
        self._filter["$expr"] = {"$and": [expression, {"$ne": ["$_id", "$$REMOVE"]}]}
        return True

    def _expression(self, spec):
        if len(spec) != 1:
            return None
        ((path, condition),) = spec.items()
        if path in ("$and", "$or"):
            parts = [self._expression(part) for part in condition]
            return None if None in parts else {path: parts}
        stored = path.removeprefix("other")
        if stored not in SCALAR_PATHS or condition is None:
            return None
        ((op, value),) = (condition if type(condition) is dict else {"$eq": condition}).items()
        if op == "$in":
            return {"$or": [{"$eq": [self._constant(each), f"${path}"]} for each in value]}
        if op in ("$eq", "$ne") or (op in RANGES and stored in _NUMERIC):
            return {op: [f"${path}", self._constant(value)]}
        return None

    def _constant(self, value):
        if self._kind in ("aggregate", "find") and self._source.chance(0.3):
            let = self._command.setdefault("let", {})
            let[name := f"constant{len(let)}"] = {"$literal": value}
            return f"$${name}"
        if type(value) is int and self._source.chance(0.4):
            return self._source.expand(({"$toInt": str(value)}, {"$subtract": [value + 1, 1]}))
        return {"$literal": value}

    def joining_views(self):
        joins = [stage.get("$lookup") or stage.get("$graphLookup", {}) for stage in self._stages]
        joins = [join for join in joins if join.get("from") in self._views]
        for join in joins:
            join["from"] = self._views[join["from"]]
        return bool(joins)

    def behind_join(self):
        names = [next(iter(stage)) for stage in self._stages]
        end = next(
            (at for at, name in enumerate(names) if name not in ("$limit", "$match", "$sort")),
            len(names),
        )
        if not end:
            return False
        if "$expr" in self._filter:
            self._filter["$expr"] = {"$and": [self._filter["$expr"], {"$isArray": "$unused"}]}
        same = {"$match": {"$expr": {"$eq": ["$_id", "$$id"]}}}
        join = {"from": "absent", "let": {"id": "$_id"}, "pipeline": [same], "as": "unused"}
        self._stages[:end] = [{"$lookup": join}, *self._stages[:end], {"$unset": "unused"}]
        return True

    def on_view(self):
        self._command[self._kind] = self._views.get(self.query.name, self.query.name)
        return self.query.name in self._views
