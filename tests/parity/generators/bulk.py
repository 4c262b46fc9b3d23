"""Batches of simple statements, wide documents and repeated pipelines, which have shortcuts."""

from __future__ import annotations

from parity.generators import datasets
from psdb.compat.cases import Collection, Effect, Leeway, Step

SIZE = 12
INDEXES = [{"key": {"u": 1}, "name": "u", "unique": True}, {"key": {"x": 1, "y": 1}, "name": "x_y"}]


def collections(source, sharded):
    documents = [each | {"u": each["_id"]} for each in datasets.documents(source, SIZE)]
    if sharded:
        return (Collection("c", documents, shard_key={"_id": 1}, split={"_id": SIZE // 2}),)
    return (Collection("c", documents, indexes=INDEXES),)


def bulk(source, shared):
    random, (collection,) = source.random, shared

    def selector():
        return {"_id" if collection.shard_key else random.choice(("_id", "u")): number()}

    def number():
        return random.randrange(SIZE + 3)

    def document():
        """Return one that may be a duplicate, have parallel arrays, or be wide."""
        arrays = {"x": [1], "y": [2]} if source.chance(0.15) else {}
        wide = {f"f{n}": n for n in range(random.choice((0, 0, 200)))}
        return {"u": random.randrange(4 * SIZE), **arrays, **wide}

    def update():
        change = random.choice(({"$inc": {"z": 1}}, {"$set": document()}, document()))
        return {"q": selector(), "u": change}

    def several(make):
        return [make() for _ in range(random.choice((1, 2, 6)))]

    def new():
        return {"_id": random.randrange(SIZE - 1, 9 * SIZE), **document()}

    pipeline = [{"$match": selector()}, {"$group": {"_id": "$u", "n": {"$sum": 1}}}]
    commands = (
        {"insert": "c", "documents": several(new)},
        {"update": "c", "updates": several(update)},
        {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"z": 1}}, "multi": True}]},
        {"delete": "c", "deletes": several(lambda: {"q": selector(), "limit": 1})},
        {"aggregate": "c", "pipeline": pipeline, "cursor": {}},
    )
    contents = Step({"find": "c"}, leeway=(Leeway.ORDER,))
    # The first scan caches columns, which the command may outdate for the second.
    sums = {"$group": {"_id": None, "u": {"$sum": "$u"}, "z": {"$sum": "$z"}}}
    scan = Step({"aggregate": "c", "pipeline": [sums], "cursor": {}})
    return [scan, Step(random.choice(commands)), scan, contents], Effect.DOCUMENTS
