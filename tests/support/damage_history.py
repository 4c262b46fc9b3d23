"""A random history of one data directory with damage, a full disk and repairs, against a model.

The model has the BSON of every document. After each event the store must have exactly those
documents, and indexes that agree with them. Only a repair may lose a document, and only one whose
last line was damaged, which it must report.
"""

import asyncio
import json
import random
from functools import partial

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code, MongoError
from psdb_store.blocks.verification import verify_with_blocks
from psdb_store.errors import StorageDamagedError
from psdb_store.files.free_space import PROBE_SECONDS
from psdb_store.files.inventory import data_paths
from psdb_store.files.manifest import files_of, read_manifest
from psdb_store.files.snapshot import reopen, switch_manifest
from psdb_store.records.rows import deletes, inserts
from psdb_store.repair.rebuild import rebuild
from psdb_store.repair.salvage import Salvage
from support.simdisk import SimDisk
from support.store_kit import DBPATH, check_consistent, open_engine, run
from support.thresholds import draw_page_thresholds, shrunk
from support.typed_documents import damage_blocks, delete_derived, typed_fields

NAMES = ("a", "b")
GARBAGE_BYTES_MIN = 500
LONG = "x" * 60


def changed(rng, document):
    """Return the next version of a document. Its diff depends on the earlier structure."""
    new = decode(encode(document))
    match rng.randrange(5):
        case 0:
            new.pop("lock") if "lock" in new else new.update(lock=rng.randrange(9))
        case 1 if "nested" in new:
            new["nested"]["list"] = [*new["nested"]["list"][: rng.randrange(4)], rng.randrange(9)]
        case 2:
            new.pop("nested") if "nested" in new else new.update(nested={"p": LONG, "list": [LONG]})
        case 3:
            new["tags"] = rng.sample(range(30), rng.randrange(4))
    return new | {"n": rng.randrange(50), "version": document["version"] + 1}


