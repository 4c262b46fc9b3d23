"""The column cache: its columns match the visible documents and stay within the size limit."""

from __future__ import annotations

import random
from weakref import WeakSet

import numpy as np
import pytest
from bson import DatetimeMS, Decimal128, Int64, MinKey, ObjectId, Timestamp

from psdb_base.documents.values import MISSING
from psdb_base.encoding.bson_codec import decode, encode
from psdb_query.columnar.column import IN_HEAP, batch_of
from psdb_store.columns import cache, reader
from psdb_store.columns.budget import COLUMN_BUDGET, ColumnMemory
from psdb_store.columns.gathering import GatheringReader
from psdb_store.columns.reader import ColumnReader, records_of
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record, peek_all
from psdb_store.transactions.snapshot import Snapshot
from support.analytic_queries import comparable
from support.filter_kit import stored_batch
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run

VALUES = [1, "x", None, [1, 2], {"b": 1}, [{"b": 2}, {"b": [3]}], [], float("inf"), "y\0", 2**40]


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    monkeypatch.setattr(cache, "SEGMENT_RECORDS", 192)
    monkeypatch.setattr(COLUMN_BUDGET, "tenants", WeakSet())
    monkeypatch.setattr(COLUMN_BUDGET, "bytes_max", COLUMN_BUDGET.bytes_max)


@pytest.fixture
def extracted(monkeypatch):
    """The number of records that each column extraction has read."""
    sizes, extract = [], ColumnReader._extract

    def counting(self, chunk, path):
        sizes.append(len(chunk))
        return extract(self, chunk, path)

    monkeypatch.setattr(ColumnReader, "_extract", counting)
    return sizes


def batches_of(state, after=0, limit=None):
    columns, found = ColumnReader(state), []
    while more := columns.slice_after(after, limit):
        found.append(more.documents)
        after = more.last
    return found


def read(state, name):
    return [value for batch in batches_of(state) for value in batch.field(name).values()]


def cached_bytes():
    return sum(tenant.size_bytes for tenant in COLUMN_BUDGET.tenants)


def shown(batch, depth=3):
    a = batch.field("a")
    lengths, elements = a.elements()
    columns = [a, a.field("b"), elements, elements.field("b").elements()[1]][: depth + 1]
    return lengths.tolist(), [comparable(column.values()) for column in columns]


def check(state, after=0, limit=None, depth=3):
    batches = batches_of(state, after, limit)
    seen = [shown(batch, depth) for batch in batches]  # before a scan loads the records
    assert [one for batch in batches for one in records_of(batch)] == state.scan(after, 10_000)
    for batch, found in zip(batches, seen, strict=True):
        documents = [record.peek() for record in records_of(batch)]
        assert found == shown(batch_of(documents), depth)


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"eager_documents": 0, "unpaged_ratio": 0}])
def test_columns_follow_writes_their_undoing_and_snapshots(options):
    async def scenario(world):
        engine, rng = await open_engine(world, **options), random.Random(1)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": {"b": n}} for n in range(400)))
        for turn in range(24):
            view = engine.versions.open_view(engine.versions.committed_at)
            with engine.unit() as unit:
                for _ in range(rng.choice([1, 3, 150])):
                    values = VALUES if turn > 10 else VALUES[:5]
                    unit.put(c, {"_id": rng.randrange(401 + 5 * turn), "a": rng.choice(values)})
                for _ in range(rng.choice([0, 1, 40])):
                    unit.remove(c, rng.randrange(400))
                check(c, after=rng.randrange(300), limit=rng.choice([None, 100]), depth=0)
                if turn % 3:
                    unit.commit()
            if options and turn % 4 != 1:
                await engine.checkpoint()
                engine.record_cache.make_room(10**9)
            check(rng.choice([c, Snapshot(c, view)]))
            view.close()

    run(scenario, SimDisk(1))


@pytest.mark.sweep
@pytest.mark.parametrize("options", [{}, {"eager_documents": 0, "unpaged_ratio": 0}])
def test_gathered_columns_are_those_of_the_given_versions(options):
    async def scenario(world):
        engine, rng = await open_engine(world, **options), random.Random(2)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": rng.choice(VALUES)} for n in range(600)))
        loads = []
        columns = GatheringReader(c, lambda name: loads.append(name) or True, lambda: 0.1)

        def write():
            with engine.unit() as unit:
                for _ in range(rng.choice([0, 3, 30, 200])):
                    unit.put(c, {"_id": rng.randrange(700), "a": rng.choice(VALUES)})
                unit.remove(c, rng.randrange(600))
                if rng.random() < 0.7:
                    unit.commit()

        for turn in range(20):
            records = c.get_all(rng.sample(range(1, c.next_rid), 150))
            write()
            if turn % 3 == 0:
                read(c, "a")
            if turn % 4 == 3:
                records = c.get_all(rids := [record.rid for record in records])
                batch = columns.gather_ids(rids[: rng.choice([3, 150])])
                records = records[: len(batch)]
            else:
                batch = columns.gather(records)
            write()
            if options and turn % 2:
                await engine.checkpoint()
                engine.record_cache.make_room(10**9)
            assert shown(batch) == shown(batch_of([record.peek() for record in records]))
        assert "gatheredColumns" in loads

    run(scenario, SimDisk(1))


