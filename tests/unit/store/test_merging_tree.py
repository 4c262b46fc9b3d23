"""A tree with pending changes reads like one in which they are complete, at every stage."""

from __future__ import annotations

import random

import pytest
from sortedcontainers import SortedSet

from psdb_store.indexes import merging_tree
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.merging_tree import MergingTree, Tree
from support.slices import sample

ENTRIES = [b"%04d" % number for number in range(1500)]


def check(tree: Tree, model: SortedSet, rng: random.Random) -> None:
    low, high = sorted(rng.sample(ENTRIES, 2))
    inclusive, reverse = (rng.random() < 0.5, rng.random() < 0.5), rng.random() < 0.5
    assert list(tree) == list(model)
    assert (tree.count, tree.size_bytes) == (len(model), 4 * len(model))
    assert (low in tree) == (low in model)
    assert tree.between(low, high) == model.bisect_left(high) - model.bisect_left(low)
    found = tree.irange(low, high, inclusive, reverse)
    assert list(found) == list(model.irange(low, high, inclusive, reverse))


@pytest.mark.parametrize("seed", sample(range(30), 2))
def test_reads_and_writes_during_a_merge(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merging_tree, "MERGE_ENTRIES", 32)
    rng = random.Random(seed)
    model = SortedSet(rng.sample(ENTRIES, 700))
    tree: Tree = BTree(list(model))
    for _ in range(2):  # the second change arrives before the first is merged
        removed = sorted(rng.sample(list(model), 300))
        added = sorted(rng.sample(sorted(set(ENTRIES) - set(model)), 300))
        tree = MergingTree(tree, BTree(removed), BTree(added))
        model = (model - removed) | added
    slices = 0
    while isinstance(tree, MergingTree):
        check(tree, model, rng)
        entries = sorted(rng.sample(ENTRIES, 20))
        write = rng.choice(["update", "merge", "difference_update"])
        getattr(tree, write)(entries)
        model = model - entries if write == "difference_update" else model | entries
        tree, slices = tree.merge_slice(), slices + 1
    check(tree, model, rng)
    assert slices > 10
