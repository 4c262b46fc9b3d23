"""Interleaved transactions of several sessions, mixed with ordinary writes and reads.

The steps run one at a time, so none may wait for another. Writes outside a transaction therefore
avoid the documents that an open transaction may have written.
"""

from __future__ import annotations

from parity.generators.grammar import Weighted
from psdb.compat.cases import Collection, Effect, Leeway, Step

KEYS = range(8)
WAIT_MS_MAX = 3000
"""Ends a wait that shrinking has caused by removing a commit."""


def collections(source, sharded):
    """Return two collections. If sharded, `c` has the keys from 4 upward on the second shard."""
    documents = [{"_id": key, "u": key, "v": 0} for key in KEYS if key % 4 != 3]
    unique = not sharded and source.chance(0.5)
    indexes = [{"key": {"u": 1}, "name": "u_1", "unique": unique}]
    placement = {"shard_key": {"_id": 1}, "split": {"_id": 4}} if sharded else {}
    return Collection("c", documents, {}, indexes, **placement), Collection("f", documents)


def point_write(name, key):
    change = ({"$inc": {"v": 1}}, {"$set": {"v": ("~int", 0)}}, {"$push": {"a": "~int"}})
    return Weighted(
        (5, {"update": name, "updates": [{"q": {"_id": key}, "u": change, "upsert?": True}]}),
        (1, {"update": name, "updates": [{"q": {"_id": key}, "u": {"u": key, "v": "~int"}}]}),
        (2, {"insert": name, "documents": [{"_id": key, "u": key, "v": "~int"}]}),
        (2, {"delete": name, "deletes": [{"q": {"_id": key}, "limit": 1}]}),
        (2, {"findAndModify": name, "query": {"_id": key}, "update": change, "new": "~bool"}),
    )


def batch_write(name, key):
    """Write to the documents from a key upward."""
    later, change = {"_id": {"$gte": key}}, {"$inc": ({"v": 10}, {"u": 100})}
    documents = [{"_id": each, "u": each, "v": 1} for each in KEYS[key:]]
    return Weighted(
        (3, {"update": name, "updates": [{"q": later, "u": change, "multi": True}]}),
        (2, {"delete": name, "deletes": [{"q": later, "limit": 0}]}),
        (1, {"insert": name, "documents": documents}),
        (1, {"insert": name, "documents": [{"_id": -1 - n, "u": -1 - n} for n in range(key + 1)]}),
    )


def read(name):
    join = {"$lookup": {"from": "f", "localField": "_id", "foreignField": "_id", "as": "j"}}
    total = {"$group": {"_id": None, "v": {"$sum": "$v"}, "n": {"$sum": 1}}}
    return Weighted(
        (4, {"find": name, "sort": {"_id": 1}, "batchSize?": 2}),
        (3, {"find": name, "filter": ({"_id": "~id"}, {"u": {"$gte": "~id"}}), "sort": {"_id": 1}}),
        (
            2,
            {"aggregate": name, "pipeline": ([total], [{"$sort": {"_id": 1}}, join]), "cursor": {}},
        ),
        (0.5, {"distinct": name, "key": "v"}),
    )


PROHIBITED = (
    {"count": "c"},
    {"listCollections": 1},
    {"listIndexes": "c"},
    {"drop": "absent"},
    {"explain": {"find": "c"}},
    {"aggregate": "c", "pipeline": [({"$out": "t"}, {"$unionWith": "f"})], "cursor": {}},
    {"find": "c", "readConcern": {"level": "local"}},
    {"find": "c", "filter": {"$unknown": 1}},
    {"insert": "f", "documents": [{"_id": 30}], "writeConcern": {"w": 1}},
    {"update": "f", "updates": [{"q": {"_id": 0}, "u": {"$push": {"v": 1}}}]},
)


class History:
    """The steps so far, and the documents that each open transaction may have written."""

    def __init__(self, source):
        self.source = source
        self.steps = []
        self.numbers = dict.fromkeys("ABC", 0)
        self.written = {}
        self.creates = False

    def in_transaction(self, session, template, database=None):
        command = self.source.expand(template)
        if session not in self.written:
            self.written[session] = set()
            self.numbers[session] += 1
            level = self.source.expand(("snapshot", "snapshot", "majority", "local"))
            command |= {"startTransaction": True, "readConcern": {"level": level}}
        self._send(session, command, database)

    def _send(self, session, command, database=None):
        command |= {"txnNumber": self.numbers[session], "autocommit": False}
        arguments = {"database": database} if database else {}
        leeway = (Leeway.ORDER,) if "distinct" in command else ()
        self.steps.append(Step(command, session=session, leeway=leeway, **arguments))

    def statement(self, session):
        name, key = self.source.expand([("c", "c", "c", "f"), tuple(KEYS)])
        draw = self.source.random.random()
        if draw < 0.45:
            self.in_transaction(session, point_write(name, key))
            self.written[session].add((name, key))
        elif draw < 0.62:
            self.in_transaction(session, batch_write(name, key))
            self.written[session] |= {(name, later) for later in KEYS[key:]}
        elif draw < 0.64:
            self.in_transaction(session, {"insert": f"new{session}", "documents": [{"_id": key}]})
            self.creates = True
        elif draw < 0.67 and session in self.written:
            self.in_transaction(session, PROHIBITED)
        else:
            self.in_transaction(session, read(name))

    def end(self, session):
        del self.written[session]
        verbs = Weighted((3, "commitTransaction"), (1, "abortTransaction"))
        self._send(session, {self.source.expand(verbs): 1}, "admin")
        if self.source.chance(0.1):  # a retry, or the opposite decision
            self._send(session, {self.source.expand(verbs): 1}, "admin")

    def outside(self):
        name, key = self.source.expand([("c", "c", "f"), tuple(KEYS)])
        if any((name, key) in keys for keys in self.written.values()) or self.source.chance(0.3):
            self.steps.append(Step(self.source.expand({"find": name, "sort": {"_id": 1}})))
            return
        command = self.source.expand(point_write(name, key)) | {"maxTimeMS": WAIT_MS_MAX}
        if self.source.chance(0.3):  # a retryable write and its retry
            self.steps += [Step(command | {"txnNumber": len(self.steps) + 1}, session="R")] * 2
        else:
            self.steps.append(Step(command))


def history(source, _shared):
    built = History(source)
    sessions = source.expand(("AB", "AB", "ABC"))
    for _ in range(source.random.randint(4, 12)):
        session = source.random.choice(sessions)
        if source.chance(0.2):
            built.outside()
        elif session in built.written and source.chance(0.25):
            built.end(session)
        else:
            built.statement(session)
    for session in list(built.written):
        built.end(session)
    contents = [Step({"find": name, "sort": {"_id": 1}}) for name in ("c", "f")]
    return built.steps + contents, Effect.CATALOG if built.creates else Effect.DOCUMENTS