@pytest.mark.parametrize(("selected", "runs"), [(1500, 1), (300, 1), (60, None)])
def test_selected_records_earn_the_caching_of_their_columns(extracted, selected, runs):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n} for n in range(1500)))
        for _ in range(1 + (runs or 0)):
            extracted.clear()
            rids, done = random.Random(1).sample(range(1, 1501), selected), []
            columns = GatheringReader(c, bool, lambda done=done: len(done) / selected)
            while some := rids[len(done) : len(done) + 30]:
                done += some
                assert columns.gather(c.get_all(some)).field("a").values() == [n - 1 for n in some]
        assert sum(extracted) == (30 if runs else selected)

    run(scenario, SimDisk(1))


@pytest.mark.parametrize("is_on", [False, True])
def test_a_second_scan_caches_wide_records(is_on):
    async def scenario(world):
        engine = await open_engine(world, eager_documents=0, unpaged_ratio=0)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n, "b": n, "text": "x" * 1100} for n in range(150)))
        await engine.checkpoint()
        engine.record_cache.make_room(10**10)
        reads = []
        for name in ("_id", "a", "b"):
            before = engine.record_cache.reads
            batch = ColumnReader(c, lambda _name: is_on).slice_after(0).documents
            assert batch.field(name).values() == list(range(150))
            reads.append(engine.record_cache.reads - before)
        assert reads == [150, 150, 0 if is_on else 150]

    run(scenario, SimDisk(1))


def test_nested_values_of_a_paged_collection_are_read_once_if_the_cache_has_room(monkeypatch):
    async def scenario(world):
        engine = await open_engine(world, eager_documents=0, unpaged_ratio=0)
        monkeypatch.setattr(type(reader.DOCUMENT_CACHE), "has_room_for", lambda *_: False)
        c = await engine.create_collection("db", "c", {})
        values = [{"b": [{"c": n}]} for n in range(150)]
        await put(engine, c, *({"_id": n, "a": a} for n, a in enumerate(values)))
        await engine.checkpoint()
        engine.record_cache.make_room(10**10)
        reads = []
        for _ in range(2):
            (batch,) = batches_of(c)
            assert batch.field("a").values() == values
            reads.append(engine.record_cache.reads)
        assert reads[1] == reads[0] > 0

    run(scenario, SimDisk(1))


def test_documents_that_differ_within_a_run_of_fields_are_read_correctly():
    usual = {"first_long_name": 1, "second_long_name": 2.5, "c": True, "text": "x", "e": Int64(5)}
    unusual = [{}, {"first_long_name": 1}, usual | {"c": 7}, usual | {"text": "x" * 600}]
    unusual.append({name.replace("d_long_name", "d_long_nama"): v for name, v in usual.items()})
    for other in unusual:
        for position in (0, 1, 32, 69, 70):
            documents = [usual] * position + [other] + [usual] * (70 - position)
            for name in usual:
                expected = [document.get(name, MISSING) for document in documents]
                assert stored_batch(documents).field(name).values() == expected


TYPED = [
    *(DatetimeMS(ms) for ms in (0, 1_700_000_000_123, 253_402_300_799_999, -1, 2**62)),
    *(ObjectId(bytes(12)), Int64(3), Decimal128("1.50"), b"x", Timestamp(1, 2), MinKey()),
    *(1, -0.0, 1e300, True, None, "$", '{"$date":', {}, []),
]


def typed_value(rng, pool, names, depth):
    choice = rng.random() if depth else 1
    if choice < 0.5:
        return {n: typed_value(rng, pool, names, depth - 1) for n in names if rng.random() < 0.9}
    if choice < 0.7:
        return [typed_value(rng, pool, names, depth - 1) for _ in range(rng.randrange(3))]
    return rng.choice(pool)


def columns_below(column, names, depth):
    """Return the types and scalars of all columns down to some depth."""
    nested = column.has(IN_HEAP)
    found = [column.tags.tolist(), comparable(column.take(np.flatnonzero(~nested)).values())]
    if depth:
        lengths, elements = column.elements()
        inner = [elements, *map(column.field, names)]
        found += [lengths.tolist(), *(columns_below(one, names, depth - 1) for one in inner)]
    return found


def rewrite(engine, c, documents):
    with engine.unit() as unit:
        for document in documents:
            unit.put(c, {"_id": document["_id"]})
            unit.put(c, document)
        unit.commit()


