"""Cases that need several server processes: replication, and work that spans shards."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from stall_cases.model import (
    ADMIN,
    ARRAY,
    BATCH_MAX,
    EMPTY,
    IN_TRANSACTION,
    MEDIUM,
    NESTED,
    ROWS,
    SUBDOCUMENTS_MAX,
    Case,
    Commands,
    Data,
    Document,
    insert,
    small,
    update,
)

_NAMESPACE = "stalls.c"
_INDEXED = EMPTY._replace(name="indexed", indexes=({"n": 1},))
_MULTIKEY = EMPTY._replace(name="multikey", indexes=({"a": 1},))
_KEYED = ROWS._replace(name="keyed", indexes=({"n": 1},))
_COMMIT = {"commitTransaction": 1, **IN_TRANSACTION, **ADMIN}
_APPLIED = [{"insert": "d", "documents": [{}], "writeConcern": {"w": 2}}] * 2
"""A secondary applies an entry when it learns of the commit, at the latest from the next entry."""
_SHARD = {"shardCollection": _NAMESPACE, "key": {"n": 1}, **ADMIN}
_SPREAD = [
    _SHARD,
    {"split": _NAMESPACE, "middle": {"n": 0}, **ADMIN},
    {"moveChunk": _NAMESPACE, "find": {"n": -1}, "to": "shard1", **ADMIN},
]
"""Leaves the documents with a negative `n` on the second shard."""
_TRANSACTIONS: list[tuple[str, Callable[[int], list[Document]], int]] = [
    ("inserts", lambda n: [insert(small(n))], BATCH_MAX),
    ("48 documents", lambda n: [insert([{"n": 1, "s": "x" * n}])] * 48, 1_000_000),
    ("control characters", lambda n: [insert([{"n": 1, "s": "\0" * n}])] * 48, 1_000_000),
    (NESTED.name, lambda n: [insert([{**NESTED.documents(n)[0], "n": 1}])], SUBDOCUMENTS_MAX),
]
_STORED = Data("small documents", small, BATCH_MAX, ({"n": 1},))
_BATCHES: list[tuple[str, Data, Callable[[int], Document]]] = [
    ("insert", _INDEXED, lambda n: insert([{"n": (-1) ** v} for v in range(n)], ordered=False)),
    ("update", _STORED, lambda n: {
        "update": "c", "updates": [{"q": {"n": v}, "u": {"$inc": {"g": 1}}} for v in range(n)]}),
    ("delete", _STORED, lambda n: {
        "delete": "c", "deletes": [{"q": {"n": v}, "limit": 1} for v in range(n)]}),
    ("bulkWrite", _INDEXED, lambda n: {
        "bulkWrite": 1, "nsInfo": [{"ns": _NAMESPACE}], **ADMIN,
        "ops": [{"insert": 0, "document": document} for document in small(n)]}),
]  # fmt: skip
_MOVES: list[list[Document]] = [
    [_SHARD, {"moveChunk": _NAMESPACE, "find": {"n": 0}, "to": "shard1", "_waitForDelete": True}],
    [_SHARD, {"moveRange": _NAMESPACE, "min": {"n": 0}, "toShard": "shard1"}],
    [_SHARD, {"psdbRecoverStranded": _NAMESPACE}],
    [_SHARD, {"clearJumboFlag": _NAMESPACE, "find": {"n": 0}}],
    [_SHARD, {"cleanupReshardCollection": _NAMESPACE}],
    [{"moveCollection": _NAMESPACE, "toShard": "shard1"}],
    [{"movePrimary": "stalls", "to": "shard1"}],
]
_REFUSED: list[Document] = [
    {"abortMoveCollection": _NAMESPACE},
    {"abortReshardCollection": _NAMESPACE},
    {"abortUnshardCollection": _NAMESPACE},
    {"addShard": "no address"},
    {"commitReshardCollection": _NAMESPACE},
    {"removeShard": "absent"},
    {"transitionToDedicatedConfigServer": 1},
]


def _in_transaction(commands: list[Document]) -> list[Document]:
    return [*({**command, **IN_TRANSACTION} for command in commands), _COMMIT]


def _replicated() -> Iterator[Case]:
    for name, variant, data, limit, make in (
        ("insert", NESTED.name, EMPTY, NESTED.limit, lambda n: [insert(NESTED.documents(n))]),
        ("insert", "indexed array", _MULTIKEY, ARRAY.limit, lambda n: [insert(ARRAY.documents(n))]),
        ("update", NESTED.name, NESTED, None, lambda _: [update({"$set": {"a.0.n": -1}})]),
        ("update", MEDIUM.name, MEDIUM, None, lambda _: [update({"$inc": {"n": 1}}, multi=True)]),
        *(
            ("commitTransaction", variant, _INDEXED, limit, lambda n, w=w: _in_transaction(w(n)))
            for variant, w, limit in _TRANSACTIONS
        ),
    ):

        def commands(size: int, make: Callable[[int], list[Document]] = make) -> Commands:
            return [*make(size), *_APPLIED]

        case = Case("command", name, data, commands, f"replicated {variant}", limit=limit)
        yield case._replace(modifies=True, on="replica set")


def _sharded() -> Iterator[Case]:
    for variant, writes, limit in _TRANSACTIONS:

        def commands(size: int, writes: Callable[[int], list[Document]] = writes) -> Commands:
            return [*_SPREAD, *_in_transaction([*writes(size), insert([{"n": -1}])])]

        yield Case(
            "command", "coordinateCommitTransaction", _INDEXED, commands, variant, limit=limit
        )
    for name, data, make in _BATCHES:
        case = Case("command", name, data, lambda n, make=make: [*_SPREAD, make(n)])
        yield case._replace(variant="sharded batch", limit=BATCH_MAX)
    for data in (NESTED, MEDIUM, ARRAY):
        key = {"a": 1} if data is ARRAY else {"g": 1}
        moved = data._replace(name=f"moved {data.name}", indexes=({"n": 1}, key))
        steps = [{**command, **ADMIN} for command in _MOVES[0]]
        yield Case("command", "moveChunk", moved, lambda _, steps=steps: steps, data.name)
    for moves in _MOVES:
        steps = [{**command, **ADMIN} for command in moves]
        yield Case("command", next(iter(moves[-1])), _KEYED, lambda _, steps=steps: steps)
    distribution = {"aggregate": 1, "pipeline": [{"$shardedDataDistribution": {}}], "cursor": {}}
    yield Case(
        "stage", "$shardedDataDistribution", _KEYED, lambda _: [_SHARD, distribution | ADMIN]
    )
    for command in _REFUSED:
        name, sent = next(iter(command)), {**command, **ADMIN}
        yield Case("command", name, EMPTY, lambda _, sent=sent: sent, is_refused=True)


def cases() -> Iterator[Case]:
    yield from _replicated()
    for case in _sharded():
        yield case._replace(modifies=True, on="shards")