class History:
    def __init__(self, world, rng):
        self.world, self.disk, self.rng = world, world.disk, rng
        self.model = {name: {} for name in NAMES}
        self.serial = 0
        self.options = {
            "segment_bytes": rng.choice([500, 4000]),
            "oplog_bytes": rng.choice([0, 8000, 8000, 10**6]),
            "cache_bytes": rng.choice([0, 0, 20_000, 10**7]),
            "eager_documents": rng.choice([0, 0, 0, 1000]),
            "unpaged_ratio": 0,
            "slice_documents": rng.choice([3, 100]),
            "compact_garbage_bytes": GARBAGE_BYTES_MIN,
        }

    async def run(self, events):
        self.engine = await open_engine(self.world, **self.options)
        for name in NAMES:
            c = await self.engine.create_collection("db", name, {})
            await self.engine.create_index(c, {"key": {"n": 1}, "name": "n"})
            await self.engine.create_index(c, {"key": {"tags": 1}, "name": "tags"})
            await self.engine.create_index(c, {"key": {"u": -1}, "name": "u", "unique": True})
            await self.commit(name, partial(self.insert, count=30))
        choices = [
            *[self.write, self.checkpoint, self.lose_pages, self.repair] * 2,
            *[self.restart, self.restore, self.grow_garbage, self.make_room, self.fill_disk],
            *[self.lose_blocks, self.build_blocks],
        ]
        for _ in range(events):
            await self.rng.choice(choices)()
            self.compare()

    # -- writes ----------------------------------------------------------------------------------

    async def commit(self, name, change):
        """Apply a change to the store, and once it is acknowledged to the model."""
        documents = dict(self.model[name])
        with self.engine.unit() as unit:
            change(unit, self.engine.collection("db", name), documents)
            index = unit.commit()
        await self.engine.committed(index)
        self.model[name] = documents

    def insert(self, unit, c, documents, count=0, **fields):
        first, self.serial = self.serial, self.serial + (count or self.rng.choice([1, 3, 25]))
        docs = [
            {"_id": n, "u": n, "n": self.rng.choice([1, 40, 40, 40]), "version": 0}
            | typed_fields(n)
            | fields
            for n in range(first, self.serial)
        ]
        raws = list(map(encode, docs))
        unit.write(inserts(c, raws, docs))
        documents.update(zip(range(first, self.serial), raws, strict=True))

    def update(self, unit, c, documents, ids=None):
        for id_ in self.some(documents, 8) if ids is None else ids:
            documents[id_] = encode(changed(self.rng, decode(documents[id_])))
            kind = self.rng.choice(["operators"] * 9 + ["replacement"])
            unit.update(c, c.by_id(key(id_)), documents[id_], kind=kind)

    def delete(self, unit, c, documents, ids=None):
        ids = self.some(documents, 6) if ids is None else ids
        if ids:
            unit.write(deletes(c, [c.by_id(key(id_)) for id_ in ids]))
        for id_ in ids:
            del documents[id_]

    def some(self, documents, count_max):
        """Choose documents, mostly among the first, so that their changes build on each other."""
        ids = sorted(documents)[: self.rng.choice([10, 10, 1000])]
        return self.rng.sample(ids, min(len(ids), self.rng.randint(1, count_max)))

    async def write(self):
        for _ in range(self.rng.randint(1, 4)):
            change = self.rng.choice([self.insert, self.delete, *[self.update] * 4])
            await self.commit(self.rng.choice(NAMES), change)

    # -- events ----------------------------------------------------------------------------------

    async def checkpoint(self):
        await asyncio.gather(self.engine.checkpoint(), self.write())

    async def restart(self):
        await self.engine.close(save=self.rng.random() < 0.7)
        if self.rng.random() < 0.4:
            delete_derived(self.disk)
        self.engine = await open_engine(self.world, **self.options)

    async def restore(self):
        """Continue like a restored directory, whose journal begins at its checkpoint."""
        await self.engine.checkpoint()
        manifest = read_manifest(self.disk, DBPATH)
        self.engine = await reopen(self.engine, partial(switch_manifest, self.engine, manifest))

    async def lose_pages(self):
        """Destroy the derived files before writes and a checkpoint, or in the middle of them."""

        def destroy():
            for path, data in self.disk.files().items():
                if path.endswith(".pages"):
                    file = self.disk.open(path)
                    file.truncate(0)
                    file.write(bytes(len(data)))

        def on_read(path, _size):
            if path.endswith(".pages") and self.rng.random() < 0.1:
                self.disk.on_read = None
                destroy()

        await self.engine.checkpoint()
        if self.rng.random() < 0.5:
            destroy()
        self.disk.on_read = on_read
        await self.commit(self.rng.choice(NAMES), partial(self.insert, count=25))
        await self.checkpoint()
        self.disk.on_read = None

    async def lose_blocks(self):
        await self.engine.checkpoint()
        damage_blocks(self.disk, self.rng)
        await self.rng.choice([self.checkpoint, self.restart, self.build_blocks])()

    async def build_blocks(self):
        """Do the background work during writes, and compare the blocks with the lines."""
        for _ in range(3):
            await asyncio.gather(self.engine.blocks.step(), self.write())
        for name in NAMES:
            await verify_with_blocks(
                self.engine.blocks, self.engine.collection("db", name), converts=True
            )

    async def grow_garbage(self):
        """Save many versions of one long document. No file may become mostly garbage."""
        name = self.rng.choice(NAMES)
        await self.commit(name, partial(self.insert, count=1, blob="x" * 5000))
        long = [self.serial - 1]
        for change in (*[self.update] * 5, self.delete):
            await self.commit(name, partial(change, ids=long))
            await self.engine.checkpoint()
            lines = self.disk.read(self.data_path(name)).splitlines(keepends=True)
            last = {self.rid_of(line): line for line in lines}
            live = sum(len(line) for line in last.values() if b'"gone"' not in line)
            assert sum(map(len, lines)) <= 2 * live + GARBAGE_BYTES_MIN

    async def make_room(self):
        """Delete most of a collection on a disk that cannot hold a copy of the rest."""
        name = self.rng.choice(NAMES)
        await self.commit(name, partial(self.insert, count=30, blob="x" * 2000))
        await self.engine.checkpoint()
        await self.commit(name, partial(self.delete, ids=range(self.serial - 20, self.serial)))
        await self.engine.journal.settle()
        self.disk.capacity_bytes = self.disk.used_bytes + 15_000
        await self.engine.checkpoint()
        self.check_no_partial_files()
        await self.commit(name, partial(self.insert, count=1))
        self.disk.capacity_bytes = None
        ids = range(self.serial - 31, self.serial - 21)
        await self.commit(name, partial(self.delete, ids=ids))

    async def fill_disk(self):
        """Write until the disk is full. What fails has no effect, and writes resume with space."""
        self.disk.capacity_bytes = self.disk.used_bytes + self.rng.randrange(8000)
        while self.engine.writer.failure is None:
            try:
                await (self.engine.checkpoint() if self.rng.random() < 0.3 else self.write())
            except MongoError as error:
                if error.code != Code.OUT_OF_DISK_SPACE:
                    raise
        self.compare()
        await asyncio.sleep(self.rng.choice([0.1, 2]) * PROBE_SECONDS)
        self.disk.capacity_bytes = None
        if self.rng.random() < 0.3:
            await self.restart()
        await asyncio.sleep(2 * PROBE_SECONDS)
        await self.write()

    async def repair(self):
        """Edit a line of a data file, let the server write to it if it can, and repair."""
        await self.write()
        await self.write()
        await self.engine.checkpoint()
        name = self.rng.choice(NAMES)
        path, is_running = self.data_path(name), self.rng.random() < 0.3
        ids = {record.rid: decode(record.raw)["_id"] for record in self.records(name)}
        if not is_running:
            await self.write()
            await self.engine.close(save=False)
        rid = self.edit_line(path)
        try:
            if not is_running:
                self.engine = await open_engine(self.world, **self.options)
            await self.commit(name, self.insert)
        except StorageDamagedError:
            pass
        await self.engine.close(save=self.rng.random() < 0.8)
        if self.serial % 4:  # the blocks would make up for most faults of the data files
            delete_derived(self.disk)
        salvage = Salvage(self.world, DBPATH)
        rebuild(self.world, salvage)
        self.engine = await open_engine(self.world, **self.options)
        assert any(finding.startswith(path) for finding in salvage.findings)
        self.accept_loss(name, rid, ids.get(rid), salvage)
        for kept in [one for one in self.disk.files() if "/damaged/" in one]:
            self.disk.remove(kept)

    def edit_line(self, path):
        """Change, lengthen or remove a line, and return its record id."""
        lines = self.disk.read(path).splitlines(keepends=True)
        at = self.rng.randrange(len(lines))
        line, cut = lines[at], self.rng.randrange(len(lines[at]))
        lines[at] = self.rng.choice(
            [
                line[:cut] + b"#" + line[cut + 1 :],
                line[:cut] + b"#" * 400 + line[cut:],
                line[:cut] + b"#" * 400 + line[cut:],
                b"",
            ]
        )
        file = self.disk.open(path)
        file.truncate(0)
        file.write(b"".join(lines))
        return self.rid_of(line)

    def accept_loss(self, name, rid, id_, salvage):
        """Let the record of the edited line differ from the model, if the repair has said so."""
        record = self.engine.collection("db", name).get(rid) if rid else None
        id_ = id_ if record is None else decode(record.raw)["_id"]
        if self.model[name].get(id_) != (record and record.raw):
            assert salvage.has_losses or len(salvage.findings) == 1, salvage.findings
            self.model[name].pop(id_, None)
            self.model[name].update({id_: record.raw} if record else {})

    # -- checks ----------------------------------------------------------------------------------

    def records(self, name):
        return [one for batch in self.engine.collection("db", name).batches(100) for one in batch]

    def compare(self):
        for name, documents in self.model.items():
            assert {decode(one.raw)["_id"]: one.raw for one in self.records(name)} == documents
        check_consistent(self.engine)

    def check_no_partial_files(self):
        listed = [file["path"] for file in files_of(read_manifest(self.disk, DBPATH))]
        assert sorted(data_paths(self.disk, DBPATH)) == sorted(listed)

    def data_path(self, name):
        return f"{DBPATH}/{self.engine.collection('db', name).data.path}"

    @staticmethod
    def rid_of(line):
        row = json.loads(line)
        return row.get("rid") or row.get("gone")


def check_history(seed, events=14):
    rng = random.Random(seed)
    with shrunk(draw_page_thresholds(rng)):
        run(lambda world: History(world, rng).run(events), SimDisk(seed), seed)