@pytest.mark.sweep("21")
@pytest.mark.parametrize("seed", range(len(TYPED) + 4))
def test_columns_of_evicted_records_equal_those_of_their_documents(seed):
    rng = random.Random(seed)
    pool = TYPED[seed : seed + 1] or TYPED
    names = ["a", ["b", "é 名", "rid", "", 'q"', "t\t", "$date", "b"][seed % 8]]
    stored = [name for name in names if name != "$date"]
    documents = [
        {"_id": n, "flat": rng.choice(pool), "a": typed_value(rng, pool, stored, seed % 3)}
        for n in range(700)
    ]

    async def scenario(world):
        engine = await open_engine(world, eager_documents=0, unpaged_ratio=0)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *documents)
        await engine.checkpoint()
        rewrite(engine, c, documents[::7])
        await engine.checkpoint()  # these lines are now out of order
        rewrite(engine, c, documents[5 : 5 + seed % 2])  # this version is not in the file
        engine.record_cache.make_room(10**9)
        for name in ("flat", "a"):
            for batch in batches_of(c):  # the second one parses all paths at once
                found = columns_below(batch.field(name), names, 2)
                wanted = batch_of([documents[record.rid - 1] for record in records_of(batch)])
                assert found == columns_below(wanted.field(name), names, 2)
            engine.record_cache.make_room(10**9)
        assert [record.raw for record in c.scan(None, 700)] == list(map(encode, documents))

    run(scenario, SimDisk(1))


@pytest.mark.parametrize("change", [{"a": 7.0}, {"a": Int64(7)}, {"a": [7]}, {}])
def test_an_update_affects_only_its_row_of_each_column(extracted, change):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n, "b": n} for n in range(100)))
        assert read(c, "a") == read(c, "b")
        (earlier,) = batches_of(c)
        for other in range(2):  # the second update must not hide the first from the column `a`
            rewrite(engine, c, [{"_id": 7, "b": 7, "other": other, **change}])
            assert read(c, "b") == list(range(100))
        assert sum(extracted) == 202
        assert repr(read(c, "a")[7]) == repr(change.get("a", MISSING))
        assert repr(earlier.field("a").values()[7]) == "7"
        assert earlier.field("b").values() == list(range(100))

    run(scenario, SimDisk(1))


def test_a_write_makes_a_scan_read_only_the_changed_records(extracted):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n} for n in range(500)))
        assert read(c, "a") == read(c, "a") == list(range(500))
        assert sum(extracted) == 500
        with engine.unit() as unit:
            unit.put(c, {"_id": 7, "a": "seven"})
            unit.remove(c, 200)
            unit.put(c, {"_id": 500, "a": 500})
            unit.commit()
        assert read(c, "a") == ["seven" if n == 7 else n for n in range(501) if n != 200]
        assert sum(extracted) == 502

    run(scenario, SimDisk(1))


@pytest.mark.long
def test_a_full_cache_keeps_the_columns_in_use_and_evicts_the_others(extracted):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, **dict.fromkeys("abc", n / 3)} for n in range(384)))
        read(c, "a")
        read(c, "b")
        COLUMN_BUDGET.bytes_max = cached_bytes()

        def cost(names):
            extracted.clear()
            for name in names:
                assert read(c, name) == [n / 3 for n in range(384)]
                assert cached_bytes() <= COLUMN_BUDGET.bytes_max
            return sum(extracted) // 384

        assert cost("abc" * 3) == 3  # only one of them is read each time
        cost("bc" * 17)
        assert (cost("bc"), cost("a")) == (0, 1)
        assert cost("aaa") == 0  # it had no recent use, and has displaced `b`
        assert (cost("b"), cost("b"), cost("b")) == (1, 1, 0)  # its second use displaces `c`
        cost("aabbcc")
        assert cost("aabbcc" * 3) <= 9  # a repeated query finds its column
        cost("abc" * 2)
        for pause in (0, 5, 0, 20, 1, 12):
            COLUMN_BUDGET.scans += pause  # the scans of other collections
            assert cost("abc") == 1

    run(scenario, SimDisk(1))


@pytest.mark.long
@pytest.mark.parametrize("bytes_max", [40_000, 10**9])
def test_a_scan_accounts_for_its_columns_without_measuring_each_time(monkeypatch, bytes_max):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n / 3} for n in range(20 * 192)))
        COLUMN_BUDGET.bytes_max, calls, measure = bytes_max, [], ColumnMemory.measure
        monkeypatch.setattr(ColumnMemory, "measure", lambda self: calls.append(measure(self)))
        columns, after = ColumnReader(c), 0
        while more := columns.slice_after(after):
            more.documents.field("a")
            after = more.last
            assert COLUMN_BUDGET.used_bytes == cached_bytes()
        assert len(calls) <= 2

    run(scenario, SimDisk(1))


