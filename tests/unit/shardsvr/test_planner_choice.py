"""The chosen query plan is not much worse than the best one."""

from __future__ import annotations

import random
from typing import Any

import pytest

from psdb_base.documents.values import Document
from support.planner_kit import Kit
from support.slices import size

CASES = 500
EACH = 5
NATURAL = {"$natural": 1}
SIZES = [150, 400]


def value(chance: random.Random, kind: int) -> int:
    """Generate a value of low, medium or high cardinality, or from a skewed distribution."""
    if kind == 2:
        return int(chance.expovariate(0.3))
    return chance.randrange((3, 40, 0, 1000)[kind])


def condition(chance: random.Random, kind: int) -> Any:
    low = value(chance, kind)
    return chance.choice(
        [
            low,
            {"$gte": low},
            {"$lt": low},
            {"$in": [value(chance, kind) for _ in range(3)]},
            {"$gte": low, "$lte": low + chance.randrange(5)},
        ]
    )


def collection(chance: random.Random, kinds: list[int]) -> tuple[Kit, list[str]]:
    documents = []
    for _ in range(chance.choice(SIZES)):
        document: Document = {
            name: value(chance, kind) for name, kind in zip("abcd", kinds, strict=True)
        }
        if chance.random() < 0.1:
            document["a"] = [value(chance, kinds[0]) for _ in range(3)]
        documents.append(document)
    indexes: dict[str, Document] = {}
    for _ in range(chance.randrange(1, 5)):
        names = chance.sample("abcd", chance.randrange(1, 4))
        key = {name: chance.choice([1, -1]) for name in names}
        indexes["_".join(f"{k}_{v}" for k, v in key.items())] = key
    return Kit(documents, [{"key": k, "name": n} for n, k in indexes.items()]), list(indexes)


@pytest.mark.long
def test_no_plan_examines_three_times_the_documents_of_the_best() -> None:
    """The best plan is the one that looks at the fewest keys and documents together."""
    wrong = []
    for seed in range(size(CASES // 4, CASES) // EACH):
        chance = random.Random(seed)
        kinds = [chance.randrange(4) for _ in range(4)]
        kit, names = collection(chance, kinds)
        for _ in range(EACH):
            query: Document = {}
            for name in chance.sample("abcd", chance.randrange(1, 4)):
                query[name] = condition(chance, kinds["abcd".index(name)])
            if chance.random() < 0.15:
                query = {"$or": [query, {chance.choice("abcd"): value(chance, 1)}]}
            options = {"sort": {chance.choice("abcd"): 1}} if chance.random() < 0.3 else {}
            hinted = [looked(kit, query, hint=name, **options) for name in [NATURAL, *names]]
            best_docs, _keys = min(hinted, key=lambda one: (sum(one), one))
            docs, _keys = looked(kit, query, **options)
            if docs > 3 * best_docs:
                wrong.append((seed, query, options, names, docs, hinted))
    assert not wrong


def looked(kit: Kit, query: Document, **options: Any) -> tuple[int, int]:
    """Return the number of documents and keys that a query examined."""
    stats = kit.explain(query, **options)["executionStats"]
    return stats["totalDocsExamined"], stats["totalKeysExamined"]


@pytest.mark.long
def test_a_sort_order_does_not_justify_scanning_everything() -> None:
    # The index on `a` has a first batch long before the one on `c` has all it must sort.
    kit = Kit(
        [{"a": n * 7919 % 20_011, "c": n % 8} for n in range(20_000)],
        [{"key": {"a": 1}}, {"key": {"c": 1}}],
    )
    for c in (3, 4):  # first by trial, then from the plan cache
        assert looked(kit, {"c": c}, sort={"a": 1}) == (2500, 2500)
    # The sorted index wins if few results are needed, or if the sort would not fit in memory.
    docs, _keys = looked(kit, {"c": 3}, sort={"a": 1}, limit=20)
    assert docs < 200
    assert looked(kit, {"c": 3}, sort={"a": 1}, sort_memory_bytes=20_000)[0] == 20_000
    # It also wins if both plans examine the same amount.
    assert looked(kit, {"c": {"$lt": 7}}, sort={"a": 1})[0] == 20_000


@pytest.mark.parametrize("wanted", [0, 99])
def test_a_trial_that_has_ended_its_sort_need_not_be_repeated(wanted):
    documents = [{"a": n % 5, "b": n % 7, "c": n % 3} for n in range(200)]
    kit = Kit(documents, [{"key": {"a": 1}}, {"key": {"b": 1}}])
    for _ in range(2):  # a race, and then its cached winner
        assert kit.plan({"a": 1, "b": 1, "c": wanted}, sort={"d": 1}).has_sorted
