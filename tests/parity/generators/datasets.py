"""The collections that the cases of a batch share."""

from __future__ import annotations

from parity.generators.grammar import Repeat, Weighted
from parity.generators.values import FIELD_TYPES
from psdb.compat.cases import Collection

SHARD_KEYS = (
    ({"k": 1}, {"k": 4}),
    ({"k": 1}, {"k": 4}),
    ({"k": "hashed"}, {}),
    ({"_id": 1}, {"_id": 4}),
    ({"_id": "hashed"}, {}),
    ({"k": 1, "i": 1}, {"k": 4, "i": 3}),
    ({"o.x": 1}, {"o.x": 4}),
)
CLUSTERED = {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}
LARGE_SIZE = 3000


def documents(source, count, extra=None):
    template = {"...": "~document", **(extra or {})}
    return [{"_id": number} | source.expand(template) for number in range(count)]


def sharding(source, sharded):
    """Return the arguments of `Collection` that spread it over two shards, if `sharded`."""
    if not sharded:
        return {}
    key, split = source.random.choice(SHARD_KEYS)
    return {"shard_key": key, "split": split}


def indexes(source, least, most, shard_key=()):
    """Return indexes with distinct keys, none of which is the shard key."""
    by_name = {index["name"]: index for index in source.expand([Repeat("~index", least, most)])}
    return [index for index in by_name.values() if list(index["key"]) != list(shard_key)]


def collection(source, name, size, *, sharded, options=None):
    """Return a collection that has indexes half of the time, and sometimes irregular documents."""
    placement = sharding(source, sharded)
    if options is None:
        options = source.expand(
            Weighted((16, {}), (2, {"collation": "~collation"}), (1, CLUSTERED))
        )
    chosen = indexes(source, 1, 4, placement.get("shard_key", ())) if source.chance(0.5) else []
    contents = documents(source, size)
    if source.chance(0.25):
        # Any field can then be an array, which only an index on a single field always accepts.
        keys = {path.partition(".")[0] for path in placement.get("shard_key", ())}
        untyped = {tuple(name for name in FIELD_TYPES if name not in keys): "~value"}
        contents = [each | source.expand({"...": Repeat(untyped, 0, 4)}) for each in contents]
        chosen = [index for index in chosen if list(index["key"].values()) in ([1], [-1])]
    return Collection(name, contents, options, chosen, **placement)


def view(source, on):
    """Return a view named `view` that hides some documents and fields of a collection."""
    pipeline = source.expand([{"$match": {"i": {"$ne": "~int"}}}, {"$unset": ("w", "o.z", "r.y")}])
    collation = {name: value for name, value in on.options.items() if name == "collation"}
    return Collection("view", options={"viewOn": on.name, "pipeline": pipeline, **collation})


def has_scan_order(collection):
    """Return whether every query reads the documents in the order of their insertion."""
    return not collection.indexes and not collection.shard_key
