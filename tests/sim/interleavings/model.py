"""The documents and queries of the interleaving tester, and the rules that every result obeys.

Some documents are *anchors*. No client deletes them or changes a field that a query reads, although
clients do write other fields. The rest come, go and change at any time. What an operation must
return is therefore known without knowing how it was interleaved.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from sim.workloads.workload import expect

STATES = ("a", "b", "c")
KEYS = 12
FIRST_VOLATILE = 100
INDEXES = {
    "k": {"key": {"k": 1}},
    "s_k": {"key": {"s": 1, "k": 1}},
    "t": {"key": {"t": 1}},
    "t_k": {"key": {"t": 1, "k": -1}},
    "partial": {"key": {"k": -1}, "partialFilterExpression": {"s": "a"}},
    "wildcard": {"key": {"$**": 1}, "wildcardProjection": {"k": 1, "s": 1, "t": 1}},
    "text": {"key": {"w": "text"}},
    "plane": {"key": {"p": "2d"}},
}
UNIQUE = {"key": {"u": 1}, "name": "unique", "unique": True}


def queried_fields(rng):
    """Return random values for all fields that queries read."""
    state, k = rng.choice(STATES), rng.randrange(KEYS)
    tags = rng.sample(range(6), rng.choice([0, 1, 2, 4]))
    return {"s": state, "k": k, "t": tags, "w": f"word{state} other", "p": [k, 0]}


def document(rng, identifier):
    padding = "x" * rng.choice([0, 0, 100, 600])
    is_anchor = identifier < FIRST_VOLATILE
    return {"_id": identifier, "anchor": is_anchor, **queried_fields(rng), "u": [identifier]} | {
        "padding": padding
    }


@dataclass(frozen=True)
class Query:
    """A filter and an order, each in MongoDB's notation and as a Python function."""

    filter: dict
    matches: Callable[[dict], bool]
    sort: dict | None = None
    key: Callable[[dict], object] | None = None

    def of_anchors(self):
        def matches(doc):
            return doc["anchor"] and self.matches(doc)

        return Query({**self.filter, "anchor": True}, matches, self.sort, self.key)


def _filters(rng, ids):
    state, k, tag = rng.choice(STATES), rng.randrange(KEYS), rng.randrange(6)
    states, chosen = rng.sample(STATES, 2), rng.sample(ids, rng.choice([1, 4, 10]))
    return {
        "all": ({}, lambda d: True),
        "equal": ({"s": state}, lambda d: d["s"] == state),
        "in": ({"s": {"$in": states}}, lambda d: d["s"] in states),
        "range": ({"k": {"$gte": k}}, lambda d: d["k"] >= k),
        "both": ({"s": state, "k": {"$lte": k}}, lambda d: d["s"] == state and d["k"] <= k),
        "array": ({"t": tag}, lambda d: tag in d["t"]),
        "arrays": ({"t": {"$in": [tag, 0]}}, lambda d: tag in d["t"] or 0 in d["t"]),
        "or": ({"$or": [{"s": state}, {"k": k}]}, lambda d: d["s"] == state or d["k"] == k),
        "id": ({"_id": chosen[0]}, lambda d: d["_id"] == chosen[0]),
        "ids": ({"_id": {"$in": chosen}}, lambda d: d["_id"] in chosen),
        "other ids": ({"_id": {"$nin": chosen}}, lambda d: d["_id"] not in chosen),
        "expression": ({"$expr": {"$lt": ["$k", k]}}, lambda d: d["k"] < k),
        "text": ({"$text": {"$search": f"word{state}"}}, lambda d: d["s"] == state),
    }


SORTS = {
    "none": (None, None),
    "k": ({"k": 1}, lambda d: d["k"]),
    "k descending": ({"k": -1}, lambda d: -d["k"]),
    "s and k": ({"s": 1, "k": 1}, lambda d: (d["s"], d["k"])),
    "id": ({"_id": 1}, lambda d: d["_id"]),
}
NEAREST = Query({"p": {"$near": [0, 0]}}, lambda d: True, None, lambda d: d["k"])


class Queries:
    """Draws queries from a random part of the kinds, so that a run can lack any of them."""

    def __init__(self, rng, ids):
        self._ids = ids
        self._filters = rng.sample(list(_filters(rng, ids)), rng.randint(2, 8))
        self._sorts = rng.sample(list(SORTS), rng.randint(1, 3))

    def draw(self, rng, *, ordered=True):
        sort = SORTS[rng.choice(self._sorts) if ordered and rng.random() < 0.6 else "none"]
        return Query(*_filters(rng, self._ids)[rng.choice(self._filters)], *sort)


def check_results(query, found, anchors, limit=0):
    """Check the documents that a read has returned, given the anchors in its collection."""
    for doc in found:
        expect(query.matches(doc), f"a result does not match: {doc}")
    if query.key is not None:
        keys = list(map(query.key, found))
        expect(keys == sorted(keys), f"the results are out of order: {keys}")
    returned = [doc["_id"] for doc in found if doc["anchor"]]
    expect(len(set(returned)) == len(returned), f"an unchanged document is repeated: {returned}")
    expect(not limit or len(found) <= limit, f"{len(found)} results exceed the limit")
    missed = [doc for doc in anchors if query.matches(doc) and doc["_id"] not in returned]
    if limit and len(found) == limit:
        missed = [doc for doc in missed if query.key and query.key(doc) < query.key(found[-1])]
    expect(not missed, f"{len(found)} results lack the unchanged {[d['_id'] for d in missed]}")
