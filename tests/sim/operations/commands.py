"""Generates an operator's commands, valid and invalid, each with the effects that it promises.

An effect is a value for one register of `model.Catalog`. Chunk commands have none, because the
balancer may undo them at any time.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from bson.max_key import MaxKey
from bson.min_key import MinKey

DB = "ops"
KEYS = 100
HOT_KEY = 37
"""The value of `k` that a third of the documents have."""
ZONES = ("EU", "US")
ZONE_RANGES = ((MinKey(), 10), (20, 30), (30, 45), (70, MaxKey()))
SHARD_KEYS = ({"k": 1}, {"k": 1}, {"k": 1, "j": 1}, {"j": 1}, {"k": "hashed"})
INDEXES = ("x", "y")


@dataclass
class Order:
    """A command, and the values that it sets if it succeeds.

    Attributes:
        overwrites: The registers that it may unset if another command sets them while it runs.
    """

    command: dict
    effects: dict = field(default_factory=dict)
    db: str = "admin"
    overwrites: tuple = ()

    @property
    def name(self):
        return next(iter(self.command))


class Generator:
    """Draws commands on some collections of `DB`.

    Args:
        host_of: Returns a shard's connection string.
        chunk_sizes: The values for `configureCollectionBalancing`, in megabytes.
    """

    def __init__(self, rng, collections, shards, host_of, chunk_sizes):
        self.rng = rng
        self.collections, self.shards = collections, shards
        self.host_of, self.chunk_sizes = host_of, chunk_sizes
        self.weights = {
            self.move: 10,
            self.split: 3,
            self.merge: 2,
            self.shard_zone: 4,
            self.zone_range: 5,
            self.balancer: 2,
            self.setting: 3,
            self.topology: 4,
            self.move_primary: 1,
            self.reshard: 1,
            self.index: 7,
            self.options: 2,
        }

    def specialize(self):
        """Emphasize some kinds of command, so that their rarer sequences occur."""
        self.weights = {
            kind: weight * self.rng.choice([0, 1, 1, 3]) for kind, weight in self.weights.items()
        } | {self.move: 10}

    def draw(self):
        (kind,) = self.rng.choices(list(self.weights), list(self.weights.values()))
        name = self.rng.choice(self.collections)
        return kind(name, f"{DB}.{name}")

    def shard(self):
        return "nowhere" if self.rng.random() < 0.03 else self.rng.choice(self.shards)

    def point(self):
        k = self.rng.choice([HOT_KEY, HOT_KEY + 1, *[10 * self.rng.randrange(10)] * 4])
        return self.rng.choice([{"k": k}] * 4 + [{"k": k, "j": 50}, {"j": k}])

    def move(self, _name, ns):
        find = {"k": 0, "j": 0} | self.point()
        command = {"moveChunk": ns, "find": find, "to": self.shard()}
        if self.rng.random() < 0.2:
            command = {"moveRange": ns, "min": self.point(), "toShard": self.shard()}
        elif self.rng.random() < 0.2:
            command["_waitForDelete"] = True
        return Order(command | ({"forceJumbo": True} if self.rng.random() < 0.6 else {}))

    def split(self, _name, ns):
        if self.rng.random() < 0.1:
            return Order({"clearJumboFlag": ns, "find": {"k": HOT_KEY, "j": 0}})
        return Order({"split": ns, "middle": self.point()})

    def merge(self, _name, ns):
        if self.rng.random() < 0.5:
            return Order({"mergeAllChunksOnShard": ns, "shard": self.shard()})
        low = self.rng.choice([{"k": MinKey()}, self.point()])
        return Order({"mergeChunks": ns, "bounds": [low, self.point()]})

    def shard_zone(self, _name, _ns):
        shard, zone, joins = self.shard(), self.rng.choice(ZONES), self.rng.random() < 0.7
        verb = "addShardToZone" if joins else "removeShardFromZone"
        return Order({verb: shard, "zone": zone}, {("zone", shard, zone): joins})

    def zone_range(self, _name, ns):
        zone = self.rng.choice([*ZONES, *ZONES, None, "nowhere"])
        number = self.rng.randrange(len(ZONE_RANGES))
        if zone is None and ZONE_RANGES[number][1] == MaxKey():
            number = 0  # after a refinement, a prefix no longer matches that bound, as in MongoDB
        low, high = ZONE_RANGES[number]
        if self.rng.random() < 0.1:
            return Order({"updateZoneKeyRange": ns, "min": {"k": 9}, "max": {"k": 5}, "zone": zone})
        command = {"updateZoneKeyRange": ns, "min": {"k": low}, "max": {"k": high}, "zone": zone}
        return Order(command, {("range", ns, number): zone})

    def balancer(self, _name, _ns):
        is_on = self.rng.random() < 0.7
        return Order({"balancerStart" if is_on else "balancerStop": 1}, {("balancer",): is_on})

    def setting(self, _name, ns):
        rng, roll = self.rng, self.rng.random()
        if roll < 0.3:
            size = rng.choice([*self.chunk_sizes, 5000, -1])
            command = {"configureCollectionBalancing": ns, "chunkSize": size}
            return Order(command, {("chunk size", ns): int(size * 2**20)})
        identifier, name, value = rng.choice(
            [
                ("balancer", "activeWindow", {"start": "11pm", "stop": "6am"}),
                ("balancer", "activeWindow", {"start": "00:00", "stop": "23:59"}),
                ("balancer", "activeWindow", {"start": "03:00", "stop": "03:01"}),
                ("balancer", "activeWindow", {"start": "01:00"}),
                ("balancer", "attemptToBalanceJumboChunks", rng.random() < 0.3),
                ("balancer", "_waitForDelete", rng.choice([True, False, "yes"])),
                ("chunksize", "value", rng.choice([64, 0, 5000, "big"])),
            ]
        )
        update = {"q": {"_id": identifier}, "u": {"$set": {name: value}}, "upsert": True}
        effects = {("setting", identifier, name): value}
        return Order({"update": "settings", "updates": [update]}, effects, "config")

    def topology(self, _name, _ns):
        shard, roll = self.rng.choice(self.shards), self.rng.random()
        if roll < 0.35:
            name = self.rng.choice([shard] * 6 + [self.shards[0], "config"])
            command = {"addShard": self.host_of(shard), "name": name}
            return Order(command, {("shard", shard): True})
        if roll < 0.5:
            return Order({"stopShardDraining": shard}, {("draining", shard): False})
        verb = "removeShard" if roll < 0.9 else "startShardDraining"
        return Order({verb: shard}, {("draining", shard): True})

    def move_primary(self, _name, _ns):
        shard = self.shard()
        return Order({"movePrimary": DB, "to": shard}, {("primary",): shard})

    def reshard(self, _name, ns):
        if self.rng.random() < 0.3:
            key = {"k": 1, "j": 1}
            return Order({"refineCollectionShardKey": ns, "key": key}, {("key", ns): key})
        key = self.rng.choice(SHARD_KEYS)
        command = {"reshardCollection": ns, "key": key, "numInitialChunks": 1}
        ranges = {("range", ns, number): None for number in range(len(ZONE_RANGES))}
        if self.rng.random() < 0.5:  # this needs another key and no zones, or does nothing
            return Order(command, {("key", ns): key}, overwrites=tuple(ranges))
        command |= {"zones": [], "forceRedistribution": True}
        return Order(command, {("key", ns): key, **ranges})

    def index(self, name, ns):
        rng, roll, path = self.rng, self.rng.random(), self.rng.choice(INDEXES)
        exists, lifetime = ("index", ns, path), rng.choice([100, 200])
        if roll < 0.45:
            spec = {"key": {path: 1}, "name": path, "expireAfterSeconds": lifetime}
            if rng.random() < 0.15:  # the documents of the frequent key violate it
                spec = {"key": {"k": 1, "none": 1}, "name": "violated", "unique": True}
                exists, lifetime = ("index", ns, "violated"), 0
            return Order({"createIndexes": name, "indexes": [spec]}, {exists: lifetime}, DB)
        if roll < 0.8:
            return Order({"dropIndexes": name, "index": path}, {exists: None}, DB)
        change = {"name": path, "expireAfterSeconds": lifetime}
        return Order({"collMod": name, "index": change}, {exists: lifetime}, DB)

    def options(self, name, ns):
        validator = self.rng.choice([{}, {"n": {"$gte": -1}}, {"n": {"$gte": -2}}, {"$no": 1}])
        return Order({"collMod": name, "validator": validator}, {("validator", ns): validator}, DB)


def document(rng, identifier):
    """Return a document of about 200 bytes, with a skewed `k`."""
    k = HOT_KEY if rng.random() < 0.33 else rng.randrange(KEYS)
    return {"_id": identifier, "k": k, "j": rng.randrange(KEYS), "n": 0, "pad": "." * 150}
