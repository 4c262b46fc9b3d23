"""`PagedTree` and `Directory` against a set and a dictionary, with tiny pages and a tiny cache."""

from __future__ import annotations

import random
from itertools import count

import pytest

from psdb_store.indexes.btree import BTree, EntrySorter
from psdb_store.pages.directory import Directory
from psdb_store.pages.page_files import PageFile
from psdb_store.pages.store import PageCache, PageStore
from psdb_store.pages.tree import PagedTree
from support.simdisk import SimDisk
from support.slices import size
from support.thresholds import draw_page_thresholds, shrunk


def new_store(disk, cache_bytes):
    paths = (f"/{number}.pages" for number in count())
    return PageStore(PageCache(cache_bytes), lambda: PageFile(disk.open(at := next(paths)), at))


def entry(rng):
    return rng.randbytes(rng.choice([1, 1, 2, 300]))


def change(rng, tree, model):
    some = {entry(rng) for _ in range(rng.choice([1, 3, 40]))}
    some.update(rng.sample(sorted(model), min(len(model), rng.choice([0, 1, 30]))))
    kind = rng.choice(["add_new", "add_new", "update", "remove_present", "difference_update"])
    some = {"add_new": some - model, "remove_present": some & model}.get(kind, some)
    getattr(tree, kind)(list(some))
    (model.update if kind in ("add_new", "update") else model.difference_update)(some)


def compare(rng, tree, model):
    low, high = sorted((entry(rng), entry(rng)))
    assert tree.count == len(model)
    prefixed = sorted(one for one in model if low <= one <= low + b"\xff")
    assert list(tree.irange(low, low + b"\xff")) == prefixed
    assert tree.between(low, high) == sum(low <= one < high for one in model)
    assert (low in tree) == (low in model)
    within = sorted((one for one in model if low < one <= high), reverse=True)
    assert list(tree.irange(low, high, (False, True), reverse=True)) == within


@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(size(12, 200)))
def test_a_tree_and_its_snapshots_behave_like_sets(seed):
    rng, disk = random.Random(seed), SimDisk()
    with shrunk(draw_page_thresholds(rng)):
        store, model = new_store(disk, rng.choice([0, 30_000, 10**8])), {entry(rng) for _ in "ab"}
        tree = PagedTree(store, lambda _: [sorted(model)], BTree(sorted(model)))
        for _ in range(8):
            outline, saved = tree.outline(), sorted(model)
            store.begin_snapshot(sum(page.size for page in outline.pages))
            disk.room_bytes = rng.choice([None, None, None, 500])
            for _ in range(8):
                change(rng, tree, model)
                if rng.random() < 0.4:
                    compare(rng, tree, model)
            if all(map(store.write, outline.pages)):
                outline.pages = [type(page)(page.file, page.location) for page in outline.pages]
                assert list(PagedTree(new_store(disk, 0), None, outline)) == saved
            if rng.random() < 0.3:
                list(tree.absorb(1))
                assert tree.pending_bytes == 0
        assert list(tree) == sorted(model)
        assert tree.size_bytes == sum(map(len, model))


@pytest.mark.long
def test_scattered_changes_of_stored_pages_read_and_write_nothing():
    disk, rng = SimDisk(), random.Random(1)
    store, entries = new_store(disk, 0), sorted({rng.randbytes(8) for _ in range(20_000)})
    tree = PagedTree(store, None, BTree(entries))
    assert all(map(store.write, tree.outline().pages))
    written, reads = store.file.size, []
    disk.on_read = lambda _path, size_bytes: reads.append(size_bytes)
    tree.add_new([rng.randbytes(9) for _ in range(500)])
    tree.remove_present(entries[::50])
    assert (store.file.size, reads, tree.count) == (written, [], 20_100)
    assert len(list(tree)) == 20_100
    for one in list(tree):
        tree.remove_present([one])
    assert len(tree.outline().pages) == 1


@pytest.mark.parametrize("seed", range(size(6, 60)))
def test_a_directory_behaves_like_a_dictionary(seed):
    rng, model = random.Random(seed), {}
    with shrunk(draw_page_thresholds(rng)):
        directory = Directory()
        for step in range(40):
            if step == 10:
                directory.page_out(new_store(SimDisk(), rng.choice([0, 10**6])))
            first = rng.randrange(1, 100)
            rids = list(range(first, first + rng.randrange(20), rng.choice([1, 1, 3])))
            entries = [rng.choice([0, rng.getrandbits(64)]) for _ in rids]
            directory.put_all(rids, entries)
            model.update(zip(rids, entries, strict=True))
            live = sorted(rid for rid in model if model[rid])
            assert directory.get_all(range(130)) == [model.get(rid, 0) for rid in range(130)]
            assert directory.rids(first, 7) == [rid for rid in live if rid > first][:7]
            before = [rid for rid in reversed(live) if rid < first]
            assert directory.rids(first, 7, reverse=True) == before[:7]


def test_sorted_runs_spill():
    rng, store = random.Random(1), new_store(SimDisk(), 0)
    entries = [rng.randbytes(6) for _ in range(1000)]
    with shrunk(draw_page_thresholds(rng)):
        runs = EntrySorter(store.spill)
        for at in range(0, 1000, 50):
            runs.extend(entries[at : at + 50])
        assert store.file.size > 5000
        assert [one for batch in runs.drain(64) for one in batch] == sorted(entries)