def test_large_documents_make_short_segments(monkeypatch):
    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": "x" * 1000} for n in range(192)))
        assert list(map(len, batches_of(c))) == [49, 49, 49, 45]

    monkeypatch.setattr(cache, "SEGMENT_BYTES", 50_000)
    run(scenario, SimDisk(1))


def test_a_scan_of_evicted_records_evicts_no_others():
    async def scenario(world):
        engine = await open_engine(world, cache_bytes=30_000)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n, "pad": "x" * 100} for n in range(400)))
        await engine.checkpoint()
        evicted = c.data.cached_file.evicted_count
        assert read(c, "_id") == list(range(400))  # the columns share the memory budget
        resident = [record for record in c.records.values() if type(record) is Record]
        assert evicted
        assert read(c, "a") == list(range(400))
        assert all(type(record) is Record for record in resident)

    run(scenario, SimDisk(1))


@pytest.mark.parametrize("seed", range(10))
def test_unusual_records_are_read_as_they_decode(seed, monkeypatch):
    """The `z` becomes a second `a`, and `l` an array with a wrong key."""
    monkeypatch.setattr(type(reader.DOCUMENT_CACHE), "has_room_for", lambda *_: False)
    rng = random.Random(seed)

    def record(rid):
        fields = [("a", {"a": rid, "z": 1}), ("l", {"0": 1, "long key": rid}), ("p", "x" * 400)]
        fields += [("z", {"a": -rid})] * rng.randrange(2)
        raw = encode(dict(rng.sample(fields, len(fields))))
        raw = raw.replace(b"z\0", b"a\0").replace(b"\x03l\0", b"\x04l\0")
        return Record(rid, raw, 0, doc=NOT_PLAIN)

    records = list(map(record, range(1, 80)))
    expected = [decode(one.raw) for one in records]
    monkeypatch.delattr(Record, "peek")  # no reader decodes a whole document
    batch = ColumnReader(Collection("db", "c", bytes(16), {})).batch_of(records)
    assert batch.field("a").field("a").values() == [one["a"]["a"] for one in expected]
    for name in "al":
        assert batch.field(name).values() == [one[name] for one in expected]
        selected = [{key: one[key] for key in one if key == name} for one in expected]
        assert peek_all(records, [name]) == selected


def test_a_duplicate_field_does_not_hide_that_of_another_record(monkeypatch):
    monkeypatch.setattr(reader, "_ENCODED_ROWS_MIN", 0)
    monkeypatch.setattr(type(reader.DOCUMENT_CACHE), "has_room_for", lambda *_: False)
    twice = encode({"a": {}, "b": {}}).replace(b"b\0", b"a\0")
    late = encode({"x": 1, "y": 1, "a": {"n": 1}})
    columns = ColumnReader(Collection("db", "c", bytes(16), {}))
    batch = columns.batch_of([Record(1, twice, 0, doc=NOT_PLAIN), Record(2, late, 0)])
    assert batch.field("a").values() == [{}, {"n": 1}]


def test_the_first_of_duplicate_fields_counts(monkeypatch):
    monkeypatch.setattr(reader, "_ENCODED_ROWS_MIN", 0)
    raw = encode({"a": 1, "b": 2}).replace(b"b\0", b"a\0")
    columns = ColumnReader(Collection("db", "c", bytes(16), {}))
    assert columns.batch_of([Record(1, raw, 0, doc=NOT_PLAIN)]).field("a").values() == [1]


@pytest.mark.parametrize(
    "odd",
    [
        {"a": list(range(2000))},
        {**{f"f{n}": n for n in range(2000)}, "a": [1]},
        {"n" * 1000: 1, "a": [{"b": ["x" * 100]}]},
    ],
    ids=["long array", "many fields", "long name"],
)
def test_irregular_documents_are_read(odd):
    documents = [{"a": [n]} for n in range(70)] + [odd]
    assert shown(stored_batch(documents)) == shown(batch_of(documents))


def test_a_batch_of_ids_keeps_only_the_old_versions_of_its_own_records():
    async def scenario(world):
        engine = await open_engine(world, eager_documents=0, unpaged_ratio=0)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n} for n in range(1, 201)))
        await engine.checkpoint()
        columns = GatheringReader(c, lambda _: True, lambda: 1.0)
        for _ in range(2):
            columns.gather(c.scan(0, 200)).field("a")
        batch = columns.gather_ids([200, 1, 70])
        with engine.unit() as unit:
            for n in range(1, 201):
                unit.put(c, {"_id": n})
            unit.commit()
        assert batch.values() == [{"_id": n, "a": n} for n in (200, 1, 70)]
        assert len(batch.heap.chunk.records._pinned.superseded) == 3

    run(scenario, SimDisk(1))
