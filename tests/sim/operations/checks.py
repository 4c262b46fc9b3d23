"""The final checks of the operations scenario, made from the catalog and the model's documents.

They share no code with the balancer, so that a mistake in its policy cannot hide itself.
"""

from __future__ import annotations

from collections import defaultdict

from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.encoding.bson_codec import encode
from psdb_base.sharding.shard_keys import KeyPattern
from sim.operations.commands import DB, ZONE_RANGES
from sim.workloads.workload import expect

CONFIG_COLLECTIONS = ("chunks", "collections", "databases", "settings", "shards", "tags")


def registers(config, parts):
    """Return the values of the registers of `model.Catalog`.

    Args:
        config: The documents of the catalog, by collection.
        parts: An owner's options and indexes, by namespace.
    """
    found = {}
    for shard in config["shards"]:
        found |= {("shard", shard["_id"]): True, ("draining", shard["_id"]): shard.get("draining")}
        found |= {("zone", shard["_id"], zone): True for zone in shard.get("tags", ())}
    for tag in config["tags"]:
        found["range", tag["ns"], [low for low, _ in ZONE_RANGES].index(tag["min"]["k"])] = tag[
            "tag"
        ]
    for row in config["settings"]:
        names = [name for name in row if name not in ("_id", "mode", "stopped")]
        if row["_id"] != "automerge":  # it follows the balancer's state
            found |= {("setting", row["_id"], name): row[name] for name in names}
        if row["_id"] == "balancer":
            found["balancer",] = not row.get("stopped")
    found["primary",] = next(row["primary"] for row in config["databases"] if row["_id"] == DB)
    for row in config["collections"]:
        if (ns := row["_id"]) in parts:
            options, indexes = parts[ns]
            found |= {("key", ns): row["key"], ("chunk size", ns): row.get("maxChunkSizeBytes")}
            found["validator", ns] = options.get("validator")
            for name, spec in indexes.items():
                if "_" not in name:  # the others support shard keys
                    found["index", ns, name] = spec.get("expireAfterSeconds", "without a lifetime")
    return found


def definition(config, ns, member_of):
    """Return the options and indexes of a collection, after checking that all owners agree."""
    found = {}
    for shard in Layout(config, ns, ()).owners:
        part = member_of(shard).engine.collection(DB, ns.partition(".")[2])
        found[shard] = part.options, {name: index.spec for name, index in part.indexes.items()}
    first = next(iter(found.values()))
    expect(all(each == first for each in found.values()), f"the owners of {ns} differ: {found}")
    return first


class Layout:
    """Where a collection's documents are, and where they should be."""

    def __init__(self, config, ns, documents):
        self.row = row = next(row for row in config["collections"] if row["_id"] == ns)
        self.pattern = KeyPattern(row["key"])
        self.shards = {shard["_id"]: shard for shard in config["shards"]}
        self.chunks = [chunk for chunk in config["chunks"] if chunk["uuid"] == row["uuid"]]
        self.owners = sorted({chunk["shard"] for chunk in self.chunks})
        self.tags = [tag for tag in config["tags"] if tag["ns"] == ns]
        settings = {setting["_id"]: setting for setting in config["settings"]}
        default = settings.get("chunksize", {}).get("value", 128) * 2**20
        self.chunk_bytes = row.get("maxChunkSizeBytes", default)
        self.moves_jumbo = settings.get("balancer", {}).get("attemptToBalanceJumboChunks")
        self._keys = [(self.pattern.key(each), len(encode(each))) for each in documents]

    def _range(self, row):
        return self.pattern.bound_key(row["min"]), self.pattern.bound_key(row["max"])

    def _content(self, chunk):
        low, high = self._range(chunk)
        return [(key, size) for key, size in self._keys if low <= key < high]

    def _bytes(self, chunk):
        return sum(size for _, size in self._content(chunk))

    def is_indivisible(self, chunk):
        """Return whether a chunk has at most one key, or no more than a chunk's worth of data."""
        return len(dict(self._content(chunk))) <= 1 or self._bytes(chunk) <= self.chunk_bytes

    def is_jumbo(self, chunk):
        return self.is_indivisible(chunk) and self._bytes(chunk) > 2 * self.chunk_bytes

    def outdated_flags(self):
        flagged = [chunk for chunk in self.chunks if chunk.get("jumbo")]
        return [
            chunk for chunk in flagged if self.is_indivisible(chunk) and not self.is_jumbo(chunk)
        ]

    def _allowed(self, zone):
        return [
            name
            for name, shard in self.shards.items()
            if not shard.get("draining") and (zone is None or zone in shard.get("tags", ()))
        ]

    def violations(self):
        """Yield the chunks that should move, each with its kind and whether it truly cannot."""
        sizes = defaultdict(int)
        for chunk in self.chunks:
            sizes[chunk["shard"]] += self._bytes(chunk)
        for chunk in self.chunks:
            low, high = self._range(chunk)
            zone, donor, crosses = None, chunk["shard"], False
            for tag in self.tags:
                start, end = self._range(tag)
                crosses = crosses or low < start < high or low < end < high
                zone = tag["tag"] if start <= low and high <= end else zone
            allowed = self._allowed(zone)
            if crosses:
                yield chunk, "zoneViolation", False
            elif donor not in allowed:
                kind = "draining" if self.shards[donor].get("draining") else "zoneViolation"
                yield chunk, kind, not allowed or (self.is_jumbo(chunk) and not self.moves_jumbo)
            elif (surplus := sizes[donor] - min(map(sizes.__getitem__, allowed))) >= (
                3 * self.chunk_bytes
            ):
                fits = self.moves_jumbo and self._bytes(chunk) <= surplus - self.chunk_bytes
                yield chunk, "chunksImbalance", self.is_jumbo(chunk) and not fits

    def unexplained(self, status):
        """Return what the balancer should have done or `status` should say, or "" if nothing."""
        found = list(self.violations())
        blocked = [(row["min"], row["violation"]) for row in status.get("blocked", ())]
        for chunk, kind, is_stuck in found:
            shown = {name: chunk.get(name) for name in ("min", "max", "shard", "jumbo")}
            if not is_stuck:
                return f"{kind} of {shown} remains, and the status is {status}"
            if (chunk["min"], kind) not in blocked and len(blocked) < 20:
                return f"{kind} of {shown} is not among {status}"
        is_compliant = all(kind == "chunksImbalance" for _, kind, _ in found)
        if status["balancerCompliant"] != is_compliant or (blocked and not found):
            return f"{len(found)} chunks cannot move, but the status is {status}"
        return ""

    def check_coverage(self):
        ordered = sorted(self.chunks, key=self._range)
        bounds = [dict.fromkeys(self.row["key"], MinKey())]
        bounds += [chunk[side] for chunk in ordered for side in ("min", "max")]
        bounds += [dict.fromkeys(self.row["key"], MaxKey())]
        expect(bounds[::2] == bounds[1::2], f"the chunks have a gap or an overlap: {ordered}")
        expect(set(self.owners) <= set(self.shards), f"a removed shard is among {self.owners}")


def unfinished(node):
    """Return the work, the locks and the failed tasks that a server should no longer have."""
    member = node.member
    left = [change.describe() for change in member.coordinators.running]
    left += [name for name, lock in member.coordinators._locks.items() if lock.locked()]
    left += [*member.sharding.sections.closed, *member.world.task_statistics.failed]
    if member.identity.shard_name is not None:
        left += member.sharding.records.all("rangeDeletions")
    return f"{node.name} still has {left}" if left else ""
